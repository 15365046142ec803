"""What is known about a target's queue."""

from __future__ import annotations

import math
from collections.abc import Collection

from vacnet.agent.capacity import ScheduledTarget
from vacnet.agent.long_running.demand import counts_all_running
from vacnet.agent.queues.asking import QueueWatch
from vacnet.api.why import QueueFacts
from vacnet.decide.rule_version import Rules
from vacnet.decide.target_status import NEVER, TargetReport, TargetStatus
from vacnet.decide.tickets import claimed_machines
from vacnet.gossip.rows import Asking
from vacnet.view.long_running import long_running_of


def queue_of(target: ScheduledTarget, rules: Rules, now: float) -> QueueFacts | None:
    """Return what is known about a target's queue; None if it has no count, or is no longer defined."""
    status = target.status
    reports = target.space.totals.reports.values()
    if not (target.offered and target.definition.has_count):
        return None
    at = status.answer.at
    workers = long_running_of(target)
    definition = target.definition
    unserved = 0 if status.demand.is_for_spares else status.demand.unserved
    failing = (one.factory for one in reports if one.live and one.row.asking is Asking.FAILED)
    return QueueFacts(
        is_used=rules.knows_workers or target.definition.is_long_running,
        is_expected=not status.demand.is_known and now < target.local.queue.expires_at(status),
        waiting=jobs_waiting(status),
        asked_by=next((one.factory for one in reports if one.row.waiting_at == at), ""),
        asked_ago=None if at == NEVER else max(0.0, now - at),
        claimed=claimed_machines(status.target, status.claims),
        fails_on=tuple(sorted(failing)),
        is_held=target.local.queue.is_held,
        set_aside=min(workers.need.set_aside if workers else status.jobs_set_aside, status.demand.waiting),
        unserved=unserved if status.demand.is_dealt else None,
        spare=status.demand.spare,
        spare_machines=target.definition.spare_machines,
        is_at_share=target.is_at_share and status.demand.spare_wanted > 0,
        is_command=bool(target.definition.work_command),
        running=status.answer.running
        if workers and status.demand.has_count and counts_all_running(status)
        else None,
        slots=status.jobs_unproven if workers else None,
        idle_seconds=max(definition.idle_seconds, round(workers.keep.seconds(definition))) if workers else 0,
        names=definition.queue.name if definition.queue else (),
        min_machines_running=definition.min_machines_running,
    )


def jobs_waiting(status: TargetStatus) -> int | None:
    """Return the queue's count; None if it is not known."""
    return status.demand.waiting if status.demand.has_count else None


def waiting_seconds(target: ScheduledTarget, now: float) -> float | None:
    """Return how long a target's queue has not been empty; None if it is, or if that is not known."""
    since = target.space.backlog.since
    return max(0.0, now - since) if target.demand.waiting and math.isfinite(since) else None


def as_observed(status: TargetStatus, reports: Collection[TargetReport], rules: Rules) -> TargetStatus:
    """Return the status with what the queue says, for an observer.

    It does not know `work_seconds`, so the newest answer counts as long as a live factory can ask.
    """
    can_ask = any(one.live and one.row.asking is Asking.ABLE for one in reports)
    if not rules.knows_workers or not can_ask or status.answer.at == NEVER:
        return status
    return QueueWatch().apply_version_3(status)
