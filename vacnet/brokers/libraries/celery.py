"""Celery on Redis: its tasks, its workers' reports, and what may hide either. Tasks have no time.

Workers publish heartbeats also without `-E`. Only with it do they send the events of tasks, on other
channels. These are up to 3 kB for each task of each worker in the database, so outside rollouts, many
are only sampled.
"""

from __future__ import annotations

import asyncio
import json
import math
import re
import time
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from functools import cached_property, partial
from typing import Annotated, Any

import msgspec
from msgspec.structs import replace
from redis.exceptions import NoPermissionError, RedisError, ResponseError

from vacnet.agent.queues.asking import TIMEOUT_SECONDS
from vacnet.agent.workers.news import Results, Unacked
from vacnet.brokers.connections import RECONNECT_SECONDS, TooLargeError
from vacnet.brokers.counts import COUNTER_MAX, QueueName
from vacnet.brokers.libraries.parts import Parts
from vacnet.brokers.redis_arrivals import AgesByArrival
from vacnet.brokers.redis_connection import (
    OUT_OF_MEMORY,
    Command,
    RedisConnection,
    Run,
    is_busy,
    refusal,
    scored,
)
from vacnet.brokers.redis_layout import READ_MAX, Entries, Jobs, Layout, decode
from vacnet.brokers.redis_sentinel import make_link
from vacnet.brokers.redis_summaries import UNREAD_SECONDS, SummaryReader
from vacnet.brokers.workers.programs import Machines, Program, Reading, add_up
from vacnet.brokers.workers.source import PROGRAMS_MAX, Source
from vacnet.brokers.workers.subscription import Subscription
from vacnet.config.queue import Queue, Server
from vacnet.drivers.base import HangSafeReader
from vacnet.problems import Problem, ProblemError

# --- tasks --------------------------------------------------------------------------------------------

_SEPARATORS = ("\x06\x16", ":")
"""Celery's own, and the one that its manual suggests to those who want all ten priorities."""
_UNUSED_SECONDS = 30.0
"""How often held tasks are read for a queue that is not in use. Only foreign workers could hold its tasks."""


class _Headers(msgspec.Struct):
    eta: datetime | None = None
    task: str | None = None


class _Task(msgspec.Struct):
    headers: _Headers


class _Unacknowledged(msgspec.Struct, array_like=True, dict=True):
    """An entry of the hash `unacked`, without the task's arguments."""

    task: _Task
    exchange: str | None
    routing_key: str

    @cached_property
    def due_at(self) -> float:
        eta = self.task.headers.eta
        return 0.0 if eta is None else eta.replace(tzinfo=eta.tzinfo or UTC).timestamp()


def _separators(queue: Queue) -> tuple[str, ...]:
    """Return what may be between the parts of Celery's keys and bindings, the most likely first."""
    return (queue.sep,) if queue.sep else _SEPARATORS


Route = tuple[str, str | None]
"""An exchange and a routing key. None stands for all keys, because any pattern is taken to fit all."""


Bindings = Mapping[str, set[Route]]
"""By the name of the queue."""


async def _read_bindings(run: Run, prefix: str, marks: Sequence[str], exchanges: list[str]) -> Bindings:
    routes = defaultdict[str, set[Route]](set)
    tables = await run(*(("SMEMBERS", f"{prefix}_kombu.binding.{one}") for one in exchanges))
    for exchange, table in zip(exchanges, tables, strict=True):
        for binding in (one.decode(errors="replace") for one in table):
            mark = next((one for one in marks if one in binding), marks[0])
            key, *rest = binding.split(mark)
            for start in range(len(rest)):  # the name comes last, and may contain colons itself
                routes[mark.join(rest[start:])].add((exchange, None if "*" in key or "#" in key else key))
    return routes


def _routes_to(bindings: Bindings, names: Iterable[str]) -> list[Route]:
    """Return the routes to these queues, of which no two have the same task."""
    routes = {route for name in names for route in (("", name), *bindings.get(name, ()))}
    return [(exchange, key) for exchange, key in routes if key is None or (exchange, None) not in routes]


class _HeldTasks(msgspec.Struct, frozen=True):
    due: Counter[Route]
    for_later: Counter[Route]
    bindings: Bindings
    is_partial: bool


class _CeleryReader(SummaryReader[_HeldTasks]):
    def __init__(self, prefix: str, *marks: str) -> None:
        super().__init__(prefix)
        self._marks = marks
        self._entries = Entries(f"{prefix}unacked", _Unacknowledged)

    async def _summarize(self, run: Run) -> _HeldTasks:
        # Workers recover only what is in the index.
        (tags,) = await run(("ZREVRANGE", f"{self._prefix}unacked_index", 0, READ_MAX - 1))
        held = await self._entries.read(run, tags)
        due = Counter[Route]()
        for_later = Counter[Route]()
        now = time.time()
        alike = Counter((one.exchange or "", one.routing_key, one.due_at <= now) for one in held)
        for (exchange, key, is_due), tasks in alike.items():
            counts = due if is_due else for_later
            counts[exchange, key] += tasks
            counts[exchange, None] += tasks
        exchanges = list({exchange for exchange, _, _ in alike if exchange})
        bindings = await _read_bindings(run, self._prefix, self._marks, exchanges)
        return _HeldTasks(due, for_later, bindings, is_partial=len(tags) == READ_MAX)


