"""How fast a target's outdated machines are replaced across the space, and when that stops.

Only long-running workers and spare machines are replaced. All factories add up the same rows, so they agree
without a leader. Successors are started on top of the machines that the target needs. Once they have passed
their trial, the target has too many, and outdated ones leave. Without room, a few of those leave first.
"""

from __future__ import annotations

from collections.abc import Collection

import msgspec

from vacnet.gossip.rows import Rollout

BATCH_PART = 1 / 5
"""At most this part of the slots is being replaced at a time."""
FIRST_PART, LASTING_SECONDS = 1 / 4, 120.0
"""Only this part is replaced until a successor is so old. Many workers give up after a minute of retries."""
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
    slots_largest: int = 0
    has_lasted: bool = False

    def plus(self, rows: Collection[Rollout]) -> Replacement:
        return Replacement(
            outdated=self.outdated + sum([row.outdated for row in rows]),
            passed=self.passed + sum([row.passed for row in rows]),
            failed=self.failed + sum([row.failed for row in rows]),
            slots_outdated=self.slots_outdated + sum([row.slots_outdated for row in rows]),
            slots_on_trial=self.slots_on_trial + sum([row.slots_on_trial for row in rows]),
            slots_vacated=self.slots_vacated + sum([row.slots_vacated for row in rows]),
            slots_largest=max([self.slots_largest, *(row.slots_largest for row in rows)]),
            has_lasted=self.has_lasted or any(row.has_lasted for row in rows),
        )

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
        total = (slots - self.slots_on_trial + self.slots_vacated) // each
        machines = max(1, min(self.passed, int(BATCH_PART * total)))
        if not self.has_lasted:
            machines = min(machines, max(1, int(FIRST_PART * total)) - self.passed)
        return 0 if self.is_stopped or machines <= 0 else max(each * machines, self.slots_largest)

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
