"""Warnings about long-running workers that are missing: a minimum is not met, or jobs have no worker."""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping

import msgspec

from vacnet.agent.agent import Agent
from vacnet.agent.capacity import ScheduledTarget
from vacnet.api.conditions import MINIMUM_SECONDS, WAITING_SECONDS, HostCondition, TargetProblem, Topic
from vacnet.api.rules import Rule, advice_for
from vacnet.api.shortage import Shortage, first_few
from vacnet.problems import Problem
from vacnet.quantities import plural
from vacnet.view.long_running import long_running_of
from vacnet.view.reasons import why_too_large
from vacnet.view.shortage import Shortages
from vacnet.view.waiting import NEVER_FITS, REPORTED, RULE_SECONDS

TOLD_ANYWHERE = (Topic.MACHINES, Topic.UNTAKEN, Topic.WAITING)
TOLD_HERE = (HostCondition.NOT_MADE, HostCondition.BLACK_HOLE, Topic.PROLOGS)
"""Conditions of a target that already say why it lacks workers."""
FAILING = (Rule.LOCAL_BACK_OFF, Rule.LOCAL_SUSPECT, Rule.WINDOW_BACK_OFF)
CAPS: Mapping[str, tuple[str, str]] = {
    Rule.CAP_FACTORY: ("max_machines_per_factory allows no more", "raise that limit, or add a host"),
    Rule.CAP_SPACE: (
        "workers that are leaving or unreachable count towards its limit",
        "wait for them to exit, or raise max_machines_running or max_processors_running",
    ),
}


class _Lack(msgspec.Struct):
    """A time without enough workers. It lasts until new ones have started up, because they may crash."""

    since: float
    problem: TargetProblem | None = None
    described_at: float = -math.inf
    """A text is kept a while, as each change is logged."""


class MissingWorkers:
    """Follows for each target since when it has lacked workers."""

    def __init__(self) -> None:
        self._lacks: dict[tuple[Topic, str], _Lack] = {}

    def find(self, agent: Agent, told: Iterable[Problem], now: float) -> dict[Topic, list[TargetProblem]]:
        """Return at most one warning for a target. `told` has this host's warnings of `TOLD_ANYWHERE`."""
        targets = agent.scheduler.targets
        keys = ((topic, name) for name, one in targets.items() if (topic := _lack_of(one)))
        self._lacks = {key: self._lacks.get(key) or _Lack(now) for key in keys}
        found: dict[Topic, list[TargetProblem]] = {Topic.MINIMUM: [], Topic.STARVED: []}
        shortages = Shortages(agent.scheduler, now)
        for (topic, name), lack in self._lacks.items():
            target = targets[name]
            if _is_overdue(topic, target, lack.since, now) and now >= lack.described_at + RULE_SECONDS:
                lack.problem = _warning(topic, target, shortages)
                lack.described_at = now
            if lack.problem:
                found[topic].append(lack.problem)
        if not any(found.values()):
            return found
        explained = {one.target for one in told if isinstance(one, TargetProblem)} | _told_in_rows(agent, now)
        return {
            topic: [
                one
                for one in problems
                if one.target not in explained and _knows_cause(agent, targets[one.target])
            ]
            for topic, problems in found.items()
        }


def _lack_of(target: ScheduledTarget) -> Topic | None:
    status = target.space.status
    minimum = target.definition.min_machines_running
    if not (minimum or status.demand.waiting) or not target.definition.is_long_running:
        return None
    if not target.has_share or target.local.hold.held:
        return None
    if min(status.workers, status.proven_running) >= max(1, minimum):
        return None
    if minimum:
        return Topic.MINIMUM
    is_worked_on = status.workers and _job_taken_at(target) >= status.answer.asked_at
    return None if is_worked_on else Topic.STARVED


def _job_taken_at(target: ScheduledTarget) -> float:
    source = long_running_of(target)
    return source.need.taken_at if source else -math.inf


def _is_overdue(topic: Topic, target: ScheduledTarget, since: float, now: float) -> bool:
    definition = target.definition
    starvation = target.starvation
    if topic is Topic.MINIMUM:
        is_missing = target.space.status.workers < definition.min_machines_running
        return is_missing and now >= since + MINIMUM_SECONDS + definition.fizzle_seconds
    if not starvation.is_starved:
        return False
    turns = starvation.explained_until - starvation.since
    return now >= max(since, target.space.backlog.fell_at) + turns + WAITING_SECONDS


