"""Tells a worker that exits after some jobs from one that cannot work. Only the second calls for a pause.

Many workers exit on purpose to get rid of leaked memory, and some do so with an error code: Laravel's is 12.
The queue shows that jobs were taken meanwhile, but not by whom.
"""

from __future__ import annotations

from collections.abc import Iterable

from vacnet.agent.local_target import LocalTarget
from vacnet.agent.own_machine import OwnMachine
from vacnet.decide.rollout import LASTING_SECONDS
from vacnet.decide.target_status import TargetReport
from vacnet.outcomes import Kind, means

WORK_SECONDS_MIN = 5.0
"""A worker that fails sooner is never restarted without a pause."""


def has_worked(
    machine: OwnMachine, local: LocalTarget, others: Iterable[TargetReport], taken_at: float, now: float
) -> bool:
    """Return whether a worker that has just failed ran jobs before. The last job was taken at `taken_at`."""
    started_at = machine.started_at
    if started_at is None or now < started_at + WORK_SECONDS_MIN:
        return False
    if taken_at < max(started_at, now - LASTING_SECONDS):
        return False
    if machine.proved_at is not None:
        return True
    workers = [one for one in local.unfinished() if one.is_serving]
    are_most_sound = 2 * sum(one.created_at < now - LASTING_SECONDS for one in workers) >= len(workers)
    has_sound_host = any(one.live and one.row.proven_running and not one.row.doubted for one in others)
    return not (are_most_sound or has_sound_host)  # which may have taken all of the jobs


def has_ended_well(local: LocalTarget, taken_at: float) -> bool:
    """Return whether the last worker here exited without an error, and may have taken jobs before."""
    if local.message_at is None or not means(local.message_code, Kind.OK):
        return False
    return taken_at >= local.message_at - local.target.fizzle_seconds
