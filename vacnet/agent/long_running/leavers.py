"""Follows this host's faulty workers that were asked to leave, and are still there.

The fault may show only after the request: a worker that hangs while its queue is empty is sent away as idle.
Its grace then begins anew. After its grace, such a worker is lost (`lost.py`), so that another can take its
place. It may hold a job, so it is not killed. The exception is one that fails the admin's own health check,
if it is known to be idle, or if it is a program that must run only once.
"""

from __future__ import annotations

import math

from vacnet.agent.capacity import ScheduledTarget
from vacnet.agent.events import StopMachine
from vacnet.agent.own_machine import OwnMachine
from vacnet.agent.workers.faults import Fault

STAYS_UNHEALTHY = "worker_health_command fails, and it has not exited when asked"


def review_leavers(target: ScheduledTarget, now: float) -> tuple[list[StopMachine], float]:
    """Write off or stop the workers whose grace is over; return the stops, and when to look again."""
    stops = []
    due = math.inf
    for worker in target.local.unfinished():
        if worker.leave_by is not None and worker.fault is None and worker.activity.fault:
            worker.note_fault(worker.activity.fault, now)
        if worker.fault is None or worker.is_stopped:
            continue
        if now < worker.grace_ends_at:
            due = min(due, worker.grace_ends_at)
        elif _may_be_killed(worker, target):
            worker.is_stopped = True
            stops.append(StopMachine(worker.uuid, STAYS_UNHEALTHY))
        elif not worker.is_lost:
            target.local.write_off(worker)
            target.space.mark_changed()
            due = now
    return stops, due


def _may_be_killed(worker: OwnMachine, target: ScheduledTarget) -> bool:
    definition = target.definition
    runs_only_once = definition.max_machines_running == 1 and not definition.has_count
    return worker.fault is Fault.UNHEALTHY and (runs_only_once or worker.activity.reports_no_job)