def _told_in_rows(agent: Agent, now: float) -> set[str]:
    return {
        one.target
        for member in agent.gossip.table.live(now)
        for one in member.row.conditions or ()
        if one.name in TOLD_ANYWHERE or (member.itself and one.name in TOLD_HERE)
    }


def _knows_cause(agent: Agent, target: ScheduledTarget) -> bool:
    """Return whether this host should warn. One that cannot run the target leaves that to those that can."""
    rule = target.reason.rule if target.reason else ""
    if rule == Rule.HOLD_HERE or (rule in REPORTED and rule != Rule.HOST_VETO):
        return False
    if target.local.processors_possible or not agent.scheduler.rules.shares_resources:
        return True  # older factories have no such warning
    return not any(one.live and one.row.processors_possible for one in target.space.others())


def _warning(topic: Topic, target: ScheduledTarget, shortages: Shortages) -> TargetProblem:
    name = target.name
    factory = shortages.scheduler.settings.factory
    cause, remedy = _cause(target, shortages)
    code = "workers.starved"
    text = f"{name} has waiting jobs, but gets no worker"
    if topic is Topic.MINIMUM:
        minimum = plural(target.definition.min_machines_running, "worker")
        code = "workers.below-minimum"
        text = f"{name} does not have its minimum of {minimum}"
    why = f"`vacnet why {name} --factory {factory}` shows more"
    return TargetProblem(code, f"{text}, because {cause}", f"{remedy}; {why}" if remedy else why, target=name)


def _cause(target: ScheduledTarget, shortages: Shortages) -> tuple[str, str]:
    """Return why this host starts no worker and what helps, without numbers that keep changing."""
    scheduler = shortages.scheduler
    rule = target.reason.rule if target.reason else Rule.HOST_VETO
    factory = scheduler.settings.factory
    if vetoes := scheduler.host.vetoes:
        return f"{factory} starts no machines (rule {vetoes[0]})", advice_for(vetoes[0]).remedy
    if rule in FAILING or target.status.needs_probe:
        return "its workers keep failing", f"read their output with `vacnet logs {target.name} --space`"
    if shortage := shortages.of(target):
        return _lack_of_room(target, shortage, factory)
    if rule in NEVER_FITS:
        needs = why_too_large(target.definition, scheduler.capacity.whole()).partition(": ")[2]
        cause = "its workers fit on no available host" + (f": each {needs}" if needs else "")
        return cause, "lower the target's requirements, or raise a host's limits in [factory]"
    if rule == Rule.CAP_FACTORY and (without := first_few(_hosts_without(target, shortages))):
        cause = f"max_machines_per_factory allows no more on {factory}, and none run on {without}"
        return cause, "bring those hosts back to work, or raise that limit"
    return CAPS.get(rule, (f"the rule {rule} prevents a start on {factory}", ""))


def _hosts_without(target: ScheduledTarget, shortages: Shortages) -> list[str]:
    """Return the other hosts that have none of its workers, because they are absent or start none."""
    working = {one.factory for one in target.space.others() if one.live and one.row.machines_running}
    return sorted({one.name for one in shortages.scheduler.table.others() if one.name} - working)


def _lack_of_room(target: ScheduledTarget, shortage: Shortage, factory: str) -> tuple[str, str]:
    others = shortage.others(target.name)
    lacks = f"{factory} is short of {shortage.noun}"
    if leaving := first_few(one.target for one in others if one.leaving):
        keep = "" if target.definition.min_machines_running else "; min_machines_running avoids such waits"
        cause = f"{lacks}, and machines of {leaving} that were asked to leave are still running their jobs"
        return cause, f"wait, or kill one with `vacnet stop`{keep}"
    if not others:
        return lacks, "add a host, or lower the target's requirements or its minimum"
    names = first_few(sorted(one.target for one in others))
    cause = f"{lacks}, taken by machines of {names}"
    if fixed := first_few(one.target for one in others if not (one.can_leave or one.staying)):
        return cause, f"set yield_seconds or max_machines_per_factory of {fixed}, or add a host"
    if not any(one.can_leave for one in others):
        return cause, f"lower min_machines_running of {names}, or add a host"
    return cause, "add a host, or limit the other targets with max_machines_per_factory"
