"""The CPU time that a simulated machine uses."""

from __future__ import annotations

from random import Random

import msgspec

START_UP_SECONDS = (2.0, 6.0)
"""The range of the CPU time that a pilot needs to start."""
WAITING_LOAD = 0.002
"""The part of one processor that a machine uses while it only waits."""
JOB_LOAD = (0.8, 1.0)
"""The range of the part of its processors that a job uses."""
NOISE = 0.2
"""By this part, the use between two readings may differ from the load."""


class CpuMeter(msgspec.Struct, kw_only=True):
    """Adds up the CPU time of one machine. A load is a number of busy processors."""

    rng: Random
    processors: int
    read_at: float
    _seconds: float = 0.0
    _load: float = WAITING_LOAD
    _burst_seconds: float = 0.0
    """CPU time that one processor has yet to spend."""

    def add_load(self, load: float, now: float) -> None:
        """Raise the load from now on, or lower it."""
        self.read(now)
        self._load += load

    def add_burst(self, seconds: float, now: float) -> None:
        """Keep one more processor busy for `seconds`."""
        self.read(now)
        self._burst_seconds += seconds

    def read(self, now: float) -> float:
        """Return the CPU time used so far."""
        passed = now - self.read_at
        burst = min(passed, self._burst_seconds)
        steady = passed * self._load * self.rng.uniform(1 - NOISE, 1 + NOISE)
        self._seconds += min(burst + steady, passed * self.processors)
        self._burst_seconds -= burst
        self.read_at = now
        return self._seconds
