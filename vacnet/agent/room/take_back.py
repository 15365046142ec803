"""Takes room back for a target that is due more, from machines that would otherwise stay.

    due more for a while -> let other hosts go first -> await the room -> ask machines to leave
        -> start the target's machines as the room comes free

Long-running workers are asked by their signal, and other machines by an earlier `shutdowntime`, but only
if their target has `yield_seconds`. Nothing is killed. Between awaiting and asking, a factory listens for
others that await room for the same machines. `givers` says for whom room is made, and who leaves.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from functools import cached_property
from random import Random

import msgspec

from vacnet.agent import spares
from vacnet.agent.capacity import Capacity, GaveWay, ScheduledTarget
from vacnet.agent.constraints import StartCheck
from vacnet.agent.demand_source import TakeOver
from vacnet.agent.events import AskToLeave, StopMachine
from vacnet.agent.long_running.minimum import move_out_of_the_way
from vacnet.agent.room.givers import GUESS_SECONDS, Givers, Leavers
from vacnet.agent.room.probe_cost import WAIT_SECONDS_MAX
from vacnet.agent.room.standing import Standings
from vacnet.api.rules import LACKS_ROOM
from vacnet.decide import placement, tickets
from vacnet.decide.backoff import DOUBLINGS_ENOUGH, WindowState
from vacnet.decide.resources import Resource
from vacnet.decide.rule_version import Rules
from vacnet.decide.time_slices import WAIT_SECONDS
from vacnet.gossip.rows import TICKETS
from vacnet.outcomes import SPARE_NOT_NEEDED

RETRY_SECONDS = 5.0
"""Targets without a machine all try again at multiples of this, so that the longest wait ends first."""

Request = AskToLeave | StopMachine


class TakeBack(msgspec.Struct, dict=True):
    """One look at all targets of a host."""

    capacity: Capacity
    standings: Standings
    space_processors: int
    factories: int
    rng: Random
    now: float
    rules: Rules
    due: float = math.inf
    """When the next look is needed."""
    _busy_until: float = -math.inf
    """Until when the others wait for an urgent target that is about to ask for room."""

    def in_order(self) -> list[ScheduledTarget]:
        """Return the targets: first those below their minimum, then those longest without a machine."""
        targets = self.capacity.targets.values()
        return sorted(targets, key=lambda one: (not one.demand.for_minimum, one.starvation.since))

    def review(self, target: ScheduledTarget) -> Iterator[Request]:
        """Move the room that this host awaits for a target one step on.

        The fields of `AwaitedRoom` say which step it is at, and `due` when that ends:

        | step | shown by | lasts for |
        | --- | --- | --- |
        | patience | `patience_seconds` | `_patience_seconds`, since room may come by itself |
        | others go first | `has_turn` | `_wait_seconds`: the host that disturbs least waits least |
        | announced | `processors` | `claim_wait_seconds`, to hear of hosts that announced at once |
        | asked | `asked_at` | as long as the machines get to leave, and a margin |

        Who would leave is worked out anew after each wait, so nobody is asked for a need that has passed.
        """
        room = target.awaited
        if target.space.is_dormant:
            room.reset()
            return
        check = StartCheck(target, self.capacity, self.now)
        givers = Givers(check, self.standings, self._with_unused, self.rules)
        if givers.takes_turns:
            givers.set_times()
        short = max(givers.machines_due, self._for_unused(target, givers))
        if room.is_firm:
            short = max(short, spares.startable(target, self.space_processors))
        if short <= 0 or check.first_unmet() not in {None, *LACKS_ROOM}:
            room.reset()
            return
        room.follow_others((one for one in target.space.others() if one.live), self.now)
        if room.asked_at is not None:
            yield from self._await_room(target, givers, short)
        elif (patience := self._patience_seconds(target, givers)) < room.patience_seconds:
            room.patience_seconds = patience
            room.due = max(min(room.due, self.now + patience), room.rest_until)
        elif self.now >= room.due or (givers.idle and not (patience or room.has_turn)):
            yield from self._make_room(target, givers, short)
        if givers.is_urgent and room.has_turn and room.asked_at is None:
            self._busy_until = max(self._busy_until, room.due)
        self.due = min(self.due, room.due)

    def _make_room(self, target: ScheduledTarget, givers: Givers, short: int) -> Iterator[Request]:
        room = target.awaited
        now = self.now
        if now < self._busy_until and not room.has_turn:
            room.due = self._busy_until
            return
        is_resting = now < room.rest_until and not givers.is_urgent
        leavers = self._choose(target, givers, short, only_idle=is_resting)
        processors = leavers.room_for * target.definition.min_processors
        if not processors:
            if givers.takes_turns and self._needed(target, short, math.inf) > 0:
                move_out_of_the_way(target, self.capacity, now)
            at = (now // RETRY_SECONDS + 1) * RETRY_SECONDS
            room.try_again(at if givers.is_urgent else now + placement.SPREAD_SECONDS_MAX)
        elif room.processors:
            room.processors = processors
            room.is_firm = givers.resource is not Resource.PROCESSORS
            yield from self._ask(target, leavers, givers.resource)
        elif room.has_turn:
            room.processors = processors
            room.due = now + target.definition.claim_wait_seconds
            self.capacity.admit(target)
        else:
            room.has_turn = True
            room.due = now + self._wait_seconds(target, givers, leavers)

    def _await_room(self, target: ScheduledTarget, givers: Givers, short: int) -> Iterator[Request]:
        """Keep the room. Ask more machines if they are idle, or if the first were not and it is urgent."""
        room = target.awaited
        now = self.now
        has_room = givers.check.fits
        is_overdue = givers.is_urgent and now >= room.until
        if not has_room and (is_overdue or room.is_guess or givers.idle):
            if now >= room.last_asked_at + GUESS_SECONDS or is_overdue:
                leavers = self._choose(target, givers, short, only_idle=not (is_overdue or room.is_guess))
                if leavers.to_ask or (is_overdue and givers.is_room_coming):
                    yield from self._ask(target, leavers, givers.resource)
            self.due = min(self.due, max(room.last_asked_at, now - GUESS_SECONDS / 2) + GUESS_SECONDS)
        most = short * target.definition.min_processors
        room.wait_for_starts(most, now, has_room=has_room, asks_again=self.rules.knows_demand)

    def _wait_seconds(self, target: ScheduledTarget, givers: Givers, leavers: Leavers) -> float:
        """Return how long other hosts may go first. One that needs to ask no working machine waits least."""
        asks_nobody = self.rules.knows_demand and not leavers.working
        pairs = (*leavers.to_ask, *leavers.leaving)
        soonest = 0 if asks_nobody else min(other.definition.yield_seconds for other, _ in pairs)
        wait = placement.reservation_wait_seconds(soonest, self.factories, self.rng)
        if not asks_nobody and any(
            one.demand.spare or givers.idle_in_space(one) for one in self._with_unused
        ):
            wait += placement.SPREAD_SECONDS_MAX
        return wait * placement.haste(target.space.status)

    @cached_property
    def _with_unused(self) -> list[ScheduledTarget]:
        return [one for one in self.capacity.targets.values() if one.demand.spare or one.demand.idle]

    @cached_property
    def _with_spares(self) -> list[ScheduledTarget]:
        return [one for one in self.capacity.targets.values() if one.has_spares]

    def _for_unused(self, target: ScheduledTarget, givers: Givers) -> int:
        """Return for how many machines of a target spare and idle machines give way."""
        room = target.awaited
        has_spares = (room.processors or givers.spare) and any(one is not target for one in self._with_spares)
        gives_way = has_spares or givers.idle or room.is_guess
        return spares.startable(target, self.space_processors) if gives_way else 0

    def _patience_seconds(self, target: ScheduledTarget, givers: Givers) -> float:
        """Return how long a target goes without room. It doubles while workers leave for it in vain."""
        status = target.space.status
        if not self.rules.knows_demand:
            return placement.PATIENCE_SECONDS
        if target.next_probe.is_due:
            return 0.0
        failures = status.window.streak if status.state is WindowState.PROBING else status.uncontradicted
        if failures > 1 and (not givers.machines_due or givers.is_probe_in_spare_room):
            return placement.PATIENCE_SECONDS  # only machines without a job would give way
        if failures > 1:
            return min(
                placement.PATIENCE_SECONDS_MAX,
                placement.PATIENCE_SECONDS * 2.0 ** min(failures - 1, DOUBLINGS_ENOUGH),
            )
        return 0.0 if status.has_known_jobs else placement.PATIENCE_SECONDS

    def _choose(self, target: ScheduledTarget, givers: Givers, short: int, *, only_idle: bool) -> Leavers:
        """Choose who leaves. Hosts that have long waited for a job to end do not keep this one from it."""
        patience = givers.leave_seconds + placement.MARGIN_SECONDS if givers.is_urgent else math.inf
        if givers.probe_idles_room:
            patience = WAIT_SECONDS_MAX
        needed = 0 if only_idle else self._needed(target, short, patience)
        for_idle = self._needed(target, short, GUESS_SECONDS) if givers.idle else 0
        return givers.choose(needed, for_idle)

    def _needed(self, target: ScheduledTarget, short: int, patience_seconds: float) -> int:
        """Return for how many machines there is no room anywhere, and no other host goes first to make it.

        Hosts that announced earlier go first, and of those that announced at once, the better priority. Each
        host subtracts only those ahead of it, so together they make the room once. A host whose awaited room
        has not changed for `patience_seconds` is stuck behind a long job, and is not counted on.
        """
        status = target.space.status
        factory = self.capacity.host.settings.factory
        room = target.awaited
        awaiting = room.others_since(self.now - patience_seconds - target.definition.claim_wait_seconds)
        if room.processors:  # those that await room for as long as we do go by priority
            own = tickets.priority(target.name, status.window, factory, TICKETS)
            awaiting = {
                other: processors
                for other, processors in awaiting.items()
                if other in room.behind or tickets.priority(target.name, status.window, other, TICKETS) < own
            }
        else:
            room.behind = frozenset(room.others_since(-math.inf))
        wanted = min(short, placement.startable(status, self.space_processors, factory))
        others = [report.row for report in target.space.others() if report.live]
        takes_over = target.space.source.takes_over is TakeOver.FROM_DOUBTED
        free = sum(row.can_start for row in others if not (takes_over and row.doubted))
        needed = wanted - sum(awaiting.values()) // target.definition.min_processors - free
        announced = room.processors // target.definition.min_processors
        return min(needed, announced) if announced and self.rules.knows_demand else needed

    def _ask(self, target: ScheduledTarget, leavers: Leavers, resource: Resource) -> Iterator[Request]:
        last = self.now
        for pair in (*leavers.to_ask, *leavers.leaving):
            other, machine = pair
            seconds = 0 if pair in leavers.idle else other.definition.yield_seconds
            deadline_at = max(self.now, machine.deadline_at)  # a worker may outlive its built-in age
            leave_by = min(deadline_at, self.now + seconds)
            last = max(last, leave_by)
            if machine.is_leaving:
                continue
            if machine.is_idle:
                yield spares.stop(other, machine, SPARE_NOT_NEEDED, self.now)
                last = max(last, machine.leave_by or last)
                continue
            by_signal = machine.is_serving
            other.local.ask_to_leave(machine, leave_by)
            if by_signal and other.demand.waiting and not target.definition.is_long_running:
                until = self.now + WAIT_SECONDS
                other.gave_way[target.name] = GaveWay(target.name, resource, other.workers_here, until)
            other.space.mark_changed()
            self.standings.note_asked(other, machine)
            yield AskToLeave(machine.uuid, leave_by, target.name, by_signal=by_signal)
        if leavers.slice_seconds:
            target.starvation.next_slice_seconds = leavers.slice_seconds
        target.awaited.note_asked(self.now, last + placement.MARGIN_SECONDS, is_guess=bool(leavers.idle))
