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
    _silences: list[tuple[float, int]] = msgspec.field(default_factory=list)
    """When the workers that have fallen silent are lost, and how many they are with all earlier ones."""
    _overdue: int = 0

    @property
    def lost_at(self) -> float:
        """When the next ones are lost."""
        return self._silences[0][0] if self._silences else math.inf

    @property
    def _silent(self) -> int:
        return self._silences[-1][1] if self._silences else self._overdue

    def follow(self, status: TargetStatus, now: float) -> None:
        """Follow the sum of all silent hosts. Those that fell silent last are taken to return first."""
        silent = status.machines_silent
        if silent > self._silent:
            self._silences.append((now + SILENT_SECONDS, silent))
        self._silences = [(at, min(count, silent)) for at, count in self._silences]
        while now >= self.lost_at:
            _, self._overdue = self._silences.pop(0)
        self._overdue = min(self._overdue, silent)
        self.expected_back = min(status.target.min_machines_running, silent - self._overdue)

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
