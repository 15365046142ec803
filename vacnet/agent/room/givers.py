"""Which machines of this host give their room to a waiting target, the *taker*.

They are chosen in this order, until the taker has room for what it needs:

1. **Spare machines and idle workers** give way to any target that has work.
2. **Shares.** A target above its share gives to one below, in the resource that the taker lacks.
3. **The minimum.** Any machine gives way to a target that has fewer than `min_machines_running`.
4. **Turns.** For a taker without any machine, one leaves whose time slice is over.

The workers that make up a minimum never leave.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from copy import copy
from functools import cached_property

import msgspec

from vacnet.agent import spares
from vacnet.agent.capacity import ScheduledTarget
from vacnet.agent.constraints import StartCheck
from vacnet.agent.long_running.minimum import own_minimum
from vacnet.agent.long_running.own_part import may_give_way, own_idle
from vacnet.agent.own_machine import OwnMachine
from vacnet.agent.room.standing import ROUNDING, Standing, Standings
from vacnet.decide import placement, resources
from vacnet.decide.resources import Resource
from vacnet.decide.rule_version import Rules
from vacnet.decide.time_slices import OVERDUE_SECONDS, WAIT_SECONDS

GUESS_SECONDS = 5.0
"""A worker that seemed idle has a job after all if it has not left within this time."""
FIRST_START_SECONDS = 600.0
"""A slice lasts up to so long for the first job of a target whose start-up time is not known."""

Leaver = tuple[ScheduledTarget, OwnMachine]


class Leavers(msgspec.Struct):
    """The machines that make room."""

    room_for: int = 0
    """For how many of the taker's machines."""
    to_ask: Sequence[Leaver] = ()
    leaving: Sequence[Leaver] = ()
    """Those that were asked before."""
    idle: Sequence[Leaver] = ()
    """The workers in `to_ask` that seem to have no job."""
    slice_seconds: float = 0.0
    """For how long a taker without a machine keeps this room."""

    @property
    def working(self) -> int:
        return sum(not one.is_idle for _, one in self.to_ask) - len(self.idle)


