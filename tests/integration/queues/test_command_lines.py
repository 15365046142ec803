"""The real libraries read the commands of the quick tests as those expect. No worker is started."""

import json
import subprocess

import pytest

from tests.engines.workers import WORKERS
from tests.unit.config.libraries.command_lines import CELERY, DRAMATIQ, RQ

pytestmark = [pytest.mark.engine("workers"), pytest.mark.slow]

_PROGRAMS = {
    "celery": """
import click
from celery.bin import celery, worker

def show(task_events, queues, pool, concurrency, **_):
    tell(
        url=click.get_current_context().obj.app.conf.broker_read_url,
        names=queues or [],
        concurrency=str(concurrency),
        lacks_task_events=not task_events,
        is_silent_while_busy=pool.__module__.endswith(".solo"),
    )

worker.worker.callback = show
celery.main()
""",
    "rq": """
from rq.cli import main

def show(url, queues, num_workers="", **_):
    tell(url=url, names=queues, concurrency=str(num_workers))

for command in main.commands.values():
    command.callback = show
main()
""",
    "dramatiq": """
from dramatiq.cli import make_argument_parser

tell(names=make_argument_parser().parse_args().queues)
""",
}
"""Each has the library's own parser, and prints the result in place of running a worker."""


@pytest.mark.parametrize(("script", "variables", "fields"), [*CELERY, *RQ, *DRAMATIQ])
def test_the_library_reads_the_command_as_expected(own_network, tmp_path, script, variables, fields):
    program = tmp_path / script.split()[0]
    start = f"#!{WORKERS}/bin/python\nimport json\ndef tell(**found): print(json.dumps(found))\n"
    program.write_text(start + _PROGRAMS[program.name])
    program.chmod(0o755)
    output = subprocess.check_output(
        ["/bin/sh", "-c", script], env={"PATH": str(tmp_path), **variables}, cwd=tmp_path
    )
    found = json.loads(output)
    assert {field: found[field] for field in fields} == json.loads(json.dumps(fields))
