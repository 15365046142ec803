"""What speaks for or against a new worker that keeps running.

A *suspicion* becomes a *fault* if it lasts. A worker that is merely *unproven* waits, but never fails.
Neither arises from something that the old workers do too.
"""

from __future__ import annotations

import math

import msgspec

from vacnet.agent.long_running.evidence import HostEvidence, SpaceEvidence
from vacnet.agent.own_machine import OwnMachine
from vacnet.agent.workers.news import Results, WorkerReport
from vacnet.config.libraries.recognise import explains_no_reports
from vacnet.decide.job_results import Round
from vacnet.decide.rollout import LASTING_SECONDS
from vacnet.gossip.evidence_rows import Concern

PATIENCE_SECONDS = 75.0
"""For so long a worker may fail to report or to take a job; longer if the old ones started slowly."""
START_SECONDS_MAX = 600.0
CHECK_LAG_SECONDS = 10.0
"""The old workers' checks may fail so much later in the same outage, beyond the pause between two checks."""
UNCHECKED_SECONDS = 300.0
"""For so long the first verdict of a health check is awaited."""
TURNS = 4
"""Brokers serve idle workers in turn. One has been passed over if the others took so many jobs each."""
JOBS_MIN = 20
"""And at least so many together."""
LULL_SECONDS = 60.0
"""A worker waits for its turn at a job, unless the old ones have taken none for so long."""
FAILURES_MIN = 3
DOUBT_SECONDS = 600.0
"""A worker with fewer failed jobs waits for another, unless the old ones have taken none for so long."""


