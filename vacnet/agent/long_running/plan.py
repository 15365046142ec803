"""How many long-running workers of a target start, and how many leave.

Every factory calls `plan` with the same sums, so they agree without a leader. `leaving` then chooses this
host's part. A worker has one *slot* for each job that it runs at once. Workers leave for the first of these
reasons that applies, and then the plan is made again:

1. **The cap.** Those above it leave, whatever the jobs need.
2. **The need.** Those that are surplus leave, unless they could not be replaced.
3. **Room.** During a rollout, new workers start on top of the need. When they have passed their trial,
   outdated ones are surplus. If there is no room on top, outdated ones *vacate* theirs first: a batch at a
   time, and never below the *floor*.

Some cases, in which each worker has one slot:

- 12 are busy, and the cap is lowered to 3. Then 9 leave.
- 12 are outdated and needed. 1 starts, and none is surplus. If there is no room, 1 vacates.
- 12 are outdated, 1 is on trial, and the need falls to 0. None leaves, because the new version may be broken.
- 9 are outdated, 3 have passed, 2 are on trial, and 10 are needed. Those on trial do not count yet, so 2
  outdated ones leave.
- There were 12, and each new worker takes the room of two. The floor is 9. When 8 outdated and 2 new ones are
  left, only 1 may vacate. That is too little room, so the rollout waits, and health says so.
"""

from __future__ import annotations

import enum
import math
from collections.abc import Iterable, Iterator

import msgspec

from vacnet.agent.long_running.census import NOBODY, Census, Group, Size
from vacnet.decide.rollout import Replacement

FLOOR_LOSS_PART = 1 / 4
"""A rollout may cost this part of the workers, or one worker if that is more."""
BATCH_PART = 1 / 5
"""At most this part of the slots is being replaced at a time."""
FIRST_PART = 1 / 4
"""Only this part is replaced until a new worker has lasted two minutes."""


class Wanted(msgspec.Struct, frozen=True):
    """The need, in slots. Workers start up to `least`, and leave down to `most`."""

    least: int
    most: int


class Limits(msgspec.Struct, frozen=True):
    """What applies to new workers."""

    slots_each: int = 1
    workers: int = 0
    """`max_machines_running`; 0 for no cap."""
    processors: int = 0
    """`max_processors_running`; 0 for no cap."""
    can_start: bool = True
    """False while new workers fail, or cannot be created, on all hosts."""


class Why(enum.Enum):
    """The reason for a cut."""

    OVER_CAP = enum.auto()
    SURPLUS = enum.auto()


class Cut(msgspec.Struct, frozen=True):
    """Workers of a group leave, until one more would exceed either number of `size`."""

    group: Group
    size: Size
    why: Why


class Plan(msgspec.Struct, frozen=True, kw_only=True):
    """What all hosts together do next."""

    slots_missing: int = 0
    start: int = 0
    """Workers for those slots, as far as the cap on workers allows."""
    leave: tuple[Cut, ...] = ()
    vacate: Size = NOBODY
    """The workers above the floor, and the slots that are left in the batch. Both limit who vacates."""
    irreplaceable: frozenset[Group] = frozenset()
    """These do not leave for being idle."""
    retires_old: bool = False
    """Whether workers leave for their built-in age."""
    has_shrunk: bool = False
    """Whether fewer are needed than at the rollout's start, so that those who leave lower the floor."""


def plan(census: Census, wanted: Wanted | None, limits: Limits, rollout: Replacement) -> Plan:
    """Return what a target's workers should do. `wanted` is None while the queue does not answer."""
    cap = _cap(census, limits)
    irreplaceable = _irreplaceable(census, limits, rollout)
    leave, vacate = over_cap(census, cap, rollout), NOBODY
    if wanted is None:  # one worker keeps the jobs going
        missing = 0 if census.slots else 1
    else:
        kept = wanted.most
        if Group.OUTDATED in irreplaceable:  # a new worker is tried beside them, even if no job waits
            kept = max(kept, census.outdated.slots + rollout.slots_vacated)
        replacements = slots_to_replace(census.slots, kept, limits.slots_each, rollout)
        missing = max(wanted.least - census.slots, replacements)
        if not leave:
            leave = surplus(census, wanted.most, rollout, irreplaceable)
            vacate = may_vacate(census, floor(census, wanted.most, cap, rollout), limits.slots_each, rollout)
    start = math.ceil(missing / limits.slots_each)
    if limits.workers:  # a worker that is leaving still counts, because it still has its connections
        start = max(0, min(start, limits.workers - census.workers - census.leaving))
    return Plan(
        slots_missing=missing,
        start=start,
        leave=leave,
        vacate=vacate,
        irreplaceable=irreplaceable,
        retires_old=wanted is not None and limits.can_start and not rollout.is_active,
        has_shrunk=wanted is not None and census.workers_for(wanted.most) < rollout.at_start,
    )


