"""Adds up what the machines of all hosts have done, from the counts in their rows.

Each host counts from the start of its factory. Here only the increases are added, so the totals do not
shrink when a host restarts or leaves. The rows are read whenever somebody looks, and for each snapshot.
"""

from __future__ import annotations

import math
from collections.abc import Collection

import msgspec
from msgspec.structs import astuple, replace

from vacnet.agent.workers.throughput import HOUR, RecentCount
from vacnet.api.workers import WorkTotals
from vacnet.decide.target_status import TargetReport
from vacnet.gossip.worker_rows import NO_WORK, Work

_NOTHING = WorkTotals()


class SpaceTotals(msgspec.Struct):
    """One target."""

    totals: WorkTotals = _NOTHING
    succeeded_in_hour: RecentCount = msgspec.field(default_factory=lambda: RecentCount(HOUR))
    failed_in_hour: RecentCount = msgspec.field(default_factory=lambda: RecentCount(HOUR))
    missed_at: float = -math.inf
    """When jobs last went uncounted."""
    joined_at: float = -math.inf
    """When a host was last found that had already counted jobs."""
    low_cpu_since: float = math.inf
    _of_hosts: dict[str, Work] = msgspec.field(default_factory=dict)
    _of_queue: Work | None = None
    """The broker's counts, whichever host has polled them."""

    def follow(self, reports: Collection[TargetReport], own: str, now: float) -> None:
        """Add what is new in the rows; `own` is this factory's name."""
        known = self._of_hosts
        known.setdefault(own, NO_WORK)
        polls = []
        for report in reports:
            work = report.row.work
            if work is None:  # an older release that passes a row on leaves this out
                known.setdefault(report.factory, NO_WORK)
                continue
            if work.is_whole_queue:
                polls += [(report.row.waiting_at or 0.0, work)] if report.live else []
                work = Work(empty_seconds=work.empty_seconds)
            if (last := known.get(report.factory)) != work:
                known[report.factory] = work
                self._follow_host(last, work, now)
        if polls:
            self._follow_queue(max(polls, key=lambda poll: poll[0])[1], now)
        if len(known) > 2 * len(reports) + 1:
            self._of_hosts = {one.factory: known[one.factory] for one in reports}

    def _follow_host(self, last: Work | None, work: Work, now: float) -> None:
        if last is None:
            if work.succeeded or work.failed or work.unjudged:
                self._join(now)
        elif new := _increase(last, work):
            self._add(new, now)
        else:  # its factory has restarted
            self._add(replace(_counts(work), misses=work.misses + 1), now)

    def _follow_queue(self, work: Work, now: float) -> None:
        counts = Work(succeeded=work.succeeded, failed=work.failed, unjudged=work.unjudged)
        last = self._of_queue
        self._of_queue = counts
        if last is None:
            self._join(now)
        else:
            self._add(_increase(last, counts) or WorkTotals(misses=1), now)

    def _join(self, now: float) -> None:
        """Some of the jobs that were counted before may be new."""
        self.joined_at = now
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
