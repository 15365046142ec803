"""The clock for the demo's time limits, which runs more slowly on a busy computer."""

from __future__ import annotations

import time

SAMPLE_SECONDS = 0.02
"""Longer than the head start that Linux gives to a process that has just woken up."""


class Clock:
    """Counts only the part of the time in which a process that wants a processor gets one."""

    def __init__(self) -> None:
        self._seconds = 0.0
        self._ticked_at = time.monotonic()

    def now(self) -> float:
        """Return the seconds that were counted up to the last tick."""
        return self._seconds

    def tick(self) -> None:
        """Count the time since the last tick."""
        share = _processor_share()
        before, self._ticked_at = self._ticked_at, time.monotonic()
        self._seconds += share * (self._ticked_at - before)


def _processor_share() -> float:
    """Compute for a moment, and return how much of a processor this thread got."""
    began, enough = time.monotonic(), time.thread_time() + SAMPLE_SECONDS
    while time.thread_time() < enough:
        pass
    return SAMPLE_SECONDS / (time.monotonic() - began)
