"""Starts the spare machines of a target, and stops those that are not needed.

The workers of such a target wait for a job without a limit of their own, so the factory has to end them.
`queues/spare_count.py` counts them, and `take_back.py` stops them when another target needs their room.
"""

from __future__ import annotations

import math
from collections.abc import Iterator

import msgspec

from vacnet.agent.capacity import Capacity, ScheduledTarget
from vacnet.agent.constraints import CONSTRAINTS, StartCheck
from vacnet.agent.events import StopMachine
from vacnet.agent.long_running.own_part import choose, own_cut, rows_ahead
from vacnet.agent.long_running.replacing import Replacing
from vacnet.agent.own_machine import OwnMachine
from vacnet.agent.queues.set_aside import has_found_work
from vacnet.agent.queues.spare_count import surplus_slots
from vacnet.agent.room.standing import ROUNDING
from vacnet.api.rules import Rule
from vacnet.config.model import Target
from vacnet.decide import placement, tickets
from vacnet.decide.shares import deficit
from vacnet.outcomes import FOUND_NO_WORK, SPARE_NOT_NEEDED

SURPLUS_SECONDS = 60.0
"""How long there may be more spare machines than wanted: the next job often comes before that."""
WAIT_PART = 0.1
"""A machine may wait for this part of its life, or as long as `min_wallclock_seconds` remain."""
HANDOVER_SECONDS = 120.0
"""A machine that is replaced stays for at most so long beside its successor, which has to boot."""
LOOK_SECONDS = 5.0
"""How often to look for room while spare machines are missing: no row of their target announces it."""
NOT_WANTED = (Rule.SHARE_NONE, Rule.HOLD_SPACE, Rule.HOLD_HERE, Rule.HEALTH_FAILED, Rule.HEALTH_NOT_HERE)
"""The admin wants no job begun here. On other unfit hosts, machines stay until they are replaced."""


def idle_machines(target: ScheduledTarget) -> list[OwnMachine]:
    """Return this host's machines that wait for a job until they are stopped, the youngest first."""
    idle = (one for one in target.local.unfinished() if one.is_idle and one.running and one.leave_by is None)
    return sorted(idle, key=lambda one: -one.created_at)


def startable(target: ScheduledTarget, space_processors: int) -> int:
    """Return how many machines a target would start now for its work, if it had room."""
    if not target.may_have_work:
        return 0
    status = target.space.status
    allowed = placement.startable(status, space_processors, target.claim.factory)
    return min(allowed, placement.allowed_by_limits(status), tickets.jobs_left(status, status.claims))


def replace_machine(target: ScheduledTarget, machine: OwnMachine, now: float) -> None:
    """Let another machine start in place of an idle one, which stays while its successor boots."""
    target.local.give_up(machine)
    target.space.mark_changed()
    machine.replaced_at = min(machine.replaced_at, now)


def edit(target: ScheduledTarget, definition: Target, now: float) -> None:
    """Give a target its definition. After an edit, idle machines go, unless `replacing` sees to them."""
    before = target.local.digest
    local = target.local
    local.define(definition)
    if target.rollout.follow_revision(local) or local.digest != before:
        target.space.edited(now)
        for machine in [one for one in local.unfinished() if one.is_idle and local.digest != before]:
            if not (definition.spare_machines and definition.revision != machine.definition.revision):
                replace_machine(target, machine, now)


def stop(target: ScheduledTarget, machine: OwnMachine, reason: str, now: float) -> StopMachine:
    """Stop an idle machine. One that has missed jobs keeps them, so that the next answer can judge it."""
    if reason != FOUND_NO_WORK:
        target.local.give_up(machine)
    target.local.ask_to_leave(machine, now + target.definition.grace_seconds)
    target.space.mark_changed()
    return StopMachine(machine.uuid, reason)


