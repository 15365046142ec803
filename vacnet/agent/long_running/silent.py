"""Workers on silent hosts. They may still run, so they count towards the minimum and the caps for a while.

A host that has been silent for less than `SILENT_SECONDS` is assumed to be restarting its factory. After
that, the minimum is started elsewhere. Its workers then leave the caps only as far as the minimum needs,
because a cap protects something that they may still be using.
"""

from __future__ import annotations

import math

import msgspec

from vacnet.config.model import Target
from vacnet.decide.target_status import TargetStatus

SILENT_SECONDS = 60.0
"""A factory restarts in less."""


class SilentWorkers(msgspec.Struct):
    """Those of one target."""

    lost: int = 0
    """So many no longer count towards the caps: just enough to let the minimum run."""
    expected_back: int = 0
    """So many still count towards the minimum."""
    lost_at: float = math.inf
    """When those stop counting whose hosts have fallen silent last."""
    _count: int = 0
    _overdue: int = 0

    def follow(self, status: TargetStatus, now: float) -> None:
        minimum = status.target.min_machines_running
        before = self._count
        self._count = status.machines_silent if minimum else 0
        if self._count > before:
            self.lost_at = now + SILENT_SECONDS
        if now >= self.lost_at:
            self._overdue = self._count
            self.lost_at = math.inf
        self._overdue = min(self._overdue, self._count)
        self.expected_back = min(minimum, self._count - self._overdue)
        self.lost = self._overdue and int(max(0, self._overdue - _room_beside_minimum(status.target)))


def _room_beside_minimum(target: Target) -> float:
    """Return how many workers of any size the caps allow in addition to the minimum."""
    minimum = target.min_machines_running
    room = math.inf
    if target.max_machines_running:
        room = target.max_machines_running - minimum
    if most := target.max_processors_running:
        room = min(room, (most - minimum * target.min_processors) // target.max_processors)
    return max(0, room)
