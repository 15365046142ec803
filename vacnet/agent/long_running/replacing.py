"""Chooses which machines leave while a target's outdated workers or spare machines are being replaced.

`decide.rollout` has the pace, and `own_rollout` this host's part of the sums. `leaving` and `spares` end the
machines that are chosen here.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Sequence

import msgspec

from vacnet.agent.capacity import Capacity, ScheduledTarget
from vacnet.agent.constraints import StartCheck
from vacnet.agent.long_running.own_rollout import Vacated
from vacnet.agent.own_machine import OwnMachine
from vacnet.api.rules import LACKS_ROOM, Rule
from vacnet.decide import tickets
from vacnet.decide.demand import DemandKind
from vacnet.decide.rollout import Replacement
from vacnet.gossip.rows import TargetRow

ROOM_SECONDS = 10.0
"""If no host has started a missing successor in this time, there is no room for one."""
_LIMITS = {Rule.CAP_FACTORY, Rule.CAP_SPACE, Rule.OVERFLOW_RESERVE}
FULL = (LACKS_ROOM | _LIMITS) - {Rule.FIT_NEVER, Rule.ROOM_EPILOG}
"""The constraints that the end of a machine lifts: in reserve, once jobs wait for it."""


class Replacing(msgspec.Struct):
    """One look at the replacement of a target's machines."""

    target: ScheduledTarget
    capacity: Capacity
    now: float
    due: float = math.inf
    """When the next look is needed."""

    def review(self) -> bool:
        """Add up the rows of all hosts; return whether the sums have changed."""
        target, own = self.target, self.target.rollout
        if target.demand.kind is DemandKind.UNANSWERED:  # workers most likely lack their broker too
            own.forget_failures(since=target.space.status.answered_at)
        self.due = own.review(target.local, self.now)
        others = Replacement().plus([one.row.rollout for one in target.space.totals.rollouts.values()])
        own.set_active(self.now, is_active=others.plus([own.row(target.local, self.now)]).is_active)
        before, sums = target.space.replacement, others.plus([own.row(target.local, self.now)])
        target.space.replacement, own.is_stopped = sums, sums.is_stopped
        own.can_vacate = sums.is_active and self._lacks_only_room()
        is_waiting = target.demand.has_count and self._slots_to_vacate() > 0
        own.waits_since = min(own.waits_since, self.now) if is_waiting else math.inf
        if self.now < own.waits_since + ROOM_SECONDS:
            self.due = min(self.due, own.waits_since + ROOM_SECONDS)
        return sums != before

    def _lacks_only_room(self) -> bool:
        target, unmet = self.target, StartCheck(self.target, self.capacity, self.now).first_unmet()
        has_no_share = bool(target.demand.spare_wanted and not target.space.spares_allowed)
        return unmet in FULL or (unmet is None and has_no_share)

    def _slots_to_vacate(self) -> int:
        space = self.target.space
        return space.replacement.slots_to_vacate(space.status.jobs_unproven, space.local.target.slots_each)

    def leavers(self, machines: Sequence[OwnMachine], surplus: int) -> Iterator[OwnMachine]:
        """Yield those of this host's machines that go, if the space has so many slots more than it needs.

        Outdated ones go first, but not for successors on trial. If successors fail, outdated ones go last.
        The caller must ask each machine to leave before it takes the next.
        """
        own, sums = self.target.rollout, self.target.space.replacement
        outdated = [one for one in machines if own.is_outdated(one)]
        current = [one for one in machines if not own.is_outdated(one)]
        if sums.is_stopped:
            slots_current = self.target.space.status.jobs_unproven - sums.slots_outdated
            yield from self._own_part(current, surplus, _slots_current)
            yield from self._own_part(outdated, surplus - slots_current, _slots_outdated)
        elif (surplus := surplus - sums.slots_on_trial) > 0:
            yield from self._own_part(outdated, surplus, _slots_outdated)
            yield from self._own_part(current, surplus - sums.slots_outdated, _slots_current)
        if not sums.is_stopped and own.can_vacate and self.now >= own.waits_since + ROOM_SECONDS:
            yield from self._vacate([one for one in outdated if one.leave_by is None])

    def _vacate(self, outdated: Sequence[OwnMachine]) -> Iterator[OwnMachine]:
        """Make room for successors."""
        own = self.target.rollout
        for machine in self._own_part(outdated, self._slots_to_vacate(), _slots_without_room):
            own.vacated.append(Vacated(machine, machine.jobs))
            own.waits_since = math.inf
            yield machine

    def _own_part(
        self, machines: Sequence[OwnMachine], slots: int, slots_of: Callable[[TargetRow], int]
    ) -> Iterator[OwnMachine]:
        """Yield as many machines as fall to this host, of so many slots that the space gives up."""
        if machines and slots > 0:
            slots -= self._before_us(slots_of)
            for machine in machines:
                if 0 < machine.jobs <= slots:
                    slots -= machine.jobs
                    yield machine

    def _before_us(self, slots_of: Callable[[TargetRow], int]) -> int:
        """Return the slots of the hosts that go first. The order is fixed, so that not too many go."""
        own = self._place(self.target.claim.factory)
        others = (one for one in self.target.space.others() if one.live and slots_of(one.row))
        return sum(slots_of(one.row) for one in others if self._place(one.factory) < own)

    def _place(self, factory: str) -> tuple[float, int]:
        return -self.target.space.tier_of(factory), tickets.lot(factory)


def _slots_outdated(row: TargetRow) -> int:
    return row.rollout.slots_outdated


def _slots_current(row: TargetRow) -> int:
    return row.jobs_unproven - row.rollout.slots_outdated


def _slots_without_room(row: TargetRow) -> int:
    return row.rollout.slots_outdated * row.rollout.can_vacate
