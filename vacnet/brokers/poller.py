"""Polls a queue at one address, with the client that the address needs."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial

from msgspec.structs import replace

from vacnet.agent.queues.asking import TIMEOUT_SECONDS
from vacnet.brokers.connections import MISTAKES, RECONNECT_SECONDS, explain, invalid
from vacnet.brokers.counts import Client, Count
from vacnet.config.queue import Queue, Server, Service
from vacnet.config.values import RefusedError
from vacnet.drivers.base import HangSafeReader
from vacnet.machines.driver import UnavailableError
from vacnet.problems import Problem, ProblemError

_MANAGEMENT_HANGS = Problem(
    "queue.timeout",
    "the server at the address in management_url did not respond in time",
    "check the address and its scheme, and the firewalls",
)


class Poller:
    """Stays connected between polls. The queue's variables must be filled in.

    A poll must end within `TIMEOUT_SECONDS`, which are divided equally among the attempts that it may need:
    one on the old connection, which a server or a firewall may have dropped, one on a new connection, and one
    at the queue's other addresses. A connection that is due for renewal is asked a last time first, because
    only it knows whether jobs were taken since the last poll.
    """

    def __init__(
        self, queue: Queue, server: Server, ca_file: str, on_change: Callable[[], None] = lambda: None
    ) -> None:
        self.server = server
        self.problem: Problem | None = None
        """Why the last poll failed, if it did."""
        self.is_management_at_fault = False
        """Whether the broker itself answered in the last poll that failed."""
        self._has_alternatives = len(queue.servers()) > 1
        self._make_client = partial(_make_client, queue, server, ca_file, on_change)
        self._files = HangSafeReader()
        self._client: Client | None = None
        self._connected_at = 0.0
        self._may_share = False
        self._task: asyncio.Task[Count | None] | None = None

    def poll(self, *, may_share: bool = False) -> asyncio.Task[Count | None]:
        """Start a poll, unless one is running. Its result is None if it fails."""
        if self._task is None or self._task.done():
            self._task = asyncio.create_task(self.count(may_share=may_share))
        return self._task

    async def close(self) -> None:
        if self._task and self._task.cancel():
            await asyncio.wait([self._task])
        await self._drop_client()

    async def _drop_client(self) -> None:
        client = self._client
        self._client = None
        if client:
            await client.close()

    async def count(self, *, may_share: bool = False) -> Count | None:
        """Do the same as `poll` without the cost of a task, for a caller that waits for the result."""
        count = None
        self._may_share = may_share
        try:
            count = await self._count()
            self.problem = None
        except RefusedError as error:
            self.problem = invalid(error)
        except ProblemError as error:
            self.problem = error.problem
        return count

    async def _count(self) -> Count:
        is_old = self._client is not None and not self.problem
        seconds = TIMEOUT_SECONDS / (1 + is_old + self._has_alternatives)
        has_moved = False
        if self._client and is_old:
            with suppress(UnavailableError):
                count = await self._ask(self._client, seconds)
                if self._keeps_connection(self._client):
                    return count
                has_moved = count.has_moved
                await self._client.close()
        self._connected_at = time.monotonic()
        if self._client is None:
            self._client = await self._files.run("the client and its certificates", self._make_client)
        await self._client.share(is_allowed=self._may_share)
        count = await self._ask(self._client, seconds)
        return replace(count, has_moved=has_moved or count.has_moved)

    def _keeps_connection(self, client: Client) -> bool:
        if client.is_shared != (self._may_share and client.can_share):
            return False
        return client.is_shared or time.monotonic() < self._connected_at + RECONNECT_SECONDS

    async def _ask(self, client: Client, seconds: float) -> Count:
        try:
            async with asyncio.timeout(seconds):
                return await client.count()
        except Exception as error:  # noqa: BLE001 (libraries raise anything if a server answers nonsense)
            self.is_management_at_fault = client.awaits_management
            is_management_hung = self.is_management_at_fault and isinstance(error, TimeoutError)
            problem = _MANAGEMENT_HANGS if is_management_hung else explain(error)
            if problem.code not in MISTAKES:
                await client.watch_for_return()
            if not client.is_shared:
                await self._drop_client()
            raise UnavailableError(problem) from None


def _make_client(queue: Queue, server: Server, ca_file: str, on_change: Callable[[], None]) -> Client:
    """Make a client; this blocks. The imports are late: most sites can save their time and memory."""
    if server.service is Service.REDIS:
        from vacnet.brokers.redis_client import RedisClient

        return RedisClient(queue, server, ca_file, on_change)
    if server.service is Service.AMQP:
        from vacnet.brokers.rabbitmq import RabbitClient

        return RabbitClient(queue, server, ca_file)
    if server.service is Service.POSTGRESQL:
        from vacnet.brokers.postgresql import PostgresqlClient

        return PostgresqlClient(queue, ca_file)
    from vacnet.brokers.web import WebClient

    return WebClient(queue, server, ca_file)
