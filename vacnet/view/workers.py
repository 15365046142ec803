"""Warnings of workers that are stuck or unhealthy."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from vacnet.agent.agent import Agent
from vacnet.agent.capacity import ScheduledTarget
from vacnet.agent.own_machine import OwnMachine
from vacnet.api.conditions import ENDING_SECONDS, REPLACED_SHOWN_SECONDS, TargetProblem
from vacnet.api.workers import WorkerState
from vacnet.quantities import plural

_WARNINGS: Mapping[WorkerState, tuple[str, str, str]] = {
    WorkerState.STUCK: (
        "workers.stuck",
        "started no job for two minutes, although jobs are waiting",
        (
            "vacnet replaces one worker at a time, and waits longer if that does not help; check that they "
            "read all of the target's queues, and read `vacnet logs {name}`"
        ),
    ),
    WorkerState.UNHEALTHY: (
        "workers.unhealthy",
        "failed worker_health_command",
        (
            "vacnet replaces one worker at a time, and waits longer if that does not help; `vacnet machines "
            "{name}` shows the command's output"
        ),
    ),
    WorkerState.BLOCKED: (
        "workers.blocked",
        "started no job for two minutes, although jobs are waiting and tasks are reserved",
        (
            "a rate limit does that; otherwise read `vacnet logs {name}`, and replace the worker with "
            "`vacnet stop {name} --reason stuck`"
        ),
    ),
    WorkerState.SILENT: (
        "workers.silent",
        "sent no heartbeat to the broker for 90 seconds, and jobs are waiting",
        (
            "vacnet replaces one worker at a time, and waits longer if that does not help; a job that blocks "
            "the whole worker does that too, so read `vacnet logs {name}`"
        ),
    ),
}


def faulty_workers(agent: Agent, names: Mapping[str, str], now: float) -> Iterator[TargetProblem]:
    """Yield the warnings about this host's workers, whose `names` are given by UUID."""
    for name, target in agent.scheduler.targets.items():
        suspects = [one for one in target.local.unfinished() if one.is_serving and _is_suspect(one)]
        for state, (code, words, remedy) in _WARNINGS.items():
            if found := [names.get(one.uuid, one.uuid) for one in suspects if one.activity.state is state]:
                who = (
                    f"{name}'s worker {found[0]} has"
                    if len(found) == 1
                    else f"{plural(len(found), 'worker')} of {name} have"
                )
                yield TargetProblem(code, f"{who} {words}", remedy.format(name=found[0]), target=name)
        if not suspects and (replaced := _replaced(target, now)):
            yield replaced


def _is_suspect(machine: OwnMachine) -> bool:
    return machine.activity.is_overdue or machine.activity.is_unhealthy


def _replaced(target: ScheduledTarget, now: float) -> TargetProblem | None:
    name = target.name
    replacements = target.watch.replacements
    remedy = f"find the cause in `vacnet logs {name}`"
    if replacements.keeps_failing and now < replacements.own_at + REPLACED_SHOWN_SECONDS:
        text = f"workers of {name} keep being replaced, because they take no jobs or are unhealthy"
        return TargetProblem("workers.keep-failing", text, remedy, target=name)
    if now < replacements.own_at + ENDING_SECONDS:
        text = f"a worker of {name} was asked to exit, because it took no jobs or was unhealthy"
        return TargetProblem("workers.replaced", text, remedy, target=name)
    return None