class Look(msgspec.Struct, frozen=True, kw_only=True):
    """What is known at one moment."""

    host: HostEvidence
    space: SpaceEvidence
    is_readable: bool
    """Whether the workers' reports can be read."""
    jobs_wait: bool
    slots: int
    """Of all the target's workers."""
    has_outdated: bool
    is_accepted: bool
    """Whether workers have passed, and there is nothing left to compare them with."""
    worse_than_record: Round | None = None
    """The jobs of both versions, if the new one does worse than the old one did."""
    awaits_jobs: bool = False
    """Whether the rollout waits for that comparison."""
    may_pass_early: bool
    """Not if the admin has set `fizzle_seconds`."""
    now: float

    def suspicion(self, worker: OwnMachine, old_jobs_before: int) -> Concern:
        """`old_jobs_before` is the count of the space when the worker began to report."""
        if self.is_accepted and not self.fails_by_record:
            return Concern.NONE
        if self.fails_by_record or self._fails_jobs(worker):
            return Concern.FAILED_JOBS
        if worker.activity.passes_check is False and self._is_check_trusted(worker):
            return Concern.HEALTH
        if worker.activity.has_worked or not self.is_readable:
            return Concern.NONE
        if worker.activity.running is None:
            old = self.space.old
            is_expected = old.did_report and old.silent <= old.reporting
            is_excused = explains_no_reports(worker.definition) and not worker.activity.has_reported
            return Concern.NO_REPORT if is_expected and not is_excused else Concern.NONE
        return Concern.NO_JOBS if self._is_passed_over(worker, old_jobs_before) else Concern.NONE

    @property
    def fails_by_record(self) -> bool:
        """That is a verdict on the version, and so on each of its workers."""
        return self.awaits_jobs and self.worse_than_record is not None

    def _fails_jobs(self, worker: OwnMachine) -> bool:
        old = self.space.old
        comparison = self.space.comparison
        if not results_of(worker).failed or self.host.jobs_fail_anyway:
            return False
        old_are_gone = not old.count and old.did_succeed
        return comparison.is_worse or comparison.fails_every_job(self.now, old_are_gone=old_are_gone)

    def _is_check_trusted(self, worker: OwnMachine) -> bool:
        """An image's check may be meant for a web server, so it counts only if the old workers pass it."""
        old = self.space.old
        if old.unhealthy and old.unhealthy >= old.healthy:
            return False
        return old.were_healthy or bool(worker.definition.worker_health_command)

    def _is_passed_over(self, worker: OwnMachine, old_jobs_before: int) -> bool:
        if (report := worker.activity.report) is None or report.is_paused:
            return False
        taken = self.space.old_jobs - old_jobs_before
        if report.done is not None and taken >= max(JOBS_MIN, TURNS * self.slots):
            return True
        return self.jobs_wait and not self.space.old_leave_jobs

    def fault_at(self, worker: OwnMachine, concern: Concern, since: float, old_jobs_before: int) -> float:
        """Return when a suspicion becomes a fault.

        Failed jobs need no patience, because their comparison has taken its time. A failed check waits until
        the old workers' next checks would show an outage. A worker that is silent or idle may only be slow to
        start, so it gets twice the time that the old ones took.
        """
        target = worker.definition
        old = self.space.old
        if concern is Concern.FAILED_JOBS:
            return since
        if concern is Concern.HEALTH:
            return since + CHECK_LAG_SECONDS + target.worker_health_seconds * worker.activity.has_passed
        if concern is Concern.NO_JOBS and old.count and self.space.old_jobs == old_jobs_before:
            return math.inf  # nobody may be able to take the jobs that wait
        start_seconds = min(START_SECONDS_MAX, 2 * old.start_seconds)
        return since + max(PATIENCE_SECONDS, target.fizzle_seconds, start_seconds)

    def unproven(self, worker: OwnMachine) -> Concern:
        """Return what has yet to be seen before a worker may pass.

        Age alone proves little, so a worker waits for evidence that is likely to come: the verdict of its
        check, a comparison that is still open, or its version's first success. It does not wait for what
        cannot come: results that it does not report, jobs on a quiet queue, or successes where all jobs fail.
        """
        if self._awaits_check(worker):
            return Concern.HEALTH
        comparison = self.space.comparison
        report = worker.activity.report
        is_recent = self.now < comparison.failed_at + LASTING_SECONDS
        if is_recent and comparison.may_be_worse:
            return Concern.FAILED_JOBS
        if self.space.has_worked or report is None or report.done is None or report.is_silent:
            return Concern.NONE
        if self.host.jobs_fail_anyway or comparison.old_mostly_fail:
            return Concern.NONE
        if results_of(worker).failed:
            expects_job = report.running or self.now < self.space.old_job_at + DOUBT_SECONDS
            is_awaited = self.has_outdated and (expects_job or comparison.total.new.failed >= FAILURES_MIN)
            return Concern.FAILED_JOBS if is_recent or is_awaited else Concern.NONE
        return self._first_job(report) if self.has_outdated and not report.is_paused else Concern.NONE

    def _first_job(self, report: WorkerReport) -> Concern:
        if report.running:
            return Concern.FIRST_JOBS
        return Concern.NO_JOBS if self.now < self.space.old_job_at + LULL_SECONDS else Concern.NONE

    def _awaits_check(self, worker: OwnMachine) -> bool:
        activity = worker.activity
        target = worker.definition
        has_check = bool(target.worker_health_command) or (
            activity.is_checked and self.space.old.were_healthy
        )
        until = (worker.started_at or self.now) + target.fizzle_seconds + UNCHECKED_SECONDS
        return has_check and activity.passes_check is None and self.now < until

    def has_succeeded(self, worker: OwnMachine) -> bool:
        """Return whether a worker's jobs let it pass early. Failed ones must be compared first."""
        results = results_of(worker)
        return results.succeeded > 0 and (not results.failed or self.space.comparison.has_baseline)


def results_of(worker: OwnMachine) -> Results:
    report = worker.activity.report
    return (report and report.results) or Results()


def fails_all_jobs(worker: OwnMachine) -> bool:
    results = results_of(worker)
    return results.failed > 0 and not results.succeeded


def is_cleared(worker: OwnMachine, fault: Concern, results_then: Results) -> bool:
    """Return whether a worker has ceased to have its fault."""
    activity = worker.activity
    if fault is Concern.FAILED_JOBS:
        return not results_then.succeeded and results_of(worker).succeeded > results_then.failed
    if fault is Concern.HEALTH:
        return activity.passes_check is True
    return activity.has_worked or (fault is Concern.NO_REPORT and activity.running is not None)
