"""Warnings about jobs that do not start: those that no machine takes, and any that wait beside free room."""

from __future__ import annotations

import math
from collections.abc import Iterator

from vacnet.agent.agent import Agent
from vacnet.agent.capacity import ScheduledTarget
from vacnet.agent.constraints import StartCheck
from vacnet.agent.overflow import HeldBack
from vacnet.api.conditions import UNTAKEN_SECONDS, WAITING_SECONDS, HostCondition, TargetProblem, Topic
from vacnet.api.rules import FOR_PILOTS, LACKS_ROOM, Rule, advice_for
from vacnet.config.model import Proof
from vacnet.gossip.liveness import Liveness
from vacnet.gossip.rows import Flags
from vacnet.gossip.table import Member
from vacnet.outcomes import Kind, means
from vacnet.quantities import duration_in_words
from vacnet.view.failing import fails_everywhere
from vacnet.view.reserve import NO_OWN_HOST

RULE_SECONDS = 60.0
INTENDED = frozenset(
    {Rule.SHARE_NONE, Rule.HOLD_SPACE, Rule.HOLD_HERE, Rule.HEALTH_NOT_HERE, Rule.CAP_FACTORY, Rule.CAP_SPACE}
)
"""The admin has said that no more machines should start."""
REPORTED = frozenset(
    {
        Rule.TARGET_BUG,
        Rule.HOST_VETO,
        Rule.HEALTH_FAILED,
        Rule.VERSION_MISSED,
        Rule.ENGINE_AWAY,
        Rule.CVMFS_AWAY,
        Rule.CREDENTIALS_AWAY,
        Rule.QUEUE_AWAY,
        Rule.FILES_AWAY,
        Rule.TARGET_NOT_MADE,
    }
)
"""These have conditions of their own."""
NO_ROOM = LACKS_ROOM | {Rule.TIME_SHORT}
AWAY = (HostCondition.ENGINE, HostCondition.NOT_MADE, Topic.CVMFS, Topic.CREDENTIALS, Topic.HEALTH)
"""A host with one of these offers a target nothing for now, whatever its size."""
NEVER_FITS = (Rule.FIT_NEVER, Rule.CLOUD_UNFIT)


class WaitingJobs:
    """Follows for each target how long its jobs have not started."""

    def __init__(self) -> None:
        self._untaken_since: dict[str, float] = {}
        self._room_since: dict[str, float] = {}
        """Since when jobs have waited while nothing that is intended or reported kept them from this host."""
        self._rules: dict[str, tuple[str, float]] = {}
        """The rule that a warning names, and since when. It is kept a while, as each change is logged."""

    def untaken(self, agent: Agent, now: float) -> list[TargetProblem]:
        """Return a warning for each target whose machines have found none of the counted jobs for a while."""
        names = (name for name, target in agent.scheduler.targets.items() if _is_untaken(agent, target))
        self._untaken_since = {name: self._untaken_since.get(name, now) for name in names}
        return [
            TargetProblem(
                "queue.untaken",
                f"{name}'s queue has waiting jobs, but its machines do not take them",
                f"`vacnet why {name}` shows the last machine's message; check that machines can take these "
                "jobs, and that no other jobs are counted",
                target=name,
            )
            for name, since in self._untaken_since.items()
            if now >= since + UNTAKEN_SECONDS
        ]

    def beside_room(self, agent: Agent, now: float) -> Iterator[TargetProblem]:
        """Yield a warning for each target whose jobs wait although they could start, whatever the cause."""
        targets = agent.scheduler.targets
        names = (name for name, target in targets.items() if _should_start(agent, target, now))
        self._room_since = {name: self._room_since.get(name, now) for name in names}
        before = self._rules
        self._rules = {}
        for name, since in self._room_since.items():
            target = targets[name]
            booting = target.definition.fizzle_seconds if target.status.unproven else 0
            if target.reason and now >= max(since, job_started_at(agent, target)) + WAITING_SECONDS + booting:
                rule, at = before.get(name, ("", -math.inf))
                self._rules[name] = (rule, at) if now < at + RULE_SECONDS else (target.reason.rule, now)
                yield _waiting(target, self._rules[name][0], agent.settings.factory)


def _is_untaken(agent: Agent, target: ScheduledTarget) -> bool:
    status = target.status
    if not status.demand.is_known or status.jobs_set_aside:
        return status.demand.is_known
    ends = agent.activity.ends.get(target.name)  # under older rules, nothing is set aside
    return bool(status.demand.waiting and status.needs_probe and ends and means(ends[-1].code, Kind.NOWORK))


def _should_start(agent: Agent, target: ScheduledTarget, now: float) -> bool:
    """Return whether jobs wait that this host has room for, or that are too large for every host."""
    if not target.demand.waiting or target.reason is None or _is_untaken(agent, target):
        return False
    if target.definition.is_long_running and not target.demand.unserved:  # `long_running.py` reports those
        return False
    if target.reason.rule in NEVER_FITS:
        counted = (one for one in agent.gossip.table.counted(now) if not one.itself)
        others = (one for one in counted if not one.may_be_away or one.liveness(now) is Liveness.LIVE)
        return not any(may_fit(member, target) for member in others)
    if target.reason.rule in INTENDED | REPORTED | NO_ROOM:
        return False
    if (overflow := target.space.overflow) and overflow.held_back not in {None, HeldBack.CUT_OFF}:
        return False
    has_room = StartCheck(target, agent.scheduler.capacity, now).fits
    return has_room and not fails_everywhere(target, agent.activity.ends.get(target.name, ()))


def may_fit(member: Member, target: ScheduledTarget) -> bool:
    """Return whether another host may ever run a target. Unless it says so, only an empty one tells."""
    host = member.row
    row = member.targets.get(target.name)
    if row is None or host.processors_total + host.processors_in_reserve < target.definition.min_processors:
        return False
    if host.overflow_after_seconds:  # it says nothing of its room until jobs have waited
        return True
    has_trouble = host.flags & ~Flags.MAY_BE_AWAY or host.note
    if row.can_start or row.processors_running or row.processors_possible or has_trouble:
        return True
    if target.definition.health_command or any(one.name in AWAY for one in host.conditions or ()):
        return True
    announces = any(one.processors_possible for one in member.targets.values())
    return not announces and host.processors_free < host.processors_total


def job_started_at(agent: Agent, target: ScheduledTarget) -> float:
    """Return the last sign that a job has started anywhere. The age of a machine is none: it may hang."""
    signs = [end.at for end in agent.activity.ends.get(target.name, ()) if means(end.code, Kind.OK)]
    if target.definition.proof is Proof.JOB_STARTED and target.status.proof_at is not None:
        signs.append(target.status.proof_at)
    return max([target.space.backlog.fell_at, *signs])


def _waiting(target: ScheduledTarget, rule: str, factory: str) -> TargetProblem:
    name = target.name
    named = (
        "" if target.definition.is_long_running and rule in FOR_PILOTS else f"; the rule {rule} prevents it"
    )
    cause = f"although there is room{named} ({advice_for(rule).verdict})"
    if rule in NEVER_FITS:
        cause = f"because its machines fit on no host (rule {rule})"
    if rule == Rule.OVERFLOW_RESERVE:
        cause = f"and {factory} is in reserve: {NO_OWN_HOST}"
    return TargetProblem(
        "queue.waiting",
        f"none of {name}'s waiting jobs has started for {duration_in_words(WAITING_SECONDS)}, {cause}",
        f"run `vacnet why {name} --factory {factory}`",
        target=name,
    )
