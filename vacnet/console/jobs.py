"""How jobs are getting on: the cells of a target, and the sums for a whole space.

A number that is unknown is left out. One that lacks some jobs ends with `+`, and is left out if it is 0. One
that is estimated begins with `~`. Jobs are only called done if they are known to have succeeded.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence

from vacnet.api.space import TargetState
from vacnet.api.workers import JobRates
from vacnet.console import model
from vacnet.console.model import EMPTY, Cell, Column, Span, Tone, cell
from vacnet.quantities import duration

DONE = Column(key="done", title="done/min", right=True, drop=1)
DONE_IN_HOUR = Column(key="done-in-hour", title="done/h", right=True, drop=1)
ENDED = Column(key="ended", title="ended/min", right=True, drop=1)
FAILED = Column(key="failed", title="failed/h", right=True, drop=1)
UNACKED = Column(key="unacked", title="unacked", right=True, drop=2)
OLDEST = Column(key="oldest", title="oldest", right=True, drop=1)
LEGEND = (
    "done/min: jobs that succeeded in the last minute; 12/h: in the last hour",
    "ended/min, or 12?: jobs that ended, and may have failed",
    "failed/h: jobs that failed in the last hour",
    "unacked: tasks that workers have prefetched or hold for later, or that crashed workers have left",
    "oldest: how long the oldest waiting job has waited",
    "12+: at least 12, because some jobs were not counted; ~12: estimated from a sample",
    "cpu: how much of their processors its machines have used in the last minute",
)
_NO_RATES = JobRates()


def rates(target: TargetState) -> JobRates:
    return target.jobs or _NO_RATES


def tells_of_jobs(target: TargetState) -> bool:
    return target.jobs is not None or target.jobs_running is not None or bool(target.jobs_unacked)


def at_least(count: int | None, *, is_partial: bool, is_estimated: bool = False) -> str:
    if count is None or (is_partial and not count):
        return ""
    return f"{'~' * is_estimated}{count}{'+' * is_partial}"


def running(target: TargetState) -> str:
    return at_least(target.jobs_running, is_partial=target.workers_unreported > 0)


def _succeeded(known: JobRates) -> int | None:
    """Return the jobs that succeeded in the last minute. Older releases only say how many have failed."""
    if known.succeeded_per_minute is None and known.failed_per_minute is not None:
        return max(0, (known.done_per_minute or 0) - known.failed_per_minute)
    return known.succeeded_per_minute


def _unjudged(known: JobRates) -> int | None:
    return known.done_per_minute if _succeeded(known) is None else None


def done_column(targets: Iterable[TargetState]) -> Column:
    """Return the column for jobs that have ended, with a title that is true of as many targets as can be."""
    known = [one.jobs for one in targets if one.jobs]
    in_hour = any(one.succeeded_per_hour is not None for one in known)
    unjudged = any(_unjudged(one) is not None for one in known)
    if any(_succeeded(one) is not None for one in known) or in_hour == unjudged:
        return DONE
    return DONE_IN_HOUR if in_hour else ENDED


def job_cells(target: TargetState) -> dict[str, Cell]:
    held = at_least(target.jobs_unacked or None, is_partial=target.is_unacked_partial)
    unacked = {UNACKED.key: cell(held)} if held else {}
    if (known := target.jobs) is None:
        return unacked
    is_hour_partial = known.is_partial or known.is_hour_partial
    done = at_least(_succeeded(known), is_partial=known.is_partial, is_estimated=known.is_estimated)
    ended = at_least(_unjudged(known), is_partial=known.is_partial)
    in_hour = at_least(known.succeeded_per_hour, is_partial=is_hour_partial)
    failed = at_least(known.failed_per_hour, is_partial=is_hour_partial, is_estimated=known.is_estimated)
    tone = Tone.PLAIN if known.done_per_minute or known.succeeded_per_hour else Tone.FAINT
    marked = f"{ended}?" if _unjudged(known) else ended
    return unacked | {
        DONE.key: cell(done or marked or (in_hour and f"{in_hour}/h"), tone),
        ENDED.key: cell(ended, tone),
        DONE_IN_HOUR.key: cell(in_hour, tone),
        FAILED.key: cell(failed, _tone_of_failures([known])),
        OLDEST.key: EMPTY if known.oldest_seconds is None else cell(_age(known)),
    }


def _age(known: JobRates) -> str:
    return duration(known.oldest_seconds or 0) + "+" * known.is_oldest_partial


def _tone_of_failures(known: Sequence[JobRates]) -> Tone:
    """Make failures stand out while they still happen."""
    if any(one.failed_per_minute for one in known):
        return Tone.WARN
    return Tone.PLAIN if any(one.failed_per_hour for one in known) else Tone.FAINT


def job_facts(targets: Sequence[TargetState], *, brief: bool = False) -> list[Cell]:
    """Return the sums of all targets, the most important first; nothing if no target tells of its jobs."""
    if not any(map(tells_of_jobs, targets)):
        return []
    sums = _sums(targets, brief=brief)
    facts = [Cell((Span(number, tone), Span(words))) for number, tone, words in sums if number]
    return [Cell((Span("Jobs: "), *facts[0].spans)), *facts[1:]] if facts else []


def _sums(targets: Sequence[TargetState], *, brief: bool) -> Iterator[tuple[str, Tone, str]]:
    queues = [one for one in targets if one.waiting is not None or tells_of_jobs(one)]
    known = [rates(one) for one in queues]
    lacks_workers = any(one.is_partial for one in known)
    is_estimated = any(one.is_estimated for one in known)
    is_hour_partial = lacks_workers or any(one.is_hour_partial for one in known)

    def total(count_of: Callable[[TargetState], int | None]) -> int | None:
        counts = [count for one in queues if (count := count_of(one)) is not None]
        return sum(counts) if counts else None

    def lacks(*counts_of: Callable[[TargetState], int | None]) -> bool:
        """Return whether a target that has machines is in none of these sums."""
        return any(one.machines_running and all(each(one) is None for each in counts_of) for one in queues)

    def succeeded(target: TargetState) -> int | None:
        return _succeeded(rates(target))

    def unjudged(target: TargetState) -> int | None:
        return _unjudged(rates(target))

    def in_hour(target: TargetState) -> int | None:
        return rates(target).succeeded_per_hour

    def failed(target: TargetState) -> int | None:
        return rates(target).failed_per_hour

    is_partial = lacks_workers or lacks(succeeded, unjudged, in_hour)
    done = at_least(total(succeeded), is_partial=is_partial, is_estimated=is_estimated)
    yield done, Tone.STRONG, " done/min"
    ended = total(unjudged)
    yield at_least(ended if ended or not done else None, is_partial=is_partial), Tone.STRONG, " ended/min"
    is_partial = is_hour_partial or lacks(failed) or bool(ended)
    failures = at_least(total(failed), is_partial=is_partial, is_estimated=is_estimated)
    if not (brief and done):
        yield at_least(total(in_hour), is_partial=is_hour_partial), Tone.STRONG, " done/h"
    yield failures, Tone.WARN if _tone_of_failures(known) is Tone.WARN else Tone.STRONG, " failed/h"
    is_partial = any(one.workers_unreported for one in queues) or lacks(lambda one: one.jobs_running)
    if not (brief and done and ended):
        yield at_least(total(lambda one: one.jobs_running), is_partial=is_partial), Tone.STRONG, " running"
    is_partial = any(one.is_unacked_partial for one in queues)
    unacked = total(lambda one: one.jobs_unacked) or None
    yield at_least(unacked, is_partial=is_partial), Tone.STRONG, " unacked"
    waiting = at_least(total(lambda one: one.waiting), is_partial=lacks(lambda one: one.waiting))
    yield waiting, Tone.STRONG, f" waiting{_oldest(queues, is_named=len(queues) > 1 and not brief)}"


def _oldest(targets: Sequence[TargetState], *, is_named: bool) -> str:
    aged = (one for one in targets if rates(one).oldest_seconds is not None)
    oldest = max(aged, key=lambda one: (rates(one).oldest_seconds, one.name), default=None)
    if oldest is None:
        return ""
    return f", oldest {_age(rates(oldest))}" + (f" ({model.clean(oldest.name)})" if is_named else "")
