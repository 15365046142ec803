"""Counts a queue on Redis or Valkey, notices new jobs, and finds out whether jobs are taken. It only reads.

A worker that waits takes a new job at once, so no count ever shows it. `WATCH` does: an empty transaction
then fails. Client tracking tells of it too, and without being asked, but it confuses keys of the same name in
different databases. So it announces new jobs, and stands in for `WATCH` only where that is forbidden, and
on Dragonfly, whose older versions report a failed transaction in a form that redis-py reads as success.

`WATCH` does not say which key has changed, so a queue with waiting workers needs a connection of its own.
All other queues of a server share one, and so do those that wait for the end of an outage.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Any

import msgspec
from redis.exceptions import RedisError, ResponseError

from vacnet.agent.workers.news import QueueCounters
from vacnet.brokers.connections import TooLargeError
from vacnet.brokers.counts import Client, Count
from vacnet.brokers.libraries.parts import parts_of
from vacnet.brokers.redis_ages import Ends
from vacnet.brokers.redis_connection import Command, refusal
from vacnet.brokers.redis_pipeline import RedisPipeline, shared_pipeline
from vacnet.brokers.redis_summaries import UNREAD_SECONDS
from vacnet.config.libraries.kinds import QueueKind
from vacnet.config.queue import Queue, Server
from vacnet.machines.driver import UnavailableError


class _Snapshot(msgspec.Struct, frozen=True):
    """What one question has seen."""

    lengths: dict[str, int]
    ends: dict[str, tuple[int, int]]
    """Hashes of the first and the last job of each list that has any."""
    held: int

    @property
    def is_empty(self) -> bool:
        return not (self.held or any(self.lengths.values()))

    def has_moved_since(self, old: _Snapshot, *, was_written: bool) -> bool:
        """Whether more has happened than arrivals, which lengthen a list and leave one end as it was.

        So a job was taken if workers hold another number of jobs, if the lists were written but have their
        old lengths, if one is shorter, or if one has new jobs at both ends.
        """
        ends = ((self.ends[key], old.ends[key]) for key in self.ends.keys() & old.ends.keys())
        return (
            self.held != old.held
            or (was_written and self.lengths == old.lengths)
            or any(length < old.lengths[key] for key, length in self.lengths.items())
            or any(now[0] != then[0] and now[1] != then[1] for now, then in ends)
        )


class RedisClient(Client):
    """A `Client` for all kinds of queues on Redis."""

    can_share = True

    def __init__(self, queue: Queue, server: Server, ca_file: str, on_change: Callable[[], None]) -> None:
        self._server = server
        self._ca_file = ca_file
        self._pipeline: RedisPipeline | None = None
        parts = parts_of(queue.kind)
        self._layout = parts.layout(queue, server, self._run)
        self._lists = self._layout.lists()
        self._entrances = self._layout.entrances()
        self._ages = parts.ages(self._run, self._layout.prefix, queue.names())
        self._has_equal_jobs = queue.kind is QueueKind.LIST
        """Whether a new job may look like one that was seen before."""
        self._counters: QueueCounters | None = None
        self._may_read_counters = True
        self._on_change = on_change
        self._watch: tuple[Command, ...] = ()
        self._last: _Snapshot | None = None
        self._unread_until = 0.0
        self._was_list_reported = False
        self._has_failed = False
        self._generation: int | None = None
        """The pipeline's at the last count; None if there has been none on this pipeline."""
        self._was_gap_reported = False
        """Once between counts is enough: a queue that keeps failing must be left to back off."""

    async def share(self, *, is_allowed: bool) -> None:
        if self.is_shared != is_allowed:
            await self.close()
            self.is_shared = is_allowed

    async def watch_for_return(self) -> None:
        await self.share(is_allowed=True)
        self._join().report_when_back()

    async def count(self) -> Count:
        if self._has_failed and not self._layout.guesses_keys:  # so the guessed keys may not be at fault
            self._choose_keys(guesses=True)
        self._has_failed = False  # a job may be reported before the count is complete
        try:
            return await self._count_or_ask_less()
        except Exception as error:
            self._has_failed = True
            if isinstance(error, RedisError) and (problem := refusal(error)):
                raise UnavailableError(problem) from None
            raise

    async def close(self) -> None:
        pipeline = self._pipeline
        self._pipeline = None
        self._generation = None
        self._watch = ()
        if pipeline:
            await pipeline.leave(self)

    def _join(self) -> RedisPipeline:
        if self._pipeline is None:
            make = shared_pipeline if self.is_shared else RedisPipeline
            self._pipeline = make(self._server, self._ca_file)
            self._pipeline.join(self)
        return self._pipeline

    async def _run(self, *commands: Command) -> list[Any]:
        return await self._join().run(int(self._server.database), *commands)

    async def _count_or_ask_less(self) -> Count:
        try:
            return await self._count()
        except TooLargeError:
            self._unread_until = time.monotonic() + UNREAD_SECONDS
        except ResponseError:
            self._choose_keys(guesses=False)
        if not self.is_shared:
            await self.close()
        return await self._count()

    def _choose_keys(self, *, guesses: bool) -> None:
        self._layout.guesses_keys = guesses
        self._lists = self._layout.lists()
        self._entrances = self._layout.entrances()
        self._last = None

    async def _allowed_watch(self) -> tuple[Command, ...]:
        watch = (("MULTI",), ("EXEC",), ("WATCH", *self._lists))
        try:
            await self._run(*watch)
        except ResponseError:
            return ()
        return watch

    async def _read_lists(self) -> tuple[dict[str, int], bool]:
        """Return their lengths, and whether any was written since the last time."""
        # A queue may have many lists, and one command shows that all are empty.
        if self.is_shared and len(self._lists) > 1 and await self._run(("EXISTS", *self._lists)) == [0]:
            replies: list[Any] = [0] * len(self._lists)
        else:
            replies = await self._run(*self._watch, *(("LLEN", key) for key in self._lists))
        if self._watch and not self._join().is_dragonfly:
            was_written = replies[1] is None
        else:
            was_written = self._was_list_reported and not self.is_shared
        self._was_list_reported = False
        return dict(zip(self._lists, map(int, replies[len(self._watch) :]), strict=True)), was_written

    async def _count(self) -> Count:
        if self._pipeline is None and not self.is_shared:
            self._watch = await self._allowed_watch()
        pipeline = self._join()
        if self.is_shared:
            pipeline.renew_if_old()
        generation = pipeline.generation
        is_replica = await pipeline.check_role()
        self._layout.reads_jobs = time.monotonic() >= self._unread_until
        self._layout.was_unused = self._was_unused()
        lengths, was_written = await self._read_lists()
        jobs = await self._layout.count(lengths, time.time())
        ends = await self._ends(lengths)
        hashes = {key: (hash(first), hash(last)) for key, (first, last) in ends.items()}
        last = self._last
        self._last = _Snapshot(lengths, hashes, jobs.held)
        has_moved = last is not None and self._last.has_moved_since(last, was_written=was_written)
        running = None if jobs.running is None else jobs.running + min(jobs.for_later, 1)
        oldest_seconds = await self._oldest_seconds(jobs.waiting, ends, has_moved=has_moved)
        await self._read_counters()
        self._generation = generation
        self._was_gap_reported = False
        return Count(
            jobs.waiting, running, has_moved, is_replica, oldest_seconds, self._counters, jobs.unacked
        )

    def _was_unused(self) -> bool:
        """Return whether the last count was empty, and was made on the shared connection too."""
        return self.is_shared and self._generation is not None and bool(self._last and self._last.is_empty)

    async def _ends(self, lengths: dict[str, int]) -> Ends:
        keys = [key for key, length in lengths.items() if length and self._layout.reads_jobs]
        jobs = iter(await self._run(*(("LINDEX", key, end) for key in keys for end in (0, -1))))
        return {key: (next(jobs) or b"", next(jobs) or b"") for key in keys}

    async def _oldest_seconds(self, waiting: int, ends: Ends, *, has_moved: bool) -> float | None:
        if not waiting:
            self._ages.note_empty(time.time())
            return None
        if has_moved and self._has_equal_jobs:
            self._ages.forget_jobs()
        of_waiting = {key: pair for key, pair in ends.items() if key in self._entrances and all(pair)}
        return await self._ages.oldest_seconds(of_waiting, time.time())

    async def _read_counters(self) -> None:
        if self._may_read_counters and not self._was_unused():
            try:
                self._counters = await self._layout.counters()
            except ResponseError:  # the user may only read the jobs
                self._counters = None
                self._may_read_counters = False

    def note_change(self, keys: set[str]) -> None:
        self._was_list_reported |= not keys.isdisjoint(self._lists)
        if not (self._has_failed or keys.isdisjoint(self._entrances)):
            self._on_change()

    def note_gap(self, generation: int) -> None:
        if self._generation != generation and not self._was_gap_reported:
            self._was_gap_reported = True
            self._on_change()
