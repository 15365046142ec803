"""Four queues that compete for the memory of three real factories, beside three fixed workers for each.

Needs root. The programs are those of the tests; with `ENGINES=install`, missing ones are installed.
All of them run in a network name space that has only loopback.
`TIMES=FILE` saves the times of the jobs, which `competing_plot` draws.
"""

from __future__ import annotations

import asyncio
import math
import os
import random
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack
from pathlib import Path

import msgspec

from tests.engines.loopback import only_loopback
from tests.integration.examples.site import Site
from tests.integration.queues.applications import Application
from tests.integration.queues.brokers import Redis
from tools.bench.competing_plot import BACKLOGS, FIXED_WORKERS, PLACES, TRICKLE, Job, Run
from tools.bench.figure import Figure, quantile
from tools.bench.long_running import FLAGS
from tools.bench.programs import why_missing
from tools.bench.table import BENCHES
from tools.waiting import eventually

KINDS = ("celery", "rq")
FACTORIES, PROCESSORS, WORKER_MEMORY = 3, 16, "8 GiB"
"""A factory offers 2 GiB for each processor, so four workers take all its memory."""
JOB_SECONDS = 3.0
TRICKLE_SECONDS, TRICKLE_GAP_SECONDS = 0.2, 4.0
IN_TURN_RATIO_MAX, AT_ONCE_RATIO_MAX, EXTRA_WAIT_SECONDS_MAX = 1 / 3, 1.1, 0.1
PATIENCE_SECONDS = 1800.0
POLL_SECONDS = 0.5
"""Reading the logs more often would take the processors from what is measured."""

_TARGET = """
[targets.{app.queue}]
target_share = 1
memory_per_processor = "{memory}"
command = "{command}"
working_directory = "{app.directory}"
mounts = ["{app.directory}"]
environment = {{ {variables} }}
queue = {{ kind = "{app.kind}", url = "${{BROKER_URL}}", name = "{app.queue}" }}
"""


class _Queue:
    """A queue with its application, and the time at which each of its jobs was submitted."""

    def __init__(self, site: Site, kind: str, url: str, name: str) -> None:
        self.app = Application(site, kind, url)
        self.app.queue = name
        self.app.command += [*FLAGS, "--queues", name] if kind == "celery" else [name]
        self._submitted: dict[str, float] = {}

    def target(self) -> str:
        """Return the settings with which vacnet runs its workers."""
        variables = ", ".join(f'{name} = "{value}"' for name, value in self.app.environment.items())
        command = " ".join(self.app.command)
        text = _TARGET.format(app=self.app, memory=WORKER_MEMORY, command=command, variables=variables)
        return text + ("min_machines_running = 1\n" if self.app.queue == TRICKLE else "")

    def submit(self, seconds: float) -> str:
        now = time.time()
        job = self.app.submit(seconds)
        self._submitted[job] = now
        return job

    async def await_workers(self, count: int) -> None:
        """Wait until so many workers take jobs."""
        jobs = [self.submit(PATIENCE_SECONDS) for _ in range(count)]
        await self._await(lambda: len(self.app.started()) >= count, "its workers have started")
        for job in jobs:
            self.app.finish(job)
        await self.await_ends()

    async def work_off(self, jobs: int) -> float:
        """Submit a backlog, and return the seconds until its last job has ended."""
        began = time.time()
        for _ in range(jobs):
            self.submit(JOB_SECONDS)
            await asyncio.sleep(0)  # the trickle and the other backlogs go on meanwhile
        await self.await_ends()
        return max(at for _, at in self.app.times("end")) - began

    async def await_ends(self) -> None:
        await self._await(lambda: self._submitted.keys() <= set(self.app.ended()), "its jobs have ended")

    async def _await(self, condition: Callable[[], bool], what: str) -> None:
        what = f"{self.app.kind} queue {self.app.queue}: {what}"
        await eventually(condition, what, PATIENCE_SECONDS, poll_seconds=POLL_SECONDS)

    def waits(self, since: float, until: float) -> list[float]:
        """Return how long the jobs waited that were submitted in a period."""
        times = ((self._submitted[job], at) for job, at in self.app.times("start"))
        return [started - submitted for submitted, started in times if since <= submitted < until]

    def jobs(self, since: float, until: float) -> list[Job]:
        """Return the jobs that were submitted in a period, with times that count from its beginning."""
        starts, ends = dict(self.app.times("start")), dict(self.app.times("end"))
        return [
            Job(self.app.queue, at - since, starts[job] - since, ends[job] - since)
            for job, at in self._submitted.items()
            if since <= at < until
        ]

    def count_not_run_once(self) -> int:
        starts, ends = Counter(self.app.started()), Counter(self.app.ended())
        return sum((starts[job], ends[job]) != (1, 1) for job in self._submitted)


class _Phase(msgspec.Struct, frozen=True):
    """A period in which vacnet's workers did one backlog of each queue."""

    name: str
    ratio_max: float
    began: float
    ended: float
    seconds: list[float]
    """For each of `BACKLOGS`."""


def _jobs_of(queues: Iterable[_Queue], phase: _Phase) -> list[Job]:
    return [job for queue in queues for job in queue.jobs(phase.began, phase.ended)]


