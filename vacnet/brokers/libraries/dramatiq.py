"""Dramatiq on Redis: its jobs and their ages."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from vacnet.brokers.counts import QueueName
from vacnet.brokers.libraries.parts import Parts
from vacnet.brokers.redis_ages import Ages, Ends
from vacnet.brokers.redis_connection import Run
from vacnet.brokers.redis_layout import READ_MAX, Entries, Jobs, Layout, decode
from vacnet.config.queue import Queue, Server


class _Options(msgspec.Struct):
    eta: float = 0
    """In milliseconds."""


class _Delayed(msgspec.Struct):
    options: _Options


class DramatiqLayout(Layout):
    """A list of ids, a hash of messages, and a set for each worker. Delayed ones have a queue `NAME.DQ`."""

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


class _Attempts(msgspec.Struct):
    retries: int = 0


class _Message(msgspec.Struct):
    message_timestamp: float
    options: _Attempts


class DramatiqAges(Ages):
    """A message has only the time at which it was made, and no trace of a delay that has passed."""

    async def _queued_times(self, ends: Ends, _now: float, /) -> list[float]:
        found = await self._run(*(("HGET", f"{key}.msgs", pair[0]) for key, pair in ends.items()))
        messages = (decode(raw, _Message) for raw in found)
        made = (one.message_timestamp / 1000 for one in messages if one and not one.options.retries)
        return [max(at, self._empty_at) for at in made]


PARTS = Parts(layout=DramatiqLayout, ages=DramatiqAges)
