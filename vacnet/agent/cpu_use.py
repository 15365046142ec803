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

    busy_since: float | None = None
    """None while it is idle, or has been measured only once."""
    _samples: list[tuple[float, float]] = msgspec.field(default_factory=list)
    """When it was measured, and its CPU time then."""

    @property
    def is_measured(self) -> bool:
        return bool(self._samples)

    @property
    def seconds(self) -> float:
        return self._samples[-1][1] if self._samples else 0.0

    @property
    def is_idle(self) -> bool:
        return len(self._samples) > 1 and self.busy_since is None

    def add(self, seconds: float, now: float) -> None:
        """Add a measurement of all the CPU time that the machine has used."""
        samples = self._samples
        samples.append((now, seconds))
        while len(samples) > 1 and now - samples[1][0] >= RECENT_SECONDS:
            del samples[0]
        since, seconds_then = samples[0]
        if now == since or seconds - seconds_then < BUSY_PART * (now - since):
            self.busy_since = None
        elif self.busy_since is None:
            self.busy_since = samples[-2][0]

    def begin_again(self) -> None:
        """Cease to count the time for which it has been busy so far."""
        self.busy_since = None
