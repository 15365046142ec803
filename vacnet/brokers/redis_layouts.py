"""Where each library keeps its jobs in Redis. Tests compare this with the libraries themselves."""

from __future__ import annotations

import re
import time
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from datetime import UTC, datetime
from functools import cached_property
from typing import Any, Generic, TypeVar

import msgspec

from vacnet.agent.workers.news import QueueCounters
from vacnet.brokers.counts import COUNTER_MAX, QueueName
from vacnet.brokers.redis_connection import Run
from vacnet.brokers.redis_summaries import SummaryReader
from vacnet.config.queue import Queue, QueueKind, Server

T = TypeVar("T")

READ_MAX = 2000
"""How many entries of one key are looked at, where its length does not tell enough."""


class Jobs(msgspec.Struct, frozen=True):
    """The jobs of a target's queues."""

    waiting: int
    running: int | None = None
    for_later: int = 0
    """Those that are not due, or may not be, but need some worker."""

    @property
    def held(self) -> int:
        return (self.running or 0) + self.for_later


def decode(raw: bytes | None, kind: type[T]) -> T | None:
    """Decode an entry; None if it has just gone, or is in a format of the application's own."""
    try:
        return msgspec.json.decode(raw or b"", type=kind)
    except (msgspec.DecodeError, UnicodeError, RecursionError):
        return None


def decode_counter(raw: bytes | None) -> int:
    return min(max(decode(raw, int) or 0, 0), COUNTER_MAX) if raw else 0


class Entries(Generic[T]):
    """Reads each entry of a hash only once: it never changes, and contains a job's arguments."""

    def __init__(self, key: str, kind: type[T]) -> None:
        self._key = key
        self._kind = kind
        self._known: dict[bytes, T | None] = {}

    async def read(self, run: Run, fields: list[bytes]) -> list[T]:
        return list((await self.read_by_field(run, fields)).values())

    async def read_by_field(self, run: Run, fields: list[bytes]) -> dict[bytes, T]:
        if new := [field for field in fields if field not in self._known]:
            (found,) = await run(("HMGET", self._key, *new))
            self._known |= {at: decode(raw, self._kind) for at, raw in zip(new, found, strict=True) if raw}
        self._known = {field: self._known[field] for field in fields if field in self._known}
        return {field: entry for field, entry in self._known.items() if entry is not None}


class Layout:
    """Plain lists, and the base of all other kinds."""

    usual_prefix = ""
    list_pattern = r"()(.+)"
    """Splits the key of any queue's waiting jobs into prefix and name."""
    reads_jobs = True
    """False while the jobs themselves are too large to be read."""
    guesses_keys = True
    """False after an error: a key that only some applications use for jobs may hold something else."""
    was_unused = False
    """Whether the queue has no workers of the space, and had no jobs of any kind at the last count."""

    def __init__(self, queue: Queue, server: Server, run: Run) -> None:
        prefix = queue.prefix or self.usual_prefix
        self.prefix = prefix and f"{prefix}:"
        self._names = queue.names()
        self._server = server
        self._run = run

    def lists(self) -> list[str]:
        """Return the lists that jobs pass through, and that nothing else changes."""
        return self._keys("{}")

    def entrances(self) -> list[str]:
        """Return the keys whose change may mean that a job waits."""
        return self.lists()

    async def count(self, lengths: Mapping[str, int], _now: float, /) -> Jobs:
        """Count the jobs, given the lengths of `lists` and the Unix time."""
        return Jobs(sum(lengths.values()))

    async def counters(self) -> QueueCounters | None:
        """Return what the library has counted for these queues, unless each worker has its own counters."""
        return None

    async def queue_at(self, key: str) -> QueueName | None:
        """Return the queue whose waiting jobs are in this list; None if the list is something else."""
        found = re.fullmatch(self.list_pattern, key)
        if not found:
            return None
        prefix, name = found.groups("")
        return QueueName(name, None if prefix == self.prefix.removesuffix(":") else prefix)

    def _keys(self, *forms: str) -> list[str]:
        return [self.prefix + form.format(name) for form in forms for name in self._names]

    async def _for_each(self, *commands: tuple[Any, ...]) -> list[list[int]]:
        """Run commands for each queue, whose name replaces `{}` in the key; return the replies by command."""
        filled = ((verb, key, *rest) for verb, form, *rest in commands for key in self._keys(form))
        replies = iter(await self._run(*filled))
        return [[int(next(replies)) for _ in self._names] for _ in commands]