class CeleryLayout(Layout):
    """A list for each priority. One hash has the tasks of all queues that are not yet acknowledged."""

    def __init__(self, queue: Queue, server: Server, run: Run) -> None:
        super().__init__(queue, server, run)
        self.prefix = queue.prefix
        self._marks = _separators(queue)

    @cached_property
    def _reader(self) -> _CeleryReader:
        return _CeleryReader.shared(self._server, self.prefix, *self._marks)

    def lists(self) -> list[str]:
        marks = self._marks if self.guesses_keys else self._marks[:1]
        return self._keys("{}", *(f"{{}}{mark}{step}" for mark in marks for step in range(1, 10)))

    async def count(self, lengths: Mapping[str, int], _now: float, /) -> Jobs:
        ready = sum(lengths.values())
        max_age_seconds = _UNUSED_SECONDS if self.was_unused and not ready else 0.0
        held = await self._reader.read(self._run, max_age_seconds) if self.reads_jobs else None
        if held is None:
            return Jobs(ready)
        routes = _routes_to(held.bindings, self._names)
        due, for_later = (sum(counts[one] for one in routes) for counts in (held.due, held.for_later))
        is_more = held.is_partial or for_later > 1  # tasks for later count as one running job
        return Jobs(ready, due, for_later, Unacked(due + for_later, held.is_partial) if is_more else None)

    async def queue_at(self, key: str) -> QueueName | None:
        (raw,) = await self._run(("LINDEX", key, -1))
        message = decode(raw, _Task)
        if not (message and message.headers.task):  # events and replies are in lists too
            return None
        key = re.sub(rf"({'|'.join(map(re.escape, self._marks))})[1-9]$", "", key)
        # Nothing marks the end of a prefix, but the key of the queue's binding has the same one.
        for name in filter(key.endswith, self._names):
            prefix = key.removesuffix(name)
            if await self._run(("EXISTS", f"{prefix}_kombu.binding.{name}")) == [1]:
                return QueueName(name, prefix)
        return QueueName(key.removeprefix(self.prefix)) if key.startswith(self.prefix) else None


# --- events, and the results of tasks -----------------------------------------------------------------

_JSON = "application/json"
_RESULTS = {
    "task-succeeded": Results(succeeded=1),
    "task-failed": Results(failed=1),
    "task-retried": Results(failed=1, retried=1),
}
EVENT_BYTES_PER_SECOND = 500_000
"""About 170 tasks. Redis sends all events to each factory, so each takes at most this much on average."""
BURST_SECONDS = 60.0
"""What it has left unused of that, it may take later, but only from so long ago."""

_Number = Annotated[int, msgspec.Meta(ge=0, le=COUNTER_MAX)]


class _Event(msgspec.Struct):
    """The fields that say where an event comes from."""

    hostname: Annotated[str, msgspec.Meta(max_length=500)]
    """The node name of the worker."""
    pid: _Number
    timestamp: float

    def find_machine(self, machines: Machines, since_wall: float) -> str | None:
        """Return the UUID of the machine that has sent this after that Unix time."""
        name, _, host = self.hostname.rpartition("@")
        wall = max(self.timestamp, since_wall)  # the clock of a virtual machine may be behind
        return machines.find(host, self.pid, wall) or machines.find(name, 0, wall)


class _TaskEvent(_Event):
    type: str


class _Envelope(msgspec.Struct, rename="kebab"):
    """A message of kombu, around one event or a list of them."""

    content_type: str
    body: bytes


class _Sender(msgspec.Struct):
    hostname: str


class _Label(msgspec.Struct):
    """The part of an envelope that says who has sent it."""

    headers: _Sender


def _channels(queue: Queue, server: Server, *events: str) -> list[str]:
    # With Sentinel, kombu before 5.4 does not fill in the number of the database.
    databases = (int(server.database), "{db}") if server.sentinels else (int(server.database),)
    return [f"{queue.prefix}/{database}.celeryev/{event}" for database in databases for event in events]


def _parse_task_events(message: bytes, senders: Collection[str]) -> Iterable[_TaskEvent]:
    label = decode(message, _Label)
    envelope = decode(message, _Envelope) if label and label.headers.hostname in senders else None
    if not envelope or envelope.content_type != _JSON:
        return ()
    body = envelope.body if envelope.body.startswith(b"[") else b"[%b]" % envelope.body
    return decode(body, list[_TaskEvent]) or ()


