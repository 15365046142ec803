"""Keeps a target of large machines at its share while a target of smaller ones is still growing.

Tickets and the allowance count machines. So in a space that fills up, a target of large machines gains
processors faster than the others, and would keep them for as long as its machines live.
"""

from __future__ import annotations

import math
from collections.abc import Sequence

import msgspec

from vacnet.agent.capacity import Capacity, ScheduledTarget
from vacnet.agent.constraints import StartCheck
from vacnet.decide.shares import Contender, deficit
from vacnet.decide.tickets import NO_CAP, machines_left


class RoomToGrow(msgspec.Struct, frozen=True):
    """One look at the targets that are growing."""

    capacity: Capacity
    growing: Sequence[ScheduledTarget]
    space_capacity: float
    """Processors x weight of live factories."""
    now: float

    def machines_due(self, target: ScheduledTarget) -> int:
        """Return how many more machines a target may start, so that growing ones still get their shares.

        There is no limit for counted jobs, nor where room is kept for the target.

        Each growing target of smaller machines is assumed to reach its share, or its cap if that is lower.
        The target may have the greater of two amounts: what it lacks of its own share, rounded up to whole
        machines, and what those targets will leave free, rounded down. With 64 processors and two equal
        shares, that is four machines of eight processors, or six if the other target is capped at 16.
        """
        if not target.is_candidate or target.processors_kept or target.demand.is_known:
            return NO_CAP
        smaller = [
            other
            for other in self.growing
            if other.definition.max_processors < target.definition.max_processors
            and StartCheck(other, self.capacity, self.now).first_unmet() is None
        ]
        if not smaller:
            return NO_CAP
        targets = self.capacity.targets.values()
        contenders = [one.contender() for one in targets if one.may_have_work]
        free = self.space_capacity - sum(one.space.status.work for one in targets)
        spare = free - sum(self._lack(other, contenders) for other in smaller)
        own = deficit(target.name, contenders, self.space_capacity)
        return max(math.ceil(own / self._work(target)), math.floor(spare / self._work(target)))

    def _lack(self, target: ScheduledTarget, contenders: Sequence[Contender]) -> float:
        """Return how far a target is below its share, as far as its caps let it grow."""
        status = target.space.status_with_us
        each = target.definition.max_machines_per_factory
        machines = min(machines_left(status), each * len(status.candidates) or NO_CAP)
        return min(deficit(target.name, contenders, self.space_capacity), machines * self._work(target))

    def _work(self, target: ScheduledTarget) -> float:
        return target.definition.max_processors * self.capacity.host.settings.weight
