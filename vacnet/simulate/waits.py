"""What the users of a simulated site feel: how long jobs wait, and how many processors idle meanwhile.

The figures come from the queues and machines alone, so they mean the same for every rule.
"""

from __future__ import annotations

import heapq
import math
from bisect import bisect_right
from collections.abc import Iterable, Mapping, Sequence
from itertools import takewhile
from operator import itemgetter
from typing import NamedTuple

import msgspec

from vacnet.decide.placement import Allocation, Resources, machines_that_fit, without
from vacnet.simulate.jobs import JobQueue
from vacnet.simulate.payloads import Workload
from vacnet.simulate.site import Site

PERCENTILE = 0.95

Change = tuple[float, int, int, bool]
"""A time, by how much the machines of a target and their processors change then, and whether in reserve."""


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
    mean = sum(wait * count for wait, count in waits) / jobs
    longer = jobs - math.ceil(PERCENTILE * jobs)
    while (longer := longer - waits[-1][1]) >= 0:
        waits.pop()
    return Waits(jobs, len(queue.taken_at), round(mean, 3), round(waits[-1][0], 3))


def idle_while_jobs_wait(
    site: Site, workloads: Mapping[str, Workload], changes: Mapping[str, Sequence[Change]]
) -> float:
    """Return how many free processors the waiting jobs could have used, on average over a run.

    What is free on all hosts counts as if it were on one, because it is the rule that has scattered it.
    Hosts in reserve are meant to be empty, and do not count.
    """
    targets = sorted(site.targets, key=lambda target: target.min_processors)
    demands = {target.name: _Demand(site, workloads[target.name]) for target in targets}
    edges = {
        0.0,
        site.seconds,
        *site.share_changes,
        *(at for one in site.hosts for at in one.down_hours.edges()),
    }
    moments = heapq.merge(*(_moments(workloads[name], changes[name], edges) for name in demands))
    used = Resources(0, 0, 0, 0)
    total = 0.0
    before = 0.0
    for at, name, machines, processors, in_reserve in takewhile(lambda one: one[0] <= site.seconds, moments):
        if at > before and any(demand.wanted for demand in demands.values()):
            total += (at - before) * _usable(site, used, demands.values(), before)
        demand = demands[name]
        before = at
        demand.update(at, machines, processors)
        if machines and not in_reserve:
            used = without(used, (Allocation(demand.workload.target, processors, machines=machines),))
    return total / site.seconds


def _moments(
    workload: Workload, changes: Iterable[Change], edges: Iterable[float]
) -> list[tuple[float, str, int, int, bool]]:
    """Return each time at which a target's demand can change, its name, and the change of its machines."""
    queue = workload.queue
    name = workload.target.name
    times = {*edges, *queue.changes(), *queue.taken_at, *(at for at, _ in workload.booting_slots)}
    changes = (*changes, *((at, 0, 0, False) for at in times))
    return sorted((change[0], name, *change[1:]) for change in changes)


class _Demand(msgspec.Struct):
    """One target at one moment of a finished run."""

    site: Site
    workload: Workload
    machines: int = 0
    processors: int = 0
    wanted: int = 0
    """More machines for which it has jobs, within its limits and what the hosts could give it."""

    def update(self, at: float, more_machines: int, more_processors: int) -> None:
        """Go on to a later time. Jobs for which a machine is booting want no other."""
        self.machines = self.machines + more_machines
        self.processors = self.processors + more_processors
        site = self.site
        workload = self.workload
        target = self.workload.target
        booting = workload.booting_slots
        size = target.min_processors
        jobs = workload.queue.waiting(at) - booting[bisect_right(booting, at, key=itemgetter(0)) - 1][1]
        if jobs <= 0 or not site.share_at(target, at):
            self.wanted = 0
            return
        per_factory = target.max_machines_per_factory or math.inf
        fitting = sum(
            one.count * min(per_factory, machines_that_fit(target, one.resources)) for one in site.up(at)
        )
        machines = min(fitting, target.max_machines_running or math.inf) - self.machines
        processors = (target.max_processors_running or site.processors) - self.processors
        self.wanted = max(
            0, math.ceil(min(machines, processors // size, jobs / workload.payload.slots(size)))
        )


def _usable(site: Site, used: Resources, demands: Iterable[_Demand], at: float) -> int:
    """Return how many processors the wanted machines would get; `used` is below zero."""
    hosts = [(kind.count, kind.resources) for kind in site.up(at) if not kind.overflow_after_seconds]
    free = there = Resources(
        used.processors + sum(count * one.processors for count, one in hosts),
        used.memory_bytes + sum(count * one.memory_bytes for count, one in hosts),
        used.disk_bytes + sum(count * one.disk_bytes for count, one in hosts),
        used.gpus + sum(count * one.gpus for count, one in hosts),
    )
    for demand in demands:
        target = demand.workload.target
        if machines := demand.wanted and min(demand.wanted, machines_that_fit(target, free)):
            free = without(free, (Allocation(target, machines * target.min_processors, machines=machines),))
    return there.processors - free.processors
