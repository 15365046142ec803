"""Asks long-running workers to leave: those that are surplus, outdated, old, or not wanted on this host.

Nobody needs to know which of them is busy, because a busy one finishes its job first. `take_back.py` asks
workers to leave for other targets.
"""

from __future__ import annotations

import math
from collections.abc import Iterator

import msgspec

from vacnet.agent.capacity import Capacity, ScheduledTarget
from vacnet.agent.constraints import CONSTRAINTS, StartCheck
from vacnet.agent.events import AskToLeave
from vacnet.agent.long_running.replacing import Replacing
from vacnet.agent.own_machine import OwnMachine
from vacnet.agent.spares import jobs_stopped_first
from vacnet.api.rules import Rule
from vacnet.decide import tickets

NOT_NEEDED = "it is not needed"
DRAINED = "its host is drained"
OLD = "its time is nearly up"
OUTDATED = "it is outdated"
EDITED = "its target's workers no longer stay"
NOT_WANTED = {
    Rule.SHARE_NONE: "its target has no share",
    Rule.HOLD_SPACE: "its target is held",
    Rule.HOLD_HERE: "its target is held",
    Rule.HEALTH_FAILED: "health_command fails",
    Rule.HEALTH_NOT_HERE: "health_command says so",
}
LAST_PART = 0.1
"""A worker is asked when once to twice this part of its life is left, so that not all go together."""
LOTS = 1024


class Leaving(msgspec.Struct):
    """One look at the workers of a target on this host."""

    target: ScheduledTarget
    capacity: Capacity
    now: float
    due: float = math.inf
    """When the next look is needed."""

    def review(self) -> Iterator[AskToLeave]:
        """Ask the workers that should go.

        The oldest are first, so one that hangs does not stay for ever. But while jobs wait, those are the
        nearest to the end of a slow boot.
        """
        workers = [one for one in self.target.local.unfinished() if one.is_serving]
        if not workers:
            return
        for_all, surplus = self._why_none_stays(), self._own_surplus()
        for machine in reversed(workers) if self.target.demand.waiting else workers:
            old_at = self._old_at(machine)
            if for_all or self.now >= old_at or machine.jobs <= surplus:
                surplus -= machine.jobs
                yield self._ask(machine, for_all or (OLD if self.now >= old_at else NOT_NEEDED))
            else:
                self.due = min(self.due, old_at)
        if self.target.space.replacement.is_active and all(one.is_serving for one in workers):
            for machine in Replacing(self.target, self.capacity, self.now).leavers(workers, self._surplus()):
                yield self._ask(machine, OUTDATED if self.target.rollout.is_outdated(machine) else NOT_NEEDED)

    def _why_none_stays(self) -> str:
        if self.capacity.host.facts.draining:
            return DRAINED
        if not self.target.definition.is_long_running:
            return EDITED
        check = StartCheck(self.target, self.capacity, self.now)
        return next((reason for rule, reason in NOT_WANTED.items() if CONSTRAINTS[rule](check)), "")

    def _old_at(self, machine: OwnMachine) -> float:
        deadline_at = min(machine.deadline_at, self.capacity.host.facts.deadline_at or math.inf)
        left = LAST_PART * (1 + tickets.lot(machine.uuid) % LOTS / LOTS)
        return machine.created_at + (1 - left) * (deadline_at - machine.created_at)

    def _surplus(self) -> int:
        space = self.target.space
        return space.staying.surplus(space.status, keeps_spares=not space.overflow) if space.staying else 0

    def _own_surplus(self) -> int:
        space = self.target.space
        if space.replacement.is_active:
            return 0
        surplus = max(self._surplus(), space.overflow.take_slots_to_move(self.now) if space.overflow else 0)
        return surplus and surplus - jobs_stopped_first(self.target)

    def _ask(self, machine: OwnMachine, reason: str) -> AskToLeave:
        self.target.local.ask_to_leave(machine, self.now)
        self.target.space.mark_changed()
        return AskToLeave(machine.uuid, self.now, "", reason)
