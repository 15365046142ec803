"""Checks that no queue starves on a sound site when all have a backlog, and that the site comes to rest."""

from __future__ import annotations

import math

from msgspec.structs import astuple

from tests.simulation.judge import needs_of
from tests.simulation.site_storms.checks import require
from vacnet.simulate.site import factory_name

JOB_SECONDS, JOBS = 30, 1_000_000
TURN_SECONDS, STARTS_IN_A_ROUND = 900, 10
"""The manual's promise: a quarter of an hour, or so long that starts take a tenth of the time."""
SLACK_SECONDS = 300
LOOK_SECONDS = 20
SETTLE_SECONDS = 600


def check_competition(storm):
    """Give a backlog to each target that counts its jobs and whose machines end or can be asked to."""
    rivals = [one for one in storm.targets.values() if one.has_count and _gives_way(storm, one)]
    for target in rivals:
        workload = storm.workloads[target.name]
        workload.queue.job_seconds = JOB_SECONDS
        workload.submit(JOBS)
    limit, began = _longest_wait(storm, rivals), storm.clock.now
    served = {one.name: (JOBS, began) for one in rivals if one.is_long_running and _can_run(storm, one)}
    while (now := storm.clock.now) < began + SETTLE_SECONDS + 1.5 * limit:
        storm.clock.run_until(now + LOOK_SECONDS)
        for name, (jobs, at) in served.items():
            if (left := storm.workloads[name].queue.jobs) != jobs:
                served[name] = left, storm.clock.now
            else:
                require(now <= at + limit, "starved", f"{name} has started no job for {limit:.0f} s")
    since = storm.clock.now - limit
    requests = sum(at > since for at in storm.worker_checks.gave_way_at)
    require(requests <= _most_requests(storm, rivals, since), "flapping", f"{requests} requests")
    _check_minimum(storm)


def _most_requests(storm, rivals, since):
    """Each rival may get two turns, and each other target of pilots the room for each of its probes."""
    if not rivals:
        return 0
    slot = max(one.settings.processors_per_superslot for one in storm.nodes.values())

    def most_for(target):  # room for a pilot may be a whole superslot
        return max(1 if target.is_long_running else slot, _largest_part(target, rivals))

    def for_probes(target):
        probes = sum(at > since for at in storm.worker_checks.probed_at[target.name])
        return max(1, probes) * most_for(target)

    probed = [one for one in storm.targets.values() if one not in rivals and not one.is_long_running]
    return 2 * len(rivals) * max(map(most_for, rivals)) + sum(map(for_probes, probed))


def _largest_part(target, rivals):
    """Return how many workers of another target may have to leave for one machine."""
    needs = astuple(needs_of(target, target.min_processors))
    sizes = (astuple(needs_of(one, one.min_processors)) for one in rivals)
    return max(
        math.ceil(need / used) for size in sizes for need, used in zip(needs, size, strict=True) if used
    )


def _gives_way(storm, target):
    return target.is_long_running or not storm.workloads[target.name].payload.stays


def _longest_wait(storm, rivals):
    starts = sum(storm.workloads[one.name].payload.boot_seconds[1] + one.work_seconds for one in rivals)
    return max(TURN_SECONDS, STARTS_IN_A_ROUND * starts) + 2 * starts + SLACK_SECONDS


def _own_hosts(storm, target):
    nodes = (storm.nodes[factory_name(number)] for number in storm.plan.targets[target.name].hosts)
    return [one for one in nodes if not one.settings.overflow_after_seconds]


def _can_run(storm, target):
    """Return whether a machine fits on some host, wherever the minimums of other targets are."""
    others = [one for one in storm.targets.values() if one is not target]

    def left_by_minimums(free):
        for other in others:
            free = free.less(needs_of(other, other.max_processors), other.min_machines_running)
        return free

    needs = needs_of(target, target.min_processors)
    return any(left_by_minimums(node.whole).hold(needs) for node in _own_hosts(storm, target))


def _check_minimum(storm):
    """Each minimum must have a worker at least; whether all fit depends on where the others are."""
    for target in storm.targets.values():
        if target.min_machines_running and _can_run(storm, target):
            workers = sum(len(node.running(target.name)) for node in storm.nodes.values())
            require(workers > 0, "minimum missing", target.name)
