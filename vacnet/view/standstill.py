"""Warns of a queue that stands still, whatever the cause.

Jobs wait, none has begun or ended for `WAITING_SECONDS`, and no machine may be running one. Only a hold, a
drain or an announced turn excuses that. Each host judges from the rows of all, so the warning needs neither
the host that polls nor the one that has the workers.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Iterator, Sequence

import msgspec

from vacnet.agent.agent import Agent
from vacnet.agent.capacity import ScheduledTarget
from vacnet.agent.long_running.demand import counts_all_running
from vacnet.agent.workers.throughput import MINUTE
from vacnet.api.conditions import ENDING_SECONDS, WAITING_SECONDS, TargetProblem, Topic
from vacnet.config.libraries.recognise import explains_no_reports
from vacnet.config.model import Proof
from vacnet.decide.target_status import workers_of
from vacnet.gossip.activity import End
from vacnet.gossip.rows import NOT_COUNTED, Asking, Flags, TargetRow
from vacnet.gossip.table import Member
from vacnet.outcomes import Kind, means
from vacnet.problems import Problem
from vacnet.quantities import duration_in_words
from vacnet.view.figures import published_rates
from vacnet.view.long_running import long_running_of
from vacnet.view.shortage import Shortages
from vacnet.view.waiting import job_started_at, may_fit

SAY_THE_SAME = (Topic.UNTAKEN, Topic.WAITING, Topic.STARVED)
"""Conditions that also say that a target's jobs do not start, and name the cause."""
STEADY_SECONDS = 30.0
"""Whether a machine may have a job must have changed for so long. Reports pause while a factory restarts."""
LATE_SECONDS = 15.0
"""A poll may show a job so much later than the last report of the worker that took it."""


class _Course(msgspec.Struct):
    """How one target's jobs get on."""

    since: float = math.inf
    """Since when jobs have waited without an excuse, and none was seen to begin or end."""
    explained_until: float = -math.inf
    """Jobs that were taken until then are in no worker that has never reported."""
    turn_possible_at: float = -math.inf
    """When it last had jobs and no machine, and so may have waited for its turn."""
    _is_busy: bool = False
    _was_busy: bool = False
    _changed_at: float = -math.inf
    """Whether a machine may have a job: steadily, at the last look, and since when the latter."""
    _last_end: End | None = None

    def note_machines(self, end: End | None, now: float, *, is_busy: bool) -> None:
        if self._was_busy and end and end is not self._last_end and not means(end.code, Kind.NOWORK):
            self.since = max(self.since, end.at)  # its job has ended too
        self._last_end = end
        if is_busy != self._was_busy:
            self._was_busy = is_busy
            self._changed_at = now
        if now >= self._changed_at + STEADY_SECONDS:
            self._is_busy = is_busy

    def is_overdue(self, now: float) -> bool:
        return now >= self.since + WAITING_SECONDS and not self._is_busy


class Standstills:
    """Follows the jobs of each target that has a count."""

    def __init__(self) -> None:
        self._courses: dict[str, _Course] = {}

    def find(self, agent: Agent, told: Iterable[Problem], now: float) -> list[TargetProblem]:
        """Return the warnings. `told` has this host's warnings of `SAY_THE_SAME`, which are not repeated."""
        targets = agent.scheduler.targets
        counted = (name for name, one in targets.items() if one.offered and one.definition.has_count)
        self._courses = {name: self._courses.get(name) or _Course() for name in counted}
        hosts = agent.gossip.table.live(now)
        shortages = Shortages(agent.scheduler, now)
        explained = {one.target for one in told if isinstance(one, TargetProblem)}
        found = []
        for name, course in self._courses.items():
            target = targets[name]
            _note_reports(course, target, now)
            if not target.status.answer.waiting or _is_excused(target, hosts, shortages):
                course.since = math.inf
                continue
            if target.starvation.is_starved:
                course.turn_possible_at = now
            ends = agent.activity.ends.get(name)
            course.since = max(min(course.since, now), _moved_at(agent, target, now))
            course.note_machines(ends[-1] if ends else None, now, is_busy=_may_be_busy(target, hosts, course))
            if course.is_overdue(now) and name not in explained and _can_tell(target, hosts, course, now):
                found.append(_warning(name))
        return found


def _moved_at(agent: Agent, target: ScheduledTarget, now: float) -> float:
    """Return when a job was last seen to begin or end."""
    if (source := long_running_of(target)) is None:
        return job_started_at(agent, target)
    has_ended = published_rates(target, now).done_per_minute
    return max(source.need.taken_at, now - MINUTE if has_ended else -math.inf)