class _Comparison:
    """The four queues of one library twice, each time on a broker of its own: with and without vacnet."""

    def __init__(self, site: Site, kind: str, jobs: int) -> None:
        self._site, self._kind, self._jobs = site, kind, jobs
        self._ours, self._fixed = (
            {name: _Queue(site, kind, url, name) for name in (*BACKLOGS, TRICKLE)}
            for url in (Redis(site).url, Redis(site).url)
        )

    async def start(self) -> None:
        """Start the fixed workers and the factories, of whose workers only the minimum runs at first."""
        for queue in self._fixed.values():
            for _ in range(FIXED_WORKERS):
                queue.app.start_worker()
            await queue.await_workers(FIXED_WORKERS)
        self._site.start("".join(queue.target() for queue in self._ours.values()), FACTORIES, PROCESSORS)
        await self._ours[TRICKLE].await_workers(1)

    async def run(self) -> tuple[list[Figure], Run]:
        """The fixed workers of different queues do not affect each other, so one run serves both phases."""
        async with asyncio.TaskGroup() as tasks:
            trickle = tasks.create_task(self._trickle())
            in_turn, fixed = await self._in_turn(tasks)
            phases = [in_turn, await self._at_once()]
            trickle.cancel()
        for side in (self._ours, self._fixed):
            await side[TRICKLE].await_ends()
        floors = [task.result() for task in fixed]
        figures = [one for phase in phases for one in self._figures(phase, floors)]
        run = Run(_jobs_of(self._fixed.values(), in_turn), _jobs_of(self._ours.values(), in_turn))
        return [*figures, *self._totals()], run

    async def _trickle(self) -> None:
        queues = [self._ours[TRICKLE], self._fixed[TRICKLE]]
        while True:
            await asyncio.sleep(random.expovariate(1 / TRICKLE_GAP_SECONDS))
            queues.reverse()  # neither side is always first
            for queue in queues:
                queue.submit(TRICKLE_SECONDS)

    async def _in_turn(self, tasks: asyncio.TaskGroup) -> tuple[_Phase, list[asyncio.Task[float]]]:
        """Both sides get each backlog at the same moment. The fixed workers are still busy afterwards."""
        began, seconds, fixed = time.time(), [], []
        for name in BACKLOGS:
            fixed.append(tasks.create_task(self._fixed[name].work_off(self._jobs)))
            seconds.append(await self._ours[name].work_off(self._jobs))
        return _Phase("in turn", IN_TURN_RATIO_MAX, began, time.time(), seconds), fixed

    async def _at_once(self) -> _Phase:
        began = time.time()
        seconds = await asyncio.gather(*(self._ours[name].work_off(self._jobs) for name in BACKLOGS))
        return _Phase("at once", AT_ONCE_RATIO_MAX, began, time.time(), seconds)

    def _figures(self, phase: _Phase, floors: Iterable[float]) -> Iterator[Figure]:
        title = f"{self._kind}, {phase.name}"
        for name, seconds, floor in zip(BACKLOGS, phase.seconds, floors, strict=True):
            how = f"{floor / seconds:.2f} times as soon; {self._jobs} jobs of {JOB_SECONDS:g} s"
            yield Figure(f"{title}: {name} backlog", seconds, "s", phase.ratio_max, how, floor)
        waits = [side[TRICKLE].waits(phase.began, phase.ended) for side in (self._ours, self._fixed)]
        ours, fixed = (quantile(side, 0.95) for side in waits)
        how = f"p95 of {len(waits[0])} jobs {ours:.3f} s, longest {quantile(waits[0], 1):.3f} s"
        how += f"; fixed workers {fixed:.3f} s and {quantile(waits[1], 1):.3f} s"
        yield Figure(f"{title}: trickle's extra wait", ours - fixed, "s", EXTRA_WAIT_SECONDS_MAX, how)

    def _totals(self) -> Iterator[Figure]:
        wrong = sum(one.count_not_run_once() for side in (self._ours, self._fixed) for one in side.values())
        yield Figure(f"{self._kind}: jobs that did not run exactly once", wrong, "", 0)
        started = Counter(one.target for one in self._site.machines())
        how = ", ".join(f"{name} {started[name]}" for name in self._ours)
        yield Figure(f"{self._kind}: workers started", started.total(), "", None, how)


def measure(seconds: float) -> Iterator[Figure]:
    """Run both libraries side by side. A backlog is three times `seconds` of work for the whole site."""
    if problem := "; ".join(filter(None, map(why_missing, BENCHES["competing"]))):
        yield Figure("competing", math.nan, "", None, f"not measured: {problem}")
        return
    jobs = math.ceil(3 * seconds * PLACES / JOB_SECONDS)
    with only_loopback(), ExitStack() as sites:
        comparisons = [_Comparison(sites.enter_context(Site()), kind, jobs) for kind in KINDS]
        figures, runs = zip(*asyncio.run(_run_all(comparisons)), strict=True)
    for of_library in figures:
        yield from of_library
    if file := os.environ.get("TIMES"):
        Path(file).write_bytes(msgspec.json.encode(dict(zip(KINDS, runs, strict=True))))


async def _run_all(comparisons: list[_Comparison]) -> list[tuple[list[Figure], Run]]:
    for one in comparisons:
        await one.start()
    return await asyncio.gather(*(one.run() for one in comparisons))
