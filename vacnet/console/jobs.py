"""How jobs are getting on: the cells of a target, and the sums for a whole space.

A number that is unknown is left out. One that lacks some workers ends with `+`, and is left out if it is 0.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence

from vacnet.api.space import TargetState
from vacnet.api.workers import JobRates
from vacnet.console import model
from vacnet.console.model import EMPTY, Cell, Column, Span, Tone, cell
from vacnet.quantities import duration

DONE = Column(key="done", title="done/min", right=True, drop=1)
FAILED = Column(key="failed", title="failed/h", right=True, drop=1)
OLDEST = Column(key="oldest", title="oldest", right=True, drop=1)
LEGEND = (
    "done/min: jobs that ended in the last minute, failed ones too",
    "failed/h: jobs that failed in the last hour",
    "oldest: how long the oldest waiting job has waited",
    "12+: at least 12, because some workers do not report",
)
_NO_RATES = JobRates()


def rates(target: TargetState) -> JobRates:
    return target.jobs or _NO_RATES


def tells_of_jobs(target: TargetState) -> bool:
    return target.jobs is not None or target.jobs_running is not None


def at_least(count: int | None, *, is_partial: bool) -> str:
    if count is None or (is_partial and not count):
        return ""
    return f"{count}+" if is_partial else str(count)


def running(target: TargetState) -> str:
    return at_least(target.jobs_running, is_partial=target.workers_unreported > 0)


def job_cells(target: TargetState) -> dict[str, Cell]:
    if (known := target.jobs) is None:
        return {}
    done = at_least(known.done_per_minute, is_partial=known.is_partial)
    failed = at_least(known.failed_per_hour, is_partial=known.is_partial)
    return {
        DONE.key: cell(done, Tone.PLAIN if known.done_per_minute else Tone.FAINT),
        FAILED.key: cell(failed, _tone_of_failures([known])),
        OLDEST.key: EMPTY if known.oldest_seconds is None else cell(duration(known.oldest_seconds)),
    }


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

    def total(count_of: Callable[[TargetState], int | None], *, is_partial: bool) -> str:
        counts = [count for one in queues if (count := count_of(one)) is not None]
        lacks_targets = any(one.machines_running and count_of(one) is None for one in queues)
        return at_least(sum(counts) if counts else None, is_partial=is_partial or lacks_targets)

    yield total(lambda one: rates(one).done_per_minute, is_partial=lacks_workers), Tone.STRONG, " done/min"
    failed = total(lambda one: rates(one).failed_per_hour, is_partial=lacks_workers)
    yield failed, Tone.WARN if _tone_of_failures(known) is Tone.WARN else Tone.STRONG, " failed/h"
    is_unreported = any(one.workers_unreported for one in queues)
    yield total(lambda one: one.jobs_running, is_partial=is_unreported), Tone.STRONG, " running"
    oldest = _oldest(queues, is_named=len(queues) > 1 and not brief)
    yield total(lambda one: one.waiting, is_partial=False), Tone.STRONG, f" waiting{oldest}"


def _oldest(targets: Sequence[TargetState], *, is_named: bool) -> str:
    ages = [(age, one.name) for one in targets if (age := rates(one).oldest_seconds) is not None]
    if not ages:
        return ""
    age, name = max(ages)
    return f", oldest {duration(age)}" + (f" ({model.clean(name)})" if is_named else "")
