"""Takes the news of one target's workers on this host, and sums it up for the target's row."""

from __future__ import annotations

import math

import msgspec
from msgspec.structs import replace

from vacnet.agent.events import QueueAnswered
from vacnet.agent.own_machine import OwnMachine
from vacnet.agent.queues.asking import VALID_PERIODS
from vacnet.agent.space_target import SpaceTarget
from vacnet.agent.workers.activity import Waiting
from vacnet.agent.workers.news import QueueCounters, Results, Unacked, WorkerReport, WorkersReported
from vacnet.agent.workers.replacements import Replacements
from vacnet.agent.workers.throughput import Ended, Throughput
from vacnet.config.libraries.recognise import is_silent_while_busy
from vacnet.gossip.rows import TargetRow
from vacnet.gossip.worker_rows import Jobs

VALID_SECONDS_MIN = 15.0
"""Reports count for so long, or for as long as an answer of the queue."""


class WorkerWatch(msgspec.Struct):
    """What this host knows about the workers and jobs of one target, beyond each machine's `activity`."""

    began_at: float
    """The counters of machines from before this time include jobs that another process has counted."""
    of_workers: Throughput = msgspec.field(default_factory=Throughput)
    of_queue: Throughput = msgspec.field(default_factory=Throughput)
    replacements: Replacements = msgspec.field(default_factory=Replacements)
    faulty_since: float = math.inf
    """Since when this host has had a worker that it would replace."""
    surplus_since: float = math.inf
    """Since when a busy worker of this host has been surplus."""
    awaits_idle: bool = False
    """Whether a worker would leave if it were idle."""
    is_readable: bool = False
    """Whether the workers' reports could be read lately."""
    counters: QueueCounters | None = None
    """The broker's own, while this factory polls them."""
    _counted: dict[str, WorkerReport] = msgspec.field(default_factory=dict)
    _valid_until: float = math.inf
    _answer_valid_until: float = math.inf
    _oldest_seconds: float | None = None
    _unacked: Unacked | None = None

    def read_reports(self, event: WorkersReported, space: SpaceTarget, now: float) -> bool:
        """Follow the reports; return whether a worker may have to leave because of them."""
        local = space.local
        reports = {one.uuid: one for one in event.reports or ()}
        since = space.backlog.since if space.status.demand.waiting else math.inf
        waiting = Waiting(since, space.status.answer.asked_at, event.held_seconds)
        machines = local.unfinished()
        before = _verdicts(machines)
        for machine in machines:
            is_first = machine.uuid in reports and not machine.activity.has_reported
            if is_first and machine.created_at >= self.began_at:
                machine.activity.start_seconds = now - (machine.started_at or now)
            its_jobs = replace(waiting, since=math.inf) if machine.is_finishing else waiting
            machine.activity.read(_understood(reports.get(machine.uuid), machine), its_jobs, now)
            machine.follow_leaving(now)
        self.is_readable = event.reports is not None
        local.invalidate_counts()
        space.mark_changed()
        self._valid_until = now + max(VALID_SECONDS_MIN, VALID_PERIODS * local.target.work_seconds)
        if event.reports is None or (not reports and any(one.proved_at is not None for one in machines)):
            self.of_workers.lose_track()
        else:
            self._count_jobs(reports, machines, now)
        is_awaited = self.awaits_idle or space.status.demand.idle > 0
        return _verdicts(machines) != before or (
            is_awaited and any(one.activity.was_freed for one in machines)
        )

    def _count_jobs(self, reports: dict[str, WorkerReport], machines: list[OwnMachine], now: float) -> None:
        adopted = {one.uuid for one in machines if one.created_at < self.began_at}
        if not adopted and not self._counted:
            self.of_workers.begin()
        for uuid, report in reports.items():
            last = self._counted.get(uuid)
            if uuid in adopted and (last is None or last.done is None):
                last = report
            if report.done is not None:
                self.of_workers.add(_ended_in(report).since(_ended_in(last)), now)
        kept = {one.uuid: self._counted[one.uuid] for one in machines if one.uuid in self._counted}
        self._counted = kept | reports

    def read_answer(self, answer: QueueAnswered, work_seconds: float, now: float) -> None:
        """Follow an answer that this factory got."""
        last = self.counters
        counters = answer.counters
        self.counters = counters
        self._oldest_seconds = answer.oldest_seconds
        self._unacked = answer.unacked
        has_news = any(one is not None for one in (counters, answer.oldest_seconds, answer.unacked))
        self._answer_valid_until = now + VALID_PERIODS * work_seconds if has_news else math.inf
        if counters:
            before, after = (Ended.of_counters(one.done, one.failed) for one in (last or counters, counters))
            self.of_queue.add(after.since(before), now)
        elif last:
            self.of_queue.lose_track()

    def expire(self, space: SpaceTarget, now: float) -> None:
        """Forget news that has ceased to come."""
        if now >= self._answer_valid_until:  # another factory polls now
            self.counters = None
            self._oldest_seconds = None
            self._unacked = None
            self._answer_valid_until = math.inf
            self.of_queue.lose_track()
        if now >= self._valid_until:
            for machine in space.local.unfinished():
                machine.activity.forget()
            self.read_reports(WorkersReported(space.local.target.name, ()), space, now)
            self._valid_until = math.inf
            self.is_readable = False

    def next_change(self, now: float) -> float:
        """Return when `expire` is due, or the row changes although no news comes."""
        if self._valid_until < math.inf:
            return min(self._valid_until, self._answer_valid_until)
        return min(self._answer_valid_until, self.of_workers.next_change(now))

    def jobs(self, now: float) -> Jobs | None:
        is_whole_queue = self.counters is not None
        rates = (self.of_queue if is_whole_queue else self.of_workers).rates(now)
        unacked = self._unacked
        if rates.done is None and self._oldest_seconds is None and unacked is None:
            return None
        is_plain = rates.succeeded == (rates.done or 0) - (rates.failed or 0)
        return Jobs(
            done_per_minute=rates.done,
            failed_per_minute=rates.failed,
            failed_per_hour=rates.failed_in_hour,
            succeeded_per_minute=None if is_plain else rates.succeeded,
            is_estimated=rates.is_estimated,
            is_whole_queue=is_whole_queue,
            oldest_seconds=None if self._oldest_seconds is None else int(self._oldest_seconds),
            unacked=unacked.count if unacked else None,
            is_unacked_partial=bool(unacked and unacked.is_partial),
        )

    def add_to(self, row: TargetRow, now: float) -> TargetRow:
        replaced, replaced_at = self.replacements.row(now)
        workers = row.workers
        if workers and workers.faulty and self.faulty_since == math.inf:
            workers = replace(workers, faulty=0)
        return replace(row, workers=workers, jobs=self.jobs(now), replaced=replaced, replaced_at=replaced_at)


def _understood(report: WorkerReport | None, machine: OwnMachine) -> WorkerReport | None:
    """Some workers send no reports while they run a job, and some never take one again after a pause."""
    queue = machine.definition.queue
    if report and report.is_paused and queue and queue.library.never_resumes:
        report = replace(report, is_paused_for_good=True)
    if report and report.is_silent and is_silent_while_busy(machine.definition):
        return replace(report, is_silent=False, running=1)
    return report


def _verdicts(machines: list[OwnMachine]) -> list[tuple[bool, bool, bool]]:
    return [(one.activity.is_faulty, one.activity.has_worked, _is_lost_and_idle(one)) for one in machines]


def _is_lost_and_idle(machine: OwnMachine) -> bool:
    return machine.is_lost and machine.activity.reports_no_job


def _ended_in(report: WorkerReport | None) -> Ended:
    """Return all attempts that have ended in a machine."""
    if report is None or report.done is None:
        return Ended()
    if report.unheard is None:
        return Ended.of_counters(report.done, report.failed)
    heard = report.results or Results()
    return Ended(
        done=report.done,
        succeeded=heard.succeeded,
        failed=report.failed_for_good or 0,
        retried=heard.retried,
        unjudged=report.unheard,
        tells_failures=report.results is not None,
    )