class _TaskResults:
    """Has a connection of its own, so that its failures do not hide the heartbeats."""

    def __init__(self, queue: Queue, server: Server, ca_file: str) -> None:
        # The pools gevent and eventlet send each event alone, and the others several together.
        events = ("task.multi", *(name.replace("-", ".") for name in _RESULTS))
        self._subscription = Subscription(server, ca_file, _channels(queue, server, *events), samples=True)
        self._retry_at = -math.inf
        self._paid_until = -math.inf
        """When the events that were taken so far are within `EVENT_BYTES_PER_SECOND`."""
        self._new: dict[str, Results] = {}
        """By machine, what `take` has yet to return."""

    async def fetch(self, *, wants_all: bool) -> list[bytes]:
        """Return the messages since the last call, for `count`."""
        now = time.monotonic()
        if now < self._paid_until and not wants_all:
            return []
        messages = await self._fetch()
        if not wants_all:
            seconds = sum(map(len, messages)) / EVENT_BYTES_PER_SECOND
            self._paid_until = max(self._paid_until, now - BURST_SECONDS) + seconds
            if now < self._paid_until:
                self.close()
        return messages

    async def _fetch(self) -> list[bytes]:
        if time.monotonic() < self._retry_at:
            return []
        try:
            async with asyncio.timeout(TIMEOUT_SECONDS / 2):
                # With `sentinel_fanout_compat`, each message comes on two channels.
                return list(dict.fromkeys(await self._subscription.fetch()))
        except Exception as error:  # noqa: BLE001 (libraries raise anything if a server answers nonsense)
            self._subscription.close()
            if isinstance(error, ResponseError):  # the server may log each refusal
                self._retry_at = time.monotonic() + RECONNECT_SECONDS
            return []

    def count(
        self, messages: Iterable[bytes], senders: Collection[str], machines: Machines, since_wall: float
    ) -> None:
        """Add up the events of `senders`, which are the node names of this host's workers."""
        new = self._new = {uuid: one for uuid, one in self._new.items() if uuid in machines}
        found = dict[tuple[str, int, float], str | None]()
        for event in (event for message in messages for event in _parse_task_events(message, senders)):
            key = event.hostname, event.pid, event.timestamp // 1  # finding a machine may read /proc
            if key not in found:
                found[key] = event.find_machine(machines, since_wall)
            if uuid := found[key]:
                new[uuid] = add_up(new.get(uuid), _RESULTS.get(event.type, Results()))

    def take(self, uuid: str) -> Results | None:
        return self._new.pop(uuid, None)

    def close(self) -> None:
        self._subscription.close()


# --- heartbeats ---------------------------------------------------------------------------------------

SILENT_SECONDS = 10.0
SILENT_BEATS = 3
"""A worker is silent once it has missed this many heartbeats, and for `SILENT_SECONDS`."""
HELD_SECONDS = 10.0
"""How often held messages are read, and how old they must be. Most are acknowledged much sooner."""


class _Heartbeat(_Event):
    """The event of that name, and those with which a worker goes online and offline."""

    active: _Number
    processed: _Number
    """The tasks that it has started."""
    freq: float = 0.0
    """The seconds between heartbeats."""


def _parse_heartbeat(message: bytes) -> _Heartbeat | None:
    """Return None for anything else, and for a heartbeat in another format than JSON, such as pickle."""
    envelope = decode(message, _Envelope)
    return decode(envelope.body, _Heartbeat) if envelope and envelope.content_type == _JSON else None


def _is_not_json(message: bytes) -> bool:
    envelope = decode(message, _Envelope)
    return envelope is not None and envelope.content_type != _JSON


def _subscribe(queue: Queue, server: Server, ca_file: str) -> Subscription:
    events = ("worker.heartbeat", "worker.online", "worker.offline")
    return Subscription(server, ca_file, _channels(queue, server, *events))


class CeleryReports(Source):
    """Keeps the last heartbeat of each worker on this host."""

    def __init__(self, queue: Queue, server: Server, ca_file: str) -> None:
        super().__init__(queue, server, ca_file)
        self._subscription = _subscribe(queue, server, ca_file)
        self._results = _TaskResults(queue, server, ca_file)
        self._held = _HeldMessages(queue)
        self._heard: dict[tuple[str, str], tuple[Program, float]] = {}
        """By machine and node name, the last report and when the worker counts as silent."""
        self._fetched_wall = time.time()

    async def _read(self, machines: Machines) -> Reading:
        since_wall = self._fetched_wall
        self._fetched_wall = time.time()
        # A server that refuses subscriptions logs each attempt, so one is tried before the other.
        messages = await self._subscription.fetch() if self.reading is None else []
        # These come first, so that the sender of each has been heard going online.
        task_events = await self._results.fetch(wants_all=self.wants_all_results)
        messages += await self._subscription.fetch()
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
        self._marks = _separators(queue)
        self._entries = Entries(f"{queue.prefix}unacked", _Unacknowledged)
        self._unread_until = -math.inf
        self._since: dict[Route | None, float] = {}
        """The Unix time from which the oldest could have been started. None stands for any route."""
        self._bindings: Bindings = {}

    def seconds(self, names: Iterable[str]) -> float:
        routes = (None, *_routes_to(self._bindings, names))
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
                self._bindings = await _read_bindings(run, self._prefix, self._marks, list(exchanges))
                return since
        return {None: min(delivered.values())}  # so that no worker with a rate limit is taken to be deaf


