"""Takes processors back for a target that is below its share, from workers that would otherwise stay.

    below its share for a minute -> let other hosts go first -> await the room -> ask machines to leave
        -> start the target's machines as the room comes free

Machines are asked by an earlier `shutdowntime`, and only if their target has `yield_seconds`. Nothing is
killed. Between awaiting and asking, a factory listens for others that await room for the same machines.
A machine is only asked if its target keeps its whole share without it, so two targets never push each other
out.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping
from random import Random

import msgspec

from vacnet.agent.capacity import Capacity, ScheduledTarget
from vacnet.agent.constraints import StartCheck
from vacnet.agent.events import AskToLeave
from vacnet.agent.own_machine import OwnMachine
from vacnet.api.rules import LACKS_ROOM, LASTING
from vacnet.decide import placement, tickets
from vacnet.decide.backoff import WindowState
from vacnet.decide.placement import Allocation
from vacnet.decide.shares import fair_shares
from vacnet.gossip.rows import TICKETS

_ROUNDING = 1e-6

Leaver = tuple[ScheduledTarget, OwnMachine]


class TakeBack(msgspec.Struct, frozen=True):
    """One look at all targets of a host."""

    capacity: Capacity
    surplus: dict[str, float]
    """By target: how far it is above its fair share, in processors x weight; negative if it is below."""
    space_processors: int
    factories: int
    rng: Random
    now: float

    def review(self, target: ScheduledTarget) -> Iterator[AskToLeave]:
        """Move the room that this host awaits for a target one step on."""
        room, size, now = target.awaited, target.definition.min_processors, self.now
        check = StartCheck(target, self.capacity, now)
        short = int(-self.surplus[target.name] / (size * check.host.settings.weight) + _ROUNDING)
        unmet = check.first_unmet()
        self._announce_possible(target, is_able=unmet not in LASTING)
        if short <= 0 or unmet not in {None, *LACKS_ROOM}:
            room.reset()
        elif room.asked_at is not None:
            room.wait_for_starts(short * size, now, has_room=check.fits)
        elif room.short_since is None:
            room.short_since = now
            room.due = max(now + placement.PATIENCE_SECONDS, room.rest_until)
        elif now >= room.due:
            machines, leavers = self._choose(target, self._needed(target, short))
            if not machines:
                room.try_again(now + placement.SPREAD_SECONDS_MAX)
            elif room.processors:
                room.processors = machines * size
                yield from self._ask(target, leavers)
            elif room.has_turn:
                room.processors, room.due = machines * size, now + target.definition.claim_wait_seconds
            else:
                soonest = min(other.definition.yield_seconds for other, _ in leavers)
                wait = placement.reservation_wait_seconds(soonest, self.factories, self.rng)
                room.has_turn, room.due = True, now + wait

    def _announce_possible(self, target: ScheduledTarget, *, is_able: bool) -> None:
        definition, whole = target.definition, self.capacity.whole()
        machines = min(
            placement.machines_that_fit(definition, whole), definition.max_machines_per_factory or math.inf
        )
        possible = int(min(whole.processors, machines * placement.fits(definition, whole))) * is_able
        if possible != target.local.processors_possible:
            target.local.processors_possible = possible
            target.space.mark_changed()

    def _needed(self, target: ScheduledTarget, short: int) -> int:
        """Return for how many machines there is no room anywhere, and no other host goes first to make it."""
        status, factory = target.space.status, self.capacity.host.settings.factory
        others = [report for report in target.space.others() if report.live]
        awaiting = [report for report in others if report.row.processors_awaited]
        if target.awaited.processors:  # those that await room for as long as we do go by priority
            own = tickets.priority(target.name, status.window, factory, TICKETS)
            awaiting = [
                report
                for report in awaiting
                if report.factory in target.awaited.behind
                or tickets.priority(target.name, status.window, report.factory, TICKETS) < own
            ]
        else:
            target.awaited.behind = frozenset(report.factory for report in awaiting)
        awaited = (
            sum(report.row.processors_awaited for report in awaiting) // target.definition.min_processors
        )
        wanted = min(short, placement.startable(status, self.space_processors, factory))
        return wanted - awaited - sum(report.row.can_start for report in others)

    def _choose(self, target: ScheduledTarget, needed: int) -> tuple[int, list[Leaver]]:
        """Return for how many machines this host can make room, and which must leave for it.

        Those are the ones that are leaving anyway, and the fewest others.
        """
        definition, weight = target.definition, self.capacity.host.settings.weight
        if most := definition.max_machines_per_factory:
            needed = min(needed, most - target.local.counts(self.now).unfinished)
        machines = [
            (other, one) for other in self.capacity.targets.values() for one in other.local.unfinished()
        ]
        leaving = [pair for pair in machines if pair[1].is_leaving]
        free = placement.freed(self.capacity.free(self.now, except_target=target.name), map(_uses, leaving))

        def fitting(leavers: list[Leaver]) -> int:
            room = placement.freed(free, map(_uses, leavers))
            return min(needed, placement.machines_that_fit(definition, room))

        surplus, chosen = dict(self.surplus), list[Leaver]()
        willing = [
            (other, one)
            for other, one in machines
            if other.definition.yield_seconds and one.running and not one.is_leaving
        ]
        while willing and fitting(chosen) < needed:
            missing = (
                needed * definition.min_processors
                - free.processors
                - sum(one.processors for _, one in chosen)
            )
            other, one = min(willing, key=lambda pair: _order(pair[1], missing))
            willing.remove((other, one))
            if surplus[other.name] + _ROUNDING >= one.processors * weight and self._may_take(target, other):
                surplus[other.name] -= one.processors * weight
                chosen.append((other, one))
        count = fitting(chosen)
        for pair in chosen[::-1]:  # some may free nothing that is missing, such as a GPU
            if fitting(rest := [other for other in chosen if other is not pair]) == count:
                chosen = rest
        return (count, [*chosen, *leaving]) if chosen or leaving else (0, [])

    def _may_take(self, target: ScheduledTarget, other: ScheduledTarget) -> bool:
        """Return whether `other` is in the same group, or in one that is above its share."""
        members = (one.name for one in self.capacity.targets.values() if one.group == other.group)
        return target.group == other.group or sum(self.surplus[name] for name in members) > _ROUNDING

    def _ask(self, target: ScheduledTarget, leavers: list[Leaver]) -> Iterator[AskToLeave]:
        last = self.now
        for other, machine in leavers:
            leave_by = min(machine.deadline_at, self.now + other.definition.yield_seconds)
            last = max(last, leave_by)
            if machine.is_leaving:
                continue
            other.local.ask_to_leave(machine)
            other.space.mark_changed()
            self.surplus[other.name] -= machine.processors * self.capacity.host.settings.weight
            yield AskToLeave(machine.uuid, leave_by, target.name)
        target.awaited.begin(self.now, last + placement.MARGIN_SECONDS)


def _uses(leaver: Leaver) -> Allocation:
    return Allocation(leaver[0].definition, leaver[1].processors)


def _order(machine: OwnMachine, missing: int) -> tuple[int, int, float]:
    """Order machines by the missing processors that they free, then by size, then by deadline."""
    return -min(machine.processors, max(1, missing)), machine.processors, machine.deadline_at


def surplus_by_target(
    targets: Mapping[str, ScheduledTarget], capacity: float, weight: float
) -> dict[str, float]:
    """Return how far each target is above its fair share, not counting machines that were asked to leave.

    `capacity` is that of the space, in processors x weight, and `weight` that of this host.
    """
    contenders, demands = [], {}
    for name, target in targets.items():
        status = target.space.status
        contenders.append(target.contender(-status.work_leaving))
        running = contenders[-1].running
        wanted = running + _more_machines(target) * target.definition.min_processors * weight
        demands[name] = max(running, min(wanted, status.work_possible))
    shares = fair_shares(contenders, demands, capacity)
    return {one.target: one.running - shares[one.target] for one in contenders}


def _more_machines(target: ScheduledTarget) -> float:
    """Return how many more machines a target has shown work for."""
    status = target.space.status
    if not target.has_share or target.local.hold.held or status.is_paused:
        return 0
    if status.state is WindowState.PROBING:
        return int((status.window.is_woken or bool(status.waiting)) and not status.taken)
    return min(placement.allowed_by_limits(status), math.inf if status.waiting is None else status.wanted)