class Givers(msgspec.Struct, frozen=True, dict=True):
    """One look at this host for the target of `check`."""

    check: StartCheck
    standings: Standings
    with_unused: Sequence[ScheduledTarget]
    """The targets that have spare machines or idle workers in the space."""
    rules: Rules

    @property
    def taker(self) -> ScheduledTarget:
        return self.check.target

    @cached_property
    def resource(self) -> Resource:
        return self.standings.scarcest(self.taker, self.check.free)

    # --- what the taker is due --------------------------------------------------------------------------

    @cached_property
    def takes_turns(self) -> bool:
        """Whether it has no machine, and gets a turn if need be. Pilots get one only from workers."""
        if not (self.taker.starvation.is_starved and self.rules.shares_resources):
            return False
        has_workers = any(one.has_long_running for one in self.check.capacity.occupants())
        return self.taker.may_have_work and (self.taker.demand.is_known or has_workers)

    @property
    def is_urgent(self) -> bool:
        return self.takes_turns or self.taker.demand.for_minimum > 0

    @cached_property
    def _short_of_share(self) -> int:
        standing = self.standings.of(self.resource)[self.taker.name]
        has_none = self.rules.knows_demand and (self.takes_turns or standing.has <= ROUNDING)
        return max(standing.machines_short, int(has_none and standing.fair > ROUNDING))

    @property
    def machines_due(self) -> int:
        """For how many of its machines working ones may have to leave."""
        return max(self._short_of_share, self.taker.demand.for_minimum, int(self.takes_turns))

    def set_times(self) -> None:
        """Tell a taker without a machine how long it has to wait for its turn."""
        party = self.standings.party(self.taker, self.resource)
        lacked = resources.lacking(self.taker.definition, self.check.free) or Resource
        explained = max(self.standings.round_of(one).longest_wait for one in lacked)
        self.taker.starvation.set_times(self.standings.round_of(self.resource).rest_of(party), explained)

    # --- who could leave --------------------------------------------------------------------------------

    @cached_property
    def spare(self) -> list[Leaver]:
        """This host's spare machines of other targets."""
        now = self.check.now
        givers = (one for one in self.with_unused if one is not self.taker)
        return [
            (giver, one)
            for giver in givers
            if giver.demand.spare
            for one in (spares.idle_machines(giver) or may_give_way(giver, now))[: giver.demand.spare]
        ]

    @property
    def is_probe_in_spare_room(self) -> bool:
        """Whether the taker's jobs are not counted, and spare machines leave enough room for its probe."""
        return not self.taker.demand.is_known and bool(self.spare) and self.fitting(self.spare) > 0

    @property
    def probe_idles_room(self) -> bool:
        """Whether the taker may have no work, and smaller machines would leave for its probe one by one."""
        if not self.taker.next_probe.is_due:
            return False
        capacity = self.check.capacity
        return placement.frees_gradually(self.taker.definition, capacity.whole(), capacity.machines())

    def idle_in_space(self, giver: ScheduledTarget) -> int:
        """Return how many idle workers of a target give way to the taker."""
        demand = self.taker.demand
        if giver is self.taker or not (
            self.rules.shares_resources and (demand.waiting or demand.for_minimum)
        ):
            return 0
        idle = giver.demand.idle if self.is_urgent else giver.demand.surely_idle
        return max(0, idle - self.standings.asked[giver.name])

    @cached_property
    def idle(self) -> list[Leaver]:
        """This host's part of those."""
        if not self.taker.demand.wanted:
            return []
        return [
            (giver, one)
            for giver in self.check.capacity.occupants()
            if (count := self.idle_in_space(giver))
            for one in own_idle(giver, count, self.taker, self.check.now)
        ]

    @cached_property
    def machines(self) -> list[Leaver]:
        return [(other, one) for other in self.check.capacity.occupants() for one in other.local.unfinished()]

    def _willing(self) -> list[Leaver]:
        """Return the working machines that can be asked."""
        others = [one for one in self.check.capacity.occupants() if one is not self.taker]
        kept = {machine.uuid for one in others for machine in own_minimum(one)}
        return [
            (other, one)
            for other, one in self.machines
            if other is not self.taker and _is_willing(other, one) and one.uuid not in kept
        ]

    @property
    def leave_seconds(self) -> float:
        """The least time that a working machine of this host would get to leave."""
        return min((other.definition.yield_seconds for other, _ in self._willing()), default=0)

    @property
    def is_room_coming(self) -> bool:
        """Whether the machines that were ever asked leave enough, however long their jobs take."""
        return self.fitting(self._asked) > 0

    @property
    def _asked(self) -> list[Leaver]:
        """The machines that were asked to leave, unless that was for a successor in another target."""
        asked = ((other, one) for other, one in self.machines if one.leave_by is not None)
        return [
            (other, one) for other, one in asked if other is self.taker or not other.rollout.is_vacating(one)
        ]

    def room_without(self, leavers: Sequence[Leaver]) -> placement.Resources:
        ended = self.check.capacity.epilogs.values()
        return placement.freed(self.check.free, (*(one.allocation for _, one in leavers), *ended))

    def fitting(self, leavers: Sequence[Leaver]) -> int:
        """Return how many of the taker's machines fit once these have gone."""
        room = self.room_without(leavers)
        gone = (one for _, one in leavers)
        return self.check.capacity.machines_that_fit(self.taker, room, gone, self.check.now)

    # --- the choice -------------------------------------------------------------------------------------

    def choose(self, needed: int, for_idle: int) -> Leavers:
        """Return the fewest machines that make room for so many, or idle ones for up to `for_idle`.

        Machines that are leaving already count first. Then each rule of the module adds machines until there
        is room for as many as that rule grants. A later choice can make an earlier one needless, so at the
        end all are dropped without which as many fit. If none would fit, nobody is asked.
        """
        definition = self.taker.definition
        now = self.check.now
        allowed = math.inf
        if most := definition.max_machines_per_factory:
            allowed = most - self.taker.local.counts(now).unfinished
        wanted = int(min(max(needed, for_idle), allowed))
        needed = int(min(needed, allowed))
        if wanted <= 0:
            return Leavers()
        leaving = [pair for pair in self._asked if pair[1].is_leaving]
        idle = [pair for pair in self.idle if _has_started_up(*pair, now)]
        if idle or self.taker.awaited.is_guess:  # no use in waiting for a job to end
            leaving = [pair for pair in leaving if now < (pair[1].leave_by or now) + GUESS_SECONDS]
        choice = _Choice(self, leaving, self._willing())
        choice.add([*self.spare, *(pair for pair in idle if pair not in self.spare)])
        choice.by_share(min(needed, self._short_of_share))
        choice.for_minimum(min(needed, self.taker.demand.for_minimum))
        has_turn = needed > 0 and self.takes_turns and now >= self.taker.starvation.rest_until
        is_slice = has_turn and choice.by_turns()
        count = choice.drop_useless(wanted)
        if not (count and (choice.chosen or leaving)):
            return Leavers()
        leavers = Leavers(count, choice.chosen, leaving, [one for one in choice.chosen if one in idle])
        if is_slice:
            party = self.standings.party(self.taker, self.resource)
            leavers.slice_seconds = self.standings.round_of(self.resource).slice_of(party)
        elif self.takes_turns and leavers.working:
            leavers.slice_seconds = WAIT_SECONDS
        return leavers


