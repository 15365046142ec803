"""Counts a target's `queue`, with the present values of its variables."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from functools import partial

import msgspec
from msgspec.structs import replace

from vacnet.agent.queues.asking import TIMEOUT_SECONDS
from vacnet.brokers.causes import cause_at, name_of
from vacnet.brokers.connections import invalid
from vacnet.brokers.counts import JOBS_MAX, Count
from vacnet.brokers.failover import Failover
from vacnet.config.model import Target
from vacnet.config.queue import Queue
from vacnet.config.values import RefusedError
from vacnet.drivers.base import HangSafeReader
from vacnet.machines.driver import UnavailableError
from vacnet.machines.environment import read_variables
from vacnet.problems import Problem, ProblemError

REREAD_SECONDS = 60.0
"""A target keeps its revision while any of its files is unreadable, so the variables are read this often."""


class NoCountError(UnavailableError):
    """A queue has given no count."""

    def __init__(self, queue: Queue, problem: Problem, server: str) -> None:
        """`server` names the one that was asked; it is empty if the fault is elsewhere."""
        super().__init__(problem.about(f"no job count from the {queue.kind} queue"))
        self.server = server
        self.cause = cause_at(server, problem) if server else self.problem


class _Expansion(msgspec.Struct, frozen=True):
    target: Target
    queue: Queue
    at: float


class QueueVariables:
    """Fills in the variables of one target's `queue`."""

    def __init__(self) -> None:
        self._files = HangSafeReader(TIMEOUT_SECONDS)
        self._last: _Expansion | None = None

    async def expanded(self, target: Target, queue: Queue) -> Queue:
        """An edit of the variables' file changes the revision of a target that has one."""
        last = self._last
        now = time.monotonic()
        if last and last.target is target and target.revision and now < last.at + REREAD_SECONDS:
            return last.queue
        if queue.has_variables and target.environment_file:
            queue = queue.expanded(await self._files.run("environment_file", partial(read_variables, target)))
        elif queue.has_variables:
            queue = queue.expanded(read_variables(target))
        self._last = _Expansion(target, queue, now)
        return queue

    def forget(self) -> None:
        self._last = None


class QueueCounter:
    """Asks the `queue` of one target, never twice at the same time."""

    def __init__(self, on_change: Callable[[], None] = lambda: None) -> None:
        """Unless the last poll has counted waiting jobs, `on_change` is called once if the next one may."""
        self._on_change = on_change
        self._lock = asyncio.Lock()
        self._variables = QueueVariables()
        self.failover: Failover | None = None
        self._awaits_job = False
        self._may_have_new_job = False

    async def count(
        self, target: Target, queue: Queue, ca_file: str = "", *, may_share: bool = False
    ) -> Count:
        """Return what the queue says. It `may_share` a connection unless workers wait for its jobs.

        Raises:
            NoCountError: it gives no answer.
        """
        async with self._lock:
            self._awaits_job = self._may_have_new_job = False
            try:
                queue = await self._variables.expanded(target, queue)
                count = await self._count(queue, ca_file, may_share=may_share)
            except RefusedError as error:
                problem = invalid(error)
            except ProblemError as error:
                problem = error.problem
            else:
                self._awaits_job = not count.waiting
                asyncio.get_running_loop().call_soon(self._announce)  # once the caller has used the answer
                running = count.running and _in_range(count.running)
                return replace(count, waiting=_in_range(count.waiting), running=running)
            self._awaits_job = True
            self._variables.forget()
            server = self.failover and self.failover.server_at_fault(problem)
        raise NoCountError(queue, problem, name_of(server) if server else "")

    def problems(self) -> list[Problem]:
        """Return what is wrong at the queue's other addresses."""
        return list(self.failover.problems()) if self.failover else []

    async def close(self) -> None:
        """Drop the connections, and forget what they have seen."""
        failover = self.failover
        self.failover = None
        self._awaits_job = False
        if failover:
            await failover.close()

    async def _count(self, queue: Queue, ca_file: str, *, may_share: bool) -> Count:
        if self.failover is None or (self.failover.queue, self.failover.ca_file) != (queue, ca_file):
            await self.close()
            self.failover = Failover(queue, ca_file, self._note_change)
        return await self.failover.count(may_share=may_share)

    def _note_change(self) -> None:
        self._may_have_new_job = True
        self._announce()

    def _announce(self) -> None:
        if self._awaits_job and self._may_have_new_job:
            self._awaits_job = False
            self._on_change()


def _in_range(jobs: int) -> int:
    return min(max(jobs, 0), JOBS_MAX)
