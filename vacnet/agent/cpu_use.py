"""The CPU time of one machine, and since when it has kept a processor busy."""

from __future__ import annotations

import msgspec

MEASURE_SECONDS = 5.0
"""How often a machine is measured while its CPU time may be the first sign that it has work."""
BUSY_PART = 0.1
"""A machine is busy if it uses this part of one processor. Guests that only wait use up to half as much."""
RECENT_SECONDS = 15.0
"""The use is averaged over at least this time, so that a short pause does not count as being idle."""


class CpuUse(msgspec.Struct):
    """The measurements of one machine."""

    seconds: float | None = None
    """None until it has been measured."""
    busy_since: float | None = None
    """None while it is idle."""
    _samples: list[tuple[float, float]] = msgspec.field(default_factory=list)

    def add(self, seconds: float, now: float) -> None:
        """Add a measurement of all the CPU time that the machine has used."""
        self.seconds = seconds
        samples = self._samples
        samples.append((now, seconds))
        while len(samples) > 1 and now - samples[1][0] >= RECENT_SECONDS:
            del samples[0]
        since, seconds_then = samples[0]
        if now == since or seconds - seconds_then < BUSY_PART * (now - since):
            self.busy_since = None
        elif self.busy_since is None:
            self.busy_since = samples[-2][0]