# --- Celery -----------------------------------------------------------------------------------------

_SEPARATORS = ("\x06\x16", ":")
"""Celery's own, and the one that its manual suggests to those who want all ten priorities."""
_UNUSED_SECONDS = 30.0
"""How often held tasks are read for a queue that is not in use. Only foreign workers could hold its tasks."""


class _Headers(msgspec.Struct):
    eta: datetime | None = None
    task: str | None = None


class _Task(msgspec.Struct):
    headers: _Headers


class Unacknowledged(msgspec.Struct, array_like=True, dict=True):
    """An entry of the hash `unacked`, without the task's arguments."""

    task: _Task
    exchange: str | None
    routing_key: str

    @cached_property
    def due_at(self) -> float:
        eta = self.task.headers.eta
        return 0.0 if eta is None else eta.replace(tzinfo=eta.tzinfo or UTC).timestamp()


def separators(queue: Queue) -> tuple[str, ...]:
    """Return what may be between the parts of Celery's keys and bindings, the most likely first."""
    return (queue.sep,) if queue.sep else _SEPARATORS


Route = tuple[str, str | None]
"""An exchange and a routing key. None stands for all keys, because any pattern is taken to fit all."""


Bindings = Mapping[str, set[Route]]
"""By the name of the queue."""


async def read_bindings(run: Run, prefix: str, marks: Sequence[str], exchanges: list[str]) -> Bindings:
    routes = defaultdict[str, set[Route]](set)
    tables = await run(*(("SMEMBERS", f"{prefix}_kombu.binding.{one}") for one in exchanges))
    for exchange, table in zip(exchanges, tables, strict=True):
        for binding in (one.decode(errors="replace") for one in table):
            mark = next((one for one in marks if one in binding), marks[0])
            key, *rest = binding.split(mark)
            for start in range(len(rest)):  # the name comes last, and may contain colons itself
                routes[mark.join(rest[start:])].add((exchange, None if "*" in key or "#" in key else key))
    return routes


def routes_to(bindings: Bindings, names: Iterable[str]) -> list[Route]:
    """Return the routes to these queues, of which no two have the same task."""
    routes = {route for name in names for route in (("", name), *bindings.get(name, ()))}
    return [(exchange, key) for exchange, key in routes if key is None or (exchange, None) not in routes]


class _HeldTasks(msgspec.Struct, frozen=True):
    due: Counter[Route]
    for_later: Counter[Route]
    bindings: Bindings


class _CeleryReader(SummaryReader[_HeldTasks]):
    def __init__(self, prefix: str, *marks: str) -> None:
        super().__init__(prefix)
        self._marks = marks
        self._entries = Entries(f"{prefix}unacked", Unacknowledged)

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
        return _HeldTasks(due, for_later, await read_bindings(run, self._prefix, self._marks, exchanges))


class Celery(Layout):
    """A list for each priority. One hash has the tasks of all queues that are not yet acknowledged."""

    def __init__(self, queue: Queue, server: Server, run: Run) -> None:
        super().__init__(queue, server, run)
        self.prefix = queue.prefix
        self._marks = separators(queue)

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
        routes = routes_to(held.bindings, self._names)
        return Jobs(ready, sum(held.due[one] for one in routes), sum(held.for_later[one] for one in routes))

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


