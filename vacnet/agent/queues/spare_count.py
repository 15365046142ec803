"""How many machines of a target are spare across the space, and how many more it should have.

A machine is not marked as spare, because nobody knows which of the waiting workers will get the next job.
All machines without a job are counted, and those beyond the waiting jobs are the spare ones:

    spare = machines that will still take jobs - jobs that wait

So when a spare machine takes a job, the machine that was started for that job takes its place.
"""

from __future__ import annotations

import math

import msgspec
from msgspec.structs import replace

from vacnet.agent.long_running.census import census_of_space
from vacnet.agent.long_running.plan import Plan, may_vacate, slots_to_replace, surplus
from vacnet.config.model import Target
from vacnet.decide.backoff import WindowState
from vacnet.decide.demand import DemandKind
from vacnet.decide.rollout import Replacement
from vacnet.decide.target_status import TargetStatus
from vacnet.gossip.rows import TargetRow
from vacnet.outcomes import Kind, means


class SpareCount(msgspec.Struct):
    """What one factory knows of a target's spare machines."""

    paused_until: float = -math.inf
    """Machines that fail or leave at once would otherwise be replaced as fast as they end."""
    stuck_since: float = math.inf
    """Since when jobs have waited and none was taken; infinity if none waits."""
    retried: int = 0
    """1 while a job that was set aside counts as waiting, because no spare machine was there to try it."""
    _waiting: int = 0

    def read_row(self, target: Target, before: TargetRow, after: TargetRow) -> None:
        """Pause after a machine that has ended without a job."""
        if after.message_at is None or after.message_at == before.message_at:
            return
        if means(after.message_code, Kind.NOWORK):
            self.retried = 0
            self.paused_until = max(self.paused_until, after.message_at + target.backoff_seconds)
        elif means(after.message_code, Kind.ERROR) and after.jobs_unproven < before.jobs_unproven:
            self.retried = 0
            self.paused_until = max(self.paused_until, after.message_at + target.backoff_max_seconds)

    def note_no_answer(self, now: float) -> None:
        """Without a count, jobs may wait: idle machines then end after a while, as probes do."""
        self.stuck_since = min(self.stuck_since, now)

    def review_retry(self, status: TargetStatus, now: float) -> None:
        """Retry a job that was set aside, if there has been no room or share for a spare machine."""
        if not status.jobs_set_aside:
            self.retried = 0
        elif not status.jobs_unproven and now > self.paused_until + status.target.backoff_max_seconds:
            self.retried = 1

    def apply(
        self, status: TargetStatus, jobs_expected: int, replacement: Replacement, now: float, *, is_fit: bool
    ) -> TargetStatus:
        """Return the status with its spare machines; it must have the queue's answer already.

        A host that `is_fit` does not rely on those that are not. While jobs wait, their machines may only be
        slow, so it adds just one.
        """
        target = status.target
        counted = status.demand.waiting
        waiting = min(counted, max(0, counted - status.jobs_set_aside) + self.retried)
        if not waiting or waiting < self._waiting or self.stuck_since == math.inf:
            self.stuck_since = now if waiting else math.inf
        self.stuck_since = max(self.stuck_since, status.proof_at or -math.inf)
        self._waiting = waiting
        each = target.slots_each
        # Machines that have taken a job since the answer may have taken one that it did not count.
        spare = max(0, min(status.jobs_unproven, jobs_expected - waiting)) // each
        fails = status.needs_probe and not status.jobs_set_aside
        may_start = not (status.demand.wanted or fails or now < self.paused_until)
        successors = slots_to_replace(spare * each, target.spare_machines * each, each, replacement)
        missing = max(target.spare_machines - spare, math.ceil(successors / each))
        if is_fit and status.jobs_doubted:
            on_fit_hosts = (status.jobs_unproven - status.jobs_doubted) // each
            missing = max(missing, (1 if waiting else target.spare_machines) - on_fit_hosts)
        missing = max(0, missing) if may_start else 0
        state = WindowState.OPEN if counted and status.jobs_set_aside else status.state  # no probes
        return replace(status, state=state, demand=replace(status.demand, spare=spare, spare_wanted=missing))


def surplus_slots(status: TargetStatus, *, is_in_reserve: bool) -> int:
    """Return for how many jobs the space has idle machines beyond `spare_machines`; in reserve, any.

    While jobs wait, nobody knows which machines will take them.
    """
    if status.demand.waiting > status.jobs_set_aside:
        return 0
    kept = 0 if is_in_reserve else status.target.spare_machines
    return max(0, status.demand.spare - kept) * status.target.slots_each


def plan_rollout(status: TargetStatus, replacement: Replacement, *, is_in_reserve: bool) -> Plan:
    """Return which spare machines go during a rollout. They run no jobs, so they need no floor."""
    if not status.demand.has_count:
        return Plan()
    census = census_of_space(status, replacement)
    kept = census.slots - surplus_slots(status, is_in_reserve=is_in_reserve)
    vacate = may_vacate(census, 0, status.target.slots_each, replacement)
    return Plan(leave=surplus(census, kept, replacement), vacate=vacate)


def with_spares_as_demand(status: TargetStatus, allowed: int) -> TargetStatus:
    """Return the status as if jobs waited for the missing spare machines, to start them in the same way."""
    if not (machines := min(status.demand.spare_wanted, allowed)):
        return status
    jobs = machines * status.target.slots_each
    demand = replace(status.demand, kind=DemandKind.SPARE, unserved=jobs, wanted=machines)
    return replace(status, state=WindowState.OPEN, demand=demand)