class _Choice(msgspec.Struct):
    """The machines that are chosen so far, and those that are left."""

    givers: Givers
    leaving: list[Leaver]
    willing: list[Leaver]
    chosen: list[Leaver] = msgspec.field(default_factory=list)

    def add(self, leavers: Sequence[Leaver]) -> None:
        self.chosen += leavers
        uuids = {one.uuid for _, one in leavers}
        self.willing = [pair for pair in self.willing if pair[1].uuid not in uuids]

    @property
    def room_for(self) -> int:
        return self.givers.fitting([*self.leaving, *self.chosen])

    def drop_useless(self, wanted: int) -> int:
        """Spare those that free nothing that is missing, such as a GPU; return for how many there is room."""
        count = min(wanted, self.room_for)
        for pair in self.chosen[::-1]:
            rest = [other for other in self.chosen if other is not pair]
            if self.givers.fitting([*self.leaving, *rest]) >= count:
                self.chosen = rest
        return count

    def _resource_of(self, giver: ScheduledTarget) -> Resource:
        return resources.held_by(giver.definition, self.givers.resource)

    def _left(self, giver: ScheduledTarget) -> Standing:
        """Return how a target stands without its chosen machines."""
        resource = self._resource_of(giver)
        standings = self.givers.standings
        left = copy(standings.of(resource)[giver.name])
        left.has -= sum(standings.work_of(one, resource) for other, one in self.chosen if other is giver)
        return left

    def by_share(self, count: int) -> None:
        """Choose the fewest. Targets whose machines have not left in time are asked last."""
        givers = self.givers
        candidates = list(self.willing)
        slow = {
            other.name for other, one in givers.machines if one.leave_by is not None and not one.is_leaving
        }
        while candidates and (room_for := self.room_for) < count:
            coming = givers.room_without([*self.leaving, *self.chosen]).processors
            missing = count * givers.taker.definition.min_processors - coming
            pair = min(candidates, key=lambda pair: (pair[0].name in slow, *_order(pair[1], missing)))
            candidates.remove(pair)
            if self._gives(*pair, room_for):
                self.add([pair])

    def _gives(self, giver: ScheduledTarget, machine: OwnMachine, coming: int) -> bool:
        """Return whether a target gives up a machine to the taker, which has so many `coming`.

        Both are judged as they will stand after the moves that are decided. The giver gives if it keeps its
        own part and the taker stays within its own, if it keeps its fair share, or if rounding it down is
        fairer. Between groups, the giver's group must have too much as well.
        """
        givers = self.givers
        taker = self.givers.taker
        rules = self.givers.rules
        gone = givers.standings.asked[giver.name] + sum(other is giver for other, _ in self.chosen)
        if machine.is_serving and rules.shares_resources and giver.status.workers - gone <= 1:
            return False  # the last one goes only by turns
        resource = self._resource_of(giver)
        left = self._left(giver)
        standings = givers.standings.of(resource)
        work = givers.standings.work_of(machine, resource)
        soon = copy(standings[taker.name])
        elsewhere = taker.status.processors_awaited / taker.definition.min_processors
        soon.has = (0.0 if givers.takes_turns else soon.has) + (elsewhere + coming) * soon.size
        group = [standings[one.name] for one in givers.standings.groups[giver.group]]
        is_same_group = taker.group == giver.group
        if rules.knows_demand and left.is_beyond_own(work, soon):
            return is_same_group or sum(one.has - one.own for one in group if one.has) > ROUNDING
        rounds = rules.knows_demand and standings[giver.name].surplus > ROUNDING
        gives = left.can_spare(work) or (rounds and left.rounds_down(work, soon))
        return gives and (is_same_group or sum(one.surplus for one in group) > ROUNDING)

    def for_minimum(self, count: int) -> None:
        """Choose from the targets that are furthest above their shares."""
        while self.willing and self.room_for < count:
            self.add([max(self.willing, key=lambda pair: self._left(pair[0]).fullness)])

    def by_turns(self) -> bool:
        """Choose machines whose slices are over, if the taker has no room yet; return whether it has then."""
        if self.room_for:
            return False
        now = self.givers.check.now
        oldest_first = sorted(self.willing, key=lambda pair: pair[1].created_at)
        for pair in sorted(oldest_first, key=lambda pair: self._slice_end(*pair)):
            if self._slice_end(*pair) <= now and not self.room_for:
                self.add([pair])
        return self.room_for > 0

    def _slice_end(self, giver: ScheduledTarget, machine: OwnMachine) -> float:
        """Return from when a machine can be asked to leave for the taker's turn; infinity for never.

        A slice begins when the machine is created. It ends early once the taker has waited for a whole rest,
        but never before the machine has had time to start up and work.
        """
        givers = self.givers
        taker = self.givers.taker
        resource = self._resource_of(giver)
        if not (machine.is_serving or taker.demand.is_known) or not giver.rollout.is_replaceable(
            machine, givers.check.now
        ):
            return math.inf
        party = givers.standings.party(giver, resource)
        turns = givers.standings.round_of(givers.resource)
        overdue_at = taker.starvation.waits_from + max(turns.longest_rest, turns.longest_wait)
        first_start = FIRST_START_SECONDS if giver.space.source.may_be_starting else 0.0
        earliest = machine.created_at + max(party.shortest_slice, first_start)
        if givers.standings.of(resource)[giver.name].surplus <= ROUNDING:
            return max(earliest, overdue_at + OVERDUE_SECONDS)  # small machines may block a large one
        return max(earliest, min(overdue_at, machine.created_at + turns.slice_of(party)))


def _is_willing(target: ScheduledTarget, machine: OwnMachine) -> bool:
    is_working = machine.running and machine.leave_by is None and not machine.is_idle
    return is_working and (target.definition.yield_seconds > 0 or machine.is_serving)


def _has_started_up(target: ScheduledTarget, machine: OwnMachine, now: float) -> bool:
    is_old_enough = machine.running and now >= machine.created_at + target.space.source.start_seconds
    return is_old_enough or machine.proved_at is not None


def _order(machine: OwnMachine, missing: int) -> tuple[int, int, tuple[bool, ...], float]:
    """Order machines by the missing processors that they free, by size, idle ones first, then by deadline."""
    freed = min(machine.processors, max(1, missing))
    return -freed, machine.processors, machine.activity.value, machine.deadline_at