# --- for `config check` -------------------------------------------------------------------------------

LISTEN_SECONDS = 2.5
"""Workers send a heartbeat every two seconds, unless they are told otherwise."""
FETCH_SECONDS = 0.05
BINDINGS_MAX = 100

_FORBIDDEN = Problem(
    "queue.no-subscribe",
    "the user in url has no permission to receive the heartbeats of Celery's workers",
    "grant that user +subscribe &*.celeryev/*",
)
_REFUSED = Problem(
    "queue.no-channels",
    "the server refuses SUBSCRIBE, which is needed to receive the heartbeats of Celery's workers",
    "check that url points directly to Redis",
)
_NOT_JSON = Problem(
    "queue.pickled-events",
    "Celery's workers send their heartbeats in a format that vacnet does not decode, such as pickle",
    'set event_serializer = "json" in your application',
)


async def _why_unheard(queue: Queue, server: Server, ca_file: str) -> Problem | None:
    """Return what is in the way. Failures that the polls have too are left to them."""
    subscription = _subscribe(queue, server, ca_file)
    try:
        with suppress(RedisError, ProblemError, OSError):
            async with asyncio.timeout(TIMEOUT_SECONDS):
                return await _listen(subscription, queue, server, ca_file)
    finally:
        subscription.close()
    return None


async def _listen(subscription: Subscription, queue: Queue, server: Server, ca_file: str) -> Problem | None:
    try:
        messages = await subscription.fetch()
    except NoPermissionError:
        return _FORBIDDEN
    except ResponseError as error:
        if refusal(error) is OUT_OF_MEMORY:  # counting goes on, so no poll says this
            return OUT_OF_MEMORY
        return None if is_busy(error) else _REFUSED
    end = time.monotonic() + LISTEN_SECONDS * await _has_workers(queue, server, ca_file)
    while not messages and time.monotonic() < end:
        await asyncio.sleep(FETCH_SECONDS)
        messages = await subscription.fetch()
    return _NOT_JSON if any(map(_is_not_json, messages)) else None


async def _has_workers(queue: Queue, server: Server, ca_file: str) -> bool:
    """Each worker binds a queue for remote control, and removes that when it exits."""
    return await _ask(server, ca_file, ("EXISTS", f"{queue.prefix}_kombu.binding.celery.pidbox")) == [1]


async def _why_priorities_hidden(queue: Queue, server: Server, ca_file: str) -> Problem | None:
    """Compare `sep` with the queues' bindings, which by default are a name, `sep` twice, and that name."""
    names = queue.names()
    found = set[str]()
    with suppress(RedisError, ProblemError, OSError):
        async with asyncio.timeout(TIMEOUT_SECONDS):
            asked = (("SRANDMEMBER", f"{queue.prefix}_kombu.binding.{name}", BINDINGS_MAX) for name in names)
            for name, bindings in zip(
                map(re.escape, names), await _ask(server, ca_file, *asked), strict=True
            ):
                texts = (one.decode(errors="replace") for one in bindings)
                found |= {
                    fit[1] for text in texts if (fit := re.fullmatch(rf"{name}(.{{1,9}})\1{name}", text))
                }
    if not found or not found.isdisjoint(_separators(queue)):
        return None
    text = "tasks with a priority are not counted, because the application uses another sep"
    if found.isdisjoint(_separators(replace(queue, sep=""))):
        return Problem("queue.other-sep", text, f"set sep = {json.dumps(min(found))} in `queue`")
    return Problem("queue.other-sep", text, "remove sep from `queue`")


async def _ask(server: Server, ca_file: str, *commands: Command) -> list[Any]:
    link = await HangSafeReader().run("the queue's certificates", partial(make_link, server, ca_file))
    redis = RedisConnection(link, int(server.database))
    try:
        return await redis.run(*commands)
    finally:
        redis.abort()


PARTS = Parts(
    layout=CeleryLayout,
    ages=AgesByArrival,
    reports=CeleryReports,
    why_uncounted=_why_priorities_hidden,
    why_unheard=_why_unheard,
)
