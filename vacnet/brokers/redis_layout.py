"""Where a kind of queue keeps its jobs in Redis. Each module in `libraries/` derives its own `Layout`."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any, Generic, TypeVar

import msgspec

from vacnet.agent.workers.news import QueueCounters, Unacked
from vacnet.brokers.counts import COUNTER_MAX, QueueName
from vacnet.brokers.redis_connection import Run
from vacnet.config.queue import Queue, Server

T = TypeVar("T")

READ_MAX = 2000
"""How many entries of one key are looked at, where its length does not tell enough."""


class Jobs(msgspec.Struct, frozen=True):
    """The jobs of a target's queues."""

    waiting: int
    running: int | None = None
    for_later: int = 0
    """Those that are not due, or may not be, but need some worker."""
    unacked: Unacked | None = None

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
    """Plain lists, and the base of all other kinds.

    At each poll, the client reads the lengths of `lists` and passes them to `count`, which may ask for more.
    The client also watches these lists: a change other than an arrival shows that a worker takes jobs.

    A library that keeps waiting jobs in no list has no `lists`, but `entrances` and `count`. `config check`
    then finds no queue with a similar name, because it searches only lists.
    """

    list_pattern = r"()(.+)"
    """Splits the key of any queue's waiting jobs into prefix and name."""
    reads_jobs = True
    """False while the jobs themselves are too large to be read."""
    guesses_keys = True
    """False after an error: a key that only some applications use for jobs may hold something else."""
    was_unused = False
    """Whether the queue has no workers of the space, and had no jobs of any kind at the last count."""

    def __init__(self, queue: Queue, server: Server, run: Run) -> None:
        prefix = queue.prefix or queue.library.usual_prefix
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
