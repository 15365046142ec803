"""Asks real workers to leave, again and again, while short jobs flow and the broker is 5 ms away.

The requests go straight to an engine's driver. Only the jobs' own records say what has run. Needs root.
"""

from __future__ import annotations

import asyncio
import random
import shutil
import sys
import time
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from msgspec.structs import replace
from structlog.testing import capture_logs

from tests.engines.loopback import only_loopback
from tests.engines.podman import private_podman
from tests.engines.workers import WORKERS
from tests.integration.docker import docker_site
from tests.integration.docker.conftest import put_image
from tests.integration.examples.site import Site
from tests.integration.process import process_site
from tests.integration.queues.applications import Application
from tests.integration.queues.brokers import RabbitMq, Redis
from tests.integration.queues.celery_image import HOST_ADDRESS, start_empty_engine
from tools.space.space import free_ports
from tools.waiting import eventually
from vacnet.config.queue import QUEUE

ROUND_TRIP_SECONDS = 0.005
JOB_SECONDS = 0.01
BACKLOG = 100
RETURN_SECONDS = 70.0
"""How long to wait for a missing job. BullMQ takes up to a minute to return one to its queue."""
PATIENCE_SECONDS = 300.0
_SYSTEM = [one for one in ("/usr", "/lib", "/lib64") if Path(one).exists()]
_OF_HOST = tuple(f"{one}:{one}:ro" for one in (*_SYSTEM, WORKERS))


@dataclass(frozen=True, kw_only=True)
class Trial:
    requests: int
    kind: str = "rq"
    command: str = ""
    """A line for `sh -c`, in place of the application's usual command."""
    is_on_rabbitmq: bool = False
    engine: str = "bwrap"
    workers: int = 4
    jobs_per_second: float = 0.0
    """For each worker, at random times. With 0, there is always a backlog."""


@dataclass
class Result:
    jobs: int = 0
    lost: int = 0
    """Jobs that never ended, although a last worker emptied the queue."""
    repeated: int = 0
    seconds: list[float] = field(default_factory=list)
    """From each request until its worker had ended."""
    stayed: int = 0
    """Workers that did not leave, and were killed."""


def run(trial: Trial) -> Result:
    """Carry out a trial, with its own network, broker and engine. The driver's events are not printed."""
    with only_loopback(), Site() as site, capture_logs():
        engine = _start_engine(site, trial.engine)
        broker = RabbitMq(site) if trial.is_on_rabbitmq else Redis(site)
        address, (port,) = HOST_ADDRESS if trial.engine == "docker" else "127.0.0.1", free_ports(1)
        link = (sys.executable, Path(__file__).with_name("slow_link.py"), address, port, broker.port)
        site.serve(*map(str, (*link, ROUND_TRIP_SECONDS)), port=port)
        app = Application(site, trial.kind, broker.url)
        far_url = broker.url.replace(f"127.0.0.1:{broker.port}", f"{address}:{port}")
        return asyncio.run(_Departures(trial, engine, app, far_url).run())


def _start_engine(site: Site, name: str) -> Any:
    root = site.directory / "e"
    root.mkdir(mode=0o755)
    if name == "docker":
        socket = start_empty_engine(site)
    elif name == "podman":
        socket = site.cleanup.enter_context(private_podman(root, ("unshare", "--mount")))
    else:
        return process_site.Site(root, name)
    return docker_site.Site(root, socket, put_image(socket))


