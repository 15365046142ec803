"""When a worker that is stuck or unhealthy may be replaced: one at a time in the space, with a back-off.

The next one follows as soon as a successor has shown that replacing helps. If none has, or if a successor is
faulty too, the cause is probably not in the workers.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Sequence

import msgspec

from vacnet.agent.own_machine import OwnMachine
from vacnet.gossip.rows import TargetRow
from vacnet.gossip.worker_rows import Replaced

GAP_SECONDS = 20.0
"""The least time between two replacements: all rows then speak of the newer one."""
BACK_OFF_SECONDS, BACK_OFF_SECONDS_MAX = 300.0, 3600.0
REMEMBERED_SECONDS = 2 * BACK_OFF_SECONDS_MAX


class Replacements(msgspec.Struct):
    """Those of one target."""

    own_at: float = -math.inf
    """When this host last replaced a worker."""
    last_at: float = -math.inf
    """When any host did."""
    _own_streak: int = 0
    _streak: int = 0
    _successor_works: bool = False
    _successor_is_faulty: bool = False
    _works_elsewhere: bool = False
    _is_faulty_elsewhere: bool = False

    def follow(self, workers: Sequence[OwnMachine], others: Collection[TargetRow]) -> bool:
        """Read the rows of live factories; return whether there was a new replacement."""
        before = self.last_at
        for row in others:
            # Times in rows are not exact.
            if (
                row.replaced
                and row.replaced_at is not None
                and row.replaced_at > self.last_at + GAP_SECONDS / 2
            ):
                self._note(row.replaced_at, row.replaced.streak)
        successors = [one.activity for one in workers if one.created_at >= self.last_at - 1.0]
        self._successor_works |= any(one.has_worked for one in successors)
        self._successor_is_faulty = any(one.is_faulty for one in successors)
        self._works_elsewhere = any(row.replaced and row.replaced.successor_works for row in others)
        self._is_faulty_elsewhere = any(row.replaced and row.replaced.successor_is_faulty for row in others)
        return self.last_at > before

    def _note(self, at: float, streak: int) -> None:
        self.last_at, self._streak, self._successor_works = at, streak, False

    @property
    def _has_helped(self) -> bool:
        return self._successor_works or self._works_elsewhere

    @property
    def next_at(self) -> float:
        """When the next worker may be replaced."""
        if not self._has_helped:
            return self.last_at + min(
                BACK_OFF_SECONDS_MAX, BACK_OFF_SECONDS * 2.0 ** (min(self._streak, 9) - 1)
            )
        is_faulty_too = self._successor_is_faulty or self._is_faulty_elsewhere
        return self.last_at + (BACK_OFF_SECONDS if is_faulty_too else GAP_SECONDS)

    def record(self, now: float) -> None:
        """Note that this host replaces a worker."""
        is_first = self._has_helped or now >= self.last_at + REMEMBERED_SECONDS
        self._note(now, 1 if is_first else self._streak + 1)
        self.own_at, self._own_streak, self._works_elsewhere = now, self._streak, False

    def row(self, now: float) -> tuple[Replaced | None, float | None]:
        """Return the row's `replaced` and `replaced_at`."""
        if now >= self.last_at + REMEMBERED_SECONDS:
            return None, None
        is_own = self.own_at == self.last_at
        replaced = Replaced(
            streak=self._own_streak if is_own else 0,
            successor_works=self._successor_works,
            successor_is_faulty=self._successor_is_faulty,
        )
        return replaced, self.own_at if is_own else None
