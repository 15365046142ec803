"""Adds up what the machines of all hosts have done, from the counts in their rows.

Each host counts from the start of its factory. Here only the increases are added, so the totals do not
shrink when a host restarts or leaves. The rows are read whenever somebody looks, and for each snapshot.
"""

from __future__ import annotations

import math
from collections.abc import Collection

import msgspec
from msgspec.structs import astuple, replace

from vacnet.agent.workers.throughput import HOUR, MINUTE, RecentCount
from vacnet.api.work import LOW_CPU_EFFICIENCY, LOW_CPU_SECONDS
from vacnet.api.workers import WorkTotals
from vacnet.decide.target_status import TargetReport
from vacnet.gossip.worker_rows import NO_WORK, Work

UNPOLLED_SECONDS = 120.0
"""A broker's counts include the hosts' jobs. Those count again if no row has had the broker's for so long."""
JOBS_PER_SECOND_MAX = 10_000
"""If a broker's counts rise faster, they are those of another server."""

_NOTHING = WorkTotals()


class LowCpu(msgspec.Struct):
    """Times how long pilots have used almost no CPU on average. Each new pilot is busy for a moment."""

    _since: float = math.inf
    _read_at: float = 0.0
    _allowance: float = 0.0
    """The CPU seconds that each processor may still use: at most an hour's, so that work soon shows."""

    def follow(self, efficiency: float | None, now: float) -> float:
        """Take a reading, or None if there are no pilots; return the seconds so far."""
        if efficiency is None:
            self._since = math.inf
        elif self._since < math.inf:
            saved = (LOW_CPU_EFFICIENCY - efficiency) * (now - self._read_at)
            self._allowance = min(self._allowance + saved, LOW_CPU_EFFICIENCY * LOW_CPU_SECONDS)
            if self._allowance < 0:
                self._since = math.inf
        elif efficiency < LOW_CPU_EFFICIENCY:
            self._since = now
            self._allowance = 0.0
        self._read_at = now
        return max(0.0, now - self._since)


class SpaceTotals(msgspec.Struct):
    """One target."""

    totals: WorkTotals = _NOTHING
    succeeded_in_hour: RecentCount = msgspec.field(default_factory=lambda: RecentCount(HOUR))
    failed_in_hour: RecentCount = msgspec.field(default_factory=lambda: RecentCount(HOUR))
    missed_at: float = -math.inf
    """When jobs last went uncounted."""
    blind_at: float = -math.inf
    """When a host last had jobs that cannot be followed from here."""
    low_cpu: LowCpu = msgspec.field(default_factory=LowCpu)
    _of_hosts: dict[str, Work] = msgspec.field(default_factory=dict)
    _of_queue: Work | None = None
    """The broker's counts, whichever host has polled them."""
    _polled_at: float = -math.inf

    def follow(self, reports: Collection[TargetReport], own: str, now: float, *, has_silent: bool) -> None:
        """Add what is new in the rows. `own` is this factory's name; `has_silent` is about machines."""
        self._follow_queue(reports, now)
        known = self._of_hosts
        known.setdefault(own, NO_WORK)
        is_blind = has_silent
        for report in reports:
            row = report.row
            work = row.work
            if work is None:  # an older release leaves this out, even of a row that it passes on
                is_blind |= report.live and row.machines_running > 0
                if not (row.starts or row.machines_running):
                    known.setdefault(report.factory, NO_WORK)
                continue
            last = known.get(report.factory)
            if work.is_whole_queue:
                work = replace(last or NO_WORK, empty_seconds=work.empty_seconds, misses=work.misses)
            if last != work:
                known[report.factory] = work
                self._follow_host(last, work, now)
        if is_blind and self._of_queue is None:
            self._note_blind(now)
        if len(known) > 2 * len(reports) + 1:
            self._of_hosts = {name: known[name] for name in known.keys() & {one.factory for one in reports}}

    def _follow_host(self, last: Work | None, work: Work, now: float) -> None:
        if last is None:
            if work.succeeded or work.failed or work.unjudged:
                self._note_blind(now)
            return
        # If a count has fallen, its factory has restarted.
        new = _increase(last, work) or replace(_counts(work), misses=work.misses + 1)
        self._add(new if self._of_queue is None else WorkTotals(empty_seconds=new.empty_seconds), now)

    def _follow_queue(self, reports: Collection[TargetReport], now: float) -> None:
        polls = (one.row for one in reports if one.live and one.row.work and one.row.work.is_whole_queue)
        newest = max(polls, key=lambda row: row.waiting_at or 0.0, default=None)
        if newest is None or newest.work is None:
            if now >= self._polled_at + UNPOLLED_SECONDS:
                self._of_queue = None
            return
        work = newest.work
        counts = Work(succeeded=work.succeeded, failed=work.failed, unjudged=work.unjudged)
        plausible = JOBS_PER_SECOND_MAX * (now - self._polled_at + MINUTE)
        last = self._of_queue
        self._of_queue = counts
        self._polled_at = now
        if last is None:
            self._note_blind(now)
        elif (new := _increase(last, counts)) and sum(astuple(new)) <= plausible:
            self._add(new, now)
        else:
            self._add(WorkTotals(misses=1), now)

    def _note_blind(self, now: float) -> None:
        self.blind_at = now
        self.totals = replace(self.totals, misses=self.totals.misses + 1)

    def _add(self, new: WorkTotals, now: float) -> None:
        sums = (one + other for one, other in zip(astuple(self.totals), astuple(new), strict=True))
        self.totals = WorkTotals(**dict(zip(WorkTotals.__struct_fields__, sums, strict=True)))
        self.succeeded_in_hour.add(new.succeeded, now)
        self.failed_in_hour.add(new.failed, now)
        if new.misses:
            self.missed_at = now


def _counts(work: Work) -> WorkTotals:
    return WorkTotals(**{name: getattr(work, name) for name in WorkTotals.__struct_fields__})


def _increase(before: Work, after: Work) -> WorkTotals | None:
    """Return None if a count has fallen."""
    risen = {name: getattr(after, name) - getattr(before, name) for name in WorkTotals.__struct_fields__}
    return None if min(risen.values()) < 0 else WorkTotals(**risen)
