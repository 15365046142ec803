"""How many long-running workers of a target start, and how many leave.

Every factory calls `plan` with the same sums, so they agree without a leader. `leaving` then chooses this
host's part. A worker has one *slot* for each job that it runs at once. Workers leave for the first of these
reasons that applies, and then the plan is made again:

1. **The cap.** Those above it leave, whatever the jobs need.
2. **The need.** Those that are surplus leave, unless they could not be replaced, and never below the
   *minimum*. Until a new version is *trusted*, at most a quarter of the workers leave for it. It is
   trusted once its jobs have succeeded, or a worker has lasted two minutes.
3. **Room.** During a rollout, new workers start on top of the need. When they have passed their trial,
   outdated ones are surplus. If there is no room on top, outdated ones *vacate* theirs first: a batch at a
   time, and never below the *floor*.

A rollout is *active* while there are outdated workers, even if it has *stopped* because new ones fail.
Current and outdated workers are *proven*; `rollout.passed` counts those that have passed their trial.

Some cases, in which each worker has one slot:

- 12 are busy, and the cap is lowered to 3. Then 9 leave.
- 12 are outdated and needed. 1 starts, and none is surplus. If there is no room, 1 vacates.
- 12 are outdated, 1 is on trial, and the need falls to 0. None leaves, because the new version may be broken.
- 9 are outdated, 3 new ones have lasted, 2 are on trial, and 10 are needed. Those on trial do not count yet,
  so 2 outdated ones leave.
- A rollout has stopped with 7 outdated and 2 new workers, and 3 are needed. Only the 2 new ones leave.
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

LOSS_PART = 1 / 4
"""A rollout may cost this part of the workers, or one. No more are replaced until the version is trusted."""
BATCH_PART = 1 / 5
"""At most this part of the slots is being replaced at a time, unless their jobs are seen to succeed."""
BATCH_GROWTH = 3
"""Each new worker whose jobs succeed lets so many be replaced at a time, up to `LOSS_PART`."""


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
    minimum: int = 0
    """`min_machines_running`."""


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
    """Two limits for full hosts where nobody leaves: the workers above the floor, and the batch's slots."""
    irreplaceable: frozenset[Group] = frozenset()
    """These do not leave for being idle."""
    retires_old: bool = False
    """Whether workers leave for their built-in age."""
    has_shrunk: bool = False
    """Whether fewer are needed than at the rollout's start, so that those who leave lower the floor."""


def plan(census: Census, wanted: Wanted | None, limits: Limits, rollout: Replacement) -> Plan:
    """Return what a target's workers should do. `wanted` is None while the queue does not answer."""
    cap = _cap(census, limits)
    # A worker that is leaving still counts towards the cap, because it still has its connections.
    below_cap = (limits.workers or math.inf) - census.workers - census.leaving
    irreplaceable = _irreplaceable(census, limits, rollout)
    wanted = wanted and _keeping_minimum(wanted, census, limits.minimum)
    missing = _slots_missing(census, wanted, limits, rollout, irreplaceable)
    missing = max(missing, max(limits.minimum - census.workers, rollout.lacks_trial) * limits.slots_each)
    if rollout.is_stopped and rollout.fault and census.outdated:  # more would only hang, or fail more jobs
        missing = 0
    leave = over_cap(census, cap, rollout)
    vacate = NOBODY
    has_shrunk = False
    if wanted is not None and not leave:
        leave = surplus(census, wanted.most, rollout, irreplaceable, limits.minimum)
        may_yet_crash = (
            census.outdated and rollout.passed > 0 and not (rollout.is_trusted or rollout.is_stopped)
        )
        if may_yet_crash:
            leave = _first_quarter(leave, census, rollout)
        has_shrunk = not may_yet_crash and census.workers_for(wanted.most) < rollout.at_start
        if below_cap >= 0:
            vacate = may_vacate(census, floor(census, wanted.most, cap, rollout), limits.slots_each, rollout)
    return Plan(
        slots_missing=missing,
        start=int(max(0, min(math.ceil(missing / limits.slots_each), below_cap))),
        leave=leave,
        vacate=vacate,
        irreplaceable=irreplaceable,
        retires_old=wanted is not None and limits.can_start and not rollout.is_active,
        has_shrunk=has_shrunk,
    )


def _keeping_minimum(wanted: Wanted, census: Census, minimum: int) -> Wanted:
    """Return the need with the slots of so many workers, if they are of the present average size."""
    slots = math.ceil(minimum * census.slots / census.workers) if census.workers else 0
    return Wanted(wanted.least, max(wanted.most, slots))


