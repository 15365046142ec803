"""Outdated machines, and which factories can replace theirs."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from vacnet.agent.capacity import ScheduledTarget
from vacnet.agent.own_machine import OwnMachine
from vacnet.api.concerns import MORE_JOBS
from vacnet.api.space import RolloutState
from vacnet.gossip.evidence_rows import Concern
from vacnet.gossip.liveness import Liveness
from vacnet.gossip.rows import Rollout
from vacnet.gossip.table import Member, Table

FIRST_RELEASE = (0, 29)
"""Older releases neither replace machines nor follow a restart."""


def is_outdated(machine: OwnMachine, target: ScheduledTarget) -> bool:
    """Return whether a machine runs something else than its target, whether it gets replaced or not."""
    revisions = {machine.definition.revision, target.definition.revision}
    return len(revisions) > 1 and all(revisions)


def rollout_rows(target: ScheduledTarget, now: float) -> list[Rollout]:
    """Return this factory's row, and those of the live factories that are replacing machines."""
    others = (report.row.rollout for report in target.space.totals.rollouts.values())
    return [target.rollout.row(target.local, now), *others]


def rollout_of(target: ScheduledTarget, now: float) -> RolloutState | None:
    """Return how far the space is with replacing a target's machines; None if there is nothing to replace."""
    rows = rollout_rows(target, now)
    outdated = sum(row.outdated for row in rows)
    on_trial = sum(row.on_trial for row in rows)
    is_stopped = any(row.stopped for row in rows)
    if not (outdated or on_trial or is_stopped or any(row.awaits_jobs for row in rows)):
        return None
    return RolloutState(
        outdated=outdated,
        on_trial=on_trial,
        is_stopped=is_stopped,
        lacks_room=target.rollout.vacancies.is_stalled(now),
        fault=max(row.fault for row in rows).word if is_stopped else "",
        waits_for=waits_for(rows),
    )


def waits_for(rows: Collection[Rollout]) -> str:
    """Return the word for what holds up a rollout. More jobs do so only when nothing is left to replace."""
    if concern := max((row.waits_for for row in rows), default=Concern.NONE):
        return concern.word
    is_replacing = any(row.outdated for row in rows)
    return MORE_JOBS if any(row.awaits_jobs for row in rows) and not is_replacing else ""


def is_too_old(member: Member) -> bool:
    numbers = member.row.software_version.split(".")[:2]
    return all(map(str.isdecimal, numbers)) and tuple(map(int, numbers)) < FIRST_RELEASE


def out_of_reach(table: Table, now: float) -> tuple[list[Member], list[Member]]:
    """Return the live factories that are too old to replace machines, and those that are not live."""
    others = [member for member in table.counted(now) if not member.itself]
    live = {member.name for member in others if member.liveness(now) is Liveness.LIVE}
    too_old = [member for member in others if member.name in live and is_too_old(member)]
    return too_old, [member for member in others if member.name not in live]


def names_of(members: Iterable[Member], target: str = "") -> tuple[str, ...]:
    """Return the sorted names of factories; with `target`, only of those that offer it."""
    offers = (one for one in members if not target or ((row := one.targets.get(target)) and not row.gone))
    return tuple(sorted(member.name for member in offers))
