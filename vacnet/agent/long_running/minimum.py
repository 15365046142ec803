"""Which workers make up `min_machines_running`, and when one of them moves to another host.

The minimum is dealt out along a fixed order of hosts, one worker at a time. So all factories agree on whose
workers stay, and those are on as many hosts as possible.
"""

from __future__ import annotations

from collections import Counter

from vacnet.agent.capacity import Capacity, ScheduledTarget
from vacnet.agent.constraints import StartCheck
from vacnet.agent.own_machine import OwnMachine
from vacnet.decide import tickets
from vacnet.decide.host_order import Fitness
from vacnet.decide.target_status import TargetReport


def minimum_by_host(target: ScheduledTarget) -> Counter[str]:
    """Return how many workers of each factory stay. Those in reserve should move to the site's own hosts."""
    kept, left, space = Counter[str](), target.definition.min_machines_running, target.space
    if not left:
        return kept
    own = (one for one in space.totals.reports.values() if one.live and not space.tier_of(one.factory))
    workers = {one.factory: one.row.workers.count for one in sorted(own, key=_place) if one.row.workers}
    while hosts := [factory for factory, count in workers.items() if kept[factory] < count][:left]:
        kept.update(hosts)
        left -= len(hosts)
    return kept


def _place(report: TargetReport) -> tuple[bool, int]:
    """A host whose workers are all new comes last, because they may still be starting."""
    return not report.row.proven_running, tickets.lot(report.factory)


def own_minimum(target: ScheduledTarget) -> list[OwnMachine]:
    """Return this host's workers that stay. The youngest that have started up are least likely to hang."""
    if not (count := minimum_by_host(target)[target.claim.factory]):
        return []
    workers = (one for one in target.local.unfinished() if one.is_serving)
    return sorted(workers, key=lambda one: (one.proved_at is None, -one.created_at))[:count]


def review_take_over(target: ScheduledTarget, capacity: Capacity, now: float) -> bool:
    """Tell the target's demand whether this host wants one more worker; return whether that is a change."""
    source = target.space.source
    before, source.takes_over = source.takes_over, _should_take_over(target, capacity, now)
    return source.takes_over != before


def _should_take_over(target: ScheduledTarget, capacity: Capacity, now: float) -> bool:
    """Return whether this host should start a worker, because another has several of the minimum."""
    status, minimum = target.space.status, target.definition.min_machines_running
    if not 1 < minimum <= status.workers <= status.proven_running or target.space.replacement.is_active:
        return False
    if target.local.unfinished() or target.local.fitness is not Fitness.FIT:
        return False
    is_crowded = max(minimum_by_host(target).values(), default=0) > 1
    return is_crowded and StartCheck(target, capacity, now).first_unmet() is None
