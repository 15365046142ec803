"""Applications that know nothing of vacnet, one for each library. Their jobs record their start and end."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import tempfile
from collections.abc import Sequence
from contextlib import suppress
from itertools import count
from pathlib import Path

import psutil
import pytest

from tests.engines import postgresql_workers
from tests.engines.queues import BULLMQ
from tests.engines.workers import WORKERS
from tests.integration.examples.site import Site

_BIN = WORKERS / "bin"
_PROGRAMS = {
    "celery": (f"{_BIN}/python celery_app.py", f"{_BIN}/celery -A celery_app worker --concurrency 1"),
    "rq": (f"{_BIN}/python rq_app.py", f"{_BIN}/rq worker --with-scheduler"),
    "dramatiq": (f"{_BIN}/python dramatiq_app.py", f"{_BIN}/dramatiq dramatiq_app -p 1 -t 1 -Q default"),
    "sidekiq": ("ruby sidekiq_app.rb", "sidekiq -r ./sidekiq_app.rb -c 1 -t 3600"),
    "bullmq": ("node bullmq_app.js", "node bullmq_app.js worker"),
}
"""What submits jobs, and a worker that runs one at a time from the usual queue."""
_PYTHON, _NODE = postgresql_workers.HOME / "bin/python", postgresql_workers.NODE
ON_POSTGRESQL = {
    "procrastinate": (
        f"{_PYTHON} procrastinate_app.py",
        f"{_PYTHON} -m procrastinate -a procrastinate_app.app worker --queues default",
    ),
    "django": (f"{_PYTHON} django_app.py", f"{_PYTHON} django_app.py db_worker"),
    "pg-boss": (f"{_NODE} pg_boss_app.js", f"{_NODE} pg_boss_app.js worker"),
}
KINDS = [
    pytest.param(kind, marks=pytest.mark.engine(kind if kind in {"sidekiq", "bullmq"} else "workers"))
    for kind in _PROGRAMS
]


class Application:
    """A worker needs `command` and `environment`, and runs in `directory`, where it writes to `log`."""

    def __init__(self, site: Site, kind: str, url: str, **variables: str) -> None:
        self.kind, self.url, self._site = kind, url, site
        self.queue = "celery" if kind == "celery" else "default"
        self.directory = Path(tempfile.mkdtemp(prefix=f"{kind}-", dir=site.directory))
        shutil.copytree(Path(__file__).with_name("apps"), self.directory, dirs_exist_ok=True)
        (self.directory / "log").touch()
        for path in (self.directory, *self.directory.iterdir()):
            path.chmod(0o666 if path.name == "log" else 0o755)
        self.environment = dict.fromkeys(("BROKER_URL", "REDIS_URL", "RQ_REDIS_URL"), url) | variables
        modules = (postgresql_workers.HOME if kind in ON_POSTGRESQL else BULLMQ) / "node_modules"
        self.environment |= {"JOBS": str(self.directory), "NODE_PATH": str(modules)}
        submitter, self.command = (line.split() for line in (_PROGRAMS | ON_POSTGRESQL)[kind])
        self._numbers = count()
        self._submitter = self._start(submitter, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
        assert self._submitter.stdout.readline() == b"\n"

    def submit(self, seconds=0.0, *, name="", queue="", delay=0.0, priority=0) -> str:
        """Submit a job and return its name. Besides the usual queue, there are `second` and `other`."""
        name = name or f"job{next(self._numbers)}"
        job = {"name": name, "seconds": seconds, "queue": queue or self.queue}
        self._submitter.stdin.write(f"{json.dumps(job | {'delay': delay, 'priority': priority})}\n".encode())
        assert self._submitter.stdout.readline() == b"\n"
        return name

    def finish(self, name: str) -> None:
        """Let a long job end now."""
        (self.directory / f"{name}.go").touch()

    def times(self, what: str) -> list[tuple[str, float]]:
        """Return the job and the Unix time of each `start` or `end`."""
        lines = (line.split() for line in (self.directory / "log").read_text().split("\n")[:-1])
        return [(name, float(at)) for event, name, at in lines if event == what]

    def started(self) -> list[str]:
        return [name for name, _ in self.times("start")]

    def ended(self) -> list[str]:
        return [name for name, _ in self.times("end")]

    def start_worker(self, *flags: str, wrapper: Sequence[str] = ()) -> subprocess.Popen[bytes]:
        """Start a worker without vacnet."""
        words = [*wrapper, *self.command, *flags]
        with (self.directory / "output").open("ab") as file:
            return self._start(words, stdin=subprocess.DEVNULL, stdout=file, stderr=file)

    def _start(self, words: list[str], **options) -> subprocess.Popen[bytes]:
        variables = {"PATH": os.environ["PATH"], "LANG": "C.UTF-8", **self.environment}
        program = subprocess.Popen(words, cwd=self.directory, env=variables, **options)
        self._site.cleanup.enter_context(program)
        self._site.cleanup.callback(kill, program)
        return program


def kill(program: subprocess.Popen[bytes]) -> None:
    """Kill a program with its children. Those of RQ have process groups of their own."""
    if program.poll() is None:
        for child in [program, *psutil.Process(program.pid).children(recursive=True)]:
            with suppress(psutil.NoSuchProcess):
                child.kill()
        program.wait()
