"""Time slices: how targets take turns if they are due less than one machine each.

In one *round*, each of them has a machine for its part of the time (its *slice*), and *rests* for the
remainder. For example, two targets with the shares 3 and 1 share one GPU. The smaller may wait 15 minutes,
so a round takes 20: the slices are 15 and 5 minutes.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import NamedTuple

import msgspec

WAIT_SECONDS = 900.0
"""The longest rest, unless workers start slowly."""
OVERDUE_SECONDS = 30.0
"""A target whose turn is this late also gets room that is kept for others, or is within their shares."""
STARTING_PART = 0.1
"""Rounds get longer if starting workers would take more than this part of the time."""
SLICE_SECONDS_MIN = 60.0
SLICE_STARTS_MIN = 2
"""No slice is shorter than that, or than so many start-ups: at least half of it is left for jobs."""


class Party(NamedTuple):
    """A target that has work."""

    part: float
    """For how much of the time it is due its machines, or one machine if it has none."""
    start_seconds: float
    """How long a new worker takes until its first job."""

    @property
    def shortest_slice(self) -> float:
        return max(SLICE_SECONDS_MIN, SLICE_STARTS_MIN * self.start_seconds)


class Round(msgspec.Struct, frozen=True):
    """The times of all targets that take turns for one resource."""

    seconds: float = WAIT_SECONDS
    longest_rest: float = WAIT_SECONDS
    longest_wait: float = 0.0
    """How long a target may be without a machine, apart from running jobs; 0 if nobody takes turns."""

    def slice_of(self, party: Party) -> float:
        return max(party.shortest_slice, min(party.part * self.seconds, self.longest_rest))

    def rest_of(self, party: Party) -> float:
        return min(self.longest_rest, max(0.0, 1 - party.part) * self.seconds)


def round_of(parties: Collection[Party]) -> Round:
    """Return the round of those targets that are due less than a machine.

    The target with the smallest part rests longest, so the round is as long as makes that rest
    `WAIT_SECONDS`. Each target starts up once in a round, which may call for a longer one. Parts that add up
    to several machines run side by side. Slices that are raised to their shortest make the others wait more.
    """
    if not parties:
        return Round()
    machines = max(1.0, sum(one.part for one in parties))
    resting_part = 1 - min(one.part for one in parties)
    starting = sum(one.start_seconds for one in parties) / machines
    seconds = max(WAIT_SECONDS / resting_part, starting / STARTING_PART)
    overrun = sum(max(0.0, one.shortest_slice - one.part * seconds) for one in parties) / machines
    return Round(seconds, resting_part * seconds, resting_part * seconds + overrun)
