"""What the daemon needs to know about the targets of its agent: whether they work, and what is asked."""

from __future__ import annotations

from collections.abc import Iterator

from vacnet.agent.agent import Agent
from vacnet.agent.capacity import ScheduledTarget
from vacnet.agent.constraints import CONSTRAINTS, StartCheck
from vacnet.agent.local_target import LocalTarget
from vacnet.api.answers import WakeResult
from vacnet.api.conditions import (
    NOT_MADE_SECONDS,
    SETTLING_SECONDS,
    USELESS_SECONDS,
    HostCondition,
    TargetProblem,
)
from vacnet.api.rules import Rule
from vacnet.config.engines import Model
from vacnet.config.queue import Queue
from vacnet.decide.backoff import WindowState
from vacnet.outcomes import Kind, means
from vacnet.problems import Problem
from vacnet.quantities import duration_in_words
from vacnet.view.failing import fails_after_work_here, fails_everywhere
from vacnet.view.reasons import why_too_large

USELESS_ENDS = 6
"""Within `USELESS_SECONDS`, one of this many machines should find work or report that there is none."""
NOT_MEANT_HERE = (Rule.SHARE_NONE, Rule.HOLD_SPACE, Rule.HOLD_HERE, Rule.CLOUD_UNFIT, Rule.FIT_NEVER)
"""With one of these, it does not matter that this host lacks a target's files."""


def effect_of_waking(agent: Agent, name: str, now: float) -> WakeResult:
    """Return what waking a target would do now."""
    target = agent.scheduler.targets[name]
    local = target.local
    status = target.status
    results = {
        WakeResult.BACK_OFF_ENDED: status.state is WindowState.BACK_OFF,
        WakeResult.QUEUE_ASKED: local.queue.since is not None,
        WakeResult.PAUSE_ENDED: now < max(local.back_off.until, local.not_made_until, local.emptied_until),
        WakeResult.PROBING: status.state is WindowState.PROBING,
    }
    return next((result for result, applies in results.items() if applies), WakeResult.NOTHING_TO_END)


def queues_in_use(agent: Agent) -> dict[str, Queue | str]:
    """Return each `queue` or `work_command` that must work here. None is used under older rules."""
    targets = agent.scheduler.targets.items()
    asked = ((name, one) for name, one in targets if one.local.queue.since is not None)
    return {
        name: one.definition.queue or one.definition.work_command
        for name, one in asked
        if not (one.local.queue.is_held or one.local.queue.is_declined)
    }


def declines_model(agent: Agent, model: Model) -> bool:
    """Return whether this host needs no engine for a model, because it declines all targets that use it."""
    users = [one for one in agent.scheduler.targets.values() if one.definition.machine_model is model]
    has_machines = any(one.local.unfinished() for one in users)
    return bool(users) and not has_machines and all(agent.host.facts.declines(one.name) for one in users)


def startable_targets(agent: Agent) -> frozenset[str]:
    """Return the targets that this host may start, which excludes drains and holds."""
    facts = agent.host.facts
    if facts.draining:
        return frozenset()
    targets = agent.scheduler.targets.items()
    offered = {name for name, one in targets if one.offered and not one.local.hold.held}
    return frozenset(offered - facts.holds.keys())


def why_idle(agent: Agent, now: float) -> Iterator[Problem]:
    """Yield why this host can never start a machine, if no single veto or constraint shows the problem."""
    if agent.host.is_settling and now > agent.host.listening_since + SETTLING_SECONDS:
        yield Problem(
            "idle.not-synced",
            "nothing starts here, because this factory has been unable to sync with the others for "
            f"{duration_in_words(SETTLING_SECONDS)}",
            "large datagrams may be getting lost (MTU, firewall); run `vacnet peers check`",
        )
    whole = agent.scheduler.capacity.whole()
    startable = startable_targets(agent)
    targets = [one.definition for name, one in agent.scheduler.targets.items() if name in startable]
    too_large = (why_too_large(target, whole) for target in targets if target.target_share > 0)
    facts = agent.host.facts
    unfit = [
        facts.why_blocked(Rule.CLOUD_UNFIT, target.name) for target in targets if target.target_share > 0
    ]
    waits_for_quota = facts.blocked.get(Rule.QUOTA_USED_UP) or facts.blocked.get(Rule.QUOTA_UNKNOWN)
    if unfit and all(unfit):
        yield Problem("idle.unfit", f"nothing starts here, because no target fits the project: {unfit[0]}")
    # While it waits for quota, the host only seems small.
    elif (first := next(too_large, "")) and all(too_large) and not waits_for_quota:
        yield Problem(
            "idle.too-small",
            f"nothing starts here, because no target's machines fit: {first}",
            "raise this host's limits in [factory], or give it a target with smaller machines",
        )


