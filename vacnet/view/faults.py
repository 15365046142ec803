"""The counts by which a new worker that keeps running has failed its trial."""

from __future__ import annotations

from vacnet.agent.capacity import ScheduledTarget
from vacnet.agent.long_running.trials import Fault
from vacnet.api.concerns import FAULTS
from vacnet.api.conditions import TargetProblem
from vacnet.decide.job_results import Round
from vacnet.gossip.evidence_rows import Concern
from vacnet.problems import Problem
from vacnet.quantities import plural


def describe_fault(fault: Fault) -> str:
    """Return the rest of a sentence that begins with "its new workers"."""
    return f"{FAULTS[fault.concern.word]}: {_counts(fault)}"


def _counts(fault: Fault) -> str:
    old = fault.old
    seconds = f"{fault.seconds:.0f} s"
    if fault.concern is Concern.NO_REPORT:
        others = (
            f"{old.reporting} of {plural(old.count, 'old worker')} did" if old.count else "the old ones did"
        )
        return f"one has not reported for {seconds}, but {others}"
    if fault.concern is Concern.NO_JOBS:
        others = f"the old ones took {fault.old_jobs}" if fault.old_jobs else "jobs were waiting"
        return f"one has taken no job in {seconds}, while {others}"
    if fault.concern is Concern.HEALTH:
        others = (
            f", but {old.healthy} of {plural(old.count, 'old worker')} passed theirs" if old.healthy else ""
        )
        return f"one is unhealthy{others}"
    return _failed_jobs(fault.compared)


def _failed_jobs(compared: Round) -> str:
    new = compared.new
    before = compared.old
    others = (
        f"{before.failed} of {before.ended} in old ones" if before.ended else "the last old ones succeeded"
    )
    return f"{new.failed} of {plural(new.ended, 'job')} failed in new workers, and {others}"


def failing_trial(target: ScheduledTarget) -> Problem | None:
    """Warn before the verdict, which takes many minutes if jobs are rare."""
    if not (failed := target.rollout.judge.failures_on_trial(target.local)):
        return None
    name = target.name
    text = f"all {failed} attempts of {name}'s new workers have failed; the rollout waits for more results"
    remedy = f"read `vacnet logs {name} --space`, and roll back with `vacnet config push --undo` if necessary"
    return TargetProblem("rollout.failing", text, remedy, target=name)


def failing_version(target: ScheduledTarget, now: float) -> Problem | None:
    """Warn of a version that has proved worse too late to stop its rollout."""
    if target.rollout.is_stopped or not (compared := target.rollout.judge.succession.worse_here(now)):
        return None
    name = target.name
    text = f"{name} fails more jobs since its last change: {_failed_jobs(compared)}"
    remedy = (
        f"read `vacnet logs {name} --space`, and roll back with `vacnet config push --undo` or accept the "
        f"version with `vacnet target restart {name}`"
    )
    return TargetProblem("rollout.worse", text, remedy, target=name)
