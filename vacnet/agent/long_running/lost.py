"""Which long-running workers count, for caps, minimums, shares and the need: all but the *lost* ones.

A worker is lost when it can no longer be believed to work:

- Its host has been silent for `SILENT_SECONDS`. Until then, its factory may only be restarting.
- It was asked to leave as faulty, and has outlasted its grace (`leavers.py`).

Those of the second kind still exist, and may use what a cap protects. So they exceed a cap by at most one.
"""

from __future__ import annotations

import math
from typing import NamedTuple

import msgspec

from vacnet.decide.target_status import TargetStatus

SILENT_SECONDS = 60.0
"""A factory restarts in less."""


class Uncounted(NamedTuple):
    """What lost workers no longer add to a target's sums."""

    machines: int = 0
    processors: int = 0
    """These two are for the caps."""
    workers: int = 0
    """All that are lost."""
    work: float = 0.0
    """Their part of `TargetStatus.work`."""


class LostWorkers(msgspec.Struct):
    """Those of one target."""

    expected_back: int = 0
    """So many workers of silent hosts are not lost yet, and count towards the minimum."""
    lost_at: float = math.inf
    """When those are lost whose hosts have fallen silent last."""
    _silent: int = 0
    _overdue: int = 0

    def follow(self, status: TargetStatus, now: float) -> None:
        before = self._silent
        self._silent = status.machines_silent
        if self._silent > before:
            self.lost_at = now + SILENT_SECONDS
        if now >= self.lost_at:
            self._overdue = self._silent
            self.lost_at = math.inf
        self._overdue = min(self._overdue, self._silent)
        self.expected_back = min(status.target.min_machines_running, self._silent - self._overdue)

    def uncounted(self, status: TargetStatus) -> Uncounted:
        """Return what to leave out of a status. All workers of a kind are taken to be of the same size."""
        if not (self._overdue or status.machines_lost):
            return Uncounted()
        part = self._overdue / max(1, self._silent)
        one_lost = status.processors_lost // max(1, status.machines_lost)
        return Uncounted(
            machines=self._overdue + min(1, status.machines_lost),
            processors=int(part * status.processors_silent) + one_lost,
            workers=self._overdue + status.machines_lost,
            work=part * status.work_silent + status.work_lost,
        )
