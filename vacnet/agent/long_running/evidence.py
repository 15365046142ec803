"""Collects what old and new workers do, on this host and in the space. `concerns` draws the conclusions.

Workers report counters, and so does each host in its row. At both levels only the increase between two
readings is used, and the first reading of something that was already running is only a baseline. So a lost
reading loses nothing, and a restart counts nothing twice.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Container, Mapping, Sequence

import msgspec
from msgspec.structs import replace

from vacnet.agent.own_machine import OwnMachine
from vacnet.agent.workers.news import WorkerReport
from vacnet.decide.job_results import Comparison
from vacnet.gossip.evidence_rows import Attempts, Evidence, OldWorkers

QUIET_SECONDS = 30.0
BROKEN_STREAK = 5
"""If old workers have failed so many jobs in a row on a host, the failures of new ones there say nothing."""
REMEMBERED_SECONDS = 300.0


class _Counters(msgspec.Struct, frozen=True):
    attempts: Attempts | None = Attempts()
    jobs: int = 0


class HostEvidence(msgspec.Struct):
    """One target on this host. It also follows the workers between rollouts, to know how they used to do."""

    row: Evidence = Evidence()
    _last: dict[str, _Counters] = msgspec.field(default_factory=dict)
    _streak: int = 0
    _failed_at: float = -math.inf
    _succeeded_at: float = -math.inf

    @property
    def jobs_fail_anyway(self) -> bool:
        return self._streak >= BROKEN_STREAK

    def begin_again(self) -> None:
        self.row = Evidence(old_workers=self.row.old_workers)

    def read_reports(
        self, workers: Sequence[OwnMachine], successors: Container[str], adopted_at: float, now: float
    ) -> None:
        """Count the attempts since the last reports. A worker that leaves begins none, so it is left out."""
        if now >= self._failed_at + REMEMBERED_SECONDS:
            self._streak = 0
        before = self._last
        self._last = {}
        for worker in workers:
            is_new = worker.uuid in successors
            report = worker.activity.report
            last = before.get(worker.uuid) or (
                _Counters() if is_new and worker.created_at >= adopted_at else None
            )
            if counters := _counters_of(report, last) if report else last:
                self._last[worker.uuid] = counters
            if not (report and last and counters):
                continue
            added = counters.attempts - last.attempts if counters.attempts and last.attempts else Attempts()
            if added.failed:
                self._failed_at = now
            if is_new:
                self._count_new(added, report)
            else:
                self._count_old(added, counters.jobs - last.jobs, now)

    def _count_new(self, added: Attempts, report: WorkerReport) -> None:
        self._streak = 0 if added.succeeded else self._streak
        has_worked = bool(report.results.succeeded if report.results else report.done)
        new = self.row.new if self.jobs_fail_anyway else self.row.new + added
        self.row = replace(self.row, new=new, has_worked=self.row.has_worked or has_worked)

    def _count_old(self, added: Attempts, jobs: int, now: float) -> None:
        if added.succeeded:
            self._streak = 0
            self._succeeded_at = now
        else:
            self._streak += added.failed
        self.row = replace(self.row, old=self.row.old + added, old_jobs=self.row.old_jobs + jobs)

    def look_at_old(self, workers: Collection[OwnMachine], now: float) -> None:
        last = self.row.old_workers
        activities = [one.activity for one in workers]
        did_succeed = not self._streak and now < self._succeeded_at + REMEMBERED_SECONDS
        reporting = [one for one in activities if one.running is not None]
        verdicts = [one.passes_check for one in activities]
        old = OldWorkers(
            count=len(workers),
            reporting=len(reporting),
            silent=sum(one.report is not None for one in activities) - len(reporting),
            quiet=sum(now >= one.quiet_since + QUIET_SECONDS for one in reporting),
            healthy=verdicts.count(True),
            unhealthy=verdicts.count(False) if workers else last.unhealthy,
            start_seconds=int(max((one.start_seconds for one in activities), default=last.start_seconds)),
            did_report=any(one.has_reported for one in activities) if workers else last.did_report,
            were_healthy=True in verdicts if workers else last.were_healthy,
            did_succeed=did_succeed,
        )
        self.row = replace(self.row, old_workers=old)


def _counters_of(report: WorkerReport, last: _Counters | None) -> _Counters:
    """The counters must not fall, although running jobs and results may be read at different times."""
    jobs = last.jobs if last else 0
    jobs = jobs + report.running if report.done is None else max(jobs, report.done + report.running)
    if (results := report.results) is None:
        return _Counters(None if last is None or last.attempts != Attempts() else last.attempts, jobs)
    begun = results.succeeded + results.failed + report.running
    begun = max(begun, last.attempts.begun) if last and last.attempts else begun
    return _Counters(Attempts(begun, results.succeeded, results.failed), jobs)


class SpaceEvidence(msgspec.Struct):
    """The sums of all hosts during one rollout."""

    comparison: Comparison = msgspec.field(default_factory=Comparison)
    old: OldWorkers = OldWorkers()
    old_jobs: int = 0
    old_job_at: float = -math.inf
    """When `old_jobs` last grew."""
    has_worked: bool = False
    old_leave_jobs: bool = False
    """Whether old workers are idle although jobs wait; or were, if there are none any more."""
    _last: Mapping[str, Evidence] = {}

    def read(self, rows: Mapping[str, Evidence], now: float, *, jobs_wait: bool) -> Attempts:
        """Take the present rows, by factory; return the attempts of new workers since the last call."""
        new = Attempts() if rows == self._last else self._add(rows, now)
        if self.old.count:
            self.old_leave_jobs = jobs_wait and self.old.quiet > 0
        return new

    def _add(self, rows: Mapping[str, Evidence], now: float) -> Attempts:
        new = old = Attempts()
        for factory, row in rows.items():
            last = self._last.get(factory, row)
            new = new + (row.new - last.new)
            old = old + (row.old - last.old)
            if row.old_jobs > last.old_jobs:
                self.old_jobs = self.old_jobs + row.old_jobs - last.old_jobs
                self.old_job_at = now
        self.comparison.add(new, old, now)
        self.old = _sum_of([row.old_workers for row in rows.values()])
        self.has_worked = any(row.has_worked for row in rows.values())
        self._last = rows
        return new


def _sum_of(hosts: Collection[OldWorkers]) -> OldWorkers:
    hosts = [one for one in hosts if one.count] or hosts  # the others may remember much older versions
    return OldWorkers(
        count=sum(one.count for one in hosts),
        reporting=sum(one.reporting for one in hosts),
        silent=sum(one.silent for one in hosts),
        quiet=sum(one.quiet for one in hosts),
        healthy=sum(one.healthy for one in hosts),
        unhealthy=sum(one.unhealthy for one in hosts),
        start_seconds=max((one.start_seconds for one in hosts), default=0),
        did_report=any(one.did_report for one in hosts),
        were_healthy=any(one.were_healthy for one in hosts),
        did_succeed=any(one.did_succeed for one in hosts),
    )
