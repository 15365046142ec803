"""Asks this host's workers to leave: those that the plan covers, old and faulty ones, and unwanted ones.

A busy one finishes its jobs first, but takes no others meanwhile. So idle ones go first, where it is known
which they are. `take_back.py` asks workers to leave for other targets.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence

import msgspec
from msgspec.structs import replace

from vacnet.agent.capacity import Capacity, ScheduledTarget
from vacnet.agent.constraints import CONSTRAINTS, StartCheck
from vacnet.agent.declining import DECLINED
from vacnet.agent.events import AskToLeave
from vacnet.agent.long_running.census import Group, census_of_host
from vacnet.agent.long_running.faulty import follow_cut_off, follow_replacements, next_faulty
from vacnet.agent.long_running.minimum import own_minimum
from vacnet.agent.long_running.own_part import choose, own_cut
from vacnet.agent.long_running.plan import Cut, Plan, Why, over_cap
from vacnet.agent.long_running.replacing import Replacing
from vacnet.agent.own_machine import OwnMachine
from vacnet.api.rules import Rule
from vacnet.config.libraries.recognise import explains_no_reports
from vacnet.decide import tickets
from vacnet.gossip.evidence_rows import Concern

NOT_NEEDED = "it is not needed"
OVER_CAP = "its target is above its limit"
OLD = "its time is nearly up"
OUTDATED = "it is outdated"
FAILED_TRIAL = "it has failed its trial"
EDITED = "its target's workers no longer stay"
NOT_WANTED = {
    Rule.SHARE_NONE: "its target has no share",
    Rule.HOLD_SPACE: "its target is held",
    Rule.HOLD_HERE: "its target is held",
    Rule.HEALTH_FAILED: "health_command fails",
    Rule.HEALTH_NOT_HERE: DECLINED,
}
CANNOT_CREATE = (
    Rule.ENGINE_AWAY,
    Rule.CVMFS_AWAY,
    Rule.CREDENTIALS_AWAY,
    Rule.QUEUE_AWAY,
    Rule.FILES_AWAY,
    Rule.FIT_NEVER,
)
LAST_PART = 0.1
"""A worker is asked when once to twice this part of its life is left, so that not all go together."""
LOTS = 1024
BUSY_SURPLUS_SECONDS = 600.0
"""A busy worker stays until it has been surplus for so long, and for `idle_seconds`."""
BUSY_OLD_SECONDS = 300.0
"""A worker that is busy at its built-in age is looked at again after once to twice this time, so that not all
leave in the same lull."""


class Leaving(msgspec.Struct):
    """One look at the workers of a target on this host."""

    target: ScheduledTarget
    capacity: Capacity
    now: float
    due: float = math.inf
    """When the next look is needed."""
    _is_moving: bool = False
    """Whether workers leave this host in reserve for the site's own hosts."""

    def review(self) -> list[AskToLeave]:
        """Ask workers to leave for the first reason that applies. The others need a new plan after that.

        Among equals the oldest are first, so one that hangs does not stay for ever. But while jobs wait,
        those are the nearest to the end of a slow boot.
        """
        target = self.target
        workers = [one for one in target.local.unfinished() if one.is_serving]
        self.due = follow_cut_off(target, self.now)
        follow_replacements(target)
        is_rolling_out = target.rollout.is_active or target.rollout.is_stopped
        if (workers or is_rolling_out) and (reason := self._why_none_stays()):
            target.rollout.note_none_stays()
            return [self._ask(one, reason) for one in workers]
        if not workers:
            target.watch.faulty_since = target.watch.surplus_since = math.inf
            return []
        if target.demand.waiting:
            workers.reverse()
        workers.sort(key=lambda one: one.activity.value)
        plan = self._plan()
        target.rollout.irreplaceable = plan.irreplaceable
        if not plan.retires_old:
            target.rollout.retirement_held_at = self.now
        may_all_go = target.space.replacement.is_active or target.space.overflow  # the plan keeps enough
        kept = set() if may_all_go else {one.uuid for one in own_minimum(target)}
        old = (one for one in workers if self._is_old(one, retires=plan.retires_old and one.uuid not in kept))
        return (
            list(self._over_host_cap(workers))
            or [self._ask(one, FAILED_TRIAL) for one in workers if self._is_dismissed(one)]
            or [self._ask(one, OLD) for one in old]
            or list(self._planned([one for one in workers if one.uuid not in kept], plan))
            or self._faulty(workers, plan)
            or [self._ask(one, OUTDATED) for one in Replacing(target, self.capacity, self.now).vacate(plan)]
        )

    def _why_none_stays(self) -> str:
        if reason := self.capacity.host.why_workers_leave:
            return reason
        if not self.target.definition.is_long_running:
            return EDITED
        check = StartCheck(self.target, self.capacity, self.now)
        return next((reason for rule, reason in NOT_WANTED.items() if CONSTRAINTS[rule](check)), "")

    def _plan(self) -> Plan:
        space = self.target.space
        slots_to_move = 0
        if space.overflow and not space.replacement.is_active:
            slots_to_move = space.overflow.take_slots_to_move(self.now)
        self._is_moving = slots_to_move > 0
        return space.plan(slots_to_move=slots_to_move, can_start=self._can_start_anywhere())

    def _can_start_anywhere(self) -> bool:
        """Return whether a new worker would run. Failures say nothing once no more workers are tried.

        A veto keeps only the last worker, because the others may have the memory or the disk that is short.
        """
        target = self.target
        local = self.target.local
        is_trying = target.demand.wanted or target.demand.spare_wanted or local.counts(self.now).row.unproven
        if is_trying and target.status.needs_probe:
            return False
        check = StartCheck(target, self.capacity, self.now)
        has_failed = is_trying and (
            local.back_off.count or local.not_made_seconds or local.self_check.failed_jobs.count
        )
        keeps_last = check.host.vetoes and target.status.workers <= 1
        if not (has_failed or keeps_last or any(CONSTRAINTS[rule](check) for rule in CANNOT_CREATE)):
            return True
        return any(one.live and not one.row.doubted for one in target.space.others())

    def _is_dismissed(self, worker: OwnMachine) -> bool:
        """A worker that has stopped the rollout may yet recover, so it stays unless it does harm."""
        own = self.target.rollout
        sums = self.target.space.replacement
        fault = own.judge.fault_of(worker)
        if own.is_outdated(worker) and own.judge.is_discredited(worker):
            return sums.outdated_serving > 1
        return bool(fault and sums.outdated_serving) and (fault is Concern.FAILED_JOBS or not sums.is_stopped)

    def _over_host_cap(self, workers: Sequence[OwnMachine]) -> Iterator[AskToLeave]:
        target = self.target
        now = self.now
        if 0 < (cap := target.definition.max_machines_per_factory) < len(workers):
            row = replace(target.local.row(now), rollout=target.rollout.row(target.local, now))
            census = census_of_host(row, is_rolling_out=target.rollout.is_active)
            for cut in over_cap(census, cap, target.space.replacement):
                yield from (self._ask(one, OVER_CAP) for one in choose(target, cut, workers, now))

    def _planned(self, workers: Sequence[OwnMachine], plan: Plan) -> Iterator[AskToLeave]:
        target = self.target
        if plan.leave and self.now < target.rollout.census_due:
            self.due = min(self.due, target.rollout.census_due)
            return
        surplus_since = target.watch.surplus_since
        target.watch.surplus_since = math.inf
        target.watch.awaits_idle = bool(plan.leave)
        for cut in plan.leave:
            for machine in self._covered(cut, workers, surplus_since):
                if cut.why is Why.OVER_CAP:
                    yield self._ask(machine, OVER_CAP)
                    continue
                if cut.group is Group.OUTDATED and not plan.has_shrunk:
                    target.rollout.at_start.note_replaced(machine)
                yield self._ask(machine, OUTDATED if cut.group is Group.OUTDATED else NOT_NEEDED)

    def _covered(self, cut: Cut, workers: Sequence[OwnMachine], surplus_since: float) -> list[OwnMachine]:
        """Return this host's part of a cut. Workers that are merely surplus leave when they are idle."""
        target = self.target
        now = self.now
        any_kind = list(choose(target, own_cut(target, cut), workers, now))
        is_replaced = cut.group is Group.OUTDATED and not target.space.replacement.is_stopped
        if cut.why is Why.OVER_CAP or is_replaced or self._is_moving:
            return any_kind
        free = (one for one in workers if one.activity.is_free)
        idle = list(choose(target, own_cut(target, cut, only_idle=True), free, now))
        if any_kind:
            target.watch.surplus_since = min(surplus_since, now)
        due = target.watch.surplus_since + max(BUSY_SURPLUS_SECONDS, target.definition.idle_seconds)
        if now < due:
            self.due = min(self.due, due)
        return idle or (any_kind if now >= due else [])

    def _faulty(self, workers: Sequence[OwnMachine], plan: Plan) -> list[AskToLeave]:
        machine, due = next_faulty(self.target, workers, plan, self.now)
        if machine is None or self.now < due:
            self.due = min(self.due, due)
            return []
        self.target.watch.replacements.record(machine, self.now)
        self.target.space.source.woken()
        return [self._ask(machine)]

    def _is_old(self, machine: OwnMachine, *, retires: bool) -> bool:
        """Return whether a worker is near a deadline. The built-in one kills nothing, so it can wait.

        It waits while the plan retires nobody, and for up to one more life while the worker is busy. Each
        time is spread by a lot that is drawn from the worker's UUID, so it is the same at every look.
        """
        chance = tickets.lot(machine.uuid) % LOTS / LOTS

        def shortly_before(deadline_at: float) -> float:
            return machine.created_at + (1 - LAST_PART * (1 + chance)) * (deadline_at - machine.created_at)

        old_at = shortly_before(machine.deadline_at)
        if machine.definition.outlives_deadline:
            age = machine.definition.max_wallclock_seconds
            delay = chance * LAST_PART * age  # those that had to wait do not all go together either
            old_at = max(old_at, self.target.rollout.retirement_held_at + delay) if retires else math.inf
            if self.now >= max(old_at, machine.stays_until) and not machine.activity.is_free:
                # It would take no other job until its longest one has ended.
                machine.stays_until = self.now + (1 + chance) * BUSY_OLD_SECONDS
            old_at = min(max(old_at, machine.stays_until), old_at + age)
        old_at = min(old_at, shortly_before(self.capacity.host.facts.deadline_at or math.inf))
        if self.now < old_at:
            self.due = min(self.due, old_at)
        return self.now >= old_at

    def _ask(self, machine: OwnMachine, reason: str = "") -> AskToLeave:
        """Ask a worker to leave. A fault overrules the `reason`, so that a worker that stays is lost."""
        fault = machine.activity.fault
        reason = str(fault or reason)
        machine.note_fault(fault, self.now)
        self.target.local.ask_to_leave(machine, self.now)
        self.target.space.mark_changed()
        self.due = self.now
        is_heard = machine.activity.has_reported or explains_no_reports(machine.definition)
        hangs = not is_heard and self.target.watch.is_readable
        return AskToLeave(machine.uuid, self.now, "", reason, by_signal=True, hangs_at_start=hangs)
