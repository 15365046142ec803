"""Tells for how long the oldest job on Redis has waited, at least, from the jobs at the ends of its lists.

Most libraries note when they queue a job. For the others, a job is as old as the first poll that saw it. If
jobs both come and go between polls, nothing is known of those.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from datetime import UTC, datetime

import msgspec
from redis.exceptions import ResponseError

from vacnet.brokers.redis_connection import Run, scored
from vacnet.brokers.redis_layouts import BullMq, decode
from vacnet.config.queue import QueueKind

Ends = Mapping[str, tuple[bytes, bytes]]
"""The first and the last entry of each list that has waiting jobs."""
_MILLISECONDS_FROM = 1e11
"""A Unix time above this is in milliseconds, as in Sidekiq 8."""


class _SidekiqJob(msgspec.Struct):
    enqueued_at: float


class _DramatiqOptions(msgspec.Struct):
    retries: int = 0


class _DramatiqMessage(msgspec.Struct):
    message_timestamp: float
    options: _DramatiqOptions


class _BullOptions(msgspec.Struct):
    delay: float = 0


class Ages:
    """Celery's messages and the entries of plain lists have no time. The base of all other kinds."""

    def __init__(self, run: Run, prefix: str, names: Iterable[str]) -> None:
        self._run = run
        self._prefix = prefix
        self._names = tuple(names)
        self._first_seen: dict[int, float] = {}
        """By the hash of a job."""
        self._empty_at = -math.inf
        self._may_read = True

    def note_empty(self, now: float) -> None:
        self._first_seen = {}
        self._empty_at = now

    def forget_jobs(self) -> None:
        self._first_seen = {}

    async def oldest_seconds(self, ends: Ends, now: float) -> float | None:
        """Return None if it is unknown. `now` is the Unix time."""
        jobs = {hash(job) for pair in ends.values() for job in pair}
        seen = self._first_seen
        self._first_seen = {job: seen.get(job, now) for job in jobs}
        try:
            queued = await self._queued_times(ends, now) if self._may_read else []
        except ResponseError:  # a user may be allowed to count jobs, but not to read them
            queued = []
            self._may_read = False
        # A job's own time is better, because an application may give the same id to one job after another.
        times = [at for at in queued if 0 < at <= now] or [seen[job] for job in jobs if job in seen]
        return max(0.0, now - min(times)) if times else None

    async def _queued_times(self, _ends: Ends, _now: float, /) -> list[float]:
        """Return the Unix times from which some of the waiting jobs could have been started."""
        return []

    async def _first_due(self, keys: Iterable[str], score_max: float) -> list[float]:
        """Return the lowest score in each sorted set, if it is due."""
        first = ("WITHSCORES", "LIMIT", 0, 1)
        replies = await self._run(*(("ZRANGEBYSCORE", key, 0, score_max, *first) for key in keys))
        return [score for reply in replies for score in scored(reply).values()]


class _Rq(Ages):
    async def _queued_times(self, ends: Ends, now: float, /) -> list[float]:
        keys = {f"{self._prefix}job:".encode() + job for pair in ends.values() for job in pair}
        texts = await self._run(*(("HGET", key, "enqueued_at") for key in keys))
        times = (decode(b'"%s"' % text, datetime) for text in texts if text)
        queued = [one.replace(tzinfo=one.tzinfo or UTC).timestamp() for one in times if one]
        scheduled = (f"{self._prefix}scheduled:{name}" for name in self._names)
        return queued + await self._first_due(scheduled, now)


class _Sidekiq(Ages):
    async def _queued_times(self, ends: Ends, _now: float, /) -> list[float]:
        jobs = (decode(raw, _SidekiqJob) for pair in ends.values() for raw in pair)
        times = (job.enqueued_at for job in jobs if job)
        return [at / 1000 if at > _MILLISECONDS_FROM else at for at in times]


class _Dramatiq(Ages):
    """A message has only the time at which it was made, and no trace of a delay that has passed."""

    async def _queued_times(self, ends: Ends, _now: float, /) -> list[float]:
        found = await self._run(*(("HGET", f"{key}.msgs", pair[0]) for key, pair in ends.items()))
        messages = (decode(raw, _DramatiqMessage) for raw in found)
        made = (one.message_timestamp / 1000 for one in messages if one and not one.options.retries)
        return [max(at, self._empty_at) for at in made]


class _BullMq(Ages):
    async def _queued_times(self, ends: Ends, now: float, /) -> list[float]:
        starts = [f"{self._prefix}{name}:" for name in self._names]
        paused = await self._run(*(("HEXISTS", f"{start}meta", "paused") for start in starts))
        starts = [start for start, is_paused in zip(starts, paused, strict=True) if not is_paused]
        ranked = await self._run(*(("ZRANGE", f"{start}prioritized", 0, 0) for start in starts))
        keys = {
            start.encode() + job
            for start, first in zip(starts, ranked, strict=True)
            for job in (*first, *ends.get(f"{start}wait", ()))
        }
        jobs = await self._run(*(("HMGET", key, "timestamp", "opts", "processedOn") for key in keys))
        times = [
            max((made + (decode(options, _BullOptions) or _BullOptions()).delay) / 1000, self._empty_at)
            for timestamp, options, was_tried in jobs
            if (made := decode(timestamp, float)) and not was_tried
        ]
        delayed = (f"{start}delayed" for start in starts)
        due = await self._first_due(delayed, int(now * BullMq.SCORES_PER_SECOND))
        return times + [score / BullMq.SCORES_PER_SECOND for score in due]


AGES: Mapping[QueueKind, type[Ages]] = {
    QueueKind.CELERY: Ages,
    QueueKind.RQ: _Rq,
    QueueKind.DRAMATIQ: _Dramatiq,
    QueueKind.SIDEKIQ: _Sidekiq,
    QueueKind.BULLMQ: _BullMq,
    QueueKind.LIST: Ages,
}
