"""Follows the resource usage of one machine."""

from __future__ import annotations

from collections import deque

import msgspec

from vacnet.machines.driver import Usage

RECENT_SECONDS = 300.0
"""The recent CPU efficiency covers this period, which is long enough to show pauses between jobs."""


class Meter(msgspec.Struct):
    """CPU and memory usage of one machine."""

    cpu_seconds: float = 0.0
    memory_peak_bytes: int = 0
    oom_kills: int = 0
    is_below_limit: bool = False
    """As in `Usage`, at the last kill."""
    memory_bytes: int | None = None
    """At the last measurement; None if that has failed."""
    _samples: deque[tuple[float, float]] = msgspec.field(default_factory=deque)

    def sample(self, usage: Usage, now: float) -> None:
        """Add a measurement, ignoring its CPU time if that is unknown or lower than before."""
        self.memory_bytes = usage.memory_bytes or None
        self.memory_peak_bytes = max(self.memory_peak_bytes, usage.memory_bytes)
        if usage.oom_kills > self.oom_kills:
            self.oom_kills = usage.oom_kills
            self.is_below_limit = usage.is_below_limit
        if usage.cpu_seconds is None or usage.cpu_seconds < self.cpu_seconds:
            return
        self.cpu_seconds = usage.cpu_seconds
        self._samples.append((now, usage.cpu_seconds))
        while len(self._samples) > 2 and now - self._samples[1][0] >= RECENT_SECONDS:  # noqa: PLR2004 (a span has two ends)
            self._samples.popleft()

    @property
    def is_measured(self) -> bool:
        """Whether `cpu_seconds` was ever measured, perhaps before the factory restarted."""
        return bool(self._samples or self.cpu_seconds)

    def efficiency(self, started_at: float | None, processors: int) -> float | None:
        """CPU time divided by wall time and processors, at the last measurement; None before the first."""
        if not self._samples or started_at is None or self._samples[-1][0] <= started_at:
            return None
        measured_at, cpu_seconds = self._samples[-1]
        return cpu_seconds / (measured_at - started_at) / processors

    def efficiency_recent(self, processors: int) -> float | None:
        """The same for the last `RECENT_SECONDS`; None until there are two measurements."""
        if len(self._samples) < 2:  # noqa: PLR2004 (a span has two ends)
            return None
        first, cpu_first = self._samples[0]
        last, cpu_last = self._samples[-1]
        return (cpu_last - cpu_first) / max(last - first, 1e-9) / processors
