"""Whether a target's machines keep failing, judged by their last ends in the space."""

from __future__ import annotations

from collections.abc import Collection
from itertools import takewhile

from vacnet.agent.capacity import ScheduledTarget
from vacnet.api.conditions import FAILING_STREAK, FAILURES_IN_A_ROW
from vacnet.decide.backoff import WindowState
from vacnet.gossip.activity import SAME_SECONDS, End
from vacnet.outcomes import Kind, means

RECENT_SECONDS = 60.0
"""Failures that caused no back-off count until so long after the last."""


def is_failing(target: ScheduledTarget, ends: Collection[End], now: float) -> bool:
    """Return whether a target's machines fail wherever they are tried."""
    status, failures = target.status, _last_failures(ends)
    is_paused = status.state in {WindowState.BACK_OFF, WindowState.PROBING}
    if is_paused and status.window.streak >= FAILING_STREAK:
        # A factory that has just joined knows only the last end on each host.
        return bool(failures) and len(failures) >= min(FAILING_STREAK, len(_verdicts(ends)))
    hosts = {end.factory for end in failures_without_back_off(target, ends, now)}
    others = (one for one in target.space.totals.reports.values() if one.factory not in hosts)
    return len(hosts) > 1 or (bool(hosts) and not any(one.row.proven_running for one in others))


def failures_without_back_off(target: ScheduledTarget, ends: Collection[End], now: float) -> list[End]:
    """Return the last ends if all are failures that opened no window, as after `job_started`; else none."""
    window = target.status.window
    failures = [
        end for end in _last_failures(ends) if not window.number or end.at > window.opened_at + SAME_SECONDS
    ]
    return failures if len(failures) >= FAILURES_IN_A_ROW and now < failures[0].at + RECENT_SECONDS else []


def _verdicts(ends: Collection[End]) -> list[End]:
    """Return the ends that say how a machine did, the newest first."""
    judged = (
        end for end in ends if any(means(end.code, kind) for kind in (Kind.OK, Kind.NOWORK, Kind.ERROR))
    )
    return sorted(judged, key=lambda end: -end.at)


def _last_failures(ends: Collection[End]) -> list[End]:
    return list(takewhile(lambda end: means(end.code, Kind.ERROR), _verdicts(ends)))
