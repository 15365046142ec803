"""An hour after the last fault, new jobs wait no longer than on a fresh site.

Each target in turn gets as many jobs as the site surely has room for. They run until the last one is taken,
so a host that still holds back is noticed. Then comes one job whose machine hangs, which shows whether the
site has become too patient. Only a target whose pilots hung gets longer: until it has forgotten them.
"""

from __future__ import annotations

import math

from msgspec.structs import astuple

from tests.simulation.judge import needs_of
from tests.simulation.site_storms.checks import require
from tests.simulation.site_storms.faults import Kind
from tests.simulation.site_storms.plan import HOUR, epilog_seconds, longest_boot
from tests.simulation.site_storms.storm import Storm
from vacnet.agent.long_running.load import PATIENCE_MAX, RECENT_PART
from vacnet.agent.own_evidence import WINDOWS_KEPT
from vacnet.decide.host_failures import NOT_SUSPECTED
from vacnet.simulate.site import factory_name

FRESH_SECONDS = 1200
"""The age of the fresh site."""
TRICKLE_SECONDS = 300
"""In half of the storms, a short job comes this often while the site is calm."""
WAIT_SECONDS_MAX = 6 * HOUR
CHANCE_PART, CHANCE_SECONDS = 0.25, 30
STEPS_DOWN = 10
HANG_BOOTS = 4
"""A site that knows how long machines boot waits that often for one. A fresh site just starts too many."""


def check_recovery(storm):
    """Let a site be calm for an hour, and compare it with a fresh one."""
    fresh = Storm(storm.plan, lambda now, where, what: storm.trace(now, f"fresh {where}", what))
    has_trickle = storm.plan.seed % 2
    windows = _windows_after_hangs(storm)
    _be_calm(fresh, FRESH_SECONDS, has_trickle)
    _be_calm(storm, HOUR, has_trickle)
    for target in storm.targets.values():
        if machines := room_for(storm, target):
            _await_forgetting(storm, [one for one in windows if one[0].target.name == target.name])
            _compare(
                storm, fresh, target, machines * target.jobs_per_machine(target.min_processors), hangs=False
            )
    for target in storm.targets.values():
        if room_for(storm, target) > 1:
            _compare(storm, fresh, target, 1, hangs=True)


def _compare(storm, fresh, target, jobs, *, hangs):
    name = target.name
    load = f"{jobs} of {name}" + " with a machine that hangs" * hangs
    usual = _wait(fresh, name, jobs, hangs, WAIT_SECONDS_MAX + 1)
    require(usual <= WAIT_SECONDS_MAX, "jobs wait on a fresh site", load)
    limit = usual + _chance_seconds(storm, target, usual) + _trial_seconds(storm, target)
    limit += hangs * HANG_BOOTS * longest_boot(storm.workloads[name].payload)
    wait = _wait(storm, name, jobs, hangs, 2 * limit + HOUR)
    require(wait <= limit, "no recovery", f"{load}: {wait:.0f} s, fresh {usual:.0f} s, limit {limit:.0f} s")


def _be_calm(site, seconds, has_trickle):
    for workload in site.workloads.values():
        workload.queue.job_seconds = 10
        if has_trickle and room_for(site, workload.target):
            for after in range(TRICKLE_SECONDS, seconds, TRICKLE_SECONDS):
                site.clock.after(after, workload.submit, 1)
    site.clock.run_until(site.clock.now + seconds)
    site.finish_jobs()


def _windows_after_hangs(site):
    """Return the window of each target whose machines hung, and are compared with those that follow."""
    names = {one.target for one in site.plan.faults if one.kind is Kind.HANGS_BEFORE_JOB}
    return [
        (target.local, target.local.window.number)
        for node in site.nodes.values()
        for name, target in node.agent.scheduler.targets.items()
        if name in names and target.local.evidence.is_accepted
    ]


def _await_forgetting(site, windows):
    """Wait until machines that hung are forgotten. Until then, work shows only by its age."""
    until = site.clock.now + WAIT_SECONDS_MAX
    for local, number in windows:
        while local.window.number <= number + WINDOWS_KEPT + 1 and site.clock.run_next(until):
            pass


def room_for(site, target):
    """Return how many machines of a target the empty site runs, even if all have the largest size."""
    needs, most = needs_of(target, target.max_processors), target.max_machines_per_factory or math.inf
    nodes = [site.nodes[factory_name(number)] for number in site.plan.targets[target.name].hosts]
    nodes = [one for one in nodes if target.has_count or not one.settings.overflow_after_seconds]
    # Superslots keep processors idle on purpose, depending on which machines started together.
    machines = sum(
        min(one.whole.hold(needs), most) for one in nodes if one.settings.processors_per_superslot == 1
    )
    for other in site.targets.values():
        if other is not target and not other.has_count:  # a host may keep room for its probe
            probe = needs_of(other, other.min_processors)
            lost = (one.whole.hold(needs) - one.whole.less(probe).hold(needs) for one in nodes)
            machines -= max(lost, default=0)
    caps = target.max_machines_running, target.max_processors_running // target.max_processors
    machines = min([max(int(any(one.whole.hold(needs) for one in nodes)), machines), *filter(None, caps)])
    if target.is_long_running and not target.has_count:
        machines = min(machines, target.min_machines_running)
    return max(0, machines - _lost_to_minimums(site, target, needs))


