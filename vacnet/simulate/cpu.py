"""The CPU time that a simulated machine uses. A load is a number of busy processors.

The figures for pilots were measured in process machines. DIRAC's pilot needs 12.2 s to start, its benchmark
included, and then has a load of 0.0035 while it waits. PanDA's pilot 3.11 needs 0.25 s, and has 0.0045. The
simulation takes the greater of each, because that makes work harder to see. The other figures are estimates.
"""

from __future__ import annotations

from random import Random

import msgspec

START_UP_SECONDS = 12.2
"""The CPU time that a pilot needs to start, unless its whole boot is shorter."""
WAITING_LOAD = 0.0045
"""The load of a pilot that only waits."""
GUEST_LOAD = 0.03
"""What the operating system of a guest adds."""
CACHE_LOAD = 0.5
"""The load of a pilot that fills a cache."""
JOB_LOAD = (0.8, 1.0)
"""The range of a job's load, for each of its processors."""
COPYING_LOAD = (0.01, 0.05)
"""The range of the load of a job that only copies files."""
NOISE = 0.2
"""By this part, the use between two readings may differ from the load."""


class CpuMeter(msgspec.Struct, kw_only=True):
    """Adds up the CPU time of one machine."""

    rng: Random
    processors: int
    read_at: float
    _seconds: float = 0.0
    _load: float = WAITING_LOAD

    def add_load(self, load: float, now: float) -> None:
        """Raise the load from now on, or lower it."""
        self.read(now)
        self._load += load

    def read(self, now: float) -> float:
        """Return the CPU time used so far."""
        load = min(self.processors, self._load * self.rng.uniform(1 - NOISE, 1 + NOISE))
        self._seconds += load * (now - self.read_at)
        self.read_at = now
        return self._seconds
