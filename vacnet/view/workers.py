"""What workers do: the rates of a target's jobs, and warnings of workers that are stuck or unhealthy."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping

from msgspec.structs import replace

from vacnet.agent.agent import Agent
from vacnet.agent.capacity import ScheduledTarget
from vacnet.agent.own_machine import OwnMachine
from vacnet.api.conditions import ENDING_SECONDS, REPLACED_SHOWN_SECONDS, TargetProblem
from vacnet.api.space import TargetState
from vacnet.api.workers import JobRates, WorkerState
from vacnet.decide.target_status import TargetReport, TargetStatus
from vacnet.gossip.rows import TargetRow
from vacnet.gossip.worker_rows import Jobs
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


def with_jobs(shown: TargetState, target: ScheduledTarget, now: float) -> TargetState:
    """Add what is known about a target's jobs. Finding that nothing is known is cheap."""
    status = target.status
    rows = (one.row for one in target.space.totals.reports.values())
    if status.workers_reporting:
        unreported = status.workers - status.workers_reporting + status.machines_silent
        shown = replace(shown, jobs_running=status.jobs_running, workers_unreported=unreported)
    if target.definition.has_count and any(row and row.jobs for row in (target.row, *rows)):
        rates = published_rates(target, now)
        shown = replace(shown, jobs=None if rates == JobRates() else rates)
    return shown


def published_rates(target: ScheduledTarget, now: float) -> JobRates:
    """Return the rates of one of this factory's targets."""
    own = (
        [TargetReport(target.claim.factory, live=True, keeps_tickets=True, row=target.row)]
        if target.row
        else []
    )
    return rates_of(target.status, [*own, *target.space.others()], now)


def rates_of(status: TargetStatus, reports: Collection[TargetReport], now: float) -> JobRates:
    """Add up the rows of all factories."""
    live = [one.row for one in reports if one.live]
    answered = (row for row in live if row.jobs and row.waiting_at is not None)
    newest = max(answered, key=lambda row: row.waiting_at or 0.0, default=None)
    oldest = None
    if newest and newest.jobs and newest.jobs.oldest_seconds is not None and status.demand.waiting:
        oldest = newest.jobs.oldest_seconds + max(0.0, now - (newest.waiting_at or now))
    counted = [row.jobs for row in live if row.jobs and row.jobs.done_per_minute is not None]
    if whole := [one for one in counted if one.is_whole_queue]:
        return _rates([max(whole, key=lambda one: one.done_per_minute or 0)], oldest, is_partial=False)
    is_partial = status.machines_silent > 0 or any(map(_misses_workers, live))
    return _rates(counted, oldest, is_partial=is_partial and bool(counted))


def _misses_workers(row: TargetRow) -> bool:
    """Return whether a host has workers that have started up, and whose jobs it does not count."""
    if not (row.workers and row.jobs and row.jobs.done_per_minute is not None):
        return row.jobs_unproven > 0 and row.proven_running > 0
    young = row.machines_running + row.machines_starting - row.proven_running
    return row.workers.reporting < row.workers.count - young


def _rates(counted: Collection[Jobs], oldest_seconds: float | None, *, is_partial: bool) -> JobRates:
    return JobRates(
        done_per_minute=_total([one.done_per_minute for one in counted]),
        failed_per_minute=_total([one.failed_per_minute for one in counted]),
        failed_per_hour=_total([one.failed_per_hour for one in counted]),
        is_partial=is_partial,
        oldest_seconds=oldest_seconds,
    )


def _total(numbers: list[int | None]) -> int | None:
    known = [one for one in numbers if one is not None]
    return sum(known) if known else None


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
