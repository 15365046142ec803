"""Warnings about long-running workers: they take no jobs, or do not leave when asked."""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping

from vacnet.agent.agent import Agent
from vacnet.agent.capacity import ScheduledTarget
from vacnet.agent.long_running.demand import LongRunningDemand, counts_all_running
from vacnet.agent.own_machine import OwnMachine
from vacnet.agent.workers.faults import Fault
from vacnet.api.conditions import (
    FAILING_STREAK,
    IDLE_LEAVING_SECONDS,
    LEAVING_SECONDS,
    UNTAKEN_SECONDS,
    TargetProblem,
)
from vacnet.api.rollouts import NOT_LEAVING
from vacnet.config.model import Proof
from vacnet.outcomes import Kind, means
from vacnet.quantities import plural

UNSIGNALLED_SECONDS = STUCK_LEAVING_SECONDS = 30.0
OTHER_SIGNAL = (
    "set stop_signal to the signal that shuts the workers down gracefully, or yield_seconds to the time of "
    "the longest job; a script with a trap must forward the signal"
)
NO_SIGNAL = "if they never exit when idle, set idle_seconds; if their jobs are long, raise yield_seconds"


def long_running_of(target: ScheduledTarget) -> LongRunningDemand | None:
    source = target.space.source
    return source if isinstance(source, LongRunningDemand) else None


def queues_that_stand_still(agent: Agent, now: float) -> Iterator[TargetProblem]:
    """Yield a warning for each target whose new workers take none of the jobs that wait."""
    for name, target in agent.scheduler.targets.items():
        source = long_running_of(target)
        if not (source and target.demand.waiting):
            continue
        need = source.need
        local = target.local
        is_stuck = need.set_aside or (need.failed_tries and now >= need.moved_at + UNTAKEN_SECONDS)
        if local.back_off.count >= FAILING_STREAK and means(local.back_off_code, Kind.OK):
            yield TargetProblem(
                "queue.workers-exit",
                f"{name}'s workers exit without an error, but do not take the waiting jobs",
                f"read the workers' output with `vacnet logs {name}`; they must stay in the foreground",
                target=name,
            )
        elif is_stuck and target.status.machines_running:
            yield TargetProblem(
                "queue.stands-still",
                f"{name}'s workers run, but do not take the waiting jobs",
                f"read the workers' output with `vacnet logs {name} --space`, and check that they use the "
                "same broker and queue names; if they are just slow to start, raise fizzle_seconds",
                target=name,
            )


class IgnoredRequests:
    """Follows the machines that were asked to leave, and do not. Each is reported until it has ended."""

    def __init__(self) -> None:
        self._reported: set[str] = set()
        self._idle_since: dict[str, float] = {}
        """By target: since when its queue has said that no job runs."""

    def find(self, agent: Agent, now: float, names: Mapping[str, str] | None = None) -> list[TargetProblem]:
        """Return the warnings. `names` has those of the machines, by UUID."""
        targets = agent.scheduler.targets
        problems = []
        idle = (name for name, target in targets.items() if _runs_no_job(target))
        self._idle_since = {name: self._idle_since.get(name, now) for name in idle}
        before = self._reported
        self._reported = set()
        for name, target in targets.items():
            unfinished = target.local.unfinished()
            if worker := next((one for one in unfinished if one.signal_watch.is_missed), None):
                shown = (names or {}).get(worker.uuid, "NAME")
                problems.append(keeps_taking_jobs(name, shown, stop_arguments=shown))
            machines = [one for one in unfinished if not one.signal_watch.is_missed]
            if late := {
                one.uuid for one in machines if one.uuid in before or now >= self._late_at(target, one)
            }:
                self._reported |= late
                text = f"{plural(len(late), 'machine')} of {name} did not leave when asked"
                first = next(one for one in machines if one.uuid in late)
                remedy = _how_to_end(first, (names or {}).get(first.uuid, "NAME"))
                problems.append(TargetProblem(NOT_LEAVING, text, remedy, target=name))
        return problems

    def _late_at(self, target: ScheduledTarget, machine: OwnMachine) -> float:
        if machine.leave_by is None:
            return math.inf
        if (
            not machine.definition.is_long_running
        ):  # it may be a worker that waits for ever, and needs `idle_seconds`
            may_wait = target.demand.is_empty and target.definition.proof is Proof.FIZZLE
            has_shown_work = machine.proved_at is not None and not machine.proved_by_age
            return machine.leave_by + UNSIGNALLED_SECONDS if may_wait and not has_shown_work else math.inf
        if _took_no_jobs(machine) and not machine.activity.running:
            return machine.leave_by + STUCK_LEAVING_SECONDS
        idle_since = max(machine.leave_by, self._idle_since.get(target.name, math.inf))
        longest = max(LEAVING_SECONDS, target.definition.yield_seconds)
        return min(idle_since + IDLE_LEAVING_SECONDS, machine.leave_by + longest)


def keeps_taking_jobs(target: str, worker: str, *, stop_arguments: str) -> TargetProblem:
    """Return the warning about a worker that has missed its stop signal."""
    text = f"the worker {worker} of {target} keeps taking jobs, although it was asked to leave"
    remedy = (
        f"kill it with `vacnet stop {stop_arguments} --reason stuck`, which may interrupt a job; if this "
        "happens to every worker, check stop_signal, and that any script with a trap forwards the signal"
    )
    return TargetProblem(NOT_LEAVING, text, remedy, target=target)


def _took_no_jobs(machine: OwnMachine) -> bool:
    """Return whether it was asked to leave for that. An unhealthy worker may just be finishing its job."""
    return machine.fault not in {None, Fault.UNHEALTHY}


def _how_to_end(machine: OwnMachine, name: str) -> str:
    kill = f"`vacnet stop {name} --reason stuck`"
    if _took_no_jobs(machine):
        return f"kill it with {kill}; a job that it holds may be lost"
    return f"{OTHER_SIGNAL if machine.definition.is_long_running else NO_SIGNAL}; {kill} kills a machine"


def _runs_no_job(target: ScheduledTarget) -> bool:
    return target.demand.has_count and counts_all_running(target.status) and not target.status.answer.running