def _lost_to_minimums(site, target, needs):
    """Return how many machines the workers that other targets always run keep out at most."""
    lost = 0
    for other in (one for one in site.targets.values() if one is not target):
        pairs = zip(astuple(needs_of(other, other.max_processors)), astuple(needs), strict=True)
        lost += other.min_machines_running * max(math.ceil(used / need) for used, need in pairs if need)
    return lost


def _wait(site, name, jobs, hangs, most):
    """Submit jobs, and return after how many seconds the last one was taken, or `most`."""
    _await_leaving(site)
    if hangs and not site.targets[name].has_count:
        _await_back_off(site, name)
    elif hangs:
        _await_boots(site, name)
    workload, began = site.workloads[name], site.clock.now
    site.trace(began, name, f"{jobs} new jobs")
    workload.queue.job_seconds, workload.next_one_hangs = math.inf, hangs
    workload.submit(jobs)
    while workload.queue.jobs and site.clock.run_next(began + most):
        pass
    wait, workload.next_one_hangs = site.clock.now - began, False
    site.finish_jobs()
    for node in site.nodes.values():
        for machine in node.running(name):
            node.end(machine.uuid, "", "its jobs are done")
    site.clock.run_until(site.clock.now + 2 * _look_seconds(site, name) + _crash_seconds(site.targets[name]))
    site.clock.run_until(site.clock.now + _unaware_seconds(site.targets[name]))
    site.clock.run_until(max([site.clock.now, *_costly_back_off_ends(site, began)]))
    return wait


def _crash_seconds(target):
    """Return for how long it shows that the check has ended young workers, which looks like a crash."""
    is_replaced = target.is_long_running and target.spare_machines
    return target.backoff_seconds + target.fizzle_seconds if is_replaced else 0


def _unaware_seconds(target):
    """Return for how long a target may still want the workers that the check has ended."""
    return 2 * target.work_seconds if target.is_long_running and target.has_count else 0


def _await_leaving(site):
    """Wait until only spare workers and the minimum are left. Others would take new jobs at once."""
    for target in (one for one in site.targets.values() if one.is_long_running):
        steps = STEPS_DOWN * max(target.work_seconds, target.idle_seconds / 2)
        kept = max(target.spare_machines, target.min_machines_running)
        until = site.clock.now + PATIENCE_MAX * RECENT_PART * target.idle_seconds + steps
        if _has_failed_everywhere(site, target.name):  # workers stay until one has shown that new ones run
            until += target.backoff_seconds + target.fizzle_seconds
        while sum(len(node.running(target.name)) for node in site.nodes.values()) > kept:
            require(site.clock.run_next(until), "idle workers stay", target.name)


def _has_failed_everywhere(site, name):
    known = filter(None, (node.agent.scheduler.targets.get(name) for node in site.nodes.values()))
    return all(target.local.back_off.count for target in known)


def _await_back_off(site, name):
    """Wait until the next machine is a probe. On one site, a machine for earlier jobs might hang instead."""
    known = [node.agent.scheduler.targets.get(name) for node in site.nodes.values()]
    target, until = next(filter(None, known)), site.clock.now + HOUR
    while (site.workloads[name].is_booting or not target.status.needs_probe) and site.clock.run_next(until):
        pass


def _await_boots(site, name):
    """Wait until no machine boots. On one site, a spare machine might hang, and be ready on the other."""
    until = site.clock.now + HOUR
    while site.workloads[name].is_booting and site.clock.run_next(until):
        pass


def _costly_back_off_ends(site, since):
    """Yield the end of each back-off that is longer than usual because the check's jobs filled the site."""
    for node in site.nodes.values():
        for target in node.agent.scheduler.targets.values():
            window = target.local.window
            is_costly = window.length_seconds > target.definition.backoff_max_seconds
            if is_costly and node.run_time(window.opened_at) >= since:
                yield node.run_time(window.ends_at())


def _look_seconds(site, name):
    """Return the life of a machine that finds no work."""
    payload = site.workloads[name].payload
    return longest_boot(payload) + payload.empty_seconds


def _chance_seconds(site, target, usual):
    """Return by how much two sound sites may differ.

    Jobs may just miss a question to the queue or a probe, and machines that only look may be in the way.
    """
    phase = 2 * target.work_seconds if target.has_count else target.backoff_max_seconds
    in_the_way = max(_look_seconds(site, name) + epilog_seconds(one) for name, one in site.targets.items())
    return phase + in_the_way + CHANCE_PART * usual + CHANCE_SECONDS


def _trial_seconds(site, target):
    """Return how long the machine takes that a suspect host tries first, however long ago it failed."""
    if not any(node.disk.suspicions.get(target.name, NOT_SUSPECTED).count for node in site.nodes.values()):
        return 0
    payload = site.workloads[target.name].payload
    return longest_boot(payload) + (payload.job_started_seconds or target.fizzle_seconds)
