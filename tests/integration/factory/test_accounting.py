"""What machines used leaves the host: each machine once, whatever is killed on the way."""

import collections
import json
import os
import signal
import subprocess

import pytest

from tools.space.space import COMMAND
from tools.waiting import until
from vacnet.api.answers import DrainOrder
from vacnet.api.client import ClientError

PATIENCE_SECONDS = 300.0

WORK = """\
#!/bin/sh
id=$(cat "$JOBFEATURES/job_id")
echo "$id" >>"{log}/$id"
sleep 2
echo "200 done" >"$JOBOUTPUTS/shutdown_message"
"""

SETTINGS = """
[factory]
processors = 20
memory_per_processor = "64 MiB"
[targets.short]
target_share = 1
machine_model = "process"
user_data = "{work}"
accounting_fqan = "/example/Role=pilot"
backoff_seconds = 1
mounts = ["{log}"]

[accounting]
spool = "{spool}"
"""


@pytest.fixture
def places(directory):
    for name in ("log", "spool"):
        (directory / name).mkdir()
        (directory / name).chmod(0o777)
    (directory / "work").write_text(WORK.format(log=directory / "log"))
    return directory


@pytest.fixture
def fragment(places):
    return SETTINGS.format(log=places / "log", work=places / "work", spool=places / "spool")


def answers(factory):
    try:
        return factory.client().health().state == "ready"
    except ClientError:
        return False


def records(spool):
    """Return the fields of all job records, and of all sync records, below a spool directory."""
    jobs, syncs = [], []
    for path in spool.glob("*/*"):
        if path.parent.name.startswith("."):
            continue
        head, _, body = path.read_text().partition("\n")
        found = [dict(line.split(": ", 1) for line in one.splitlines()) for one in body.split("%%\n") if one]
        (syncs if "sync" in head else jobs).extend(found)
    return jobs, syncs


def run(factory, *words):
    command = [*COMMAND[:-2], *words, "--config", factory.config]
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout


@pytest.mark.medium
@pytest.mark.parametrize(
    ("machines", "kills"),
    [
        (8, 2),
        pytest.param(1000, 10, marks=[pytest.mark.fuzz, pytest.mark.timeout(3600)]),
    ],  # one start a second
)
def test_each_machine_is_exported_once_though_the_factory_is_killed(places, make_space, machines, kills):
    (factory,) = make_space(1).members
    log, spool = places / "log", places / "spool"
    for number in range(1, kills + 1):
        factory.start()
        logged = machines * number // kills
        until(
            lambda logged=logged: sum(1 for _ in log.iterdir()) >= logged,
            PATIENCE_SECONDS,
            f"{logged} have run",
        )
        factory.kill()
    factory.start()
    until(lambda: answers(factory), PATIENCE_SECONDS, "the factory answers")
    factory.client().drain(DrainOrder(reason="enough"))
    until(lambda: not factory.client().machines().machines, PATIENCE_SECONDS, "all have ended")

    own = sorted(path.read_text().strip() for path in log.iterdir())

    def exported():
        os.kill(factory.pid, signal.SIGHUP)  # reads the settings and writes what is new
        return len(records(spool)[0]) >= len(own)

    until(exported, PATIENCE_SECONDS, "all are exported")
    jobs, syncs = records(spool)
    assert sorted(job["LocalJobId"] for job in jobs) == own
    assert len(own) >= machines
    shown = json.loads(run(factory, "accounting", "--by", "machine", "--json"))["machines"]
    assert len(shown) == len(own)
    exact = sum(one["wall_seconds"] for one in shown)  # each record has whole seconds
    assert sum(int(job["WallDuration"]) for job in jobs) == pytest.approx(exact, abs=len(own) / 2)
    tallies = factory.client().history(0).tallies
    assert sum(tally.ran for tally in tallies) == len(own)
    assert sum(tally.lived_seconds for tally in tallies) == pytest.approx(
        sum(one["wall_seconds"] for one in shown)
    )
    assert collections.Counter(sync["Site"] for sync in syncs).keys() <= {job["Site"] for job in jobs}
