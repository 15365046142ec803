"""Takes processors back for a target that is below its share, from workers that would otherwise stay.

    below its share for a while -> let other hosts go first -> await the room -> ask machines to leave
        -> start the target's machines as the room comes free

Long-running workers are asked by their signal, and other machines by an earlier `shutdowntime`, but only
if their target has `yield_seconds`. Nothing is killed. Between awaiting and asking, a factory listens for
others that await room for the same machines. `standing` says which targets must give machines up.

Spare machines go first, and for any target that has work, whatever its share. They are stopped at once.
"""

from __future__ import annotations

from collections.abc import Iterator
from copy import copy
from functools import cached_property
from random import Random

import msgspec

from vacnet.agent import spares
from vacnet.agent.capacity import Capacity, ScheduledTarget
from vacnet.agent.constraints import StartCheck
from vacnet.agent.events import AskToLeave, StopMachine
from vacnet.agent.own_machine import OwnMachine
from vacnet.agent.standing import ROUNDING, Standing
from vacnet.api.rules import LACKS_ROOM
from vacnet.decide import placement, tickets
from vacnet.decide.backoff import WindowState
from vacnet.decide.placement import Allocation
from vacnet.decide.rule_version import Rules
from vacnet.gossip.rows import TICKETS
from vacnet.outcomes import SPARE_NOT_NEEDED

Leaver = tuple[ScheduledTarget, OwnMachine]


