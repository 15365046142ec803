"""Counts a queue on Redis or Valkey, notices new jobs, and finds out whether jobs are taken. It only reads.

A worker that waits takes a new job at once, so no count ever shows it. `WATCH` does: an empty transaction
then fails. Client tracking tells of it too, and without being asked, but it confuses keys of the same name in
different databases. So it announces new jobs, and stands in for `WATCH` only where that is forbidden.
"""

from __future__ import annotations

import time
from collections.abc import Callable

import msgspec
from redis.exceptions import RedisError, ResponseError

from vacnet.brokers.connections import Link, TooLargeError
from vacnet.brokers.counts import Count
from vacnet.brokers.redis_connection import Command, RedisConnection, refusal
from vacnet.brokers.redis_layouts import LAYOUTS
from vacnet.config.queue import Queue, Server
from vacnet.machines.driver import UnavailableError

UNREAD_SECONDS = 300.0
"""After jobs were too large to read, they are only counted for this long."""


class _Snapshot(msgspec.Struct, frozen=True):
    """What one question has seen."""

    lengths: dict[str, int]
    ends: dict[str, tuple[int, int]]
    """Hashes of the first and the last job of each list that has any."""
    held: int

    def has_moved_since(self, old: _Snapshot, *, was_written: bool) -> bool:
        """Whether more has happened than arrivals, which lengthen a list and leave one end as it was."""
        ends = ((self.ends[key], old.ends[key]) for key in self.ends.keys() & old.ends.keys())
        return (
            self.held != old.held
            or (was_written and self.lengths == old.lengths)
            or any(length < old.lengths[key] for key, length in self.lengths.items())
            or any(now[0] != then[0] and now[1] != then[1] for now, then in ends)
        )


class RedisClient:
    """A `Client` for all kinds of queues on Redis."""

    awaits_management = False

    def __init__(self, queue: Queue, server: Server, ca_file: str, on_change: Callable[[], None]) -> None:
        self._link = Link(server, ca_file)
        self._redis = RedisConnection(self._link)
        self._layout = LAYOUTS[queue.kind](queue, self._redis.run)
        self._lists = self._layout.lists()
        self._on_change = on_change
        self._watch: tuple[Command, ...] = ()
        self._last: _Snapshot | None = None
        self._unread_until = 0.0
        self._was_list_reported = False

    async def count(self) -> Count:
        await self._redis.stop_listening()
        try:
            count = await self._count_or_ask_less()
        except RedisError as error:
            if problem := refusal(error):
                raise UnavailableError(problem) from None
            raise
        self._redis.start_listening()
        return count

    async def close(self) -> None:
        self._link.abort()
        await self._redis.stop_listening()
        await self._redis.disconnect(nowait=True)

    async def _count_or_ask_less(self) -> Count:
        try:
            return await self._count()
        except TooLargeError:
            self._unread_until = time.monotonic() + UNREAD_SECONDS
        except ResponseError:
            self._layout.guesses_keys = False
            self._lists, self._last = self._layout.lists(), None
        await self.close()
        return await self._count()

    async def _connect(self) -> None:
        await self._redis.connect()  # type: ignore[no-untyped-call] # redis-py has no types for it
        await self._redis.track(self._note_change)
        watch = (("MULTI",), ("EXEC",), ("WATCH", *self._lists))
        self._watch = watch if await self._redis.allows(*watch) else ()

    async def _count(self) -> Count:
        self._link.renew_limit()
        if not self._redis.is_connected:
            await self._connect()
        is_replica = await self._redis.check_role()
        self._layout.reads_jobs = time.monotonic() >= self._unread_until
        replies = await self._redis.run(*self._watch, *(("LLEN", key) for key in self._lists))
        was_written = replies[1] is None if self._watch else self._was_list_reported
        self._was_list_reported = False
        lengths = dict(zip(self._lists, map(int, replies[len(self._watch) :]), strict=True))
        jobs = await self._layout.count(lengths, time.time())
        last, self._last = self._last, _Snapshot(lengths, await self._ends(lengths), jobs.held)
        has_moved = last is not None and self._last.has_moved_since(last, was_written=was_written)
        running = None if jobs.running is None else jobs.running + min(jobs.for_later, 1)
        return Count(jobs.waiting, running, has_moved, is_replica)

    async def _ends(self, lengths: dict[str, int]) -> dict[str, tuple[int, int]]:
        keys = [key for key, length in lengths.items() if length and self._layout.reads_jobs]
        jobs = iter(await self._redis.run(*(("LINDEX", key, end) for key in keys for end in (0, -1))))
        return {key: (hash(next(jobs)), hash(next(jobs))) for key in keys}

    def _note_change(self, keys: list[bytes]) -> None:
        changed = {key.decode(errors="replace") for key in keys}
        self._was_list_reported |= not changed.isdisjoint(self._lists)
        if not changed.isdisjoint(self._layout.entrances()):
            self._on_change()