def _slots_missing(
    census: Census,
    wanted: Wanted | None,
    limits: Limits,
    rollout: Replacement,
    irreplaceable: frozenset[Group],
) -> int:
    if wanted is None:  # one worker keeps the jobs going
        return 0 if census.slots else 1
    kept = wanted.most
    if Group.OUTDATED in irreplaceable:  # a new worker is tried beside them, even if no job waits
        kept = census.outdated.slots + rollout.slots_vacated
    return max(wanted.least - census.slots, slots_to_replace(census.slots, kept, limits.slots_each, rollout))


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
    census: Census,
    slots_kept: int,
    rollout: Replacement,
    irreplaceable: frozenset[Group] = frozenset(),
    minimum: int = 0,
) -> tuple[Cut, ...]:
    """Return who leaves because the jobs need only `slots_kept`."""
    if rollout.is_stopped:
        order = [Group.ON_TRIAL, Group.CURRENT, Group.OUTDATED]
        slots = census.slots
    else:
        order = [Group.OUTDATED, Group.CURRENT]
        slots = census.slots - census.on_trial.slots
    groups = (group for group in order if group not in irreplaceable)
    workers = (census.workers if rollout.is_stopped else census.proven) - minimum
    return tuple(_cuts(census, groups, Size(workers, slots - slots_kept), Why.SURPLUS))


def _first_quarter(cuts: Iterable[Cut], census: Census, rollout: Replacement) -> tuple[Cut, ...]:
    """Limit the surplus until the new version is trusted, because its workers may yet crash."""
    earlier = census.proven - rollout.passed
    allowed = earlier - _three_quarters(max(rollout.at_start, earlier))
    outdated = (cut for cut in cuts if cut.group is Group.OUTDATED and allowed > 0)
    return tuple(
        Cut(cut.group, Size(min(allowed, cut.size.workers), cut.size.slots), cut.why) for cut in outdated
    )


def _cuts(census: Census, order: Iterable[Group], excess: Size, why: Why) -> Iterator[Cut]:
    """Take an excess from the first group, and what remains from the next."""
    for group in order:
        there = census.of(group)
        if size := Size(min(excess.workers, there.workers), min(excess.slots, there.slots)):
            yield Cut(group, size, why)
        excess -= there


# --- 3. rollouts --------------------------------------------------------------------------------------------


def floor(census: Census, slots_needed: int, cap: float, rollout: Replacement) -> int:
    """Return how many workers a rollout keeps, not counting those on trial.

    `at_start` falls by the workers that leave for other reasons, such as a drain.
    """
    at_start = max(rollout.at_start, census.proven)  # the target may have grown since
    kept = _three_quarters(int(min(census.workers_for(slots_needed), cap, at_start)))
    is_untried = not rollout.passed
    return max(1, kept) if is_untried and at_start > 1 else kept  # the need may return before the admin does


def _three_quarters(workers: int) -> int:
    return max(0, workers - max(1, int(LOSS_PART * workers)))


def may_vacate(census: Census, workers_kept: int, slots_each: int, rollout: Replacement) -> Size:
    """Return how much more may be given up before its replacement has started."""
    unvacated = _batch(census.slots, slots_each, rollout) - rollout.slots_vacated
    slots = min(unvacated, census.outdated.slots) - census.on_trial.slots
    return Size(max(0, census.proven - workers_kept), slots) if slots > 0 else NOBODY


def slots_to_replace(slots: int, slots_kept: int, slots_each: int, rollout: Replacement) -> int:
    """Return for how many slots new workers start, if the target has `slots`."""
    if rollout.is_stopped:
        return 0
    base = min(slots_kept, _slots_before_batch(slots, rollout))
    on_top = min(rollout.slots_outdated, _batch(slots, slots_each, rollout) - rollout.slots_vacated)
    return max(0, base + max(0, on_top) - slots)


def _batch(slots: int, slots_each: int, rollout: Replacement) -> int:
    """Return how many slots are replaced at a time: one worker first, then as many as have passed."""
    total = _slots_before_batch(slots, rollout) // slots_each
    workers = max(1, min(rollout.passed, int(BATCH_PART * total)))
    most = int(LOSS_PART * max(total, rollout.at_start))
    workers = max(workers, min(BATCH_GROWTH * rollout.succeeded, most))
    if not rollout.is_trusted:
        workers = min(workers, max(1, int(LOSS_PART * total)) - rollout.passed)
    if rollout.is_stopped or workers <= 0:
        return 0
    return max(workers * slots_each, rollout.slots_largest)  # or the largest outdated worker would never go


def _slots_before_batch(slots: int, rollout: Replacement) -> int:
    return slots - rollout.slots_on_trial + rollout.slots_vacated