# --- excuses ------------------------------------------------------------------------------------------------


def _is_excused(target: ScheduledTarget, hosts: Sequence[Member], shortages: Shortages) -> bool:
    return target.local.hold.held or _is_stopped_everywhere(target, hosts) or shortages.awaits_turn(target)


def _is_stopped_everywhere(target: ScheduledTarget, hosts: Sequence[Member]) -> bool:
    """Return whether each host that could run the target is drained, or holds it."""
    is_stopped = False
    for host in hosts:
        if row := host.targets.find(target.name):
            if Flags.DRAINING in host.row.flags or (row.asking is Asking.NO_COMMAND and not row.gone):
                is_stopped = True
            elif may_fit(host, target):
                return False
    return is_stopped


def _announcers(target: ScheduledTarget) -> set[str]:
    """Return the other hosts that can run the target, if this one cannot. Only they know of its turns."""
    if target.local.processors_possible or target.local.unfinished():
        return set()
    return {one.factory for one in target.space.others() if one.live and one.row.processors_possible}


def _can_tell(target: ScheduledTarget, hosts: Sequence[Member], course: _Course, now: float) -> bool:
    """Return whether the count is recent, and the target has not been waiting for a turn on other hosts."""
    if not target.demand.has_count and now >= target.status.answered_at + ENDING_SECONDS:
        return False  # `queues` warns
    if now >= course.turn_possible_at + WAITING_SECONDS or not (announcers := _announcers(target)):
        return True
    return not announcers.isdisjoint(_hosts_with((Topic.STANDSTILL, *SAY_THE_SAME), target, hosts))


def _hosts_with(topics: Collection[Topic], target: ScheduledTarget, hosts: Sequence[Member]) -> Iterator[str]:
    for host in hosts:
        if any(one.target == target.name and one.name in topics for one in host.row.conditions or ()):
            yield host.name


# --- machines that may have a job ---------------------------------------------------------------------------


def _may_be_busy(target: ScheduledTarget, hosts: Sequence[Member], course: _Course) -> bool:
    """Return whether a machine on a live host is known to have a job, or may have one and cannot say so."""
    status = target.status
    others = [one for one in target.space.others() if one.live and one.row.machines_running]
    own = [one for one in target.local.unfinished() if one.running]
    if not target.definition.is_long_running:
        return (
            status.proven_running > 0 if target.definition.proof is Proof.JOB_STARTED else any((own, others))
        )
    if status.jobs_running or any(one.activity.running for one in own):
        return True
    if counts_all_running(status) and not status.answer.running:
        return False
    cannot_report = _cannot_report(target, course)
    if any(one.is_finishing if one.activity.has_reported else cannot_report for one in own):
        return True
    idle_hosts = set(_hosts_with((Topic.STANDSTILL,), target, hosts))
    rows = [one.row for one in others if one.factory not in idle_hosts]
    if cannot_report and any(_unheard(row) for row in rows):
        return True
    # Rows do not say whether a leaving worker has a job. If two hosts each had one that hangs, and trusted
    # the other's, neither would warn.
    return any(map(_leaving, rows)) and all(one.is_serving for one in own)


def _note_reports(course: _Course, target: ScheduledTarget, now: float) -> None:
    status = target.status
    if status.workers_reporting:
        course.explained_until = now + LATE_SECONDS
    elif target.demand.has_count and status.answer.running != NOT_COUNTED and not status.machines_running:
        # Where running jobs are not counted, new ones may hide one that is taken.
        course.explained_until = now


def _cannot_report(target: ScheduledTarget, course: _Course) -> bool:
    """Return whether a worker that is not heard may have a job.

    Where a library has reports, a setting may hide them. That shows when jobs are taken while nobody reports.
    """
    queue = target.definition.queue
    source = long_running_of(target)
    if not (source and queue and queue.library.has_reports):
        return True
    return source.need.taken_at >= course.explained_until or explains_no_reports(target.definition)


def _unheard(row: TargetRow) -> bool:
    workers = workers_of(row)
    return workers.count - row.machines_starting > workers.reporting


def _leaving(row: TargetRow) -> bool:
    lost = row.lost.machines if row.lost else 0
    return row.machines_running + row.machines_starting > workers_of(row).count + lost


def _warning(name: str) -> TargetProblem:
    text = (
        f"jobs of {name} are waiting, but none has begun or ended for {duration_in_words(WAITING_SECONDS)}, "
        "and no worker is known to be busy"
    )
    remedy = (
        f"`vacnet why {name}` shows what keeps new workers back, and `vacnet machines --space` the others"
    )
    return TargetProblem("queue.standstill", text, remedy, target=name)
