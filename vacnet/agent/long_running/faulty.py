"""Chooses the faulty worker that this host replaces, if it is this host's turn.

The cause may be outside the workers, so the space replaces one at a time (`workers/replacements.py`). The
turn goes to the host that has waited longest since its last one, which all hosts can tell from the rows.
"""

from __future__ import annotations

import math
from collections.abc import Sequence

from vacnet.agent.capacity import ScheduledTarget
from vacnet.agent.long_running.plan import Plan
from vacnet.agent.own_machine import OwnMachine
from vacnet.agent.queues.asking import RETRY_SECONDS
from vacnet.agent.workers.activity import ANNOUNCE_SECONDS
from vacnet.decide import tickets
from vacnet.gossip.rows import Asking

CHECK_SECONDS = 15.0
"""A host that has had workers for so long, and cannot read their reports, polls their queue itself."""
CUT_OFF_SECONDS = 45.0
"""For so long jobs may wait while only other hosts reach the queue."""


def follow_cut_off(target: ScheduledTarget, now: float) -> float:
    """Mark the workers of a host that cannot reach their queue as faulty; return when to look again."""
    queue = target.local.queue
    workers = [one for one in target.local.unfinished() if one.definition.is_long_running]
    waiting_since = target.space.backlog.since if workers and target.demand.waiting else math.inf
    check_at = _check_at(target, workers)
    if now >= check_at:
        queue.ask_out_of_turn(now)
    due = max(queue.cut_off_since, waiting_since) + CUT_OFF_SECONDS
    for worker in workers:
        if worker.activity.is_cut_off != (now >= due):
            worker.activity.is_cut_off = now >= due
            target.local.invalidate_counts()
            target.space.mark_changed()
    return min((at for at in (check_at, due) if at > now), default=math.inf)


def _check_at(target: ScheduledTarget, workers: Sequence[OwnMachine]) -> float:
    """Return when to poll out of turn: if workers here are not heard, or may soon replace another host's."""
    queue = target.local.queue
    if not queue.shares_way or queue.failures or (workers and target.watch.is_readable):
        return math.inf
    due = queue.asked_at + RETRY_SECONDS
    if workers:
        return max(due, min(one.created_at for one in workers) + CHECK_SECONDS)
    rows = (one.row for one in target.space.others() if one.live) if target.demand.waiting else ()
    return due if any(row.machines_running and row.asking is Asking.FAILED for row in rows) else math.inf


def follow_replacements(target: ScheduledTarget) -> None:
    """Read what other hosts have replaced. Jobs that were set aside then get another try."""
    others = [one.row for one in target.space.others() if one.live and one.row.replaced]
    if target.watch.replacements.follow(target.local.unfinished(), others):
        target.space.source.woken()


def next_faulty(
    target: ScheduledTarget, workers: Sequence[OwnMachine], plan: Plan, now: float
) -> tuple[OwnMachine | None, float]:
    """Return the next worker to replace, and when; never while another host has an earlier turn."""
    watch = target.watch
    faulty = [
        one
        for one in workers
        if one.activity.is_faulty
        and target.rollout.group_of(one, now) not in plan.irreplaceable
        and not target.rollout.judge.is_suspected(one)
    ]
    watch.faulty_since = min(watch.faulty_since, now) if faulty else math.inf
    if not faulty or _is_behind(target, now):
        return None, math.inf
    first = min(faulty, key=lambda one: (one.activity.is_busy, one.created_at))
    return first, max(watch.faulty_since + ANNOUNCE_SECONDS, watch.replacements.next_at)


def _is_behind(target: ScheduledTarget, now: float) -> bool:
    """Return whether another host has a faulty worker, and has waited longer for its turn."""

    def place(factory: str, replaced_at: float | None) -> tuple[float, int]:
        return -math.inf if replaced_at is None else replaced_at, tickets.lot(factory)

    own = place(target.claim.factory, target.watch.replacements.row(now)[1])
    others = (one for one in target.space.others() if one.live and one.row.workers and one.row.workers.faulty)
    return any(place(one.factory, one.row.replaced_at) < own for one in others)
