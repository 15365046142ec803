"""The real queues of the examples. Each has its `settings`, and can `submit` a line of shell."""

from __future__ import annotations

import subprocess
from itertools import count

from tests.engines.workers import WORKERS
from tests.integration.examples.site import Site
from tools.space.space import free_ports

_SUBMIT = """
import subprocess, sys
{setup}
print(flush=True)
for line in sys.stdin:
    {submit}
    print(flush=True)
"""


class _Client:
    """A user's Python program, which submits each line that it reads."""

    def __init__(self, site: Site, setup: str, submit: str) -> None:
        words = [str(WORKERS / "bin/python"), "-c", _SUBMIT.format(setup=setup, submit=submit)]
        self._program = subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
        site.cleanup.enter_context(self._program)
        site.cleanup.callback(self._program.terminate)
        self._wait()

    def submit(self, command: str) -> None:
        assert self._program.stdin
        self._program.stdin.write(f"{command}\n".encode())
        self._wait()

    def _wait(self) -> None:
        assert self._program.stdout
        assert self._program.stdout.readline() == b"\n"


def _redis(site: Site) -> str:
    (port,) = free_ports(1)
    site.serve("redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", "", port=port)
    return f"redis://127.0.0.1:{port}"


class Rq(_Client):
    def __init__(self, site: Site, settings: str = "vacnet.toml") -> None:
        url = _redis(site)
        self.settings = site.copy("rq", {"redis://redis.example.org": url}, settings)
        setup = f"import redis, rq; queue = rq.Queue(connection=redis.Redis.from_url({url!r}))"
        super().__init__(site, setup, "queue.enqueue(subprocess.check_call, line, shell=True)")


class Celery(_Client):
    def __init__(self, site: Site) -> None:
        self.settings = site.copy("celery", {"redis://redis.example.org": _redis(site)})
        setup = f"sys.path.append('{site.directory}/celery'); import tasks"
        super().__init__(site, setup, "tasks.run.delay(line)")


class Dask(_Client):
    def __init__(self, site: Site) -> None:
        port, web = free_ports(2)
        scheduler, dashboard = f"127.0.0.1:{port}", f"127.0.0.1:{web}"
        where = ("--host", "127.0.0.1", "--port", str(port), "--dashboard-address", dashboard)
        site.serve(WORKERS / "bin/dask", "scheduler", *where, port=port, cwd=site.directory)
        changes = {"dask.example.org:8786": scheduler, "dask.example.org:8787": dashboard}
        self.settings = site.copy("dask", changes)
        setup = f"from distributed import Client, fire_and_forget; client = Client({scheduler!r})"
        super().__init__(
            site, setup, "fire_and_forget(client.submit(subprocess.check_call, line, shell=True))"
        )


class Batch:
    def __init__(self, site: Site) -> None:
        self.tasks, self._numbers = site.directory / "tasks", count()
        for name in ("new", "taken", "done", "failed"):
            (self.tasks / name).mkdir(parents=True)
            (self.tasks / name).chmod(0o777)
        self.settings = site.copy("batch", {"/srv/tasks": str(self.tasks)})

    def submit(self, command: str) -> None:
        draft = self.tasks / f"task-{next(self._numbers)}"
        draft.write_text(f"{command}\n")
        draft.rename(self.tasks / "new" / draft.name)
