"""The heartbeats of Celery's workers, and the messages that they hold.

Workers publish heartbeats also without `-E`. The events of tasks have other channels, and are not received.
"""

from __future__ import annotations

import math
import time
from collections.abc import Iterable
from typing import Annotated

import msgspec
from msgspec.structs import replace

from vacnet.brokers.connections import TooLargeError
from vacnet.brokers.counts import COUNTER_MAX
from vacnet.brokers.redis_connection import Run, scored
from vacnet.brokers.redis_layouts import (
    READ_MAX,
    Bindings,
    Entries,
    Route,
    Unacknowledged,
    decode,
    read_bindings,
    routes_to,
)
from vacnet.brokers.redis_summaries import UNREAD_SECONDS
from vacnet.brokers.workers.programs import Machines, Program, Reading
from vacnet.brokers.workers.source import PROGRAMS_MAX, Source
from vacnet.brokers.workers.subscription import Subscription
from vacnet.config.queue import Queue, Server

SILENT_SECONDS = 10.0
SILENT_BEATS = 3
"""A worker is silent once it has missed this many heartbeats, and for `SILENT_SECONDS`."""
HELD_SECONDS = 10.0
"""How often held messages are read, and how old they must be. Most are acknowledged much sooner."""
_JSON = "application/json"

_Number = Annotated[int, msgspec.Meta(ge=0, le=COUNTER_MAX)]


class _Envelope(msgspec.Struct, rename="kebab"):
    content_type: str
    body: bytes


class _Heartbeat(msgspec.Struct):
    """The event of that name, and those with which a worker goes online and offline."""

    hostname: Annotated[str, msgspec.Meta(max_length=500)]
    pid: _Number
    active: _Number
    processed: _Number
    """The tasks that it has started."""
    timestamp: float
    freq: float = 0.0
    """The seconds between heartbeats."""


def _parse_heartbeat(message: bytes) -> _Heartbeat | None:
    """Return None for anything else, and for a heartbeat in another format than JSON, such as pickle."""
    envelope = decode(message, _Envelope)
    return decode(envelope.body, _Heartbeat) if envelope and envelope.content_type == _JSON else None


def is_not_json(message: bytes) -> bool:
    envelope = decode(message, _Envelope)
    return envelope is not None and envelope.content_type != _JSON


def subscribe(queue: Queue, server: Server, ca_file: str) -> Subscription:
    start = f"{queue.prefix}/{int(server.database)}.celeryev/worker."
    return Subscription(server, ca_file, [start + event for event in ("heartbeat", "online", "offline")])


class CeleryHeartbeats(Source):
    """Keeps the last heartbeat of each worker on this host."""

    def __init__(self, queue: Queue, server: Server, ca_file: str) -> None:
        super().__init__(queue, server, ca_file)
        self._subscription = subscribe(queue, server, ca_file)
        self._held = _HeldMessages(queue.prefix)
        self._heard: dict[tuple[str, str], tuple[Program, float]] = {}
        """By machine and node name, the last report and when the worker counts as silent."""
        self._fetched_wall = time.time()

    async def _read(self, machines: Machines) -> Reading:
        since_wall, self._fetched_wall = self._fetched_wall, time.time()
        messages, now = await self._subscription.fetch(), time.monotonic()
        heard = self._heard = {key: last for key, last in self._heard.items() if key[0] in machines}
        for beat in filter(None, map(_parse_heartbeat, messages)):
            name, _, host = beat.hostname.rpartition("@")
            wall = max(beat.timestamp, since_wall)  # the clock of a virtual machine may be behind
            uuid = machines.find(host, beat.pid, wall) or machines.find(name, 0, wall)
            if uuid and (len(heard) < PROGRAMS_MAX or (uuid, beat.hostname) in heard):
                done = max(beat.processed - beat.active, 0)
                program = Program(uuid, f"{beat.hostname}:{beat.pid}", beat.active, done)
                heard[uuid, beat.hostname] = program, now + max(SILENT_SECONDS, SILENT_BEATS * beat.freq)
        if now >= self._held.next_read_at:
            self._join().renew_if_old()
            await self._held.read(self._run)
        programs = [replace(one, is_silent=True) if now > until else one for one, until in heard.values()]
        return Reading(programs, self._held.seconds)

    async def close(self) -> None:
        self._subscription.close()
        await super().close()


class _HeldMessages:
    """The messages that were delivered to any worker a while ago, and are not yet acknowledged."""

    def __init__(self, prefix: str) -> None:
        self.next_read_at = -math.inf
        self._prefix = prefix
        self._entries = Entries(f"{prefix}unacked", Unacknowledged)
        self._unread_until = -math.inf
        self._since: dict[Route | None, float] = {}
        """The Unix time from which the oldest could have been started. None stands for any route."""
        self._bindings: Bindings = {}

    def seconds(self, names: Iterable[str]) -> float:
        routes = (None, *routes_to(self._bindings, names))
        return max(0.0, time.time() - min(self._since.get(route, math.inf) for route in routes))

    async def read(self, run: Run) -> None:
        index, before = f"{self._prefix}unacked_index", time.time() - HELD_SECONDS
        (reply,) = await run(("ZRANGEBYSCORE", index, 0, before, "WITHSCORES", "LIMIT", 0, READ_MAX))
        delivered = scored(reply)
        self._since = await self._by_route(run, delivered) if delivered else {}
        if len(delivered) == READ_MAX:  # the later ones may be due, and of any queue
            self._since.setdefault(None, max(delivered.values()))
        self.next_read_at = time.monotonic() + HELD_SECONDS

    async def _by_route(self, run: Run, delivered: dict[bytes, float]) -> dict[Route | None, float]:
        if time.monotonic() >= self._unread_until:
            try:
                held = await self._entries.read_by_field(run, list(delivered))
            except TooLargeError:
                self._unread_until = time.monotonic() + UNREAD_SECONDS
            else:
                since = dict[Route | None, float]()
                for tag, one in held.items():
                    for route in ((one.exchange or "", one.routing_key), (one.exchange or "", None)):
                        since[route] = min(since.get(route, math.inf), max(delivered[tag], one.due_at))
                exchanges = {one.exchange for one in held.values() if one.exchange}
                self._bindings = await read_bindings(run, self._prefix, list(exchanges))
                return since
        return {None: min(delivered.values())}  # so that no worker with a rate limit is taken to be deaf
