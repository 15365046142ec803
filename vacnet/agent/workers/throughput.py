"""Counts the jobs that a target's workers have finished lately.

The counters only say how many jobs have ended since they were last read. After a gap it is unknown when
these ended, so they add to the totals but to no rate. A rate is that of the last minute, or of the time
since the gap if that is shorter.
"""

from __future__ import annotations

import math
from collections import deque

import msgspec
from msgspec.structs import astuple

MINUTE = 60.0
HOUR = 3600.0
STEPS = 60
"""Counts are merged into so many parts of their period, so memory does not grow with the jobs."""
SHORTEST_SECONDS = 10.0
"""A rate is unknown until jobs were counted for so long."""
SAMPLE_SECONDS = 120.0
"""Unknown results are estimated from the known ones of this time."""
SAMPLE_MIN = 10
"""From fewer, a single failure could look like an outage."""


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


class Ended(msgspec.Struct, frozen=True):
    """Some attempts at jobs. The results of an attempt may be known a little before or after its end."""

    done: int = 0
    succeeded: int = 0
    failed: int = 0
    retried: int = 0
    """These have neither succeeded nor failed."""
    unjudged: int = 0
    """Those whose result will never be known."""
    tells_failures: bool = False

    @classmethod
    def of_counters(cls, done: int, failed: int | None) -> Ended:
        if failed is None:
            return cls(done, unjudged=done)
        return cls(done, succeeded=done - failed, failed=failed, tells_failures=True)

    def since(self, before: Ended) -> Ended:
        """Return by how much each number has risen. One that has fallen was reset."""
        pairs = zip(astuple(self)[:-1], astuple(before)[:-1], strict=True)
        done, succeeded, failed, retried, unjudged = (max(0, now - was) for now, was in pairs)
        return Ended(done, succeeded, failed, retried, unjudged, self.tells_failures)


class Rates(msgspec.Struct, frozen=True):
    """The attempts of a minute, and the failures of an hour; None where they are unknown."""

    done: int | None = None
    succeeded: int | None = None
    failed: int | None = None
    failed_in_hour: int | None = None
    is_estimated: bool = False


class Estimate(msgspec.Struct):
    """Divides attempts with unknown results as the known results of the last minutes were divided."""

    _succeeded: RecentCount = msgspec.field(default_factory=lambda: RecentCount(SAMPLE_SECONDS))
    _failed: RecentCount = msgspec.field(default_factory=lambda: RecentCount(SAMPLE_SECONDS))
    _retried: RecentCount = msgspec.field(default_factory=lambda: RecentCount(SAMPLE_SECONDS))
    _parts: tuple[float, float] = (0.0, 0.0)
    """The parts of a job that are left over. Without them, rare failures would all be rounded away."""

    def learn(self, new: Ended, now: float) -> None:
        self._succeeded.add(new.succeeded, now)
        self._failed.add(new.failed, now)
        self._retried.add(new.retried, now)

    def divide(self, attempts: int, now: float) -> tuple[int, int] | None:
        """Return how many have probably succeeded and failed; None if too few results are known."""
        succeeded, failed, retried = (one.at(now) for one in (self._succeeded, self._failed, self._retried))
        if (known := succeeded + failed + retried) < SAMPLE_MIN:
            return None
        good = self._parts[0] + attempts * succeeded / known
        bad = self._parts[1] + attempts * failed / known
        self._parts = good % 1, bad % 1
        return int(good), int(bad)


def _minute() -> RecentCount:
    return RecentCount(MINUTE)


class Throughput(msgspec.Struct):
    """The attempts that have ended, of this host's machines or of a whole queue."""

    done_total: int | None = None
    failed_total: int | None = None
    """Since the factory started, like the next three; None until there was such a counter."""
    succeeded_total: int = 0
    estimated_total: int = 0
    """The part of `succeeded_total` and `failed_total` that was estimated."""
    unjudged_total: int = 0
    _since: float = math.inf
    """Since when no job was missed; infinity while the counters cannot be read."""
    _done: RecentCount = msgspec.field(default_factory=_minute)
    _succeeded: RecentCount = msgspec.field(default_factory=_minute)
    _failed: RecentCount = msgspec.field(default_factory=_minute)
    _unheard: RecentCount = msgspec.field(default_factory=_minute)
    """Those whose result was estimated, or is unknown."""
    _failed_in_hour: RecentCount = msgspec.field(default_factory=lambda: RecentCount(HOUR))
    _estimate: Estimate = msgspec.field(default_factory=Estimate)
    _unjudged_at: float = -math.inf

    def add(self, new: Ended, now: float) -> None:
        """Count jobs. After a `lose_track`, those that ended meanwhile belong to no minute."""
        is_timed = self._since < now
        self._since = min(self._since, now)
        self._estimate.learn(new, now)
        if new.succeeded or new.failed or new.retried:
            self._unjudged_at = -math.inf
        guess = self._estimate.divide(new.unjudged, now) if new.unjudged else (0, 0)
        if guess is None:
            guess = 0, 0
            self.unjudged_total += new.unjudged
            self._unjudged_at = now
        succeeded = new.succeeded + guess[0]
        failed = new.failed + guess[1]
        self.done_total = (self.done_total or 0) + new.done
        self.succeeded_total += succeeded
        self.estimated_total += sum(guess)
        if new.tells_failures:
            self.failed_total = self.failed_total or 0
        if self.failed_total is not None:
            self.failed_total += failed
        self._failed_in_hour.add(failed, now)
        if is_timed:
            self._done.add(new.done, now)
            self._succeeded.add(succeeded, now)
            self._failed.add(failed, now)
            self._unheard.add(new.unjudged, now)

    def begin(self) -> None:
        """Note that no job was missed, because the only workers are new."""
        if self._since == math.inf:
            self._since = -math.inf

    def lose_track(self) -> None:
        self._since = math.inf
        self._done = _minute()
        self._succeeded = _minute()
        self._failed = _minute()
        self._unheard = _minute()

    def rates(self, now: float) -> Rates:
        seconds = min(MINUTE, now - self._since)
        if self.done_total is None or seconds < SHORTEST_SECONDS:
            return Rates()
        counts = self._done, self._succeeded, self._failed
        done, succeeded, failed = (round(one.at(now) * MINUTE / seconds) for one in counts)
        if self.failed_total is None or self._unjudged_at > -math.inf:
            return Rates(done)
        return Rates(done, succeeded, failed, self._failed_in_hour.at(now), self._unheard.at(now) > 0)

    def next_change(self, now: float) -> float:
        counts = self._done, self._succeeded, self._failed, self._unheard, self._failed_in_hour
        return min(one.next_change(now) for one in counts)
