"""The order of hosts: where a target's machines go when there is more room than work.

Machines go to the hosts that other targets need least, and of those to the fullest, so that large machines
still find room. All factories work out the same line from the same rows, and deal out the wanted machines
along it. So nobody has to claim them, or wait for rival claims.

What a dead or slow host leaves undone falls to the next in line a moment later.
"""

from __future__ import annotations

import enum
import math
from collections.abc import Iterable
from typing import NamedTuple

import msgspec

from vacnet.config.model import Target
from vacnet.decide import placement
from vacnet.decide.placement import Resources
from vacnet.decide.target_status import TargetReport
from vacnet.decide.tickets import lot
from vacnet.gossip.constants import U7_MAX

BATCH = 8
"""So many machines start on one host about as quickly as on several."""


class Fitness(enum.Enum):
    """Whether a host is fit for a target; `agent/fitness.py` explains each answer."""

    FIT = enum.auto()
    DOUBTED = enum.auto()
    UNFIT = enum.auto()


def in_tenths(unusable: float) -> int:
    """Return the parts of a host that other targets cannot use, as `TargetRow.unneeded` has them."""
    return min(U7_MAX, round(10 * unusable))


def processors_possible(target: Target, whole: Resources) -> int:
    """Return how many processors of a host a target could use if there were no other machines."""
    machines = min(placement.machines_that_fit(target, whole), target.max_machines_per_factory or math.inf)
    return int(min(whole.processors, machines * placement.fits(target, whole)))


class Place(NamedTuple):
    """A host's place in the line; the smallest goes first."""

    is_full: bool
    """As far as the others know; it may have room by now."""
    has_started: bool
    """A host that has started its part goes to the end, so the parts of the others stay as they were."""
    doubted: bool
    workers: int
    """Counted only while the target is below its minimum, which should be on different hosts."""
    needed: int
    room: int
    lot: int
    """The same for all targets, so that they fill the same hosts."""


def place_of(report: TargetReport, *, has_started: bool, spreads: bool = False) -> Place:
    row = report.row
    workers = row.workers.count if spreads and row.workers else 0
    return Place(
        not row.can_start,
        has_started,
        row.doubted,
        workers,
        -row.unneeded,
        row.can_start,
        lot(report.factory),
    )


class Line(msgspec.Struct, frozen=True):
    """This factory's place in the line for `wanted` machines.

    The room of all hosts is laid end to end, and cut into pieces of `wanted` machines. The hosts of the first
    piece start theirs at once. Each later piece stands in for those before it, and starts only what is still
    wanted after its wait. So a dead host only delays its part.
    """

    wanted: int
    ahead: int
    """Machines that the hosts ahead could start."""
    most: int
    """Machines that one host takes at most."""

    @property
    def rank(self) -> int:
        """Return how often the hosts ahead could start all wanted machines."""
        return self.ahead // self.wanted

    def wait_seconds(self, turn_seconds: float) -> float:
        """Return how long the hosts ahead get. Even hundreds that are dead cost only a few turns."""
        return turn_seconds * math.log2(1 + self.rank)

    @property
    def part(self) -> int:
        """Return how many machines fall to this factory when its wait is over, if it has room for them."""
        return min(self.most, self.wanted - self.ahead % self.wanted)


def line_of(own: Place, places: Iterable[Place], wanted: int, most: int) -> Line:
    """Return where a factory stands among all candidates, if no host takes more than `most` machines."""
    return Line(wanted, sum(min(most, wanted, place.room) for place in places if place < own), most)


def even_part(wanted: int, places: Iterable[Place], batch: int = BATCH) -> int:
    """Return how many machines of a burst one host takes: a `batch`, or more if the others need it to.

    Going from the smallest host up, one that has less room than an even part takes what it can, and the
    others divide the rest. If all together have too little, nothing is gained by a limit.
    """
    if wanted <= batch:
        return batch
    left = wanted
    rooms = sorted(place.room for place in places if not place.has_started)
    for number, room in enumerate(rooms):
        if room >= (part := math.ceil(left / (len(rooms) - number))):
            return max(batch, part)
        left -= room
    return wanted
