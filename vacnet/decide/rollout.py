"""How fast a target's outdated machines are replaced across the space, and when that stops.

Only workers that stay and spare machines are replaced. All factories add up the same rows, so they agree
without a leader. Successors are started on top of the machines that the target needs. Once they have passed
their trial, the target has too many, and outdated ones leave. Without room, a few of those leave first.
"""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from vacnet.gossip.rows import Rollout

BATCH_PART = 1 / 5
"""At most this part of the slots is being replaced at a time."""
PASSES_PER_FAILURE = 4
"""Replacing goes on while so many successors work for each that failed: any worker may crash now and then."""


class Replacement(msgspec.Struct, frozen=True):
    """The sums of `Rollout` over all live factories."""

    outdated: int = 0
    passed: int = 0
    failed: int = 0
    slots_outdated: int = 0
    slots_on_trial: int = 0
    slots_vacated: int = 0

    @classmethod
    def of(cls, rows: Iterable[Rollout]) -> Replacement:
        counts = [[getattr(row, name) for name in cls.__struct_fields__] for row in rows]
        return cls(*map(sum, zip(*counts, strict=True)))

    @property
    def is_active(self) -> bool:
        return bool(self.outdated or self.slots_vacated)

    @property
    def is_stopped(self) -> bool:
        return PASSES_PER_FAILURE * self.failed > self.passed

    def batch(self, slots: int, each: int) -> int:
        """Return how many of the target's slots may be replaced at a time; a machine has `each`.

        One machine goes first. Then the batch is as large as the successors that work.
        """
        before = slots - self.slots_on_trial + self.slots_vacated
        machines = min(self.passed, int(BATCH_PART * before) // each)
        return 0 if self.is_stopped else each * max(1, machines)

    def slots_missing(self, slots: int, needed: int, each: int) -> int:
        """Return for how many slots successors should start, if the target has `slots` and needs `needed`."""
        if not self.is_active or self.is_stopped:
            return 0
        kept = min(needed, slots - self.slots_on_trial + self.slots_vacated)
        on_top = min(self.slots_outdated, self.batch(slots, each) - self.slots_vacated)
        return max(0, kept + max(0, on_top) - slots)

    def slots_to_vacate(self, slots: int, each: int) -> int:
        """Return how many more slots may be given up before their successors have started."""
        free = self.batch(slots, each) - self.slots_vacated
        return max(0, min(free, self.slots_outdated) - self.slots_on_trial)


def is_under_way(row: Rollout) -> bool:
    """Return whether a factory's row adds anything to the sums."""
    return bool(row.outdated or row.on_trial or row.passed or row.failed or row.slots_vacated)
