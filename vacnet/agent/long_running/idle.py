"""How many of a target's workers have no job, and how long a new one takes to start up.

The queue does not say which worker is idle, and some queues do not count running jobs at all. A busy worker
that is asked by mistake finishes its job first, so that costs a restart.
"""

from __future__ import annotations

import math

import msgspec

from vacnet.agent.long_running.load import Reading
from vacnet.config.model import Target


class Idle(msgspec.Struct):
    """What the answers of the queue say about workers that could give way to another target."""

    is_wary: bool = False
    """Whether jobs had to wait because an idle worker had left. It lasts while jobs keep coming."""
    _last: Reading | None = None
    _lost_at: float = -math.inf
    _used_at: float = -math.inf

    def note_loss(self, now: float) -> None:
        """Note that a worker has left although it was in use lately."""
        if self._last and not self._last.answer.waiting:
            self._lost_at = now

    def read(self, target: Target, reading: Reading, needed: int) -> None:
        """Follow a new answer, for which so many slots are needed."""
        answer, self._last = reading.answer, reading
        if answer.waiting or reading.held or answer.has_moved:
            self._used_at = answer.at
        has_regretted = needed > reading.slots and answer.at < self._lost_at + target.idle_seconds
        self.is_wary = (self.is_wary or has_regretted) and answer.at < self._used_at + target.idle_seconds

    def count(self, target: Target, workers: int) -> int:
        """Return how many of the workers seem to have no job, and are above the minimum."""
        if self._last is None or self._last.answer.waiting:
            return 0
        return max(0, workers - max(self._last.held, target.min_machines_running))

    @property
    def is_sure(self) -> bool:
        """Whether nothing suggests that those are busy, or will be needed in a moment."""
        last = self._last
        return last is not None and not self.is_wary and (last.is_exact or not last.answer.has_moved)


class StartUp(msgspec.Struct):
    """The time from the start of a target's first worker, while jobs wait, until it takes one."""

    seconds: float = math.inf
    _began_at: float = math.inf

    def note_workers(self, before: int, after: int, waiting: int, now: float) -> None:
        if not (before and after):
            self._began_at = now if after and waiting else math.inf

    def note_job(self, taken_at: float) -> None:
        if taken_at > self._began_at:
            self.seconds, self._began_at = taken_at - self._began_at, math.inf
