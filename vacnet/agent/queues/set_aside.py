"""Jobs that a queue counts, but that no machine can take: those for another label, or due tomorrow.

A machine that found no work is judged by the first answer after its end. If the queue was empty meanwhile,
it lost a race, which means nothing. Otherwise it *missed* jobs, and the part of the count that machines were
started for is set aside. Jobs above that part are served as usual. When the count falls, the queue is moving
after all, and the part shrinks faster than the count does.
"""

from __future__ import annotations

import math
from collections import deque

import msgspec

from vacnet.agent.own_machine import OwnMachine
from vacnet.decide.target_status import TargetStatus

RELEASED_PER_JOB = 3
"""For each job that leaves the count, so many are no longer set aside."""
ZERO_LIVES = 2.0
"""A count of zero must last for so many lives of a machine without work, which may be holding the jobs."""
COUNTS_KEPT = 1024


class _Count(msgspec.Struct, frozen=True):
    read_at: float
    waiting: int
    tried: int
    """Jobs that were set aside or had a machine just before."""


class SetAside(msgspec.Struct):
    """What this factory's own machines have shown about one target's count, in the current window."""

    jobs: int = 0
    stayed: int = 0
    """The lowest count since the last machine that missed jobs was started."""
    _missed_at: float = -math.inf
    _zero_since: float = math.inf
    _counts: deque[_Count] = msgspec.field(default_factory=lambda: deque(maxlen=COUNTS_KEPT))

    def begin(self, jobs: int, now: float) -> None:
        """Begin a window in which so many jobs are set aside."""
        self.jobs = self.stayed = jobs
        self._missed_at = now

    def read_answer(self, status: TargetStatus, tried: int, now: float) -> None:
        """Note a new answer, and release jobs if the count has fallen."""
        waiting = status.answer.waiting
        asked_at = status.answer.asked_at
        if not status.jobs_unproven and not status.taken:  # no machine will be judged by them
            self._counts.clear()
        self._counts.append(_Count(now, waiting, tried))
        self._zero_since = math.inf if waiting else min(self._zero_since, asked_at)
        has_lasted = asked_at > self._zero_since + ZERO_LIVES * status.look_seconds
        if waiting < self.stayed and (waiting or has_lasted or has_found_work(status, self._missed_at)):
            self.release(RELEASED_PER_JOB * (self.stayed - waiting))
            self.stayed = waiting

    def release(self, jobs: int) -> None:
        self.jobs = max(0, self.jobs - jobs)

    def judge(self, machine: OwnMachine, status: TargetStatus, now: float) -> bool:
        """Return whether a machine that found no work has missed jobs, and set those aside.

        With counts of 31, 30 and 32 from its start to its end, 30 have stayed. If 8 of them had machines, 8
        are set aside; after a back-off, all 30.
        """
        counts: list[_Count] = []
        for count in reversed(self._counts):
            counts.append(count)
            if count.read_at <= machine.created_at:
                break
        has_had_rivals = status.machines_running > 0 or has_found_work(status, machine.created_at)
        if not has_had_rivals and counts[0].waiting < counts[-1].waiting:  # it took jobs, and did not say so
            self.jobs = 0
            return False
        stayed = min(count.waiting for count in (counts if has_had_rivals else (counts[0], counts[-1])))
        if stayed:
            tried = stayed if status.needs_probe else max(self.jobs, *(count.tried for count in counts))
            self.jobs = min(stayed, tried)
            self.stayed = stayed
            self._missed_at = now
        return stayed > 0


class Retries(msgspec.Struct):
    """When one machine tries again to take a job that was set aside: at once, and then ever later.

    Where jobs keep coming, the count never falls low enough to show that it succeeded. So jobs are also
    released, more and more of them, while machines find work and none fails to.
    """

    is_due: bool = True
    _set_aside_since: float = math.inf
    _released_at: float = -math.inf
    _released: int = 1

    def note(self, status: TargetStatus) -> None:
        """Note since which answer jobs are set aside and counted, which is the same on all factories."""
        are_counted = status.jobs_set_aside and status.answer.waiting
        self._set_aside_since = min(self._set_aside_since, status.answer.at) if are_counted else math.inf

    def review(self, status: TargetStatus, nowork_at: float) -> int:
        """Update `is_due` after an answer; return how many jobs to release.

        The pause after a miss is as long as jobs had been set aside before it, so it doubles with each retry
        that fails, up to `backoff_max_seconds`. Jobs are released once a retry has had time to fail and be
        reported, and machines have found work instead. Each release is `RELEASED_PER_JOB` times the one
        before, so a wrong verdict on many jobs is undone in a few steps, and a right one costs a few
        machines.
        """
        target = status.target
        now = status.answer.at
        pause = min(target.backoff_max_seconds, max(0.0, nowork_at - self._set_aside_since))
        self.is_due = now >= nowork_at + pause
        if nowork_at > self._released_at:
            self._released = 1
        since = max(nowork_at + pause, self._released_at, self._set_aside_since)
        is_quiet = now > since + status.look_seconds + 2 * target.work_seconds
        if status.needs_probe or not (is_quiet and has_found_work(status, since)):
            return 0
        self._released_at = now
        self._released = min(status.jobs_set_aside, RELEASED_PER_JOB * self._released)
        return self._released


def has_found_work(status: TargetStatus, since: float) -> bool:
    """Return whether any machine of the target has shown work since a time."""
    return (status.proof_at or -math.inf) >= since
