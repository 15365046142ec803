"""The figures of a target's work in the whole space: its jobs, and the CPU time that it uses."""

from __future__ import annotations

from collections.abc import Collection

from msgspec.structs import replace

from vacnet.agent.capacity import ScheduledTarget
from vacnet.agent.space_totals import SpaceTotals
from vacnet.agent.workers.news import Unacked
from vacnet.agent.workers.throughput import HOUR
from vacnet.api.space import TargetState
from vacnet.api.workers import CpuUse, JobRates
from vacnet.decide.target_status import TargetReport, TargetStatus
from vacnet.gossip.rows import TargetRow
from vacnet.gossip.worker_rows import Jobs

_NO_RATES = JobRates()


def with_figures(shown: TargetState, target: ScheduledTarget, totals: SpaceTotals, now: float) -> TargetState:
    """Add what is known about a target's work."""
    status = target.status
    reports = _reports(target)
    totals.follow(reports, target.claim.factory, now, has_silent=status.machines_silent > 0)
    if status.workers_reporting:
        unreported = status.workers - status.workers_reporting + status.machines_silent
        shown = replace(shown, jobs_running=status.jobs_running, workers_unreported=unreported)
    has_rates = target.definition.has_count and any(one.row.jobs for one in reports)
    rates = _with_hour(rates_of(status, reports, now) if has_rates else _NO_RATES, target, totals, now)
    queue = target.definition.queue
    if queue and rates.oldest_seconds is not None:
        rates = replace(rates, is_oldest_partial=not queue.library.notes_job_times)
    unacked = None if shown.waiting is None else _unacked(target, reports)
    return replace(
        shown,
        jobs=None if rates == _NO_RATES else rates,
        jobs_unacked=unacked.count if unacked else None,
        is_unacked_partial=bool(unacked and unacked.is_partial),
        totals=totals.totals,
        cpu=_cpu_use(target, reports, totals, now),
    )


def published_rates(target: ScheduledTarget, now: float) -> JobRates:
    """Return the rates of one of this factory's targets."""
    return rates_of(target.status, _reports(target), now)


def _reports(target: ScheduledTarget) -> list[TargetReport]:
    row = target.row
    own = [TargetReport(target.claim.factory, live=True, keeps_tickets=True, row=row)] if row else []
    return [*own, *target.space.others()]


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
    succeeded = [_succeeded(one) for one in counted]
    lacks_results = any(one.done_per_minute and one.failed_per_minute is None for one in counted)
    return JobRates(
        done_per_minute=_total([one.done_per_minute for one in counted]),
        failed_per_minute=_total([one.failed_per_minute for one in counted]),
        failed_per_hour=_total([one.failed_per_hour for one in counted]),
        succeeded_per_minute=_total(succeeded),
        is_estimated=any(one.is_estimated for one in counted),
        is_partial=is_partial or (lacks_results and _total(succeeded) is not None),
        oldest_seconds=oldest_seconds,
    )


def _succeeded(jobs: Jobs) -> int | None:
    if jobs.succeeded_per_minute is not None or jobs.failed_per_minute is None:
        return jobs.succeeded_per_minute
    return max(0, (jobs.done_per_minute or 0) - jobs.failed_per_minute)


def _total(numbers: list[int | None]) -> int | None:
    known = [one for one in numbers if one is not None]
    return sum(known) if known else None


def _with_hour(rates: JobRates, target: ScheduledTarget, totals: SpaceTotals, now: float) -> JobRates:
    """Add the jobs of the last hour. The rows lack those of hosts that have left or restarted."""
    is_partial = now < totals.missed_at + HOUR or target.status.machines_silent > 0
    failed = totals.failed_in_hour.at(now)
    if rates.failed_per_hour is not None:
        return replace(rates, failed_per_hour=max(rates.failed_per_hour, failed), is_hour_partial=is_partial)
    if rates.done_per_minute is not None or target.definition.is_long_running:
        return replace(rates, failed_per_hour=failed, is_hour_partial=True) if failed else rates
    if not (totals.totals.succeeded or totals.totals.failed):
        return rates
    return replace(
        rates,
        succeeded_per_hour=totals.succeeded_in_hour.at(now),
        failed_per_hour=failed,
        is_hour_partial=is_partial or now < totals.blind_at + HOUR,
    )


def _unacked(target: ScheduledTarget, reports: Collection[TargetReport]) -> Unacked | None:
    queue = target.definition.queue
    if not (queue and queue.library.prefetches and target.definition.is_long_running):
        return None
    answered = (one.row for one in reports if one.live and one.row.waiting_at is not None)
    newest = max(answered, key=lambda row: row.waiting_at or 0.0, default=None)
    if newest and newest.jobs and newest.jobs.unacked is not None:
        return Unacked(newest.jobs.unacked, newest.jobs.is_unacked_partial)
    # With RabbitMQ, an older release counts at most one job as running.
    return Unacked(newest.running) if newest and newest.running >= 0 and not queue.management_url else None


def _cpu_use(
    target: ScheduledTarget, reports: Collection[TargetReport], totals: SpaceTotals, now: float
) -> CpuUse | None:
    processors = percents = 0
    for one in reports:
        if (work := one.row.work) and work.cpu_percent is not None and one.live:
            processors += one.row.processors_running
            percents += one.row.processors_running * work.cpu_percent
    definition = target.definition
    waits_by_design = definition.is_long_running or definition.spare_machines or definition.gpus
    efficiency = round(percents / processors / 100, 3) if processors else None
    low_seconds = totals.low_cpu.follow(None if waits_by_design else efficiency, now)
    if efficiency is None:
        return None
    return CpuUse(efficiency=efficiency, processors=processors, low_seconds=low_seconds)
