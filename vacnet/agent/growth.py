"""Keeps a target of large machines at its share while a target of smaller ones is still growing.

Tickets and the allowance count machines. So in a space that fills up, a target of large machines gains
processors faster than the others, and would keep them for as long as its machines live.
"""

from __future__ import annotations

import math

from vacnet.agent.capacity import Capacity, ScheduledTarget
from vacnet.agent.constraints import StartCheck
from vacnet.decide.shares import deficit
from vacnet.decide.tickets import NO_CAP


def machines_due(target: ScheduledTarget, capacity: Capacity, space_capacity: float, now: float) -> int:
    """Return how many more machines a target may start, so that growing targets still get their shares.

    There is no limit for counted jobs, nor where room is kept for the target. `space_capacity` is the
    processors x weight of the live factories.
    """
    size = target.definition.min_processors
    growing = [
        other.name
        for other in capacity.targets.values()
        if other.definition.min_processors < size
        and other.space.growth.goes_on(now)
        and StartCheck(other, capacity, now).first_unmet() is None
    ]
    if not growing or target.processors_kept or target.space.status.waiting is not None:
        return NO_CAP
    contenders = [one.contender() for one in capacity.targets.values() if one.may_have_work]
    own, *others = (deficit(name, contenders, space_capacity) for name in (target.name, *growing))
    spare = space_capacity - sum(one.space.status.work for one in capacity.targets.values()) - sum(others)
    work = size * capacity.host.settings.weight
    return max(math.ceil(own / work), math.floor(spare / work))
