"""Asks queues for the agent, and warns of a `queue` or `work_command` that fails.

A queue is asked every few seconds, so a warning is not renewed for each failure, and the warning of one
that keeps failing now and then does not come and go.
"""

from __future__ import annotations

import asyncio
import math
from collections import Counter
from collections.abc import Callable, Mapping

import msgspec

from vacnet.agent.events import AskQueue, QueueAnswered, QueueChanged, QueueEvent, QueueNews
from vacnet.agent.queues.asking import RETRY_SECONDS
from vacnet.api.causes import OUTAGE
from vacnet.api.conditions import ENDING_SECONDS, TargetProblem, Topic
from vacnet.brokers.command import JobCounter
from vacnet.brokers.counter import NoCountError, QueueCounter
from vacnet.brokers.counts import Count
from vacnet.config.queue import Queue
from vacnet.config.sections import FetchSettings
from vacnet.factory.health.warnings import Warnings
from vacnet.factory.host import boot_seconds, tick
from vacnet.machines.driver import UnavailableError
from vacnet.problems import Problem
from vacnet.view.recurrence import REMEDY, Recurrence

CHECK_SECONDS = 5.0
GATHER_SECONDS = 0.002
KEEP_PERIODS = 3
"""A connection is kept for this many times `work_seconds` after a question."""
QUIET_SECONDS = 600.0
"""How long a warning keeps its words, unless the kind of failure changes."""


class _Failure(msgspec.Struct):
    """The last failure of one target's queue."""

    source: Queue | str
    problem: TargetProblem
    worded_at: float
    course: Recurrence = msgspec.field(default_factory=Recurrence)
    server: str = ""

    def warning(self, now: float) -> Problem | None:
        if self.course.keeps_returning(now):
            name = self.problem.target
            text = f"the polls of {name}'s queue keep failing now and then"
            if self.server:
                text = f"{name}: {self.server} keeps failing now and then"
            return TargetProblem("queue.keeps-failing", text, REMEDY, target=name)
        return self.problem if self.course.fails else None


class _Connection(msgspec.Struct):
    counter: QueueCounter
    needed_until: float = math.inf


class QueueAsker:
    """Carries out `AskQueue`. A queue that hangs delays only its own target."""

    def __init__(
        self,
        sources: Callable[[], Mapping[str, Queue | str]],
        fetch: Callable[[], FetchSettings],
        tell: Callable[[QueueNews], None],
        warnings: Warnings,
        clock: Callable[[], float] = boot_seconds,
    ) -> None:
        """Pass the results to `tell`. `sources` returns the queues and commands in use, by target."""
        self.failure_counts: Counter[str] = Counter()
        self._sources = sources
        self._fetch = fetch
        self._tell = tell
        self._warnings = warnings
        self._clock = clock
        self._asked: asyncio.Queue[AskQueue] = asyncio.Queue()
        self._news: asyncio.Queue[QueueEvent] = asyncio.Queue()
        self._counters: dict[str, JobCounter] = {}
        self._connections: dict[str, _Connection] = {}
        self._failures: dict[str, _Failure] = {}

    def ask(self, effect: AskQueue) -> None:
        self._asked.put_nowait(effect)

    async def run(self) -> None:
        """Ask the queues, for ever. Cancelling this kills running commands and closes the connections."""
        try:
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self._review_regularly())
                tasks.create_task(self._deliver_news())
                while True:
                    tasks.create_task(self._answer_for(await self._asked.get()))
        finally:
            await self._disconnect(math.inf)

    async def _count(self, asked: AskQueue) -> Count:
        target = asked.target
        name = asked.target.name
        if target.queue is None:
            return await self._counters.setdefault(name, JobCounter()).count(target)
        if name not in self._connections:
            self._connections[name] = _Connection(QueueCounter(lambda: self._announce(name)))
        connection = self._connections[name]
        connection.needed_until = math.inf
        seconds: float = KEEP_PERIODS * target.work_seconds
        try:
            return await connection.counter.count(
                target, target.queue, self._fetch().ca_file, may_share=not asked.has_workers
            )
        except UnavailableError:
            seconds += RETRY_SECONDS  # it tells when the broker is back
            raise
        finally:
            connection.needed_until = self._clock() + seconds

    def _announce(self, name: str) -> None:
        failure = self._failures.get(name)
        self._news.put_nowait(QueueChanged(name, is_back=failure is not None and failure.course.fails))

    async def _disconnect(self, now: float) -> None:
        """Close the connections that are no longer needed, usually because another factory asks."""
        names = [name for name, one in self._connections.items() if one.needed_until <= now]
        await asyncio.gather(*(self._connections.pop(name).counter.close() for name in names))

    async def _answer_for(self, asked: AskQueue) -> None:
        target = asked.target
        name = target.name
        source = target.queue or target.work_command
        answer = QueueAnswered(name, None)
        try:
            count = await self._count(asked)
        except NoCountError as error:
            self._note_failure(name, source, _with_cause(name, error.cause), error.server)
        except UnavailableError as error:
            self._note_failure(name, source, _of_target(name, error.problem))
        else:
            answer = QueueAnswered(
                name,
                count.waiting,
                count.running,
                count.has_moved,
                count.oldest_seconds,
                count.counters,
                count.unacked,
            )
            if failure := self._failures.get(name):
                failure.course.note(self._clock(), fails=False)
        self._news.put_nowait(answer)

    async def _deliver_news(self) -> None:
        """Pass on together what came together, because warnings and decisions deal with all targets."""
        while True:
            news = [await self._news.get()]
            await asyncio.sleep(GATHER_SECONDS)
            news += (self._news.get_nowait() for _ in range(self._news.qsize()))
            self._review()
            self._tell(QueueNews(tuple(news)))

    def _note_failure(self, name: str, source: Queue | str, problem: TargetProblem, server: str = "") -> None:
        self.failure_counts[name] += 1
        now = self._clock()
        failure = self._failures.get(name)
        if failure is None or failure.source != source:
            failure = self._failures[name] = _Failure(source, problem, now)
        quiet_seconds = QUIET_SECONDS if problem.code == failure.problem.code else ENDING_SECONDS
        if now >= failure.worded_at + quiet_seconds or not failure.course.fails:
            failure.problem = problem
            failure.worded_at = now
        failure.server = server
        failure.course.note(now, fails=True)

    async def _review_regularly(self) -> None:
        while True:
            await tick(CHECK_SECONDS)
            self._review()
            await self._disconnect(self._clock())

    def _review(self) -> None:
        """Forget old failures and those of queues that are no longer used, and warn of the others."""
        now = self._clock()
        sources = self._sources() if self._failures else {}
        self._failures = {
            name: failure
            for name, failure in self._failures.items()
            if sources.get(name) == failure.source and not failure.course.is_forgotten(now)
        }
        failures = [problem for one in self._failures.values() if (problem := one.warning(now))]
        at_other_addresses = [
            _of_target(name, problem)
            for name, connection in self._connections.items()
            for problem in connection.counter.problems()
        ]
        self._warnings.replace(Topic.QUEUES, [*failures, *at_other_addresses])


def _with_cause(name: str, cause: Problem) -> TargetProblem:
    """An outage has the same words for all targets, so that it is told once."""
    if cause.code == OUTAGE:
        return TargetProblem(cause.code, cause.text, cause.remedy, target=name)
    return _of_target(name, cause)


def _of_target(name: str, problem: Problem) -> TargetProblem:
    return TargetProblem(problem.code, problem.about(name).text, problem.remedy, target=name)