def failing_targets(agent: Agent, now: float) -> Iterator[tuple[str, bool]]:
    """Yield the targets whose machines keep failing here, each with whether they do so everywhere."""
    for name, target in agent.scheduler.targets.items():
        if means(target.local.message_code, Kind.ERROR) and fails_everywhere(
            target, agent.activity.ends.get(name, ())
        ):
            yield name, True
        elif fails_after_work_here(target, now) and not target.local.self_check.suspicion.count:
            yield name, False  # a suspicion is reported separately


class UselessTargets:
    """Follows which targets do nothing useful on this host."""

    def __init__(self) -> None:
        self._useful: dict[str, tuple[float, int]] = {}
        """By target: when a machine was last useful here, and how many machines had started by then."""

    def find(self, agent: Agent, now: float) -> list[str]:
        """Return the targets whose machines neither find work nor report that there is none."""
        before = self._useful
        self._useful = {}
        useless = []
        for name, target in agent.scheduler.targets.items():
            local = target.local
            running = target.local.counts(now).row
            started = local.starts
            ended = started - running.machines_running
            at, started_then = before.get(name, (now, started))
            is_ready = target.demand.spare > 0 and not means(local.message_code, Kind.ERROR)
            if any(one.has_work for one in local.unfinished()) or is_ready or _did_well(local, at):
                at = now
                started_then = started
            self._useful[name] = at, started_then
            # Targets that fail only on this host are reported separately.
            if (
                now >= at + USELESS_SECONDS
                and ended >= started_then + USELESS_ENDS  # without earlier ones, which a drain may have ended
                and not local.self_check.suspicion.count
            ):
                useless.append(name)
        return useless


def _did_well(local: LocalTarget, since: float) -> bool:
    """Return whether a machine has proved since then, or the last one succeeded or reported no work."""
    ended_well = means(local.message_code, Kind.OK) or means(local.message_code, Kind.NOWORK)
    return ended_well or local.proved_at > since


def target_conditions(agent: Agent, now: float) -> Iterator[tuple[HostCondition, Problem]]:
    """Yield the targets that fail only on this host, and those whose machines cannot be created."""
    for name, target in agent.scheduler.targets.items():
        if (suspicion := target.local.self_check.suspicion).count:
            what = "find work elsewhere but not here" if suspicion.no_work else "fail here but not elsewhere"
            text = f"{name} machines {what}, so this host seems to be at fault"
            remedy = f"`vacnet machines --ended 20 --factory {agent.settings.factory}` shows how they ended"
            yield HostCondition.BLACK_HOLE, TargetProblem("host.black-hole", text, remedy, target=name)
        if missing := _missing_files(agent, target, now):
            text = f"{name} machines cannot start here: {missing}"
            yield HostCondition.NOT_MADE, TargetProblem("host.cannot-start", text, target=name)
        elif keeps_failing_to_start(target.local, now) and not agent.host.facts.declines(name):
            text = f"{name} machines cannot start here: {target.local.not_made}"
            remedy = f"fix that on the host; vacnet retries by itself, or after `vacnet target wake {name}`"
            yield HostCondition.NOT_MADE, TargetProblem("host.cannot-start", text, remedy, target=name)


def _missing_files(agent: Agent, target: ScheduledTarget, now: float) -> Problem | None:
    """Return what this host lacks for a target that is meant to run here; None if nothing."""
    facts = agent.host.facts
    check = StartCheck(target, agent.scheduler.capacity, now)
    missing = facts.why_blocked(Rule.FILES_AWAY, target.name)
    if not missing or facts.draining or facts.declines(target.name):
        return None
    return None if any(CONSTRAINTS[rule](check) for rule in NOT_MEANT_HERE) else missing


def keeps_failing_to_start(local: LocalTarget, now: float) -> bool:
    """Return whether creating machines has failed for over a minute, and none has started since."""
    return local.not_made_seconds >= NOT_MADE_SECONDS and now < local.not_made_until + local.not_made_seconds