class TakeBack(msgspec.Struct, frozen=True, dict=True):
    """One look at all targets of a host."""

    capacity: Capacity
    standings: dict[str, Standing]
    space_processors: int
    factories: int
    rng: Random
    now: float
    rules: Rules

    def review(self, target: ScheduledTarget) -> Iterator[AskToLeave | StopMachine]:
        """Move the room that this host awaits for a target one step on."""
        room, size, now = target.awaited, target.definition.min_processors, self.now
        check = StartCheck(target, self.capacity, now)
        has_spares = room.processors or self._spare_machines(target)
        short = max(self._machines_short(target), self._for_spares(target) if has_spares else 0)
        if short <= 0 or check.first_unmet() not in {None, *LACKS_ROOM}:
            room.reset()
        elif room.asked_at is not None:
            room.wait_for_starts(short * size, now, has_room=check.fits, asks_again=self.rules.knows_demand)
        elif (patience := self._patience_seconds(target)) < room.patience_seconds:
            room.patience_seconds, room.due = patience, max(min(room.due, now + patience), room.rest_until)
        elif now >= room.due:
            machines, leavers = self._choose(target, self._needed(target, short))
            if not machines:
                room.try_again(now + placement.SPREAD_SECONDS_MAX)
            elif room.processors:
                room.processors = machines * size
                yield from self._ask(target, leavers)
            elif room.has_turn:
                room.processors, room.due = machines * size, now + target.definition.claim_wait_seconds
                self.capacity.admit(target)
            else:
                room.has_turn, room.due = True, now + self._wait_seconds(target, leavers)

    def _wait_seconds(self, target: ScheduledTarget, leavers: list[Leaver]) -> float:
        """Return how long other hosts may go first. One that needs to ask no working machine waits least."""
        asks_nobody = self.rules.knows_demand and all(one.is_leaving or one.is_idle for _, one in leavers)
        soonest = 0 if asks_nobody else min(other.definition.yield_seconds for other, _ in leavers)
        wait = placement.reservation_wait_seconds(soonest, self.factories, self.rng)
        if not asks_nobody and self._with_spares:
            wait += placement.SPREAD_SECONDS_MAX
        return wait * placement.haste(target.space.status)

    @cached_property
    def _with_spares(self) -> list[ScheduledTarget]:
        return [one for one in self.capacity.targets.values() if one.demand.spare]

    def _spare_machines(self, taker: ScheduledTarget) -> list[Leaver]:
        """Return this host's spare machines of other targets."""
        givers = (one for one in self._with_spares if one is not taker)
        return [
            (giver, one) for giver in givers for one in _may_be_spare(giver, self.now)[: giver.demand.spare]
        ]

    def _for_spares(self, target: ScheduledTarget) -> int:
        """Return for how many machines of a target spare machines give way."""
        has_spares = any(one.has_spares for one in self.capacity.targets.values() if one is not target)
        return spares.startable(target, self.space_processors) if has_spares else 0

    def _machines_short(self, target: ScheduledTarget) -> int:
        standing = self.standings[target.name]
        short = standing.machines_short(target.definition.min_processors * self.capacity.host.settings.weight)
        has_none = self.rules.knows_demand and standing.has <= ROUNDING < standing.fair
        return max(short, int(has_none))

    def _patience_seconds(self, target: ScheduledTarget) -> float:
        """Return how long a target goes without room. It doubles while workers leave for it in vain."""
        status = target.space.status
        if not self.rules.knows_demand:
            return placement.PATIENCE_SECONDS
        failures = status.window.streak if status.state is WindowState.PROBING else status.uncontradicted
        if failures > 1 and not self._machines_short(target):  # only spare machines would give way
            return placement.PATIENCE_SECONDS
        if failures > 1:
            return min(
                placement.PATIENCE_SECONDS_MAX, placement.PATIENCE_SECONDS * 2.0 ** min(failures - 1, 30)
            )
        return 0.0 if status.has_known_jobs else placement.PATIENCE_SECONDS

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
        needed = wanted - awaited - sum(report.row.can_start for report in others)
        announced = target.awaited.processors // target.definition.min_processors
        return min(needed, announced) if announced and self.rules.knows_demand else needed

    def _choose(self, target: ScheduledTarget, needed: int) -> tuple[int, list[Leaver]]:
        """Return for how many machines this host can make room, and which must leave for it.

        Those are the ones that are leaving anyway, and the fewest others. Targets whose machines have not
        left in time are asked last.
        """
        definition, weight = target.definition, self.capacity.host.settings.weight
        if most := definition.max_machines_per_factory:
            needed = min(needed, most - target.local.counts(self.now).unfinished)
        machines = [(other, one) for other in self.capacity.occupants() for one in other.local.unfinished()]
        leaving = [pair for pair in machines if pair[1].is_leaving]
        coming_free = (*map(_uses, leaving), *self.capacity.epilogs.values())
        free = placement.freed(self.capacity.free(self.now, except_target=target.name), coming_free)

        def fitting(leavers: list[Leaver]) -> int:
            room = placement.freed(free, map(_uses, leavers))
            gone = (one for _, one in (*leaving, *leavers))
            return min(needed, self.capacity.machines_that_fit(target, room, gone, self.now))

        standings = {name: copy(one) for name, one in self.standings.items()}
        chosen = self._spare_machines(target)  # those that are not needed are taken out again below
        due = self._machines_short(target)
        spare = {one.uuid for _, one in chosen}
        willing = [
            (other, one) for other, one in machines if _is_willing(other, one) and one.uuid not in spare
        ]
        slow = {other.name for other, one in machines if one.leave_by is not None and not one.is_leaving}
        while willing and fitting(chosen) < min(needed, due):
            missing = (
                min(needed, due) * definition.min_processors
                - free.processors
                - sum(one.processors for _, one in chosen)
            )
            other, one = min(willing, key=lambda pair: (pair[0].name in slow, *_order(pair[1], missing)))
            willing.remove((other, one))
            if self._gives(other, standings[other.name], one.processors * weight, target, fitting(chosen)):
                standings[other.name].has -= one.processors * weight
                chosen.append((other, one))
        count = fitting(chosen)
        for pair in chosen[::-1]:  # some may free nothing that is missing, such as a GPU
            if fitting(rest := [other for other in chosen if other is not pair]) == count:
                chosen = rest
        return (count, [*chosen, *leaving]) if chosen or leaving else (0, [])

    def _gives(
        self, giver: ScheduledTarget, left: Standing, work: float, taker: ScheduledTarget, machines: int
    ) -> bool:
        """Return whether a target with `left` gives up `work` to `taker`, which has `machines` coming."""
        if giver is taker:
            return False
        weight, targets = self.capacity.host.settings.weight, self.capacity.targets.values()
        size = taker.definition.min_processors * weight
        elsewhere = (taker.space.status.processors_awaited - taker.awaited.processors) * weight
        soon = copy(self.standings[taker.name])
        soon.has += elsewhere + machines * size
        group = [self.standings[one.name] for one in targets if one.group == giver.group]
        is_same_group = taker.group == giver.group
        if self.rules.knows_demand and left.is_beyond_own(work, soon, size):
            return is_same_group or sum(one.has - one.own for one in group if one.has) > ROUNDING
        rounds = self.rules.knows_demand and self.standings[giver.name].surplus > ROUNDING
        gives = left.can_spare(work) or (rounds and left.rounds_down(work, soon, size))
        return gives and (is_same_group or sum(one.surplus for one in group) > ROUNDING)

    def _ask(self, target: ScheduledTarget, leavers: list[Leaver]) -> Iterator[AskToLeave | StopMachine]:
        last = self.now
        for other, machine in leavers:
            by_signal = machine.is_serving
            deadline_at = max(self.now, machine.deadline_at)  # a worker may outlive its built-in age
            leave_by = min(deadline_at, self.now + other.definition.yield_seconds)
            last = max(last, leave_by)
            if machine.is_leaving:
                continue
            if machine.is_idle:
                yield spares.stop(other, machine, SPARE_NOT_NEEDED, self.now)
                last = max(last, machine.leave_by or last)
                continue
            other.local.ask_to_leave(machine, leave_by)
            other.space.mark_changed()
            self.standings[other.name].has -= machine.processors * self.capacity.host.settings.weight
            yield AskToLeave(machine.uuid, leave_by, target.name, by_signal=by_signal)
        target.awaited.begin(self.now, last + placement.MARGIN_SECONDS)


def _may_be_spare(target: ScheduledTarget, now: float) -> list[OwnMachine]:
    return spares.idle_machines(target) or target.rollout.replaceable_workers(target.local, now)


def _is_willing(target: ScheduledTarget, machine: OwnMachine) -> bool:
    is_working = machine.running and machine.leave_by is None and not machine.is_idle
    return is_working and (target.definition.yield_seconds > 0 or machine.is_serving)


def _uses(leaver: Leaver) -> Allocation:
    return leaver[1].allocation


def _order(machine: OwnMachine, missing: int) -> tuple[int, int, float]:
    """Order machines by the missing processors that they free, then by size, then by deadline."""
    return -min(machine.processors, max(1, missing)), machine.processors, machine.deadline_at
