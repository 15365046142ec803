"""Whether one worker is idle, busy or stuck.

Reports and polls are only samples, so each doubt counts as progress: a job that runs, a counter that has
changed, a missing report, or a worker without a counter. A worker is *stuck* only if it has shown none for
`STUCK_SECONDS` in which every poll found jobs. If a message has been held for most of that time, the worker
may be obeying a rate limit, and is only *blocked*. One that has reported and then stops is *silent*,
which is a fault after `SILENT_SECONDS` in which jobs wait.

Being *busy* changes with each job, which is too often to tell other hosts. They hear of *occupied*, which a
worker becomes after `OCCUPIED_SECONDS` without an idle report. They count on such a worker to stay, so it is
*free* to leave only `ANNOUNCE_SECONDS` after that has ended.
"""

from __future__ import annotations

import math
from collections.abc import Mapping

import msgspec

from vacnet.agent.workers.faults import Fault
from vacnet.agent.workers.news import WorkerChecked, WorkerReport
from vacnet.api.workers import WorkerState

STUCK_SECONDS = 120.0
"""For so long a worker may start nothing while jobs wait."""
SILENT_SECONDS = 90.0
"""The same for a silent one. It is shorter, because a broker may take 90 s to show the silence."""
HELD_PART = 0.75
"""A message that was held for this part of that time may be what the worker waits for."""
OCCUPIED_SECONDS = 15.0
"""A worker that was not seen idle for so long is occupied. One with short jobs never is."""
UNREAD_SECONDS = 60.0
"""A worker stays busy for so long while its reports cannot be read."""
ANNOUNCE_SECONDS = 5.0
"""Long enough for other hosts to hear that a worker is no longer occupied."""
_OVERDUE: Mapping[WorkerState | None, Fault] = {
    WorkerState.STUCK: Fault.STUCK,
    WorkerState.SILENT: Fault.SILENT,
}


class Waiting(msgspec.Struct, frozen=True):
    """What is known about the jobs that a worker could take."""

    since: float
    until: float
    """The first and the last of the polls in a row that have found jobs."""
    held_seconds: float
    """As in `WorkersReported`."""


class Activity(msgspec.Struct):
    """What is known about one worker. Without knowledge, it counts as idle."""

    report: WorkerReport | None = None
    """The last one; None if it has never reported, or the broker cannot be read."""
    is_unhealthy: bool = False
    is_cut_off: bool = False
    """Whether jobs have waited for a while in which only other hosts could reach the queue."""
    has_worked: bool = False
    has_passed: bool = False
    """Whether it has ever begun a job, and ever passed its health check."""
    is_checked: bool = False
    passes_check: bool | None = None
    """Whether it has a health check, and the last verdict. Here, the check may also be its image's."""
    has_reported: bool = False
    start_seconds: float = 0.0
    """The time until its first report; 0 if that is not known."""
    progress_at: float = -math.inf
    quiet_since: float = math.inf
    """Since when its reports have shown no job."""
    faulty_since: float = math.inf
    is_busy: bool = False
    """Whether it may have a job: it has said so lately, or has fallen silent."""
    is_occupied: bool = False
    """What other hosts are told, so it changes less often than `is_busy`."""
    was_freed: bool = False
    """Whether the last report has made `is_free` true."""
    is_free: bool = True
    """Whether it has no job, and other hosts know that it may leave."""
    is_overdue: bool = False
    """Whether it has begun no job, or has been silent, for too long while jobs waited."""
    _may_hold_jobs: bool = False
    _heard_at: float = -math.inf
    _idle_at: float = -math.inf
    _freed_at: float = -math.inf

    @property
    def fault(self) -> Fault | None:
        """Why it should be replaced; None if it should not."""
        if self.is_unhealthy:
            return Fault.UNHEALTHY
        if self.is_cut_off:
            return Fault.CUT_OFF
        return _OVERDUE.get(self.state) if self.is_overdue else None

    @property
    def is_faulty(self) -> bool:
        return self.fault is not None

    @property
    def running(self) -> int | None:
        """The jobs that it runs now, if that is known."""
        return None if self.report is None or self.report.is_silent else self.report.running

    @property
    def reports_no_job(self) -> bool:
        return self.report is not None and self.running == 0 and not self.report.is_stale

    @property
    def state(self) -> WorkerState | None:
        if self.is_unhealthy:
            return WorkerState.UNHEALTHY
        if self.report is None:
            return None
        if self.report.is_silent:
            return WorkerState.SILENT
        if self.is_overdue:
            return WorkerState.BLOCKED if self._may_hold_jobs else WorkerState.STUCK
        if self.report.running:
            return WorkerState.BUSY
        return WorkerState.PAUSED if self.report.is_paused else WorkerState.IDLE

    @property
    def value(self) -> tuple[bool, ...]:
        """Workers with the least value leave first."""
        return not self.is_faulty, self.state is not WorkerState.SILENT, self.is_busy

    def check(self, verdict: WorkerChecked, now: float) -> None:
        self.is_checked = True
        self.passes_check = verdict.is_healthy
        self.is_unhealthy = verdict.is_healthy is False and not verdict.by_image
        self.has_passed |= bool(verdict.is_healthy)
        self._note_fault(now)

    def _note_fault(self, now: float) -> None:
        self.faulty_since = min(self.faulty_since, now) if self.is_faulty else math.inf

    def read(self, report: WorkerReport | None, queue: Waiting, now: float) -> None:
        last = self.report
        self.report = report
        if report is None or last is None or _may_be_working(last, report):
            self.progress_at = now
        is_quiet = report and last and not report.running and report.done == last.done
        self.quiet_since = min(self.quiet_since, now) if is_quiet else math.inf
        self.has_reported |= report is not None
        self.has_worked |= report is not None and bool(report.running or report.done)
        patience = SILENT_SECONDS if report and report.is_silent else STUCK_SECONDS
        self.is_overdue = queue.until >= max(self.progress_at, queue.since) + patience
        self._may_hold_jobs = queue.held_seconds >= HELD_PART * STUCK_SECONDS
        self._note_fault(now)
        self._follow_use(now)

    def forget(self) -> None:
        """Let the next missing report count at once."""
        self._heard_at = -math.inf
        self._freed_at = -math.inf
        self.is_occupied = False

    def _follow_use(self, now: float) -> None:
        if self.report:
            self.is_busy = self.report.running > 0 or self.report.is_silent
            self._heard_at = now
        elif now >= self._heard_at + UNREAD_SECONDS:
            self.is_busy = False
        if not self.is_busy:
            self._freed_at = now if self.is_occupied else self._freed_at
            self._idle_at = now
        self.is_occupied = now >= self._idle_at + OCCUPIED_SECONDS
        is_free = not self.is_busy and now >= self._freed_at + ANNOUNCE_SECONDS
        self.is_free, self.was_freed = is_free, is_free and not self.is_free


def _may_be_working(last: WorkerReport, report: WorkerReport) -> bool:
    if report.is_silent or last.is_silent:
        return report.is_silent != last.is_silent
    if report.is_paused_for_good:
        return report.running > 0
    is_unknown = report.done is None  # short jobs may run between two reports
    return is_unknown or report.is_paused or report.running > 0 or report.done != last.done
