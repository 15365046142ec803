"""How many of a target's workers have no job, and how long a new one takes to start up.

Only some workers say whether they are idle, and some queues do not count running jobs at all. A busy worker
that is asked by mistake finishes its job first, so that costs a restart.
"""

from __future__ import annotations

import math

import msgspec

from vacnet.agent.long_running.load import RETRY_SECONDS, Reading
from vacnet.config.model import Target
from vacnet.decide.target_status import TargetStatus


class Idle(msgspec.Struct):
    """What the answers of the queue say about workers that could give way to another target."""

    is_wary: bool = False
    """Whether jobs had to wait because an idle worker had left. It lasts while jobs keep coming."""
    _last: Reading | None = None
    _is_empty: bool = False
    _lost_at: float = -math.inf
    _used_at: float = -math.inf

    def note_loss(self, now: float) -> None:
        """Note that a worker has left although it was in use lately."""
        if self._is_empty:
            self._lost_at = now

    def read(self, target: Target, reading: Reading, needed: int, set_aside: int) -> None:
        """Follow a new answer, for which so many slots are needed. Jobs that are set aside do not count."""
        answer = reading.answer
        self._last = reading
        self._is_empty = answer.waiting <= set_aside
        if answer.waiting or reading.held or answer.has_moved:
            self._used_at = answer.at
        has_regretted = needed > reading.slots and answer.at < self._lost_at + target.idle_seconds
        self.is_wary = (self.is_wary or has_regretted) and answer.at < self._used_at + target.idle_seconds

    def count(self, status: TargetStatus) -> int:
        """Return how many of the workers seem to have no job, and are above the minimum.

        The queue counts jobs, not workers. That jobs share a worker, or were left behind by dead ones, is
        known only if all report.
        """
        if self._last is None or not self._is_empty:
            return 0
        busy = self._last.held  # at worst, each job has a worker of its own
        all_report = status.workers_reporting == status.workers
        if all_report and status.target.slots_each > 1:
            busy = min(busy, max(1, status.workers_occupied))
        elif all_report and not self._last.is_exact:
            busy = min(busy, max(1, status.workers_occupied, status.jobs_running))
        return max(0, status.workers - max(busy, status.target.min_machines_running))

    @property
    def is_sure(self) -> bool:
        """Whether nothing suggests that those are busy, or will be needed in a moment."""
        last = self._last
        return last is not None and not self.is_wary and (last.is_exact or not last.answer.has_moved)


class StartUp(msgspec.Struct):
    """The time from the start of a target's first worker, while jobs wait, until it takes one.

    That is what a worker costs if it gives way and has to come back. Only a first worker can be timed,
    because the queue does not say who took a job. It is assumed to have done so halfway between two polls.
    """

    seconds: float | None = None
    """None until that has been seen."""
    _began_at: float = math.inf
    _read_at: float = -math.inf

    @property
    def is_first(self) -> bool:
        """Whether such a worker is starting now, and nothing says how long it will take."""
        return self.seconds is None and self._began_at < math.inf

    def note_workers(self, before: int, after: int, waiting: int, now: float) -> None:
        if not (before and after):
            self._began_at = now if after and waiting else math.inf

    def read(self, target: Target, reading: Reading, taken_at: float) -> None:
        """Follow a new answer. An image is pulled only once, and a bare count may hide taken jobs."""
        if taken_at > self._began_at:
            most = RETRY_SECONDS if target.queue or reading.is_exact else target.fizzle_seconds
            between_polls = (max(self._began_at, self._read_at) + taken_at) / 2
            self.seconds = min(most, between_polls - self._began_at)
            self._began_at = math.inf
        elif reading.is_creating:
            self._began_at = max(self._began_at, reading.answer.at)
        self._read_at = reading.answer.at
