"""Finds the outdated machines of this host whose room would hold a replacement."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import msgspec

from vacnet.agent.constraints import CONSTRAINTS, StartCheck
from vacnet.agent.own_machine import OwnMachine
from vacnet.api.rules import LACKS_ROOM, Rule
from vacnet.decide import placement, tickets
from vacnet.decide.placement import Allocation, Resources

FULL = (LACKS_ROOM - {Rule.ROOM_EPILOG}) | {Rule.CAP_FACTORY, Rule.CAP_SPACE, Rule.OVERFLOW_RESERVE}
"""The constraints that the end of machines may lift: in reserve, once jobs wait for it."""


def lacks_only_room(check: StartCheck) -> bool:
    """Return whether a replacement cannot start here, and only for lack of room or because of a cap."""
    if unmet := {rule for rule, blocks in CONSTRAINTS.items() if blocks(check)}:
        return unmet <= FULL
    return bool(check.target.demand.spare_wanted and not check.target.space.spares_allowed)


class _Room(msgspec.Struct):
    """What a target could use on this host once some machines have gone."""

    check: StartCheck
    free: Resources
    processors_allowed: int
    gone: list[OwnMachine] = msgspec.field(default_factory=list)

    def without(self, machines: Sequence[OwnMachine]) -> _Room:
        processors = sum(one.processors for one in machines)
        free = placement.freed(self.free, [one.allocation for one in machines])
        return _Room(self.check, free, self.processors_allowed + processors, [*self.gone, *machines])

    def with_replacements(self, count: int) -> _Room:
        processors = count * self.check.definition.min_processors
        free = placement.without(self.free, [Allocation(self.check.definition, processors, machines=count)])
        return _Room(self.check, free, self.processors_allowed - processors, self.gone)

    @property
    def holds_replacement(self) -> bool:
        check = self.check
        if self.processors_allowed < check.definition.min_processors:
            return False
        return check.capacity.machines_that_fit(check.target, self.free, self.gone, check.now) > 0


def groups_to_vacate(check: StartCheck, outdated: Sequence[OwnMachine]) -> Iterator[list[OwnMachine]]:
    """Yield, for one replacement after another, the machines that have to go for it.

    It begins with the room as it will be when the present vacancies are filled. What a group frees beyond its
    own replacement is left for the next.
    """
    target = check.target
    leaving = [one for one in target.rollout.vacancies.machines if one.unfinished]
    room = _Room(check, check.free, tickets.processors_left(target.space.status, ())).without(leaving)
    room = room.with_replacements(len(target.rollout.vacancies))
    left = list(outdated)
    while group := _fewest(room, left):
        yield group
        room = room.without(group).with_replacements(1)
        left = [one for one in left if all(one is not chosen for chosen in group)]


def _fewest(room: _Room, machines: Sequence[OwnMachine]) -> list[OwnMachine]:
    """Return the first machine that makes enough room, or else some of the largest; otherwise none."""
    if alone := next((one for one in machines if room.without([one]).holds_replacement), None):
        return [alone]
    by_size = sorted(machines, key=lambda one: -one.processors)
    groups = (by_size[:count] for count in range(2, len(by_size) + 1))
    return next((group for group in groups if room.without(group).holds_replacement), [])
