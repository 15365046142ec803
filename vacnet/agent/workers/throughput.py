"""Counts the jobs that a target's workers have finished lately.

The counters only say how many jobs have ended since they were last read. After a gap it is unknown when
these ended, so they add to the totals but to no rate. A rate is that of the last minute, or of the time
since the gap if that is shorter.
"""

from __future__ import annotations

import math
from collections import deque

import msgspec

MINUTE = 60.0
HOUR = 3600.0
STEPS = 60
"""Counts are merged into so many parts of their period, so memory does not grow with the jobs."""
SHORTEST_SECONDS = 10.0
"""A rate is unknown until jobs were counted for so long."""


class RecentCount(msgspec.Struct):
    """How often something has happened in the last `seconds`."""

    seconds: float
    _parts: deque[tuple[float, int]] = msgspec.field(default_factory=deque)

    def add(self, count: int, now: float) -> None:
        while self._parts and self._parts[0][0] + self.seconds <= now:
            self._parts.popleft()
        if count and self._parts and now < self._parts[-1][0] + self.seconds / STEPS:
            now, earlier = self._parts.pop()
            count += earlier
        if count:
            self._parts.append((now, count))

    def at(self, now: float) -> int:
        return sum(count for at, count in self._parts if now < at + self.seconds)

    def next_change(self, now: float) -> float:
        return next((at + self.seconds for at, _ in self._parts if now < at + self.seconds), math.inf)


class Throughput(msgspec.Struct):
    """The attempts that have ended, of this host's workers or of a whole queue."""

    done_total: int | None = None
    failed_total: int | None = None
    """Since the factory started; None until there was such a counter."""
    _since: float = math.inf
    """Since when no job was missed; infinity while the counters cannot be read."""
    _done: RecentCount = msgspec.field(default_factory=lambda: RecentCount(MINUTE))
    _failed: RecentCount = msgspec.field(default_factory=lambda: RecentCount(MINUTE))
    _failed_in_hour: RecentCount = msgspec.field(default_factory=lambda: RecentCount(HOUR))

    def add(self, done: int, failed: int | None, now: float) -> None:
        """Count jobs. After a `lose_track`, those that ended meanwhile belong to no minute."""
        is_tracked = self._since < math.inf
        self._since = min(self._since, now)
        self.done_total = (self.done_total or 0) + done
        self._done.add(done if is_tracked and self._since < now else 0, now)
        if failed is not None:
            self.failed_total = (self.failed_total or 0) + failed
            self._failed.add(failed if is_tracked and self._since < now else 0, now)
            self._failed_in_hour.add(failed, now)

    def begin(self) -> None:
        """Note that no job was missed, because the only workers are new."""
        if self._since == math.inf:
            self._since = -math.inf

    def lose_track(self) -> None:
        self._since = math.inf
        self._done = RecentCount(MINUTE)
        self._failed = RecentCount(MINUTE)

    def rates(self, now: float) -> tuple[int | None, int | None, int | None]:
        """Return the jobs done and failed in a minute, and those failed in an hour."""
        seconds = min(MINUTE, now - self._since)
        if self.done_total is None or seconds < SHORTEST_SECONDS:
            return None, None, None
        done, failed = (round(one.at(now) * MINUTE / seconds) for one in (self._done, self._failed))
        return (
            (done, None, None) if self.failed_total is None else (done, failed, self._failed_in_hour.at(now))
        )

    def next_change(self, now: float) -> float:
        return min(self._done.next_change(now), self._failed_in_hour.next_change(now))
