"""Keeps long-running workers from taking back at once the room that they have given up.

Machines that end by themselves free their room all the time. A worker that started in it would be asked to
leave again for the next of them.
"""

from __future__ import annotations

from vacnet.agent.capacity import Capacity, ScheduledTarget
from vacnet.agent.constraints import StartCheck
from vacnet.agent.room.standing import Standings, more_machines
from vacnet.api.rules import LACKS_ROOM
from vacnet.decide import placement, resources


def stays_back(target: ScheduledTarget, capacity: Capacity, standings: Standings, now: float) -> bool:
    """Return whether a target leaves this host's free room to one to which it has lately given way.

    Lacking one worker may be mere rounding, which the next request would undo. So the target comes back only
    if it lacks more while the taker has its share, or if it needs the worker whatever the shares say.
    """
    if not (recent := [one for one in target.gave_way.values() if now < one.until]):
        return False
    is_urgent = target.starvation.is_starved or target.demand.for_minimum or target.awaited.processors
    is_replacing = target.rollout.is_active or target.workers_here < min(one.workers_left for one in recent)
    if is_urgent or is_replacing:
        return False
    for gave_way in recent:
        taker = capacity.targets.get(gave_way.taker)
        if taker is None or not _is_in_the_way(target, taker, capacity, now):
            continue
        own_short, taker_short = (
            standings.of(resources.held_by(one.definition, gave_way.resource))[one.name].machines_short
            for one in (target, taker)
        )
        if own_short <= 1 or taker_short > 0:
            return True
    return False


def _is_in_the_way(target: ScheduledTarget, taker: ScheduledTarget, capacity: Capacity, now: float) -> bool:
    """Return whether the taker wants another machine here, and lacks nothing but what the target uses."""
    check = StartCheck(taker, capacity, now)
    if not more_machines(taker) or check.first_unmet() not in {None, *LACKS_ROOM}:
        return False
    own = (one.allocation for one in taker.local.unfinished())
    if not placement.fits(taker.definition, placement.without(capacity.whole(), own)):
        return False
    return all(one.used_by(target.definition, 1) for one in resources.lacking(taker.definition, check.free))
