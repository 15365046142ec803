"""Decides from what the hosts have found whether a push leaves a changed target that none can start."""

from __future__ import annotations

from collections.abc import Iterator

import msgspec

from vacnet.config.text import clean
from vacnet.problems import Problem
from vacnet.site.push.destination import Destination
from vacnet.site.push.far.messages import CANNOT_START, TargetStart
from vacnet.site.push.plan import Goal, Plan

FINDINGS_MAX = 40
"""How many lines are shown for one host."""
TOO_LARGE = "target.too-large"


class StartRule(msgspec.Struct, frozen=True, kw_only=True):
    """When a push is refused."""

    allows_unstartable: bool = False
    names_hosts: bool = False
    """Whether the push is only for some hosts."""

    def refusals(self, plan: Plan) -> dict[Destination, Problem]:
        """Return why each host could not start the targets that none could; nothing if the push may go on."""
        checked = [host for host in plan.due if host.error is None]
        if self.allows_unstartable or not _is_new(plan) or any(host.starts.unchecked for host in checked):
            return {}
        is_whole_site = not self.names_hosts and len(checked) > len(plan.others)
        by_target: dict[str, list[TargetStart]] = {}
        for start in (start for host in checked for start in host.starts.targets):
            by_target.setdefault(start.target, []).append(start)
        refused = {
            name
            for name, starts in by_target.items()
            if all(one.obstacles for one in starts)
            and (is_whole_site or not all(one.is_unsuited for one in starts))
        }
        reasons = {
            host: [line for one in host.starts.targets if one.target in refused for line in _obstacles(one)]
            for host in checked
        }
        return {
            host: Problem(CANNOT_START, "; ".join(lines[:FINDINGS_MAX]))
            for host, lines in reasons.items()
            if lines
        }


def is_checked(plan: Plan) -> bool:
    """Return whether the hosts look for obstacles. A rollback must not even wait for a registry."""
    is_first = len(plan.history.versions) == 1
    receivers = plan.others if plan.is_own_source else (plan.own, *plan.others)
    is_there_already = any(host.is_compared and not host.survey.differing for host in receivers)
    return plan.goal is Goal.PUSH and not (is_first and is_there_already)


def findings(host: Destination) -> tuple[str, ...]:
    """Return a line for each thing that a host's check has found, except of targets that do not fit it."""
    lines = [
        line
        for start in host.starts.targets
        if not _why_too_large(start)
        for line in (*_obstacles(start), *(f"{start.target}: {one}" for one in start.warnings))
    ]
    if host.starts.unchecked:
        lines.append(f"did not check whether it can start the changed targets: {host.starts.unchecked}")
    more = [f"and {len(lines) - FINDINGS_MAX} more"] if len(lines) > FINDINGS_MAX else []
    return tuple(map(clean, (*lines[:FINDINGS_MAX], *more)))


def misfits(plan: Plan) -> Iterator[str]:
    """Yield a warning for each target that fits no host. If some were not asked, only for changed targets."""
    hosts = (plan.own, *plan.others)
    reached = [host for host in hosts if host.error is None]
    if not reached:
        return
    is_whole_site = len(reached) == len(hosts) and not any(host.is_named for host in hosts)
    found = [
        (host.starts.too_large if is_whole_site else {})
        | {one.target: why for one in host.starts.targets if (why := _why_too_large(one))}
        for host in reached
    ]
    where = "no host" if is_whole_site else "none of the hosts that were asked"
    for name in sorted(set(found[0]).intersection(*found))[:FINDINGS_MAX]:
        yield clean(f"{name} fits {where}; {reached[0].name} says: {found[0][name]}")


def _why_too_large(start: TargetStart) -> str:
    return next((problem.text for problem in start.obstacles if problem.code == TOO_LARGE), "")


def _obstacles(start: TargetStart) -> Iterator[str]:
    """The remedy for a target that is too large speaks of other hosts, which a push has just asked."""
    said = (problem.text if problem.code == TOO_LARGE else problem for problem in start.obstacles)
    return (f"cannot start {start.target}: {one}" for one in said)


def _is_new(plan: Plan) -> bool:
    """A push that some host has is only being completed, and the hosts that have it are not asked again."""
    pushes = (host.survey.push for host in (plan.own, *plan.others) if host.is_compared)
    return not any(push and push.id == plan.push.id for push in pushes)