class Spares(msgspec.Struct):
    """One look at the spare machines of a host."""

    capacity: Capacity
    space_processors: int
    space_free: int
    space_capacity: float
    now: float
    due: float = math.inf
    """When the next look is needed."""

    # --- starting ---------------------------------------------------------------------------------------

    def allowed(self, target: ScheduledTarget) -> int:
        """Return how many more spare machines the space has room and share for; 0 if none can start here.

        A spare machine does no work yet, so it comes after all that does: it gets only the processors that
        would still be free if every other target started all that it may, and none beside kept room.
        """
        status = target.space.status
        definition = target.definition
        if (
            not status.demand.spare_wanted
            or StartCheck(target, self.capacity, self.now).first_unmet() is not None
        ):
            return 0
        self._has_passed(self.now + LOOK_SECONDS)
        if any(one.processors_kept for one in self.capacity.targets.values() if one is not target):
            return 0
        size = (
            definition.min_processors
            if definition.jobs_per_processor
            else self.capacity.machine_size(target, self.now)
        )
        others = [one for one in self.capacity.targets.values() if one is not target and one.may_have_work]
        needed = sum(map(self._processors_needed, others))
        room = max(0, self.space_free + target.claim.processors - needed) // size
        in_share = self._share(target, others, size)
        target.is_at_share = in_share <= 0
        return max(0, min(status.demand.spare_wanted, room, in_share))

    def _processors_needed(self, target: ScheduledTarget) -> int:
        """Return what to leave free for a target that has work, and fits somewhere."""
        fits = (
            target.space.status.candidates
            or StartCheck(target, self.capacity, self.now).first_unmet() is None
        )
        return startable(target, self.space_processors) * target.definition.min_processors if fits else 0

    def _share(self, target: ScheduledTarget, with_work: list[ScheduledTarget], size: int) -> int:
        """Return how many more fit into its share. Busy machines may also use what other targets leave.

        So there are two limits. The spare machines alone must fit into its share among all targets (`own`),
        and all its machines into its share among the targets that have work now (`left`).
        """
        work = size * self.capacity.host.settings.weight
        shares = sum(one.definition.target_share for one in self.capacity.targets.values() if one.has_share)
        own = self.space_capacity * target.definition.target_share / shares
        left = deficit(target.name, [one.contender() for one in (target, *with_work)], self.space_capacity)
        spare = float(target.demand.spare)
        status = target.space.status
        if target.space.replacement.is_active and status.workers:  # outdated ones may have another size
            spare *= status.worker_processors / status.workers / size
        return math.floor(min(own / work - spare, left / work) + ROUNDING)

    # --- stopping ---------------------------------------------------------------------------------------

    def review(self, target: ScheduledTarget) -> Iterator[StopMachine]:
        """Stop this host's idle machines of a target that are not needed.

        Those that are unwanted here, replaced or unable to take jobs go at once. A mere surplus must last
        for `SURPLUS_SECONDS`. During a rollout, its plan says which machines go instead.
        """
        if not (idle := idle_machines(target)):
            target.surplus_since = math.inf
            return
        is_wanted = self._is_wanted_here(target)
        for machine in idle:
            if not is_wanted or self._is_replaced(target, machine):
                yield stop(target, machine, SPARE_NOT_NEEDED, self.now)
            elif self._has_missed_jobs(target, machine):
                yield stop(target, machine, FOUND_NO_WORK, self.now)
        is_replacing = target.space.replacement.is_active
        if is_replacing and all(one.leave_by is None for one in idle):
            for machine in self._leavers_of_rollout(target, idle):
                yield stop(target, machine, SPARE_NOT_NEEDED, self.now)
        surplus = 0 if is_replacing else _own_surplus(target)
        target.surplus_since = min(target.surplus_since, self.now) if surplus else math.inf
        if self._has_passed(target.surplus_since + SURPLUS_SECONDS):
            target.surplus_since = math.inf
            for machine in [one for one in idle if one.leave_by is None and one.jobs][:surplus]:
                yield stop(target, machine, SPARE_NOT_NEEDED, self.now)

    def _leavers_of_rollout(self, target: ScheduledTarget, idle: list[OwnMachine]) -> list[OwnMachine]:
        plan = target.space.plan()
        surplus = [one for cut in plan.leave for one in choose(target, own_cut(target, cut), idle, self.now)]
        return surplus or Replacing(target, self.capacity, self.now).vacate(plan)

    def _is_wanted_here(self, target: ScheduledTarget) -> bool:
        """Return False if this host should begin no job of the target, or keeps room for a larger machine."""
        check = StartCheck(target, self.capacity, self.now)
        if check.host.why_workers_leave or any(CONSTRAINTS[rule](check) for rule in NOT_WANTED):
            return False
        has_time = placement.has_time(target.definition, self.capacity.whole(), self.now)
        return not target.demand.spare or (has_time and not self._keeps_room(target))

    def _keeps_room(self, target: ScheduledTarget) -> bool:
        return any(one.reservation.processors for one in self.capacity.targets.values() if one is not target)

    def _is_replaced(self, target: ScheduledTarget, machine: OwnMachine) -> bool:
        """Cease to count on a machine whose time gets too short for a job; return whether it should go.

        It ceases to count one handover before its wait is over. That starts a successor, and the old machine
        can still take a job while the new one boots.
        """
        life = machine.deadline_at - machine.created_at
        may_wait = max(life - target.definition.min_wallclock_seconds, WAIT_PART * life)
        handover = min(HANDOVER_SECONDS, may_wait / 4)
        is_old = machine.replaced_at == math.inf and self._has_passed(
            machine.created_at + may_wait - handover
        )
        if is_old and target.demand.spare:  # else it is for a job that waits, and may still be booting
            replace_machine(target, machine, self.now)
        return self._has_passed(machine.replaced_at + handover)

    def _has_missed_jobs(self, target: ScheduledTarget, machine: OwnMachine) -> bool:
        """Return whether jobs have waited beside a machine for longer than it may need to take one."""
        if not machine.jobs:
            return False
        status = target.space.status
        since = max(machine.created_at, target.space.source.stuck_since)
        if not self._has_passed(since + self._patience(target)):
            return False
        if status.demand.is_known and has_found_work(status, status.answer.asked_at):
            return self._has_passed(self.now + LOOK_SECONDS)  # the jobs of that count may all be taken
        return True

    def _patience(self, target: ScheduledTarget) -> float:
        """Return how long a machine may take to boot and get a job that waits."""
        return float(target.definition.find_work_seconds or target.definition.fizzle_seconds)

    def _has_passed(self, at: float) -> bool:
        if self.now < at:
            self.due = min(self.due, at)
        return self.now >= at


def _own_surplus(target: ScheduledTarget) -> int:
    """Return how many of the idle machines beyond `spare_machines` are this host's to stop."""
    slots = surplus_slots(target.space.status, is_in_reserve=target.space.overflow is not None)
    if not slots:
        return 0
    each = target.definition.slots_each
    ahead = sum(row.jobs_unproven for row in rows_ahead(target))
    return max(0, slots // each - ahead // each)
