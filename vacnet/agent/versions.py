"""What follows if another host has a newer version of a target, or if somebody waits for a version to run.

A host that is *behind* keeps working, but its workers say nothing about the new version. Only if it has
missed a push does it start none. `docs/development/decisions/versions.md` has the rules.
"""

from __future__ import annotations

import math
from collections.abc import Iterable
from functools import cache, partial
from typing import TYPE_CHECKING

from vacnet.agent.demand_source import Situation
from vacnet.decide import placement
from vacnet.decide.host_order import Fitness
from vacnet.decide.rollout import Replacement
from vacnet.decide.versions import DELIVERY_SECONDS, NO_VERSION, MissedPush, Version, has_missed

if TYPE_CHECKING:
    from vacnet.agent.capacity import Capacity, ScheduledTarget
    from vacnet.agent.host_facts import HostFacts
    from vacnet.agent.members import CountedMembers
    from vacnet.agent.readiness import Host

LEAVER_SECONDS = 30.0
"""Jobs wait so long for the successor of a worker that is still finishing its job. Then an old one starts."""


def review_versions(
    targets: Iterable[ScheduledTarget], host: Host, members: CountedMembers, now: float
) -> None:
    """Note for which targets this host is behind, and which of them wait for a push that it has missed."""
    find_missed = cache(partial(missed_push, host, members))  # there may be thousands of hosts
    awaits_delivery = _has_just_returned(host, now) and is_delivery_due(find_missed(), host, now)
    for target in targets:
        own = target.rollout
        version = host.facts.versions.get(target.name)
        includes = max((version or NO_VERSION).includes, 2 * host.facts.same_as_push)
        own.is_behind = target.space.totals.maxima.version > includes
        own.stands_by = own.is_behind and not (
            own.vacancies or any(map(own.is_outdated, target.local.unfinished()))
        )
        is_waiting = own.stands_by and _jobs_wait_for_leaver(target)
        target.leaver_awaited_since = min(target.leaver_awaited_since, now) if is_waiting else math.inf
        is_outdated = own.is_behind and find_missed() and _runs_elsewhere(target, includes)
        if is_outdated or (awaits_delivery and version):
            target.missed_push = find_missed()
        elif not (version and _is_being_read(target.missed_push, version, host)):
            target.missed_push = None


def is_delivery_due(missed: MissedPush | None, host: Host, now: float) -> bool:
    """Return whether this host has just returned, and another is about to bring it a push."""
    return missed is not None and missed.is_delivered and _has_just_returned(host, now)


def _has_just_returned(host: Host, now: float) -> bool:
    return now < host.returned_at + DELIVERY_SECONDS


def _is_being_read(missed: MissedPush | None, version: Version, host: Host) -> bool:
    """Return whether a push that was missed has arrived, but the target may still be the old one."""
    own = host.facts.shared
    return missed is not None and own is not None and version.push_read < missed.generation <= own.generation


def _jobs_wait_for_leaver(target: ScheduledTarget) -> bool:
    sums = target.space.replacement
    return target.demand.waiting > 0 and sums.outdated > sums.outdated_serving


def missed_push(host: Host, members: CountedMembers) -> MissedPush | None:
    """Return the newest push that was addressed to this host, and whose files it lacks."""
    if (own := host.facts.shared) is None:
        return None
    generation = max(own.generation, host.facts.same_as_push)
    rows = (one.member.row for one in members.by_name.values() if one.live)
    missed = (
        MissedPush(row.shared.generation, row.name, row.shared.delivers)
        for row in rows
        if row.shared and has_missed(host.settings.factory, generation, row.shared)
    )
    return min(missed, key=lambda one: (-one.generation, not one.is_delivered, one.factory), default=None)


def _runs_elsewhere(target: ScheduledTarget, includes: int) -> bool:
    """Return whether a live host can run a newer version, and its rollout has not stopped."""
    rows = (one.row for one in target.space.others() if one.live)
    is_offered = any(row.version > includes and row.runs_version for row in rows)
    return is_offered and not target.space.replacement.is_stopped


def runs_version(target: ScheduledTarget, capacity: Capacity) -> bool:
    """Return whether this host can run its version of a target, at the latest when it has room."""
    local = target.local
    crashes = local.failed_last() and not target.rollout.verdicts.has_run
    is_fit = local.fitness is not Fitness.UNFIT and not crashes
    return is_fit and placement.fits(target.definition, capacity.whole()) > 0


def leaves_successors_to_others(target: ScheduledTarget, now: float) -> bool:
    """Return whether this host is behind, and all that is missing are workers of the new version.

    An old worker that started here would take the place of a new one, so this host starts only what jobs
    need. That is the plan as if there were no rollout, less the slots that were vacated for successors. Those
    cease to count once jobs have waited for `LEAVER_SECONDS`, because the leaving worker may be in a long
    job.
    """
    space = target.space
    sums = target.space.replacement
    if not (target.rollout.stands_by and sums.is_active) or sums.is_stopped:
        return False
    if not target.definition.is_long_running:
        return not target.demand.waiting
    is_room_late = now >= target.leaver_awaited_since + LEAVER_SECONDS
    missing = space.source.plan(space.status, Replacement(), Situation()).slots_missing
    return missing <= (0 if is_room_late else sums.slots_vacated)


def has_run(target: ScheduledTarget) -> bool:
    """Return whether a worker of the newest version has passed on a live host."""
    own = target.rollout
    others = (one.row.rollout.has_run for one in target.space.others() if one.live)
    return bool(own.verdicts.has_run and not own.is_behind) or any(others)


def review_trial(target: ScheduledTarget, facts: HostFacts) -> bool:
    """Return whether a `--wait` on any host needs a worker of the newest version, even without jobs."""
    is_ordered = target.name in facts.trials or target.space.totals.maxima.wants_trial
    is_awaited = is_ordered and target.definition.is_long_running and not has_run(target)
    target.rollout.set_awaited(is_awaited=is_awaited)
    return is_awaited
