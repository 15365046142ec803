"""Counts queues on RabbitMQ.

A passive declaration creates nothing, and says how many messages are ready now. Only the management API knows
what workers hold and have taken, and it is some seconds behind.
"""

from __future__ import annotations

import asyncio
import logging
import re
import time
from base64 import b64encode
from contextlib import suppress
from typing import Any
from urllib.parse import quote

import aiormq
import msgspec
from aiormq.abc import AbstractChannel
from aiormq.connection import TransportFactory
from pamqp.constants import DOMAIN_REGEX
from yarl import URL

from vacnet.agent.workers.news import QueueCounters, Unacked
from vacnet.brokers.connections import WRONG_PASSWORD, Link
from vacnet.brokers.counts import COUNTER_MAX, Client, Count
from vacnet.brokers.web import Endpoint
from vacnet.config.queue import USUAL_NAMES, Queue, Server
from vacnet.machines.driver import UnavailableError

CHANNEL = 1
"""aiormq would take a higher number after each missing queue, and RabbitMQ limits the numbers."""
CLOSE_SECONDS = 0.5
LISTED_MAX = 100
_GUEST = "guest"

logging.getLogger("aiormq").setLevel(logging.CRITICAL)  # it would log each attempt; we warn once
DOMAIN_REGEX["queue-name"] = re.compile(".*")  # aiormq's codec would refuse most names that RabbitMQ takes


class _Counters(msgspec.Struct, frozen=True):
    deliver_get: int = 0
    ack: int = 0


class _Statistics(msgspec.Struct, frozen=True):
    messages_unacknowledged: int = 0
    message_stats: _Counters = _Counters()
    head_message_timestamp: int = 0
    """Only if the publisher has set it. The first message may be one that a worker holds."""


class _Listed(msgspec.Struct, frozen=True):
    name: str


class _Page(msgspec.Struct, frozen=True):
    items: list[_Listed]


class _Management:
    """The HTTP API. Unless its address names a user, it is asked as the broker's."""

    def __init__(self, server: Server, broker: Server, ca_file: str) -> None:
        login = b64encode(f"{broker.user or _GUEST}:{broker.password or _GUEST}".encode()).decode()
        self.endpoint = Endpoint(server, ca_file, "" if server.user else f"Basic {login}")
        start = server.url.partition("#")[0].rstrip("/").removesuffix("/api")
        self._queues = f"{start}/api/queues/{quote(broker.database, safe='')}"

    async def statistics(self, name: str) -> _Statistics:
        counters = "message_stats.deliver_get,message_stats.ack"
        query = f"columns=messages_unacknowledged,head_message_timestamp,{counters}"
        answer = await self._get(f"/{quote(name, safe='')}?{query}")
        # RabbitMQ writes an empty object as []: `message_stats` is one until a worker has taken a message.
        fields = msgspec.convert(answer or {}, dict[str, object])
        return msgspec.convert({key: value for key, value in fields.items() if value}, _Statistics)

    async def longest_queues(self) -> list[str]:
        query = f"page=1&page_size={LISTED_MAX}&sort=messages_ready&sort_reverse=true&columns=name"
        return [one.name for one in msgspec.convert(await self._get(f"?{query}"), _Page).items[:LISTED_MAX]]

    async def _get(self, rest: str) -> object:
        try:
            return await self.endpoint.get(self._queues + rest)
        except UnavailableError as error:
            raise UnavailableError(error.problem.about("management_url")) from None


class _OwnSocket(TransportFactory):
    def __init__(self, link: Link) -> None:
        self._link = link

    async def create(self, *_url: Any, **_options: Any) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        return await self._link.open()


