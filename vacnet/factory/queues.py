"""Asks queues for the agent, and warns of a `work_command` that fails.

A command runs every few seconds, so a warning is not renewed for each failure, and the warning of a command
that fails now and then does not come and go.
"""

from __future__ import annotations

import asyncio
import math
from collections import Counter
from collections.abc import Callable, Mapping

import msgspec

from vacnet.agent.events import AskQueue, QueueAnswered
from vacnet.api.conditions import TargetProblem, Topic
from vacnet.factory.health.warnings import Warnings
from vacnet.factory.host import boot_seconds, tick
from vacnet.fetch.queues import JobCounter
from vacnet.machines.driver import UnavailableError
from vacnet.problems import Problem

CHECK_SECONDS = 5.0
QUIET_SECONDS = 600.0
"""How long a warning keeps its words, and how long a command that failed again soon must work to end it."""


class _Failure(msgspec.Struct):
    """The last failure of one target's command."""

    command: str
    problem: Problem
    worded_at: float
    is_repeated: bool = False
    """Whether the command worked in between."""
    works_since: float = math.inf

    def is_shown(self, now: float) -> bool:
        return now < self.works_since + (QUIET_SECONDS if self.is_repeated else 0.0)


class QueueAsker:
    """Carries out `AskQueue`. A command that hangs delays only its own target."""

    def __init__(
        self,
        commands: Callable[[], Mapping[str, str]],
        answer: Callable[[QueueAnswered], None],
        warnings: Warnings,
        clock: Callable[[], float] = boot_seconds,
    ) -> None:
        """Pass each result to `answer`. `commands` returns the commands that are in use, by target."""
        self.failure_counts: Counter[str] = Counter()
        self._commands = commands
        self._answer = answer
        self._warnings = warnings
        self._clock = clock
        self._asked: asyncio.Queue[AskQueue] = asyncio.Queue()
        self._counters: dict[str, JobCounter] = {}
        self._failures: dict[str, _Failure] = {}

    def ask(self, effect: AskQueue) -> None:
        self._asked.put_nowait(effect)

    async def run(self) -> None:
        """Run the commands, for ever. Cancelling this kills those that are running."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._review_regularly())
            while True:
                target = (await self._asked.get()).target
                tasks.create_task(self._count(target.name, target.work_command))

    async def _count(self, name: str, command: str) -> None:
        waiting = None
        try:
            waiting = await self._counters.setdefault(name, JobCounter()).count(command)
        except UnavailableError as error:
            problem = error.problem.about(name)
            self._note_failure(
                name, command, TargetProblem(problem.code, problem.text, problem.remedy, target=name)
            )
        else:
            if failure := self._failures.get(name):
                failure.works_since = min(failure.works_since, self._clock())
        self._review()
        self._answer(QueueAnswered(name, waiting))

    def _note_failure(self, name: str, command: str, problem: Problem) -> None:
        self.failure_counts[name] += 1
        now, failure = self._clock(), self._failures.get(name)
        if failure is None or failure.command != command:
            self._failures[name] = _Failure(command, problem, now)
            return
        if now >= failure.worded_at + QUIET_SECONDS or not failure.is_shown(now):
            failure.problem, failure.worded_at = problem, now
        failure.is_repeated |= failure.works_since <= now
        failure.works_since = math.inf

    async def _review_regularly(self) -> None:
        while True:
            await tick(CHECK_SECONDS)
            self._review()

    def _review(self) -> None:
        """Forget old failures and those of commands that are no longer used, and warn of the others."""
        now, commands = self._clock(), self._commands() if self._failures else {}
        self._failures = {
            name: failure
            for name, failure in self._failures.items()
            if commands.get(name) == failure.command and now < failure.works_since + QUIET_SECONDS
        }
        self._warnings.replace(
            Topic.QUEUES, [one.problem for one in self._failures.values() if one.is_shown(now)]
        )
