"""How machines of one target do on this host, and whether the host suspects itself.

Each factory sends its sums to the others, so that all can compare themselves. `decide.host_failures` has the
tests, and the reason why a faulty host has to find out by itself.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence

import msgspec

from vacnet.config.model import Target
from vacnet.decide import host_failures
from vacnet.decide.host_failures import Suspicion
from vacnet.decide.target_status import TargetReport
from vacnet.outcomes import Kind

DECAY_SECONDS = 3600.0


class FailureRun(msgspec.Struct):
    """The last machines that failed after they had found work, with none between that ended well."""

    count: int = 0
    longest_seconds: float = 0.0
    last_at: float = 0.0

    def note_end(self, kind: Kind, lived_seconds: float, now: float) -> None:
        if kind is Kind.ERROR:
            self.count, self.last_at = self.count + 1, now
            self.longest_seconds = max(self.longest_seconds, lived_seconds)
        elif kind in {Kind.OK, Kind.NOWORK}:  # a pilot says 300 after its last job
            self.count, self.longest_seconds = 0, 0.0


class SelfCheck(msgspec.Struct):
    """The counts of one target here; `tried`, `failed` and `found` decay over an hour."""

    counted_at: float = 0.0
    starts: int = 0
    tried: float = 0.0
    """At least `failed`, although the start of a machine that fails after hours has long decayed."""
    failed: float = 0.0
    """Machines that ended with a local error."""
    found: float = 0.0
    """Machines that found work."""
    errors_in_row: int = 0
    """Local errors since a machine last ran properly, whether it found work or not."""
    noworks_in_row: int = 0
    """How often in a row machines found no work here, while a later machine elsewhere found some."""
    nowork_at: float | None = None
    """When the first machine without work ended since `noworks_in_row` last grew."""
    suspicion: Suspicion = host_failures.NOT_SUSPECTED
    saved_suspicion: Suspicion = host_failures.NOT_SUSPECTED
    """The suspicion as it is stored in the record."""
    has_new_error: bool = False
    """Whether there was a local error since the last review; `has_new_nowork` likewise."""
    has_new_nowork: bool = False
    failures_after_work: FailureRun = msgspec.field(default_factory=FailureRun)
    """Only for warnings."""

    def restore(self, suspicion: Suspicion) -> None:
        """Restore the suspicion from the record."""
        self.suspicion = self.saved_suspicion = suspicion
        self.noworks_in_row = round(suspicion.tried) if suspicion.no_work else 0

    def start(self, now: float) -> None:
        """Count a machine that was started."""
        self.starts += 1
        self._count(now, tried=1.0)

    def forget_start(self) -> None:
        """Uncount a machine that ended too early to say anything about this host."""
        self.tried = max(self.failed, self.tried - 1.0)

    def record_success(self, created_at: float, now: float) -> None:
        """Count a machine that found work. It clears a suspicion only if it was created after that began."""
        self._count(now, found=1.0)
        self.errors_in_row = self.noworks_in_row = 0
        self.nowork_at = None
        if created_at >= self.suspicion.since:
            self.suspicion = host_failures.NOT_SUSPECTED

    def revoke_success(self) -> None:
        """Uncount a machine that seemed to have found work, but was only waiting for some."""
        self.found = max(0.0, self.found - 1.0)

    def record_no_work(self, created_at: float, now: float) -> None:
        """Record that a machine ran but found no work.

        That clears a suspicion of local errors, but can confirm one of finding no work.
        """
        self.errors_in_row = 0
        self.nowork_at = now if self.nowork_at is None else self.nowork_at
        if self.suspicion.no_work:
            self.has_new_nowork |= created_at >= self.suspicion.until
        elif created_at >= self.suspicion.since:
            self.suspicion = host_failures.NOT_SUSPECTED

    def note_success_elsewhere(self, newest_start: float) -> bool:
        """Record that a machine started at `newest_start` found work, here or on another host.

        Return whether a machine had found no work here before that.
        """
        if self.nowork_at is None or newest_start <= self.nowork_at:
            return False
        self.noworks_in_row += 1
        self.nowork_at = None
        self.has_new_nowork = True
        return True

    def fail(self, created_at: float, now: float) -> None:
        """Count a local error."""
        self._count(now, failed=1.0)
        self.errors_in_row += 1
        self.has_new_error |= created_at >= self.suspicion.until  # older ones say nothing new

    def review(self, target: Target, others: Callable[[], Sequence[TargetReport]], now: float) -> None:
        """Compare new failures with those of other factories, to find out if this host is to blame."""
        has_new_error, self.has_new_error = self.has_new_error, False
        has_new_nowork, self.has_new_nowork = self.has_new_nowork, False
        if now < self.suspicion.until:
            return
        if has_new_error:
            rate = host_failures.failure_rate(target, others(), now)
            if self.suspicion.count or host_failures.is_suspect(
                self.errors_in_row, self.failed, self.tried, rate
            ):
                self.suspicion = host_failures.suspected(self.suspicion, self.failed, self.tried, rate, now)
        elif has_new_nowork:
            self._review_noworks(host_failures.nowork_rate(others()), now)

    def _review_noworks(self, rate: float, now: float) -> None:
        if host_failures.is_suspect(self.noworks_in_row, 0.0, self.tried, rate):
            self.suspicion = host_failures.suspected_of_no_work(
                self.suspicion, self.noworks_in_row, rate, now
            )
        elif self.suspicion.no_work:  # others find as little by now
            self.suspicion = host_failures.NOT_SUSPECTED

    def _count(self, now: float, *, tried: float = 0.0, failed: float = 0.0, found: float = 0.0) -> None:
        """Add to the sums that decay over an hour; `now` may be older than the last count."""
        fade = math.exp(-max(0.0, now - self.counted_at) / DECAY_SECONDS)
        weight = math.exp(-max(0.0, self.counted_at - now) / DECAY_SECONDS)
        self.failed = self.failed * fade + failed * weight
        self.tried = max(self.failed, self.tried * fade + tried * weight)
        self.found = self.found * fade + found * weight
        self.counted_at = max(now, self.counted_at)
