"""The metrics about what workers do. A number that is unknown has no sample."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from operator import attrgetter

from vacnet.api.space import TargetState
from vacnet.api.workers import JobRates, WorkerState
from vacnet.factory.scrape import MetricSpec, Samples, Scrape

_ABSENT = "Absent while that is unknown."


def _of_workers(name: str, description: str, attribute: str) -> MetricSpec:
    """Return a counter that is one attribute of each target's `Throughput`."""
    value = attrgetter(attribute)

    def read(scrape: Scrape) -> Samples:
        return [((target,), value(one)) for target, one in scrape.jobs.items() if value(one) is not None]

    return MetricSpec(name, f"{description} Absent until a worker reports that.", read, ("target",))


def _of_space(name: str, description: str, value: Callable[[TargetState], float | None]) -> MetricSpec:
    def read(scrape: Scrape) -> Samples:
        values = ((one.name, value(one)) for one in scrape.space.targets)
        return [((target,), number) for target, number in values if number is not None]

    return MetricSpec(name, f"{description} {_ABSENT}", read, ("target",))


def _workers(scrape: Scrape) -> Samples:
    found = Counter((one.target, one.worker_state) for one in scrape.machines if one.worker_state)
    targets = sorted({target for target, _ in found})
    return [((target, state), found[target, state]) for target in targets for state in WorkerState]


def _fullest_memory(scrape: Scrape) -> Samples:
    fullest: dict[str, float] = {}
    for one in scrape.machines:
        if one.memory_used_bytes is not None and one.memory_bytes:
            fullest[one.target] = max(fullest.get(one.target, 0.0), one.memory_used_bytes / one.memory_bytes)
    return [((target,), ratio) for target, ratio in sorted(fullest.items())]


def _known(count: int | None, *, is_partial: bool) -> int | None:
    """A sum that lacks some workers is a lower bound, and one of 0 says nothing."""
    return None if is_partial and not count else count


def _jobs_running(target: TargetState) -> int | None:
    return _known(target.jobs_running, is_partial=target.workers_unreported > 0)


def _rate(value: Callable[[JobRates], int | None]) -> Callable[[TargetState], int | None]:
    return lambda one: _known(value(one.jobs), is_partial=one.jobs.is_partial) if one.jobs else None


def _is_partial(target: TargetState) -> float | None:
    return float(target.jobs.is_partial) if target.jobs and target.jobs.done_per_minute is not None else None


JOB_METRICS: tuple[MetricSpec, ...] = (
    MetricSpec(
        "vacnet_workers",
        f"This factory's workers whose state is known: {', '.join(WorkerState)}.",
        _workers,
        ("target", "state"),
    ),
    MetricSpec(
        "vacnet_fullest_memory_ratio",
        "The largest fraction of its memory limit that one of this factory's machines uses, 0 to 1. Absent "
        "for virtual machines.",
        _fullest_memory,
        ("target",),
    ),
    _of_workers(
        "vacnet_jobs_done_total",
        "Attempts that have ended in this factory's workers, failed ones too.",
        "done_total",
    ),
    _of_workers(
        "vacnet_jobs_failed_total", "Attempts that have failed in this factory's workers.", "failed_total"
    ),
    _of_space(
        "vacnet_space_jobs_running",
        "Jobs that the target's workers report as running, without workers that are leaving.",
        _jobs_running,
    ),
    _of_space(
        "vacnet_space_jobs_done_per_minute",
        "Attempts of the target's jobs that have ended in the last minute, failed ones too.",
        _rate(attrgetter("done_per_minute")),
    ),
    _of_space(
        "vacnet_space_jobs_failed_per_minute",
        "Attempts of the target's jobs that have failed in the last minute.",
        _rate(attrgetter("failed_per_minute")),
    ),
    _of_space(
        "vacnet_space_jobs_partial",
        "1 while some workers are missing from the target's jobs per minute, because they do not report.",
        _is_partial,
    ),
    _of_space(
        "vacnet_space_oldest_job_age_seconds",
        "How long the target's oldest waiting job has waited, at least.",
        lambda target: target.jobs.oldest_seconds if target.jobs else None,
    ),
)
