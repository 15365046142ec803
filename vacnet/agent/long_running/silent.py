"""Workers on silent hosts. They may still run, so they count towards the minimum and the caps for a while."""

from __future__ import annotations

import math

import msgspec

from vacnet.decide.target_status import TargetStatus

SILENT_SECONDS = 60.0
"""A factory restarts in less."""


class SilentWorkers(msgspec.Struct):
    """Those of one target."""

    lost: int = 0
    """So many no longer count. That is no more than the minimum, which has to run in any case."""
    lost_at: float = math.inf
    """When those follow whose hosts have fallen silent last."""
    _count: int = 0

    @property
    def expected_back(self) -> int:
        return self._count - self.lost

    def follow(self, status: TargetStatus, now: float) -> None:
        before, self._count = self._count, min(status.machines_silent, status.target.min_machines_running)
        if self._count > before:
            self.lost_at = now + SILENT_SECONDS
        if now >= self.lost_at:
            self.lost, self.lost_at = self._count, math.inf
        self.lost = min(self.lost, self._count)
