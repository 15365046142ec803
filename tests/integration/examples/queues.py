"""The real queues of the examples. Each has its `settings`, and can `submit` a line of shell."""

from __future__ import annotations

import subprocess
from itertools import count
from pathlib import Path

from tests.engines.queues import BULLMQ
from tests.engines.workers import WORKERS
from tests.integration.examples.site import EXAMPLES, Site
from tests.releases import export
from tools.space.space import free_ports

_BROKER = "redis://redis.example.org"
_LAST_WITH_WRAPPERS = "fca9278d"
"""The last commit of 0.27. Sites still have its examples for RQ and Celery, which are wrapper scripts."""

_PYTHON = """
import os, subprocess, sys
{setup}
print(flush=True)
for line in sys.stdin:
    {submit}
    print(flush=True)
"""
_RUBY = """
ENV["REDIS_URL"] = ARGV[0]
$stdout.sync = true
puts
$stdin.each_line { |line| Run.perform_async(line); puts }
"""
_NODE = """
const [library, url] = process.argv.slice(1);
const queue = new (require(library).Queue)("default", { connection: { url } });
console.log();
require("node:readline").createInterface({ input: process.stdin })
  .on("line", (command) => queue.add("run", { command }).then(() => console.log()));
"""


def _python(setup: str, submit: str) -> list[str]:
    return [str(WORKERS / "bin/python"), "-c", _PYTHON.format(setup=setup, submit=submit)]


class _Client:
    """A user's program, which submits each line that it reads."""

    def __init__(self, site: Site, words: list[str]) -> None:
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


def _old_examples(site: Site) -> Path:
    export(_LAST_WITH_WRAPPERS, site.directory / "old", "conf/examples")
    return site.directory / "old/conf/examples"


class Rq(_Client):
    """With `delay`, each job is due only after that many seconds."""

    def __init__(
        self, site: Site, settings: str = "vacnet.toml", source: Path = EXAMPLES, delay: float = 0
    ) -> None:
        url = _redis(site)
        self.settings = site.copy("rq", {_BROKER: url}, settings, source)
        setup = f"import datetime, redis, rq; queue = rq.Queue(connection=redis.Redis.from_url({url!r}))"
        how = f"enqueue_in(datetime.timedelta(seconds={delay}), " if delay else "enqueue("
        super().__init__(site, _python(setup, f"queue.{how}subprocess.check_call, line, shell=True)"))


class OldRq(Rq):
    def __init__(self, site: Site, settings: str = "vacnet.toml") -> None:
        super().__init__(site, settings, _old_examples(site))


class Celery(_Client):
    def __init__(self, site: Site, source: Path = EXAMPLES) -> None:
        self.settings = site.copy("celery", {_BROKER: _redis(site)}, source=source)
        setup = f"sys.path.append('{site.directory}/celery'); import tasks"
        super().__init__(site, _python(setup, "tasks.run.delay(line)"))


class OldCelery(Celery):
    def __init__(self, site: Site) -> None:
        super().__init__(site, _old_examples(site))


class Dramatiq(_Client):
    def __init__(self, site: Site) -> None:
        url = _redis(site)
        self.settings = site.copy("dramatiq", {_BROKER: url})
        setup = f"os.environ['BROKER_URL'] = {url!r}; sys.path.append('{site.directory}/dramatiq')"
        super().__init__(site, _python(f"{setup}; import tasks", "tasks.run.send(line)"))


class Sidekiq(_Client):
    def __init__(self, site: Site) -> None:
        url = _redis(site)
        self.settings = site.copy("sidekiq", {_BROKER: url})
        super().__init__(site, ["ruby", "-r", f"{site.directory}/sidekiq/jobs.rb", "-e", _RUBY, url])


class BullMq(_Client):
    def __init__(self, site: Site) -> None:
        url = _redis(site)
        changes = {_BROKER: url, "/opt/workers/node_modules": f"{BULLMQ}/node_modules"}
        self.settings = site.copy("bullmq", changes)
        super().__init__(site, ["node", "-e", _NODE, f"{BULLMQ}/node_modules/bullmq", url])


class Dask(_Client):
    def __init__(self, site: Site) -> None:
        port, web = free_ports(2)
        scheduler, dashboard = f"127.0.0.1:{port}", f"127.0.0.1:{web}"
        where = ("--host", "127.0.0.1", "--port", str(port), "--dashboard-address", dashboard)
        site.serve(WORKERS / "bin/dask", "scheduler", *where, port=port, cwd=site.directory)
        changes = {"dask.example.org:8786": scheduler, "dask.example.org:8787": dashboard}
        self.settings = site.copy("dask", changes)
        setup = f"from distributed import Client, fire_and_forget; client = Client({scheduler!r})"
        submit = "fire_and_forget(client.submit(subprocess.check_call, line, shell=True))"
        super().__init__(site, _python(setup, submit))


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
