"""When a worker that is stuck or unhealthy may be replaced: one at a time in the space, with a back-off.

The next one follows as soon as a successor has shown that replacing helps. If none has, or if a successor
soon turns faulty too, the cause is probably not in the workers. The wait then doubles with each replacement.

No host is in charge. Each repeats the newest replacement that it knows in its row, with what its own workers
have shown since. Times that are less than half of `GAP_SECONDS` apart belong to the same replacement.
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
BACK_OFF_SECONDS = 300.0
BACK_OFF_SECONDS_MAX = 3600.0
REMEMBERED_SECONDS = 2 * BACK_OFF_SECONDS_MAX
YOUNG_SECONDS = 600.0
"""A successor that turns faulty later than this says nothing about its replacement."""
INEXACT_SECONDS = 1.0
"""Times in rows may be wrong by so much."""


class Replacements(msgspec.Struct):
    """Those of one target."""

    own_at: float = -math.inf
    """When this host last replaced a worker."""
    _first_at: float = math.inf
    _last_at: float = -math.inf
    """When any host did so first, and last."""
    _last: Replaced = Replaced()
    """Its `streak` and `was_unhealthy` are those of the last replacement."""
    _successor_works: bool = False
    _successor_is_faulty: bool = False
    _has_helped: bool = False
    _has_failed: bool = False
    """The same two for all hosts."""

    def follow(self, workers: Sequence[OwnMachine], others: Collection[TargetRow]) -> bool:
        """Read the rows of live factories; return whether there was a new replacement."""
        before = self._last_at
        for row in others:
            if row.replaced and (at := row.replaced_at) is not None and at > self._last_at + GAP_SECONDS / 2:
                self._note(at, row.replaced)
        newest = (one.activity for one in workers if one.created_at >= self._last_at - INEXACT_SECONDS)
        self._successor_works |= any(
            one.has_passed if self._last.was_unhealthy else one.has_worked for one in newest
        )
        successors = (one for one in workers if one.created_at >= self._first_at - INEXACT_SECONDS)
        self._successor_is_faulty = any(
            one.activity.faulty_since < one.created_at + YOUNG_SECONDS for one in successors
        )
        told = [row.replaced for row in others if row.replaced]
        self._has_helped = self._successor_works or any(one.successor_works for one in told)
        self._has_failed = self._successor_is_faulty or any(one.successor_is_faulty for one in told)
        return self._last_at > before

    def _note(self, at: float, replaced: Replaced) -> None:
        if at >= self._last_at + REMEMBERED_SECONDS:
            self._first_at = at
        self._last_at = at
        self._last = replaced
        self._successor_works = self._has_helped = False

    @property
    def _is_useful(self) -> bool:
        return self._has_helped and not self._has_failed

    @property
    def keeps_failing(self) -> bool:
        """Whether several were replaced in a row, and no successor has shown yet that this has helped."""
        return self._last.streak > 1 and not self._is_useful

    @property
    def next_at(self) -> float:
        """When the next worker may be replaced."""
        back_off = min(BACK_OFF_SECONDS_MAX, BACK_OFF_SECONDS * 2.0 ** (self._last.streak - 1))
        return self._last_at + (GAP_SECONDS if self._is_useful else back_off)

    def record(self, worker: OwnMachine, now: float) -> None:
        """Note that this host replaces a worker."""
        is_first = self._is_useful or now >= self._last_at + REMEMBERED_SECONDS
        streak = 1 if is_first else min(100, self._last.streak + 1)
        self._note(now, Replaced(streak=streak, was_unhealthy=worker.activity.is_unhealthy))
        self.own_at = now

    def row(self, now: float) -> tuple[Replaced | None, float | None]:
        """Return the row's `replaced` and `replaced_at`."""
        if now >= self._last_at + REMEMBERED_SECONDS:
            return None, None
        replaced = msgspec.structs.replace(
            self._last, successor_works=self._successor_works, successor_is_faulty=self._successor_is_faulty
        )
        return replaced, self.own_at if now < self.own_at + REMEMBERED_SECONDS else None
