"""What the users of a simulated site feel: how long jobs wait, and how many processors idle meanwhile.

The figures come from the queues and machines alone, so they mean the same for every rule.
"""

from __future__ import annotations

import heapq
import math
from bisect import bisect_right
from collections.abc import Iterable, Iterator, Mapping, Sequence
from operator import itemgetter
from typing import NamedTuple

from vacnet.config.model import Target
from vacnet.decide.placement import machines_that_fit
from vacnet.simulate.jobs import JobQueue
from vacnet.simulate.payloads import Workload
from vacnet.simulate.site import Site

PERCENTILE = 0.95

Change = tuple[float, int, int]
"""A time, and by how much the machines of a target and their processors change then."""


class Waits(NamedTuple):
    """How long the jobs of a target waited; all None if its work is endless."""

    jobs: int | None = None
    started: int | None = None
    mean_seconds: float | None = None
    p95_seconds: float | None = None


def waits_of(queue: JobQueue, seconds: float) -> Waits:
    """Return the waits in a run of `seconds`. A job that has not started counts with its wait so far."""
    if queue.payload.is_endless:
        return Waits()
    waits = sorted(queue.waits(seconds))
    jobs = sum(count for _, count in waits)
    if not jobs:
        return Waits(0, 0)
    mean, longer = sum(wait * count for wait, count in waits) / jobs, jobs - math.ceil(PERCENTILE * jobs)
    while (longer := longer - waits[-1][1]) >= 0:
        waits.pop()
    return Waits(jobs, len(queue.taken_at), round(mean, 3), round(waits[-1][0], 3))


def idle_while_jobs_wait(
    site: Site, workloads: Mapping[str, Workload], changes: Mapping[str, Sequence[Change]]
) -> float:
    """Return how many free processors the waiting jobs could have used, on average over a run.

    Free processors count even if no host has enough of them for a machine, because the rule has put the other
    machines where they are. Hosts that are down do not count.
    """
    courses = [_demand(site, workloads[name], changes[name]) for name in workloads]
    courses.append(_capacity(site))
    free = wanted = total = before = 0.0
    for at, more_free, more_wanted in heapq.merge(*courses):
        total += max(0.0, min(free, wanted)) * (min(at, site.seconds) - before)
        free, wanted, before = free + more_free, wanted + more_wanted, min(at, site.seconds)
    return (total + max(0.0, min(free, wanted)) * (site.seconds - before)) / site.seconds


def _capacity(site: Site) -> Iterator[tuple[float, float, float]]:
    """Yield the changes of free processors that come from hosts, in the form of `_demand`."""
    before = 0
    for at in sorted({0.0, *(at for kind in site.hosts for at in kind.down_hours.edges())}):
        up = sum(kind.count * kind.processors for kind in site.hosts if not kind.down_hours.contains(at))
        yield at, up - before, 0
        before = up


def _demand(
    site: Site, workload: Workload, changes: Iterable[Change]
) -> Iterator[tuple[float, float, float]]:
    """Yield times, each with the change of free processors and of those that the target's jobs could use.

    Jobs for which a machine is booting want none, and neither do those beyond the target's limits.
    """
    target, booting = workload.target, workload.booting_slots
    size, most = target.min_processors, _machines_at_most(site, target)
    times = {0.0, *workload.queue.changes(), *workload.queue.taken_at, *site.share_changes}
    times.update(at for at, _ in booting)
    machines, processors, before = 0, 0, 0.0
    for at, more_machines, more_processors in sorted([*changes, *((at, 0, 0) for at in times)]):
        machines, processors = machines + more_machines, processors + more_processors
        jobs = workload.queue.waiting(at) - booting[bisect_right(booting, at, key=itemgetter(0)) - 1][1]
        allowed = min(
            most - machines, ((target.max_processors_running or site.processors) - processors) // size
        )
        needed = math.ceil(min(allowed, jobs / workload.payload.slots(size)))
        wanted = max(0, needed) * size if site.share_at(target, at) else 0
        yield at, -more_processors, wanted - before
        before = wanted


def _machines_at_most(site: Site, target: Target) -> float:
    """Return how many machines a target could have if it had the site to itself."""
    per_factory = target.max_machines_per_factory or math.inf
    fitting = sum(
        kind.count * min(per_factory, machines_that_fit(target, kind.resources)) for kind in site.hosts
    )
    return min(fitting, target.max_machines_running or math.inf)