# --- Dramatiq ---------------------------------------------------------------------------------------


class _Options(msgspec.Struct):
    eta: float = 0
    """In milliseconds."""


class _Delayed(msgspec.Struct):
    options: _Options


class Dramatiq(Layout):
    """A list of ids, a hash of messages, and a set for each worker. Delayed ones have a queue `NAME.DQ`."""

    usual_prefix = "dramatiq"
    list_pattern = r"(.+):(.+)"

    def __init__(self, queue: Queue, server: Server, run: Run) -> None:
        super().__init__(queue, server, run)
        self._delayed = {key: Entries(f"{key}.msgs", _Delayed) for key in self._keys("{}.DQ")}

    async def count(self, lengths: Mapping[str, int], now: float, /) -> Jobs:
        stored, stored_delayed, delayed = await self._for_each(
            ("HLEN", "{}.msgs"), ("HLEN", "{}.DQ.msgs"), ("LLEN", "{}.DQ")
        )
        ready = sum(lengths.values())
        times = await self._due_times() if any(delayed) and self.reads_jobs else []
        return Jobs(
            ready + sum(due <= now for due in times),
            await self._held("", sum(stored) - ready),
            await self._held(".DQ", sum(stored_delayed) - sum(delayed)) + (len(times) < sum(delayed)),
        )

    async def queue_at(self, key: str) -> QueueName | None:
        return await super().queue_at(key) if await self._run(("EXISTS", f"{key}.msgs")) == [1] else None

    async def _due_times(self) -> list[float]:
        lists = await self._run(*(("LRANGE", key, 0, READ_MAX - 1) for key in self._delayed))
        pairs = zip(self._delayed.values(), lists, strict=True)
        return [
            one.options.eta / 1000 for entries, ids in pairs for one in await entries.read(self._run, ids)
        ]

    async def _held(self, suffix: str, unlisted: int) -> int:
        """Return how many of the messages that are in no list some worker has. Nobody recovers the others."""
        if unlisted <= 0:
            return 0
        (workers,) = await self._run(("ZRANGE", f"{self.prefix}__heartbeats__", 0, READ_MAX))
        if len(workers) * len(self._names) > READ_MAX:
            return unlisted
        starts = (f"{self.prefix}__acks__.{worker.decode()}" for worker in workers)
        sizes = await self._run(*(("SCARD", f"{at}.{name}{suffix}") for at in starts for name in self._names))
        return min(unlisted, sum(map(int, sizes)))


# --- the others -------------------------------------------------------------------------------------


class Rq(Layout):
    """A list of ids, and sorted sets of scheduled and started jobs."""

    usual_prefix = "rq"
    list_pattern = r"(.+?):queue:(.+)(?<!:intermediate)"

    def lists(self) -> list[str]:
        return self._keys("queue:{}")

    async def count(self, lengths: Mapping[str, int], now: float, /) -> Jobs:
        others = self._keys("scheduled:{}", "wip:{}", "queue:{}:intermediate", "suspended")
        if not any(lengths.values()) and await self._run(("EXISTS", *others)) == [0]:
            return Jobs(0, 0)  # with one command instead of four
        due, started, taken, suspended = await self._for_each(
            ("ZCOUNT", "scheduled:{}", 0, now),
            ("ZCOUNT", "wip:{}", 0, "+inf"),
            ("LLEN", "queue:{}:intermediate"),
            ("EXISTS", "suspended"),
        )
        return Jobs(0 if any(suspended) else sum(lengths.values()) + sum(due), sum(started) + sum(taken))


class _InQueue(msgspec.Struct):
    queue: str


class _SidekiqJobs(msgspec.Struct, frozen=True):
    """The numbers of jobs by queue."""

    due: Counter[str]
    running: Counter[str]
    has_more_due: bool


