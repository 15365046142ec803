"""Counts a target's `queue` with the client that its address needs."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from functools import partial

from vacnet.agent.queues.asking import TIMEOUT_SECONDS
from vacnet.config.model import Target
from vacnet.config.queue import Queue, Server, Service
from vacnet.config.values import RefusedError
from vacnet.drivers.base import HangSafeReader
from vacnet.fetch.queues.connections import explain
from vacnet.fetch.queues.counts import JOBS_MAX, Client, Count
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
        self._made_for: tuple[Queue, str] | None = None
        self._servers: deque[Server] = deque()
        """The first is in use. One that fails goes to the end."""
        self._client: Client | None = None

    async def count(self, target: Target, queue: Queue, ca_file: str = "") -> Count:
        """Return what the queue says.

        Raises:
            UnavailableError: it gives no answer.
        """
        async with self._lock:
            try:
                count = await self._count(await self._expanded(target, queue), ca_file)
            except RefusedError as error:
                problem = Problem("queue.invalid", error.why, "correct it, or the variable that it refers to")
            except ProblemError as error:
                problem = error.problem
            else:
                running = count.running and _in_range(count.running)
                return Count(_in_range(count.waiting), running, count.has_moved)
        raise UnavailableError(problem.about(f"no job count from the {queue.kind} queue"))

    async def close(self) -> None:
        """Drop the connection, and forget what it has seen."""
        client, self._client = self._client, None
        if client:
            await client.close()

    async def _expanded(self, target: Target, queue: Queue) -> Queue:
        if not queue.has_variables:
            return queue
        return queue.expanded(await self._files.run("environment_file", partial(read_variables, target)))

    async def _count(self, queue: Queue, ca_file: str) -> Count:
        if self._made_for != (queue, ca_file):
            await self.close()
            self._servers, self._made_for = deque(queue.servers()), (queue, ca_file)
        # One more attempt on an old connection, which a server or a firewall may have dropped meanwhile.
        is_old = self._client is not None
        seconds = TIMEOUT_SECONDS / (len(self._servers) + is_old)
        if is_old:
            with suppress(UnavailableError):
                return await self._ask(queue, ca_file, seconds)
        for _ in range(len(self._servers) - 1):
            with suppress(UnavailableError):
                return await self._ask(queue, ca_file, seconds)
            self._servers.rotate(-1)
        return await self._ask(queue, ca_file, seconds)

    async def _ask(self, queue: Queue, ca_file: str, seconds: float) -> Count:
        if self._client is None:
            make = partial(_make_client, queue, self._servers[0], ca_file, self._on_change)
            self._client = await self._files.run("the client and its certificates", make)
        try:
            async with asyncio.timeout(seconds):
                return await self._client.count()
        except Exception as error:  # noqa: BLE001 (libraries raise anything if a server answers nonsense)
            await self.close()
            raise UnavailableError(explain(error)) from None


def _in_range(jobs: int) -> int:
    return min(max(jobs, 0), JOBS_MAX)


def _make_client(queue: Queue, server: Server, ca_file: str, on_change: Callable[[], None]) -> Client:
    """Make a client; this blocks. The imports are late: most sites can save their time and memory."""
    if server.service is Service.REDIS:
        from vacnet.fetch.queues.redis_client import RedisClient

        return RedisClient(queue, server, ca_file, on_change)
    if server.service is Service.AMQP:
        from vacnet.fetch.queues.rabbitmq import RabbitClient

        return RabbitClient(queue, server, ca_file)
    from vacnet.fetch.queues.web import WebClient

    return WebClient(queue, server, ca_file)
