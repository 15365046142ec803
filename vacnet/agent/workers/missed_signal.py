"""Notices a worker that has missed its stop signal, if its library `may_miss_signal`.

Such a worker ends the job that it has, and begins no other. Once the signal has surely arrived, its counter
can therefore rise only by the jobs that it runs. A counter beyond that shows that it has taken more.
"""

from __future__ import annotations

import math

import msgspec

from vacnet.agent.workers.news import WorkerReport

SIGNAL_SECONDS = 30.0
"""A worker that reports has had its stop signal by then."""


class SignalWatch(msgspec.Struct):
    """Follows the reports of one machine that was asked to leave."""

    is_missed: bool = False
    """Whether it has begun further jobs since its stop signal."""
    _due_at: float = math.inf
    _done_limit: float = math.inf

    def read(self, report: WorkerReport, now: float) -> None:
        # The programs of a script get the signal in turn, and a kill would cut the jobs of all.
        if report.programs > 1:
            self.is_missed = False
            self._due_at = math.inf
            self._done_limit = math.inf
            return
        self._due_at = min(self._due_at, now + SIGNAL_SECONDS)
        if now >= self._due_at and report.done is not None:
            # One more, because a job does not show as running if the server has lost its data.
            self._done_limit = min(self._done_limit, report.done + report.running + 1)
            self.is_missed = report.done > self._done_limit
