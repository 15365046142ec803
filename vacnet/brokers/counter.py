"""Counts a target's `queue`, with its variables as they are at each poll."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial

from vacnet.agent.queues.asking import TIMEOUT_SECONDS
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


class QueueCounter:
    """Asks the `queue` of one target, never twice at the same time."""

    def __init__(self, on_change: Callable[[], None] = lambda: None) -> None:
        """After an answer that no job waits, `on_change` is called once if one may have come."""
        self._on_change = on_change
        self._lock = asyncio.Lock()
        self._files = HangSafeReader(TIMEOUT_SECONDS)
        self.failover: Failover | None = None
        self._was_empty = False
        self._may_have_new_job = False

    async def count(self, target: Target, queue: Queue, ca_file: str = "") -> Count:
        """Return what the queue says.

        Raises:
            UnavailableError: it gives no answer.
        """
        async with self._lock:
            self._was_empty = self._may_have_new_job = False
            try:
                count = await self._count(await self._expanded(target, queue), ca_file)
            except RefusedError as error:
                problem = invalid(error)
            except ProblemError as error:
                problem = error.problem
            else:
                self._was_empty = not count.waiting
                asyncio.get_running_loop().call_soon(self._announce)  # once the caller has used the answer
                running = count.running and _in_range(count.running)
                return Count(_in_range(count.waiting), running, count.has_moved)
        raise UnavailableError(problem.about(f"no job count from the {queue.kind} queue"))

    def problems(self) -> list[Problem]:
        """Return what is wrong at the queue's other addresses."""
        return list(self.failover.problems()) if self.failover else []

    async def close(self) -> None:
        """Drop the connections, and forget what they have seen."""
        failover, self.failover, self._was_empty = self.failover, None, False
        if failover:
            await failover.close()

    async def _expanded(self, target: Target, queue: Queue) -> Queue:
        if not queue.has_variables:
            return queue
        return queue.expanded(await self._files.run("environment_file", partial(read_variables, target)))

    async def _count(self, queue: Queue, ca_file: str) -> Count:
        if self.failover is None or (self.failover.queue, self.failover.ca_file) != (queue, ca_file):
            await self.close()
            self.failover = Failover(queue, ca_file, self._note_change)
        return await self.failover.count()

    def _note_change(self) -> None:
        self._may_have_new_job = True
        self._announce()

    def _announce(self) -> None:
        if self._was_empty and self._may_have_new_job:
            self._was_empty = False
            self._on_change()


def _in_range(jobs: int) -> int:
    return min(max(jobs, 0), JOBS_MAX)
