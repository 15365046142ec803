"""Tells for how long the oldest job on Redis has waited, at least, from the jobs at the ends of its lists.

Most libraries note when they queue a job. For the others, a job is as old as the first poll that saw it. If
jobs both come and go between polls, nothing is known of those, but see `redis_arrivals`.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping

from redis.exceptions import ResponseError

from vacnet.brokers.redis_connection import Run, scored

Ends = Mapping[str, tuple[bytes, bytes]]
"""The first and the last entry of each list that has waiting jobs."""


class Ages:
    """For jobs without a time. A library that notes one overrides `_queued_times`."""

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
