"""Demand: how many of the counted jobs have no machine yet.

    demand = jobs counted - jobs set aside (`set_aside`) - jobs that machines will still take

A machine will still take counted jobs if it had not reached the queue when the queue was asked. With
`proof = "job_started"` the machines say so themselves. Otherwise it is read from the counts (`boot_time`).

Every factory works this out from the same rows and answers, so all come to nearly the same number.
"""

from __future__ import annotations

import math
from collections import deque
from itertools import takewhile

import msgspec

from vacnet.config.model import Proof, Target
from vacnet.decide.boot_time import BootTime
from vacnet.decide.target_status import QueueAnswer
from vacnet.gossip.rows import TargetRow
from vacnet.outcomes import EMPTIED, Kind, means

SAME_SECONDS = 0.25
"""Copies of one answer may give times this far apart, because they travel as ages."""
LATE_SECONDS = 30.0
"""No answer takes longer from the start of its command to the last factory."""


class _Jobs(msgspec.Struct):
    at: float
    jobs: float
    factory: str = ""


class Demand(msgspec.Struct):
    """The machines of one target that are on their way to the queue, across the space."""

    answer: QueueAnswer = QueueAnswer()
    """The last one that was read."""
    boot_time: BootTime = msgspec.field(default_factory=BootTime)
    usual_seconds: float = 0.0
    """The boot time as it was when the count last fell; 0 if it never has."""
    is_emptied: bool = False
    """Whether a worker has found the queue empty since the answer."""
    _booting: deque[_Jobs] = msgspec.field(default_factory=deque)
    """Starts whose jobs the counts have not shown to be taken, oldest first."""
    _verdicts: deque[_Jobs] = msgspec.field(default_factory=deque)
    """Verdicts since the queue was asked: the jobs of these machines are still in the count."""
    _started_at: dict[str, float] = msgspec.field(default_factory=dict)
    """When each factory was last seen to start a machine."""
    _read_at: float = -math.inf
    _guessed_seconds: float = 0.0
    """The boot time by which machines were last given up although the count had not fallen."""

    def read_row(self, target: Target, factory: str, before: TargetRow, after: TargetRow, now: float) -> None:
        """Note the starts and verdicts between two rows of a factory."""
        # A machine that failed before it could look is taken back. A restart takes back no more than that.
        started = max(after.jobs_served - before.jobs_served, -before.jobs_unproven)
        if started > 0:
            self._started_at[factory] = now
            self._start(target, factory, started, now)
        elif started < 0:
            self._booting.reverse()
            self._forget(-started, now)
            self._booting.reverse()
        if (settled := started + before.jobs_unproven - after.jobs_unproven) > 0:
            self._verdicts.append(_Jobs(now, settled))
        if after.message_code == EMPTIED and (after.message_at or -math.inf) > self._read_at:
            self.is_emptied = True
        if settled > 0 and means(after.message_code, Kind.NOWORK):
            self.boot_time.note_too_short(self._guessed_seconds)
            self._guessed_seconds = 0.0

    def read_first_row(self, target: Target, factory: str, row: TargetRow, now: float) -> None:
        """Note a factory whose starts were not seen. In doubt, its machines are still on their way."""
        self._start(target, factory, min(row.jobs_unproven, self.answer.waiting), now)

    def _start(self, target: Target, factory: str, jobs: int, now: float) -> None:
        if jobs:
            self._booting.append(_Jobs(now, jobs, factory))
            if target.proof is not Proof.JOB_STARTED:
                self.boot_time.note_start(jobs, now)

    def is_new(self, answer: QueueAnswer) -> bool:
        return answer.at > self.answer.at + SAME_SECONDS or answer.waiting != self.answer.waiting

    def read_answer(self, target: Target, answer: QueueAnswer, jobs_unproven: int, now: float) -> None:
        """Forget the machines that had reached the queue before it was asked."""
        last, self.answer, self._read_at, self.is_emptied = self.answer, answer, now, False
        self._started_at = {factory: at for factory, at in self._started_at.items() if at >= now}
        while self._verdicts and self._verdicts[0].at < max(answer.asked_at, now - LATE_SECONDS):
            self._verdicts.popleft()
        if last.at == -math.inf:  # as for a first row
            self._start(
                target, "", max(0, min(jobs_unproven, answer.waiting) - round(self._jobs_booting())), now
            )
        proven = self._forget(self._jobs_booting() - self._jobs_without_verdict(jobs_unproven), now)
        if target.proof is not Proof.JOB_STARTED and last.at > -math.inf:
            taken = self.boot_time.learn(last.asked_at, last.waiting, answer.asked_at, answer.waiting)
            gone = self._forget(taken - proven, answer.asked_at - self.boot_time.earliest_seconds)
            gone += self._forget(math.inf, answer.asked_at - self.boot_time.latest_seconds)
            if answer.waiting and gone > max(0, last.waiting - answer.waiting) + 0.5:
                self._guessed_seconds = self.boot_time.seconds
            if answer.waiting < last.waiting:
                self.usual_seconds = self.boot_time.seconds

    def forget_boot_time(self) -> None:
        self.boot_time = BootTime()
        for start in self._booting:
            self.boot_time.note_start(round(start.jobs), start.at)

    def jobs_served(self, target: Target, jobs_unproven: int) -> int:
        """Return how many of the counted jobs machines will take, or have taken since the answer."""
        most = self._jobs_without_verdict(jobs_unproven)
        return most if target.proof is Proof.JOB_STARTED else min(most, round(self._jobs_booting()))

    def has_started(self, factory: str) -> bool:
        """Return whether a factory has started a machine since the answer was read."""
        return self._started_at.get(factory, -math.inf) >= self._read_at

    def is_late(self, factory: str, seconds: float) -> bool:
        """Return whether a machine of a factory had no job after so many seconds, while jobs waited."""
        started_before = self.answer.asked_at - seconds
        late = takewhile(lambda one: one.at < started_before, self._booting)
        return self.answer.waiting > 0 and any(one.factory == factory for one in late)

    def _jobs_booting(self) -> float:
        return sum(one.jobs for one in self._booting)

    def _jobs_without_verdict(self, jobs_unproven: int) -> int:
        return jobs_unproven + round(sum(one.jobs for one in self._verdicts))

    def _forget(self, jobs: float, started_before: float) -> float:
        """Forget the oldest starts, for so many jobs at most; return for how many."""
        forgotten = 0.0
        while self._booting and forgotten < jobs and (oldest := self._booting[0]).at <= started_before:
            if oldest.jobs > jobs - forgotten:
                oldest.jobs -= jobs - forgotten
                return jobs
            forgotten += self._booting.popleft().jobs
        return forgotten