class RabbitClient(Client):
    """A `Client` for all kinds of queues on RabbitMQ."""

    def __init__(self, queue: Queue, server: Server, ca_file: str) -> None:
        self._mixes_delayed_jobs = queue.library.holds_delayed_jobs and not queue.library.delay_queue_suffix
        self._names = queue.names()
        suffix = queue.library.delay_queue_suffix
        self._delay_names = [name + suffix for name in self._names if suffix]
        self._link = Link(server, ca_file)
        self._api = (
            _Management(queue.management_of(server), server, ca_file) if queue.management_url else None
        )
        self._connection: aiormq.Connection | None = None
        self._channel: AbstractChannel | None = None
        self._ready: dict[str, int] = {}
        self._handled: int | None = None

    async def count(self) -> Count:
        self._link.renew_limit()
        before = self._ready
        self._ready = await self._ask_broker()
        waiting = self._total(self._ready)
        has_moved = any(ready < before.get(name, 0) for name, ready in self._ready.items())
        if self._api is None:
            return Count(waiting, None, has_moved)
        self.awaits_management = True
        found = {name: await self._api.statistics(name) for name in self._ready}
        self.awaits_management = False
        handled = sum(one.message_stats.deliver_get + one.message_stats.ack for one in found.values())
        has_moved |= self._handled is not None and handled > self._handled
        self._handled = handled
        running = self._total({name: one.messages_unacknowledged for name, one in found.items()})
        # Without a queue of their own for delayed jobs, all that workers hold may be for a later time.
        running = min(running, 1) if self._mixes_delayed_jobs else running
        own = {name: found[name] for name in self._names if name in found}
        acknowledged = sum(one.message_stats.ack for one in own.values())  # some workers acknowledge nothing
        counters = QueueCounters(min(acknowledged, COUNTER_MAX)) if acknowledged > 0 else None
        unacked = Unacked(sum(one.messages_unacknowledged for one in own.values()))
        oldest = self._oldest_seconds(own)
        return Count(waiting, running, has_moved, oldest_seconds=oldest, counters=counters, unacked=unacked)

    def _oldest_seconds(self, found: dict[str, _Statistics]) -> float | None:
        now = time.time()
        heads = (one for name, one in found.items() if self._ready[name] and not one.messages_unacknowledged)
        times = [one.head_message_timestamp for one in heads if 0 < one.head_message_timestamp <= now]
        return now - min(times) if times else None

    async def unserved_queues(self) -> set[str]:
        """Return queues with messages but no consumer. Only the API can list queues."""
        names = await self._api.longest_queues() if self._api else USUAL_NAMES
        unserved = set()
        for name in names:
            with suppress(aiormq.ChannelAccessRefused, aiormq.ChannelLockedResource):
                found = await self._declare(name)
                if found and found.message_count and not found.consumer_count:
                    unserved.add(name)
        return unserved

    def _total(self, counts: dict[str, int]) -> int:
        """Add up the queues. One worker is enough to hold all delayed messages."""
        return sum(counts.get(name, 0) for name in self._names) + any(map(counts.get, self._delay_names))

    async def _ask_broker(self) -> dict[str, int]:
        """Return the ready messages of the queues that exist."""
        try:
            found = {name: await self._declare(name) for name in (*self._names, *self._delay_names)}
        except aiormq.ChannelAccessRefused:
            text = "the user in url has no permission to inspect the queue"
            raise UnavailableError(
                "queue.forbidden", text, "give that user the same permissions as the workers"
            ) from None
        return {name: one.message_count or 0 for name, one in found.items() if one}

    async def _declare(self, name: str) -> aiormq.spec.Queue.DeclareOk | None:
        """Return None if there is no such queue: the first job or worker will create it."""
        channel, self._channel = self._channel, None  # any error closes it
        try:
            connection = self._connection or await self._connect()
            channel = channel or await connection.channel(CHANNEL, publisher_confirms=False)
            found = await channel.queue_declare(name, passive=True)
        except aiormq.ChannelNotFoundEntity:
            return None
        except asyncio.CancelledError:
            if (task := asyncio.current_task()) and task.cancelling():
                raise
            raise ConnectionResetError from None  # aiormq cancels its calls when it loses the connection
        self._channel = channel
        return found

    async def _connect(self) -> aiormq.Connection:
        server = self._link.server
        url = URL("amqp://broker/?name=vacnet").with_user(server.user or _GUEST)
        url = url.with_password(server.password or _GUEST)
        connection = aiormq.Connection(url, transport_factory=_OwnSocket(self._link))
        connection.vhost = server.database
        try:
            await connection.connect()
        except aiormq.ProbableAuthenticationError:
            raise UnavailableError(WRONG_PASSWORD) from None
        except aiormq.InvalidFrameError as error:
            library_text = str(error)
            if "Connection.OpenOk" not in library_text:
                raise
            text = "the virtual host does not exist, or the user has no permission to use it"
            raise UnavailableError(
                "queue.no-virtual-host", text, "check the virtual host at the end of url"
            ) from None
        self._connection = connection
        return connection

    async def close(self) -> None:
        try:
            if self._connection:  # RabbitMQ logs a warning for a client that just disappears
                closing = asyncio.gather(self._connection.close(), return_exceptions=True)
                await asyncio.wait([closing], timeout=CLOSE_SECONDS)
        finally:
            self._connection = self._channel = None
            self._link.abort()
            if self._api:
                await self._api.endpoint.close()
