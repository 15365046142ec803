"""Machines that are on their way to the queue, so that some of the counted jobs need no other.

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
from vacnet.decide.target_status import NEVER, QueueAnswer
from vacnet.gossip.rows import TargetRow
from vacnet.outcomes import EMPTIED, Kind, means

COPIES_SECONDS = 0.25
"""Copies of one answer may give times this far apart, because they travel as ages."""
USUAL_SECONDS = 30.0
"""What counts as a usual boot until machines have shown theirs."""
STILL_BOOTS = 2.0
"""If the count has not fallen for so many usual boots, one more machine tries."""
STILL_FACTOR = 4.0
"""Each further one waits so many times as long."""
TRIES_MAX = 4
"""After so many, the wait grows no more."""
RETURN_SECONDS = 30.0
"""A factory that is heard again may take so long to deliver the rows that changed meanwhile."""


class _Entry(msgspec.Struct):
    at: float
    jobs: float
    factory: str


class _Ledger(msgspec.Struct):
    """Numbers of jobs with their times, oldest first."""

    entries: deque[_Entry] = msgspec.field(default_factory=deque)
    jobs: float = 0.0
    """Their sum."""

    def add(self, jobs: int, factory: str, now: float) -> None:
        self.entries.append(_Entry(now, jobs, factory))
        self.jobs += jobs

    def remove(self, jobs: float, *, until: float = math.inf, newest: bool = False) -> float:
        """Remove at most so many of the oldest jobs up to a time, or of the newest; return how many."""
        left = jobs
        removed = 0.0
        end = -1 if newest else 0
        while self.entries and left > 0 and (entry := self.entries[end]).at <= until:
            part = min(left, entry.jobs)
            entry.jobs = entry.jobs - part
            left = left - part
            removed = removed + part
            if not entry.jobs:
                del self.entries[end]
        self.jobs = self.jobs - removed if self.entries else 0.0
        return removed


class OnTheWay(msgspec.Struct):
    """The machines of one target that are on their way to the queue, across the space."""

    answer: QueueAnswer = QueueAnswer()
    """The last one that was read."""
    boot_time: BootTime = msgspec.field(default_factory=BootTime)
    usual_seconds: float = 0.0
    """The boot time as it was when the count last fell; 0 if it never has."""
    is_emptied: bool = False
    """Whether a worker has found the queue empty since the answer."""
    nowork_at: float = NEVER
    """When a machine last found no work."""
    _booting: _Ledger = msgspec.field(default_factory=_Ledger)
    """Starts whose jobs the counts have not shown to be taken."""
    _verdicts: _Ledger = msgspec.field(default_factory=_Ledger)
    """Verdicts since the queue was asked: the jobs of these machines are still in the count."""
    _started_at: dict[str, float] = msgspec.field(default_factory=dict)
    """When each factory was last seen to start a machine."""
    _silent_at: dict[str, float] = msgspec.field(default_factory=dict)
    """When a factory was last silent, until its next row has come."""
    _read_at: float = NEVER
    _moved_at: float = NEVER
    """When the count last fell, or one more machine tried because it did not."""
    _tries: int = 0
    _guessed_seconds: float = 0.0
    """The boot time by which machines were last given up although the count had not fallen."""

    # --- rows -------------------------------------------------------------------------------------------

    def note_silence(self, factory: str, now: float) -> None:
        self._silent_at[factory] = now

    def read_row(self, target: Target, factory: str, before: TargetRow, after: TargetRow, now: float) -> None:
        """Note the starts and verdicts between two rows of a factory."""
        # A machine that will take no job is taken back. A restart takes back no more than those.
        started = max(after.jobs_served - before.jobs_served, -before.jobs_unproven)
        has_returned = after is not before and now < self._silent_at.pop(factory, NEVER) + RETURN_SECONDS
        if has_returned and started > self.answer.waiting:  # these are of the whole silence, and not booting
            started = 0
        if started > 0:
            self._started_at[factory] = now
            self._start(target, factory, started, now)
        elif started < 0:
            self._booting.remove(-started, newest=True)
        if (settled := started + before.jobs_unproven - after.jobs_unproven) > 0:
            self._verdicts.add(settled, factory, now)
        if after.message_code == EMPTIED and (after.message_at or NEVER) > self._read_at:
            self.is_emptied = True
        if after.message_at != before.message_at and means(after.message_code, Kind.NOWORK):
            self.nowork_at = max(self.nowork_at, after.message_at or NEVER)
        if settled > 0 and means(after.message_code, Kind.NOWORK):
            self.boot_time.note_too_short(self._guessed_seconds)
            self._guessed_seconds = 0.0

    def read_first_row(self, target: Target, factory: str, row: TargetRow, now: float) -> None:
        """Note machines whose starts were not seen. They count only if all of them are new."""
        if row.verdict_at is None:
            self._start(target, factory, row.jobs_unproven, now)

    def assume_booting(self, target: Target, jobs_unproven: int, now: float) -> None:
        """Take machines of unknown age to be on their way, as far as jobs wait for them."""
        unseen = min(jobs_unproven, self.answer.waiting) - round(self._booting.jobs)
        self._start(target, "", max(0, unseen), now)

    def _start(self, target: Target, factory: str, jobs: int, now: float) -> None:
        if jobs and target.proof is not Proof.JOB_STARTED:
            self._booting.add(jobs, factory, now)
            self.boot_time.note_start(jobs, now)

    # --- answers ----------------------------------------------------------------------------------------

    def is_new(self, answer: QueueAnswer) -> bool:
        return answer.at > self.answer.at + COPIES_SECONDS or answer.waiting != self.answer.waiting

    def read_answer(self, target: Target, answer: QueueAnswer, jobs_unproven: int, now: float) -> None:
        """Forget the machines that had reached the queue before it was asked."""
        last = self.answer
        self.answer = answer
        self._read_at = now
        self.is_emptied = False
        self._started_at = {factory: at for factory, at in self._started_at.items() if at >= now}
        self._silent_at = {name: at for name, at in self._silent_at.items() if now < at + RETURN_SECONDS}
        self._verdicts.remove(math.inf, until=answer.asked_at)
        # An older answer comes back when the factory that had the newest is gone.
        if NEVER < last.asked_at < answer.asked_at and target.proof is not Proof.JOB_STARTED:
            self._read_change(last, jobs_unproven)
            self._try_once_more()

    def _read_change(self, last: QueueAnswer, jobs_unproven: int) -> None:
        """Forget the machines that the change in the count, or their age, shows to have reached the queue.

        Three things remove starts from those that are booting, oldest first. Machines with a verdict have
        surely arrived. The further jobs that `BootTime` says were taken are put down to machines that are old
        enough. And a machine that is older than any boot is taken to have arrived unseen, while a new job
        came. If that is a guess, because the count has not fallen as far, it is remembered: a nowork then
        shows that the boot time was too short.
        """
        answer = self.answer
        booting = self._booting
        boot_time = self.boot_time
        proven = booting.remove(booting.jobs - jobs_unproven - self._verdicts.jobs)
        taken = boot_time.learn(last.asked_at, last.waiting, answer.asked_at, answer.waiting)
        aged = booting.remove(taken - proven, until=answer.asked_at - boot_time.earliest_seconds)
        aged += booting.remove(math.inf, until=answer.asked_at - boot_time.latest_seconds)
        fall = max(0, last.waiting - answer.waiting)
        if answer.waiting and round(aged) > fall:
            self._guessed_seconds = boot_time.seconds
        if fall:
            self.usual_seconds = boot_time.seconds
            self._moved_at = answer.asked_at
            self._tries = 0

    def _try_once_more(self) -> None:
        """Give up one job's machine if the count has stood still for long: another job may have come."""
        if not (self._booting.entries and self.answer.waiting):
            return
        since = max(self._moved_at, self._booting.entries[0].at)
        patience = max(USUAL_SECONDS, STILL_BOOTS * self.usual_seconds) * STILL_FACTOR**self._tries
        if self.answer.asked_at > since + patience:
            self._booting.remove(1)
            self._moved_at = self.answer.asked_at
            self._tries = min(TRIES_MAX, self._tries + 1)

    def pause(self, now: float) -> None:
        """Note that no answer counts. Nothing is learned from the gap, and only young machines are kept."""
        self.answer = QueueAnswer()
        oldest = now - max(USUAL_SECONDS, self.boot_time.latest_seconds)
        self._booting.remove(math.inf, until=oldest)
        self._verdicts.remove(math.inf, until=oldest)
        self.boot_time.forget_starts(oldest)

    def forget_boot_time(self) -> None:
        self.boot_time = BootTime()
        for start in self._booting.entries:
            self.boot_time.note_start(round(start.jobs), start.at)

    # --- what follows -----------------------------------------------------------------------------------

    def jobs_expected(self, target: Target, jobs_unproven: int) -> int:
        """Return how many of the counted jobs machines will take, or have taken since the answer."""
        most = jobs_unproven + round(self._verdicts.jobs)
        return most if target.proof is Proof.JOB_STARTED else min(most, round(self._booting.jobs))

    def has_started(self, factory: str) -> bool:
        """Return whether a factory has started a machine since the answer was read."""
        return self._started_at.get(factory, NEVER) >= self._read_at

    def is_late(self, factory: str, seconds: float) -> bool:
        """Return whether a machine of a factory had no job after so many seconds, while jobs waited."""
        started_before = self.answer.asked_at - seconds
        late = takewhile(lambda one: one.at < started_before, self._booting.entries)
        return self.answer.waiting > 0 and any(one.factory == factory for one in late)