# --- 1. the cap ---------------------------------------------------------------------------------------------


def _cap(census: Census, limits: Limits) -> float:
    """Return how many workers of the present average size both caps allow."""
    cap = limits.workers or math.inf
    if limits.processors and census.processors:
        cap = min(cap, limits.processors * census.workers // census.processors)
    return cap


def over_cap(census: Census, cap: float, rollout: Replacement) -> tuple[Cut, ...]:
    """Return who leaves for a cap. Each host also applies this to `max_machines_per_factory`."""
    if census.workers <= cap:
        return ()
    excess = Size(workers=census.workers - int(cap), slots=census.slots)
    proven = (Group.CURRENT, Group.OUTDATED) if rollout.is_stopped else (Group.OUTDATED, Group.CURRENT)
    return tuple(_cuts(census, (Group.ON_TRIAL, *proven), excess, Why.OVER_CAP))


# --- 2. the need --------------------------------------------------------------------------------------------


def _irreplaceable(census: Census, limits: Limits, rollout: Replacement) -> frozenset[Group]:
    """Return the workers that might not come back when the next job does."""
    if not rollout.is_active:
        return frozenset() if limits.can_start else frozenset({Group.CURRENT})
    new_version_works = (rollout.passed or census.current.workers) and not rollout.is_stopped
    return frozenset() if new_version_works else frozenset({Group.OUTDATED})


def surplus(
    census: Census, slots_kept: int, rollout: Replacement, irreplaceable: frozenset[Group] = frozenset()
) -> tuple[Cut, ...]:
    """Return who leaves because the jobs need only `slots_kept`."""
    if rollout.is_stopped:
        order, slots = [Group.ON_TRIAL, Group.CURRENT, Group.OUTDATED], census.slots
    else:
        order, slots = [Group.OUTDATED, Group.CURRENT], census.slots - census.on_trial.slots
    groups = (group for group in order if group not in irreplaceable)
    return tuple(_cuts(census, groups, Size(census.workers, slots - slots_kept), Why.SURPLUS))


def _cuts(census: Census, order: Iterable[Group], excess: Size, why: Why) -> Iterator[Cut]:
    """Take an excess from the first group, and what remains from the next."""
    for group in order:
        there = census.of(group)
        if size := Size(min(excess.workers, there.workers), min(excess.slots, there.slots)):
            yield Cut(group, size, why)
        excess -= there


# --- 3. rollouts --------------------------------------------------------------------------------------------


def floor(census: Census, slots_needed: int, cap: float, rollout: Replacement) -> int:
    """Return how many workers a rollout keeps, not counting those on trial."""
    at_start = max(rollout.at_start, census.proven)  # the target may have grown since
    workers = int(min(census.workers_for(slots_needed), cap, at_start))
    return max(0, workers - max(1, int(FLOOR_LOSS_PART * workers)))


def may_vacate(census: Census, workers_kept: int, slots_each: int, rollout: Replacement) -> Size:
    """Return how much more may be given up before its replacement has started."""
    unvacated = _batch(census.slots, slots_each, rollout) - rollout.slots_vacated
    slots = min(unvacated, census.outdated.slots) - census.on_trial.slots
    return Size(max(0, census.proven - workers_kept), slots) if slots > 0 else NOBODY


def slots_to_replace(slots: int, slots_kept: int, slots_each: int, rollout: Replacement) -> int:
    """Return for how many slots new workers start, if the target has `slots`."""
    if not rollout.is_active or rollout.is_stopped:
        return 0
    base = min(slots_kept, _slots_before_batch(slots, rollout))
    on_top = min(rollout.slots_outdated, _batch(slots, slots_each, rollout) - rollout.slots_vacated)
    return max(0, base + max(0, on_top) - slots)


def _batch(slots: int, slots_each: int, rollout: Replacement) -> int:
    """Return how many slots are replaced at a time: one worker first, then as many as have passed."""
    total = _slots_before_batch(slots, rollout) // slots_each
    workers = max(1, min(rollout.passed, int(BATCH_PART * total)))
    if not rollout.has_lasted:
        workers = min(workers, max(1, int(FIRST_PART * total)) - rollout.passed)
    if rollout.is_stopped or workers <= 0:
        return 0
    return max(workers * slots_each, rollout.slots_largest)  # or the largest outdated worker would never go


def _slots_before_batch(slots: int, rollout: Replacement) -> int:
    return slots - rollout.slots_on_trial + rollout.slots_vacated
