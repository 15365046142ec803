"""The work of a space over time: jobs, CPU time and waits, added up from the differences between its views.

Times are in Unix seconds. Counts have fractions, because a view's share of them is spread over its time.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterable, Mapping

import msgspec
from msgspec.structs import replace

from vacnet.api.incidents import Incident
from vacnet.api.processors import Space
from vacnet.api.space import TargetState
from vacnet.api.timeline import OTHERS
from vacnet.api.workers import WorkTotals

LOW_CPU_EFFICIENCY = 0.05
LOW_CPU_SECONDS = 3600.0
"""Pilots are pointed out if they hold processors for so long, and use less than that part of them."""
TARGETS_MAX = 64
"""How many targets a point names, with `OTHERS`."""

_SUMS = (
    *("succeeded", "failed", "estimated", "unjudged", "empty_seconds"),
    *("processor_seconds", "measured_seconds", "cpu_seconds", "waiting_seconds"),
)
_FLAGS = ("counts_jobs", "is_partial", "is_wait_partial")


class TargetWork(msgspec.Struct, frozen=True, kw_only=True):
    """What one target has done during some time, on all hosts."""

    counts_jobs: bool = False
    """Whether its workers, its machines or its queue told how jobs ended. If not, the next four are 0."""
    succeeded: float = 0.0
    failed: float = 0.0
    estimated: float = 0.0
    """The part of those jobs whose result was estimated."""
    unjudged: float = 0.0
    """Further jobs that have ended, with an unknown result."""
    is_partial: bool = False
    """Whether jobs may be missing, for example because a factory was silent."""
    processor_seconds: float = 0.0
    """The time that its machines ran, times their processors."""
    measured_seconds: float = 0.0
    """The part of that in which CPU time was measured."""
    cpu_seconds: float = 0.0
    low_cpu_seconds: float = 0.0
    """The longest time for which its pilots held processors and used almost none."""
    empty_seconds: float = 0.0
    """The part of `processor_seconds` that went to machines that found no work."""
    waiting_seconds: float = 0.0
    """The time that its jobs spent in the queue, added up."""
    waiting_max: int | None = None
    """The most jobs that waited at once. Null if they were not counted."""
    longest_wait_seconds: float | None = None
    """The highest age of a waiting job that was seen. Null if the queue does not tell."""
    is_wait_partial: bool = False
    """Whether that may be far too low, because the jobs do not say when they were submitted."""
    short_seconds: dict[str, float] = {}
    """For how long it waited for room, by what ran out: `processors`, `memory`, `disk` or `gpus`."""

    @property
    def cpu_efficiency(self) -> float | None:
        return self.cpu_seconds / self.measured_seconds if self.measured_seconds else None

    def plus(self, other: TargetWork, part: float = 1.0) -> TargetWork:
        """Return the sum with a part of another."""
        short = dict(self.short_seconds)
        for resource, seconds in other.short_seconds.items():
            short[resource] = short.get(resource, 0.0) + part * seconds
        waiting = [one.waiting_max for one in (self, other) if one.waiting_max is not None]
        waits = [one.longest_wait_seconds for one in (self, other) if one.longest_wait_seconds is not None]
        return TargetWork(
            **{name: getattr(self, name) + part * getattr(other, name) for name in _SUMS},
            **{name: getattr(self, name) or getattr(other, name) for name in _FLAGS},
            low_cpu_seconds=max(self.low_cpu_seconds, other.low_cpu_seconds),
            waiting_max=max(waiting, default=None),
            longest_wait_seconds=max(waits, default=None),
            short_seconds=short,
        )


NO_WORK = TargetWork()


class WorkPoint(msgspec.Struct, frozen=True):
    """The work of a space during some time."""

    seconds: float
    """How much of that time this factory has seen."""
    by_target: dict[str, TargetWork]

    def plus(self, other: WorkPoint, part: float = 1.0) -> WorkPoint:
        """Return the sum with a part of another."""
        by_target = dict(self.by_target)
        for name, work in other.by_target.items():
            by_target[name] = by_target.get(name, NO_WORK).plus(work, part)
        return WorkPoint(self.seconds + part * other.seconds, by_target)

    def bounded(self) -> WorkPoint:
        """Return it with at most `TARGETS_MAX` targets; the smallest are added up as `OTHERS`."""
        if len(self.by_target) <= TARGETS_MAX:
            return self
        sizes = Counter(
            {name: one.processor_seconds for name, one in self.by_target.items() if name != OTHERS}
        )
        kept = {name: self.by_target[name] for name, _ in sizes.most_common(TARGETS_MAX - 1)}
        others = NO_WORK
        for name in self.by_target.keys() - kept.keys():
            others = others.plus(self.by_target[name])
        return WorkPoint(self.seconds, kept | {OTHERS: others})


NO_POINT = WorkPoint(0.0, {})


class WorkSample(msgspec.Struct, frozen=True, array_like=True):
    """The work between two times."""

    begin: float
    end: float
    point: WorkPoint

    def part_in(self, since: float, until: float) -> float:
        return max(0.0, min(self.end, until) - max(self.begin, since)) / (self.end - self.begin)


class WorkHistory(msgspec.Struct, frozen=True, kw_only=True):
    """The work of a space in steps of equal length, and what happened in that time."""

    since: float
    step_seconds: float
    points: tuple[WorkPoint | None, ...]
    """Oldest first; null: a gap, in which this factory was off."""
    first_seen: float | None = None
    """The earliest time since `since` of which something is known. Null if there is none."""
    incidents: tuple[Incident, ...] = ()
    """Oldest first."""


def work_between(
    before: Space, after: Space, begin: float, end: float, *, is_gap: bool = False
) -> WorkSample:
    """Return what was done between two views. After a gap, `begin` is later than the first view."""
    earlier = {one.name: one.totals for one in before.targets}
    seconds = end - begin
    found = {one.name: _work(one, earlier.get(one.name), seconds, is_gap=is_gap) for one in after.targets}
    by_target = {name: work for name, work in found.items() if work != NO_WORK}
    return WorkSample(begin, end, WorkPoint(seconds, by_target).bounded())


def _work(target: TargetState, before: WorkTotals | None, seconds: float, *, is_gap: bool) -> TargetWork:
    new = _increase(before, target.totals, is_gap=is_gap)
    rates = target.jobs
    cpu = target.cpu
    shortage = target.shortage if target.waiting else None
    has_rates = rates is not None and rates.done_per_minute is not None
    work = TargetWork(
        counts_jobs=bool(new.succeeded or new.failed or new.unjudged)
        or (has_rates and target.totals is not None),
        succeeded=new.succeeded,
        failed=new.failed,
        estimated=new.estimated,
        unjudged=new.unjudged,
        is_partial=new.misses > 0 or bool(rates and rates.is_partial),
        processor_seconds=target.processors * seconds,
        measured_seconds=cpu.processors * seconds if cpu else 0.0,
        cpu_seconds=cpu.efficiency * cpu.processors * seconds if cpu else 0.0,
        low_cpu_seconds=cpu.low_seconds if cpu else 0.0,
        empty_seconds=new.empty_seconds,
        waiting_seconds=(target.waiting or 0) * seconds,
        waiting_max=target.waiting,
        short_seconds={shortage.resource: seconds} if shortage else {},
    )
    if rates is None or rates.oldest_seconds is None:
        return work
    return replace(work, longest_wait_seconds=rates.oldest_seconds, is_wait_partial=rates.is_oldest_partial)


def _increase(before: WorkTotals | None, after: WorkTotals | None, *, is_gap: bool) -> WorkTotals:
    if after is None or is_gap:  # an older release has stored this view, or the time of the jobs is unknown
        return WorkTotals(misses=1)
    risen = {name: getattr(after, name) - getattr(before, name, 0) for name in WorkTotals.__struct_fields__}
    if min(risen.values()) < 0:  # this factory has restarted
        return replace(after, misses=1)
    return WorkTotals(**risen)


def spread(
    samples: Iterable[WorkSample], since: float, step: float, points: float
) -> Mapping[int, WorkPoint]:
    """Return the work in each of so many steps from `since` on, by its number. Empty steps are left out."""
    found: dict[int, WorkPoint] = {}
    for sample in samples if step > 0 else ():
        first = max(0, math.floor((sample.begin - since) / step))
        for index in range(first, int(min(points, math.ceil((sample.end - since) / step)))):
            if part := sample.part_in(since + index * step, since + (index + 1) * step):
                found[index] = found.get(index, NO_POINT).plus(sample.point, part)
    return found


def _marked(point: WorkPoint) -> WorkPoint:
    """A target may have been among the `OTHERS` for a part of the time."""
    if OTHERS not in point.by_target:
        return point
    return WorkPoint(
        point.seconds, {name: replace(one, is_partial=True) for name, one in point.by_target.items()}
    )


def work_history_of(samples: Iterable[WorkSample], since: float, until: float, points: int) -> WorkHistory:
    """Return a history of `points` steps. Samples may be in any order, and outside of the time."""
    inside = [one for one in samples if one.end > max(since, one.begin) and one.begin < until]
    step = (until - since) / points
    found = spread(inside, since, step, points)
    return WorkHistory(
        since=since,
        step_seconds=step,
        points=tuple(_marked(found[one]) if one in found else None for one in range(points)),
        first_seen=min((max(since, one.begin) for one in inside), default=None),
    )
