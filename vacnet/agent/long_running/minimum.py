"""Which workers make up `min_machines_running`, and when one of them moves to another host.

The minimum is dealt out along a fixed order of hosts, one worker at a time. So all factories agree on whose
workers stay, and those are on as many hosts as possible. To move one, another host *takes over*: it starts
one more worker, and the old one is surplus once that has started up.
"""

from __future__ import annotations

from collections import Counter

from vacnet.agent.capacity import Capacity, ScheduledTarget
from vacnet.agent.constraints import StartCheck
from vacnet.agent.demand_source import TakeOver
from vacnet.agent.own_machine import OwnMachine
from vacnet.api.rules import LACKS_ROOM
from vacnet.decide import placement, tickets
from vacnet.decide.host_order import Fitness
from vacnet.decide.target_status import TargetReport

FAILED_SECONDS = 6 * 3600.0
"""A host on which a worker has failed takes over no sound one for so long."""


def minimum_by_host(target: ScheduledTarget) -> Counter[str]:
    """Return how many workers of each factory stay. Doubted hosts come last, once all have started up."""
    kept = Counter[str]()
    left = target.definition.min_machines_running
    status = target.space.status
    if not left:
        return kept
    reports = sorted((one for one in target.space.totals.reports.values() if one.live), key=_place)
    fit = [one for one in reports if not one.row.doubted or status.proven_running < status.workers]
    for hosts in (fit, reports):
        workers = {one.factory: one.row.workers.count for one in hosts if one.row.workers}
        while dealt := [factory for factory, count in workers.items() if kept[factory] < count][:left]:
            kept.update(dealt)
            left -= len(dealt)
    return kept


def _place(report: TargetReport) -> tuple[bool, int]:
    """A host whose workers are all new comes last, because they may still be starting."""
    return not report.row.proven_running, tickets.lot(report.factory)


def own_minimum(target: ScheduledTarget) -> list[OwnMachine]:
    """Return this host's workers that stay: busy ones, or else the youngest that have started up."""
    if not (count := minimum_by_host(target)[target.claim.factory]):
        return []
    workers = (one for one in target.local.unfinished() if one.is_serving)
    return sorted(workers, key=_value, reverse=True)[:count]


def _value(worker: OwnMachine) -> tuple[tuple[bool, ...], bool, float]:
    return worker.activity.value, worker.proved_at is not None, worker.created_at


def review_take_over(target: ScheduledTarget, capacity: Capacity, now: float) -> bool:
    """Tell the target's demand whether this host wants one more worker; return whether that is a change."""
    source = target.space.source
    before = source.takes_over
    source.takes_over = _take_over(target, capacity, now)
    return source.takes_over != before


def _take_over(target: ScheduledTarget, capacity: Capacity, now: float) -> TakeOver | None:
    """Return why this host should start a worker that replaces one of the minimum on another host."""
    space = target.space
    local = target.local
    status = target.space.status
    if not 0 < local.target.min_machines_running == status.workers <= status.proven_running:
        return None
    has_failed = local.error_at is not None and now < local.error_at + FAILED_SECONDS
    if has_failed or local.fitness is not Fitness.FIT or space.replacement.is_active:
        return None
    kept = minimum_by_host(target)
    unmet = StartCheck(target, capacity, now).first_unmet()
    if any(space.totals.reports[factory].row.doubted for factory in kept):
        return TakeOver.FROM_DOUBTED if unmet is None or unmet in LACKS_ROOM else None
    is_crowded = max(kept.values(), default=0) > 1
    return TakeOver.FROM_CROWDED if is_crowded and unmet is None and not local.unfinished() else None


def move_out_of_the_way(taker: ScheduledTarget, capacity: Capacity, now: float) -> None:
    """Let another host take over a minimum that keeps a target off the only hosts that it can use.

    Only one host at a time does so.
    """
    if fits_beside_minimums(taker, capacity) or not capacity.processors_possible(taker):
        return
    possible = _other_possible_hosts(taker)
    if any(tickets.lot(factory) < tickets.lot(taker.claim.factory) for factory in possible):
        return
    if possible.difference(*(minimum_by_host(one) for one in capacity.targets.values() if one is not taker)):
        return
    for target in (one for one in capacity.occupants() if one is not taker and own_minimum(one)):
        if _other_possible_hosts(target):
            target.local.self_check.doubt(now)


def _other_possible_hosts(target: ScheduledTarget) -> set[str]:
    return {one.factory for one in target.space.others() if one.live and one.row.processors_possible}


def fits_beside_minimums(taker: ScheduledTarget, capacity: Capacity) -> bool:
    """Return whether a machine would fit here if all others left that ever do."""
    kept = (machine.allocation for one in capacity.occupants() for machine in own_minimum(one))
    return placement.fits(taker.definition, placement.without(capacity.whole(), kept)) > 0
