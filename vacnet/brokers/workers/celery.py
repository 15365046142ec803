"""The heartbeats of Celery's workers, and the messages that they hold.

Workers publish heartbeats also without `-E`. The events of tasks have other channels.
"""

from __future__ import annotations

import math
import time
from collections.abc import Iterable

from msgspec.structs import replace

from vacnet.agent.workers.news import Results
from vacnet.brokers.connections import TooLargeError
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
    separators,
)
from vacnet.brokers.redis_summaries import UNREAD_SECONDS
from vacnet.brokers.workers.celery_events import JSON, Envelope, Event, Number, TaskResults, channels
from vacnet.brokers.workers.programs import Machines, Program, Reading
from vacnet.brokers.workers.source import PROGRAMS_MAX, Source
from vacnet.brokers.workers.subscription import Subscription
from vacnet.config.queue import Queue, Server

SILENT_SECONDS = 10.0
SILENT_BEATS = 3
"""A worker is silent once it has missed this many heartbeats, and for `SILENT_SECONDS`."""
HELD_SECONDS = 10.0
"""How often held messages are read, and how old they must be. Most are acknowledged much sooner."""


class _Heartbeat(Event):
    """The event of that name, and those with which a worker goes online and offline."""

    active: Number
    processed: Number
    """The tasks that it has started."""
    freq: float = 0.0
    """The seconds between heartbeats."""


def _parse_heartbeat(message: bytes) -> _Heartbeat | None:
    """Return None for anything else, and for a heartbeat in another format than JSON, such as pickle."""
    envelope = decode(message, Envelope)
    return decode(envelope.body, _Heartbeat) if envelope and envelope.content_type == JSON else None


def is_not_json(message: bytes) -> bool:
    envelope = decode(message, Envelope)
    return envelope is not None and envelope.content_type != JSON


def subscribe(queue: Queue, server: Server, ca_file: str) -> Subscription:
    events = ("worker.heartbeat", "worker.online", "worker.offline")
    return Subscription(server, ca_file, channels(queue, server, *events))


class CeleryHeartbeats(Source):
    """Keeps the last heartbeat of each worker on this host."""

    def __init__(self, queue: Queue, server: Server, ca_file: str) -> None:
        super().__init__(queue, server, ca_file)
        self._subscription = subscribe(queue, server, ca_file)
        self._results = TaskResults(queue, server, ca_file)
        self._held = _HeldMessages(queue)
        self._heard: dict[tuple[str, str], tuple[Program, float]] = {}
        """By machine and node name, the last report and when the worker counts as silent."""
        self._fetched_wall = time.time()

    async def _read(self, machines: Machines) -> Reading:
        since_wall = self._fetched_wall
        self._fetched_wall = time.time()
        if not self.wants_results:
            self._results.close()
        # These come first, so that the sender of each has been heard going online.
        task_events = await self._results.fetch() if self.wants_results else []
        messages = await self._subscription.fetch()
        now = time.monotonic()
        heard = self._heard = {key: last for key, last in self._heard.items() if key[0] in machines}
        for beat in filter(None, map(_parse_heartbeat, messages)):
            uuid = beat.find_machine(machines, since_wall)
            if uuid and (len(heard) < PROGRAMS_MAX or (uuid, beat.hostname) in heard):
                done = max(beat.processed - beat.active, 0)
                program = Program(uuid, f"{beat.hostname}:{beat.pid}", beat.active, done)
                heard[uuid, beat.hostname] = program, now + max(SILENT_SECONDS, SILENT_BEATS * beat.freq)
        self._results.count(task_events, {name for _, name in heard}, machines, since_wall)
        if now >= self._held.next_read_at:
            self._join().renew_if_old()
            await self._held.read(self._run)
        programs = [replace(one, is_silent=True) if now > until else one for one, until in heard.values()]
        return Reading(programs, self._held.seconds)

    def take_results(self, uuid: str) -> Results | None:
        return self._results.take(uuid)

    async def close(self) -> None:
        self._results.close()
        self._subscription.close()
        await super().close()


class _HeldMessages:
    """The messages that were delivered to any worker a while ago, and are not yet acknowledged."""

    def __init__(self, queue: Queue) -> None:
        self.next_read_at = -math.inf
        self._prefix = queue.prefix
        self._marks = separators(queue)
        self._entries = Entries(f"{queue.prefix}unacked", Unacknowledged)
        self._unread_until = -math.inf
        self._since: dict[Route | None, float] = {}
        """The Unix time from which the oldest could have been started. None stands for any route."""
        self._bindings: Bindings = {}

    def seconds(self, names: Iterable[str]) -> float:
        routes = (None, *routes_to(self._bindings, names))
        return max(0.0, time.time() - min(self._since.get(route, math.inf) for route in routes))

    async def read(self, run: Run) -> None:
        index = f"{self._prefix}unacked_index"
        before = time.time() - HELD_SECONDS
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
                self._bindings = await read_bindings(run, self._prefix, self._marks, list(exchanges))
                return since
        return {None: min(delivered.values())}  # so that no worker with a rate limit is taken to be deaf