def _by_queue(replies: list[list[bytes]]) -> Counter[str]:
    jobs = (decode(raw, _InQueue) for reply in replies for raw in reply)
    return Counter(job.queue for job in jobs if job)


def _sidekiq_sets(prefix: str) -> list[str]:
    return [f"{prefix}schedule", f"{prefix}retry"]


class _SidekiqReader(SummaryReader[_SidekiqJobs]):
    async def _summarize(self, run: Run) -> _SidekiqJobs:
        now = time.time()
        *due, processes = await run(
            *(("ZRANGEBYSCORE", key, 0, now, "LIMIT", 0, READ_MAX) for key in _sidekiq_sets(self._prefix)),
            ("SRANDMEMBER", f"{self._prefix}processes", READ_MAX),
        )
        ends = (b":work", b":workers")  # by version
        work = await run(*(("HVALS", self._prefix.encode() + at + end) for at in processes for end in ends))
        return _SidekiqJobs(_by_queue(due), _by_queue(work), READ_MAX in map(len, due))


class Sidekiq(Layout):
    """A list of jobs. Scheduled jobs, retries, and what each process last reported mix all queues."""

    list_pattern = r"(?!rq:)(?:(.+?):)?queue:(.+)"

    @cached_property
    def _reader(self) -> _SidekiqReader:
        return _SidekiqReader.shared(self._server, self.prefix)

    def lists(self) -> list[str]:
        return self._keys("queue:{}")

    async def count(self, lengths: Mapping[str, int], now: float, /) -> Jobs:
        ready = sum(lengths.values())
        jobs = await self._reader.read(self._run) if self.reads_jobs else None
        # Any worker moves all due jobs to their queues, so one is enough for those that are not read.
        if jobs is None:
            counts = await self._run(*(("ZCOUNT", key, 0, now) for key in _sidekiq_sets(self.prefix)))
            return Jobs(ready + any(counts))
        due = sum(jobs.due[name] for name in self._names)
        return Jobs(ready + max(due, jobs.has_more_due), sum(jobs.running[name] for name in self._names))

    async def counters(self) -> QueueCounters | None:
        """Sidekiq only counts the jobs of all queues together."""
        queues, counts = await self._run(
            ("SRANDMEMBER", f"{self.prefix}queues", len(self._names) + 1),
            ("MGET", f"{self.prefix}stat:processed", f"{self.prefix}stat:failed"),
        )
        if not {one.decode(errors="replace") for one in queues} <= set(self._names):
            return None
        return QueueCounters(*map(decode_counter, counts))


class BullMq(Layout):
    """Lists of waiting and active ids, and sorted sets of those with a priority or a delay."""

    usual_prefix = "bull"
    list_pattern = r"(.+):(.+):wait"
    SCORES_PER_SECOND = 1000 * 4096

    def lists(self) -> list[str]:
        return self._keys("{}:wait", "{}:active")

    def entrances(self) -> list[str]:
        return self._keys("{}:wait", "{}:prioritized")

    async def count(self, lengths: Mapping[str, int], now: float, /) -> Jobs:
        replies = await self._for_each(
            ("HEXISTS", "{}:meta", "paused"),
            ("ZCARD", "{}:prioritized"),
            ("ZCOUNT", "{}:delayed", 0, int(now * self.SCORES_PER_SECOND)),
        )
        queues = zip(self._keys("{}:wait"), *replies, strict=True)
        waiting = sum(lengths[key] + ranked + due for key, is_paused, ranked, due in queues if not is_paused)
        return Jobs(waiting, sum(lengths[key] for key in self._keys("{}:active")))


LAYOUTS: Mapping[QueueKind, type[Layout]] = {
    QueueKind.CELERY: Celery,
    QueueKind.RQ: Rq,
    QueueKind.DRAMATIQ: Dramatiq,
    QueueKind.SIDEKIQ: Sidekiq,
    QueueKind.BULLMQ: BullMq,
    QueueKind.LIST: Layout,
}
