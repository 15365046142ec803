"""What a target lacks for one more machine on this host, who has it, and what its minimum lacks."""

from __future__ import annotations

import math
from functools import cached_property

import msgspec

from vacnet.agent.capacity import ScheduledTarget
from vacnet.agent.long_running.minimum import own_minimum
from vacnet.agent.room.next_probe import ProbeDelay
from vacnet.agent.room.standing import ROUNDING, Standing, Standings
from vacnet.agent.scheduler import Scheduler
from vacnet.api.rules import Rule
from vacnet.api.shortage import Holding, Minimum, Shortage
from vacnet.decide import resources
from vacnet.decide.backoff import PROBES_PART
from vacnet.decide.resources import Resource

HOST_IS_FULL = frozenset({Rule.FIT_NONE, Rule.ROOM_AWAITED, Rule.ROOM_FILLING, Rule.ROOM_KEPT})
PROBE_REASONS = {
    ProbeDelay.BACK_OFF: "when its back-off ends",
    ProbeDelay.LEAST_WAIT: "because probes that take room must be a minute apart",
    ProbeDelay.COST: f"because more frequent probes could cost over 1/{1 / PROBES_PART:g} of the space",
}


def minimum_of(target: ScheduledTarget) -> Minimum | None:
    workers = target.definition.min_machines_running
    if not (workers and target.offered):
        return None
    return Minimum(workers=workers, missing=max(0, workers - target.space.status.workers))


class Shortages(msgspec.Struct, frozen=True, dict=True):
    """One look at a host. Shares are worked out at most once, and only if a target lacks room."""

    scheduler: Scheduler
    now: float

    def of(self, target: ScheduledTarget) -> Shortage | None:
        """Return None unless machines on this host take the room that the target needs."""
        if target.reason is None or target.reason.rule not in HOST_IS_FULL:
            return None
        free = self.scheduler.capacity.free(self.now, except_target=target.name)
        if not (lacked := resources.lacking(target.definition, free)):
            return None
        shared = self._standings.scarcest(target, free)
        resource = shared if shared in lacked else lacked[0]
        holdings = (_holding(one, resource) for one in self.scheduler.capacity.occupants())
        holders = sorted((one for one in holdings if one.amount), key=lambda one: (-one.amount, one.target))
        if not holders:
            return None
        standing = self._standings.of(shared)[target.name]
        is_urgent = target.starvation.is_starved or target.demand.for_minimum > 0
        can_leave = any(one.can_leave for one in holders)
        turn_in = self._turn_in(target) if can_leave else None
        probe_in = self._probe_due_in(target) if can_leave and _lacks_machine(standing) else None
        if turn_in is not None and probe_in is not None:  # whichever comes first
            turn_in, probe_in = (None, probe_in) if probe_in < turn_in else (turn_in, None)
        return Shortage(
            resource=resource.value,
            holders=tuple(holders),
            machines_due=round(standing.machines_due, 2) if resource is shared else None,
            has_share=standing.has > 0 and standing.machines_short <= 0 and not is_urgent,
            turn_in=turn_in,
            probe_in=probe_in,
            probe_reason="" if probe_in is None else PROBE_REASONS[target.next_probe.delay],
        )

    def in_space(self, target: ScheduledTarget) -> Shortage | None:
        """Return the same, but only if the target needs a machine and no other host has room either."""
        return self.of(target) if target.demand.wanted and not target.status.candidates else None

    def probe_in(self, target: ScheduledTarget) -> float | None:
        """Return the seconds until this host makes room for a target's probe, if no host has any."""
        shortage = self.of(target) if target.next_probe.is_early and not target.status.candidates else None
        return shortage.probe_in if shortage else None

    def awaits_turn(self, target: ScheduledTarget) -> bool:
        """Return whether `vacnet why` announces a turn for the target, here or on another full host."""
        if self._turn_in(target) is None or (shortage := self.of(target)) is None:
            return False
        able = {one.factory for one in target.space.others() if one.live and one.row.processors_possible}
        return shortage.turn_in is not None or any(
            one.factory in able and one.row.machines_running
            for giver in self.scheduler.targets.values()
            if giver.definition.yields
            and giver.status.machines_running > giver.definition.min_machines_running
            for one in giver.space.others()
        )

    @cached_property
    def _standings(self) -> Standings:
        scheduler = self.scheduler
        return Standings(
            scheduler.targets, scheduler.space_capacity, scheduler.settings.weight, scheduler.rules
        )

    def _turn_in(self, target: ScheduledTarget) -> float | None:
        starvation = target.starvation
        is_served = target.demand.for_minimum or target.awaited.processors or target.status.processors_awaited
        takes_turns = self.scheduler.rules.shares_resources and starvation.is_starved and not is_served
        left = starvation.explained_until - self.now
        return left if takes_turns and left > 0 else None

    def _probe_due_in(self, target: ScheduledTarget) -> float | None:
        probe = target.next_probe
        return max(0.0, probe.due_at - self.now) if probe.is_early and probe.due_at < math.inf else None


def _lacks_machine(standing: Standing) -> bool:
    """Return whether a target has no machine, or is a whole one below its part by shares alone."""
    return standing.has <= ROUNDING or standing.has + standing.size <= standing.own + ROUNDING


def _holding(target: ScheduledTarget, resource: Resource) -> Holding:
    machines = target.local.unfinished()
    leaving = sum(one.leave_by is not None for one in machines)
    staying = len(own_minimum(target))
    return Holding(
        target=target.name,
        amount=sum(resource.used_by(one.definition, one.processors) for one in machines),
        leaving=leaving,
        staying=staying,
        can_leave=len(machines) - leaving - staying if target.definition.yields else 0,
    )
