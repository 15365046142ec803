"""Whether a target's machines keep failing: before they find work, anywhere, or after it, here."""

from __future__ import annotations

import math
from collections.abc import Collection
from itertools import takewhile

from vacnet.agent.capacity import ScheduledTarget
from vacnet.api.conditions import FAILING_STREAK, FAILURES_IN_A_ROW
from vacnet.decide.backoff import WindowState
from vacnet.gossip.activity import End
from vacnet.outcomes import Kind, means

QUIET_FACTOR, QUIET_SECONDS = 2.0, 60.0
"""Failures are over once there was none for so much longer than any of those machines lived."""
_VERDICTS = (Kind.OK, Kind.NOWORK, Kind.ERROR)


def fails_everywhere(target: ScheduledTarget, ends: Collection[End]) -> bool:
    """Return whether the last back-offs in a row were all for errors."""
    status = target.status
    if (
        status.state not in {WindowState.BACK_OFF, WindowState.PROBING}
        or status.window.streak < FAILING_STREAK
    ):
        return False
    verdicts = sorted(
        (end for end in ends if any(means(end.code, kind) for kind in _VERDICTS)), key=lambda end: -end.at
    )
    failures = sum(1 for _ in takewhile(lambda end: means(end.code, Kind.ERROR), verdicts))
    return failures >= max(1, min(FAILING_STREAK, len(verdicts)))  # a factory that has just joined knows few


def backs_off_for_error(target: ScheduledTarget, ends: Collection[End]) -> bool:
    """Return whether a target is in back-off, and its last machine has failed."""
    last = max(ends, key=lambda end: end.at, default=None)
    return target.status.state is WindowState.BACK_OFF and last is not None and means(last.code, Kind.ERROR)


def last_proved_at(target: ScheduledTarget, ends: Collection[End]) -> float:
    """Return when a machine last proved work. Evidence is not enough: a pilot may spin, and then fail.

    Rows do not tell the two apart, so where evidence counts, other hosts show a proof only by a good end.
    """
    if not target.local.evidence.is_accepted:
        return target.status.proof_at or -math.inf
    return max([target.local.proved_at, *(end.at for end in ends if means(end.code, Kind.OK))])


def fails_after_work_here(target: ScheduledTarget, now: float) -> bool:
    """Return whether this host's machines all fail after they have found work.

    Failures end sooner than long jobs do, so they count only when they outnumber the machines that still run.
    """
    run = target.local.self_check.failed_jobs
    machines = target.local.unfinished()
    if run.count < max(FAILURES_IN_A_ROW, len(machines)) or (not machines and target.demand.is_empty):
        return False
    return now < run.last_at + QUIET_FACTOR * run.longest_seconds + QUIET_SECONDS