class _Departures:
    def __init__(self, trial: Trial, engine: Any, app: Application, far_url: str) -> None:
        self._trial, self._engine, self._app, self._far_url = trial, engine, app, far_url
        self._driver = engine.driver()
        self._result = Result()
        self._requests = iter(range(trial.requests))
        self._logs: set[Path] = set()
        """Of the workers that are running. Each has its own, which shows when it has begun to work."""
        self._asked: set[Path] = set()
        self._records: Counter[tuple[str, int]] = Counter()
        """How often each job has had each event, on the workers that have ended."""
        self._newest = 0

    async def run(self) -> Result:
        feeder = asyncio.create_task(
            self._keep_flow() if self._trial.jobs_per_second else self._keep_backlog()
        )
        try:
            await asyncio.gather(*(self._keep_place() for _ in range(self._trial.workers)))
        finally:
            feeder.cancel()
            await self._engine.close()
        with suppress(asyncio.CancelledError):
            await feeder
        await self._empty_queue()
        self._result.repeated = sum(n > 1 for (event, _), n in self._records.items() if event == "start")
        return self._result

    async def _keep_backlog(self) -> None:
        while True:
            for _ in range(BACKLOG - self._waiting()):
                self._submit()
            await asyncio.sleep(0.2)  # polls the logs

    async def _keep_flow(self) -> None:
        """No backlog may form, not even while workers start or the host is overloaded."""
        while True:
            working = sum(bool(_read(log)) for log in self._logs - self._asked)
            # Jobs arrive at random, so that some meet a worker that is just exiting.
            await asyncio.sleep(random.expovariate(self._trial.jobs_per_second * max(1, working)))
            if self._waiting() <= self._trial.workers:
                self._submit()

    def _waiting(self) -> int:
        """Count from the newest job that has begun, so that lost jobs do not add up."""
        return self._result.jobs - max([self._newest, *(job for log in self._logs for _, job in _read(log))])

    def _submit(self) -> None:
        self._app.submit(JOB_SECONDS, name=str(self._result.jobs))
        self._result.jobs += 1

    async def _keep_place(self) -> None:
        for number in self._requests:
            log = self._app.directory / f"worker{number}" / "log"
            log.parent.mkdir()
            log.touch()
            log.chmod(0o666)
            self._logs.add(log)
            await self._start_and_ask(self._spec(log.parent), log)
            self._logs.remove(log)
            self._records.update(records := _read(log))
            self._newest = max(self._newest, *(job for _, job in records))

    def _spec(self, jobs: Path) -> Any:
        app, trial = self._app, self._trial
        variables = {name: self._far_url if it == app.url else it for name, it in app.environment.items()}
        is_container = trial.engine not in {"none", "bwrap"}
        spec = self._engine.spec("", memory_bytes=1 << 30)
        target = replace(
            spec.target,
            user_data="",
            idle_seconds=60,
            command=("sh", "-c", trial.command) if trial.command else tuple(app.command),
            working_directory=str(app.directory),
            environment=variables | {"JOBS": str(jobs)},
            mounts=(str(app.directory), *(_OF_HOST if is_container else ())),
            queue=QUEUE({"kind": trial.kind, "url": self._far_url, "name": app.queue}),
            **({"network": "docker:host"} if trial.engine == "podman" else {}),
        )
        # On RabbitMQ, Celery refuses a second worker with the same host name.
        return replace(spec, target=target, name=f"{jobs.name}.example.org")

    async def _start_and_ask(self, spec: Any, log: Path) -> None:
        await self._driver.start(spec)
        try:
            await eventually(lambda: _starts(log)[1:], "two jobs begin", PATIENCE_SECONDS, poll_seconds=0.1)
        except TimeoutError as error:
            error.add_note(self._engine.console(spec))
            raise
        first, second, *_ = _starts(log)
        await asyncio.sleep(random.uniform(0, second - first))  # to any point between the starts of two jobs
        asked = time.monotonic()
        self._asked.add(log)
        await self._driver.ask_to_leave(spec.id)
        while (await self._driver.list_machines())[spec.id].running:
            if time.monotonic() > asked + PATIENCE_SECONDS:
                self._result.stayed += 1
                await self._driver.stop(spec.id, 0.0)
            await asyncio.sleep(0.5)  # polls: a driver's events have only one reader
        self._result.seconds.append(time.monotonic() - asked)
        await self._driver.remove(spec.id)
        shutil.rmtree(spec.directory)

    async def _empty_queue(self) -> None:
        """Run the jobs that are left on a worker that gets no signal."""
        log = self._app.directory / "log"

        def missing() -> set[int]:
            ended = (job for event, job in (*self._records, *_read(log)) if event == "end")
            return set(range(self._result.jobs)).difference(ended)

        self._submit()
        self._app.start_worker()
        last = ("end", self._result.jobs - 1)
        await eventually(lambda: last in _read(log), "the last job ends", PATIENCE_SECONDS, poll_seconds=0.2)
        with suppress(TimeoutError):
            await eventually(lambda: not missing(), seconds=RETURN_SECONDS, poll_seconds=0.5)
        self._result.lost = len(missing())
        self._records.update(_read(log))


def _lines(log: Path) -> list[list[str]]:
    return [line.split() for line in log.read_text().split("\n")[:-1]]


def _read(log: Path) -> list[tuple[str, int]]:
    return [(event, int(job)) for event, job, _ in _lines(log)]


def _starts(log: Path) -> list[float]:
    return [float(at) for event, _, at in _lines(log) if event == "start"]
