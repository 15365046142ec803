"""What this factory tells the others about each target, and how soon."""

from __future__ import annotations

from msgspec.structs import replace

from vacnet.agent.capacity import ScheduledTarget
from vacnet.agent.scheduler import Scheduler
from vacnet.agent.versions import runs_version
from vacnet.decide.versions import NO_VERSION
from vacnet.gossip.rows import CAN_START_MAX, NO_CLAIM, RESERVATION, TargetRow

BACKLOG_PART = 1 / 8
"""Starts for counted jobs are announced at once, unless the jobs need this part of the space beyond what is
free. Then there are enough for all hosts, however late they hear of each other's starts."""


def row_of(scheduler: Scheduler, target: ScheduledTarget, now: float) -> TargetRow:
    """Return this factory's row of a target."""
    claim = target.claim
    reservation = target.reservation
    unclaimed = NO_CLAIM if reservation.kept_at is None else RESERVATION
    facts = scheduler.host.facts
    version = facts.versions.get(target.name, NO_VERSION).number
    local = target.local.row(now)
    target.work.has_run |= local.machines_running > 0
    return replace(
        target.watch.add_to(local, now),
        can_start=min(CAN_START_MAX, scheduler.capacity.can_start(target, now)) if target.is_candidate else 0,
        claim=unclaimed if claim.claimed_at is None else claim.ticket,
        claim_at=reservation.kept_at if claim.claimed_at is None else claim.claimed_at,
        processors_claimed=target.processors_claimed,
        processors_awaited=target.awaited.processors,
        use=scheduler.memory.use_of(target.name),
        rollout=target.rollout.row(target.local, now),
        version=version,
        runs_version=version > 0 and runs_version(target, scheduler.capacity),
        work=target.work.row(target.watch),
        wants_trial=target.name in facts.trials,
    )


def is_urgent(scheduler: Scheduler, target: ScheduledTarget, row: TargetRow) -> bool:
    """Return whether the others need a row at once, because it changes which machines fall to them."""
    status = target.space.status
    before = scheduler.table.me.targets.find(target.name)
    if before is None or not status.demand.is_dealt:
        return False
    if target.space.overflow and bool(before.can_start) != bool(row.can_start):
        return True
    room = scheduler.space_free + BACKLOG_PART * scheduler.space_processors
    has_backlog = status.demand.wanted * target.definition.min_processors > room
    is_answer = before.waiting_at != row.waiting_at and status.demand.wanted > 0 and bool(status.candidates)
    is_start = before.jobs_served != row.jobs_served and not has_backlog
    return is_answer or is_start or before.jobs_set_aside != row.jobs_set_aside


def without_offers(row: TargetRow) -> TargetRow:
    """Return a row that lets the others take this factory's turns, for when no new one can be made."""
    return replace(
        row, can_start=0, claim=NO_CLAIM, processors_claimed=0, processors_awaited=0, asks_last=True
    )
