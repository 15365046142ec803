"""Placement: whether a machine fits on this host, how large it is, when it must end, and reserved room.

A superslot is a group of `processors_per_superslot` processors whose machines share a deadline, so that they
come free together. A machine joins a superslot if it can end before that deadline. If it needs longer, it
starts a new superslot on the processors outside the others. Unlike in Vac 3, a size of 1 (the default)
limits nothing, and a machine that is larger than a superslot is still started.

If every processor is taken again as soon as it comes free, a machine with eight never fits. So a factory may
reserve processors as they come free, and tells the others by a claim without a ticket. Reserved processors
stand idle, so the space keeps room for no more machines than the target is short of and could start.
Factories that will have room earliest go first: the later a factory's room comes, the longer it waits before
it reserves any (batch systems call this "backfill", Lifka 1995). If too many reserve at once, those with the
best priority keep their reservations.
"""

from __future__ import annotations

import math
import operator
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from random import Random

import msgspec
from msgspec.structs import replace

from vacnet.config.model import Target
from vacnet.decide import gpus
from vacnet.decide.backoff import DOUBLINGS_ENOUGH, WindowState
from vacnet.decide.target_status import RESERVATION_SECONDS_MAX, Reservation, TargetStatus
from vacnet.decide.tickets import allowance, free_tickets, looking, machines_left, priority
from vacnet.gossip.rows import TICKETS, BackoffWindow

GB = 10**9


class Resources(msgspec.Struct, frozen=True):
    """What this host offers to machines, or the part of it that is free."""

    processors: int
    memory_bytes: int
    disk_bytes: int
    gpus: int
    """A GPU that machines share counts once for each of them."""
    until: float | None = None
    """When all machines must have ended, in monotonic seconds; None without a deadline."""
    gpu_places: tuple[int, ...] = ()
    """For how many machines each GPU has room; empty if GPUs are not shared."""

    @property
    def different_gpus(self) -> int:
        """Return how many GPUs one machine could get; below 0 while more are reserved than are free."""
        return min(self.gpus, sum(free > 0 for free in self.gpu_places)) if self.gpu_places else self.gpus

    def sharing_gpus(self, machines_per_gpu: int) -> Resources:
        """Return what a host offers if so many machines can use each of its GPUs.

        After the setting is lowered, no machine starts until the total is below the new limit, even if one
        GPU is idle by then.
        """
        if machines_per_gpu == 1:
            return self
        return replace(self, gpus=self.gpus * machines_per_gpu, gpu_places=(machines_per_gpu,) * self.gpus)


NOTHING = Resources(0, 0, 0, 0)


class Allocation(msgspec.Struct, frozen=True):
    """What a machine uses, or what is claimed or reserved for machines."""

    target: Target
    processors: int
    ends_at: float = math.inf
    """Its deadline; infinity if none is known."""
    machines: int = 1
    """More than one if several are claimed at once."""
    gpus: tuple[int, ...] = ()
    """The GPUs that the machines have; none are chosen for a claim or reservation."""


def without(free: Resources, taken: Iterable[Allocation]) -> Resources:
    """Return `free` minus `taken`; below zero if more is taken than there is."""
    return _changed(free, taken, -1)


def freed(free: Resources, ended: Iterable[Allocation]) -> Resources:
    return _changed(free, ended, 1)


def at_least(free: Resources, least: Resources, most: Resources) -> Resources:
    """Return `free`, with each resource raised to `least` as far as `most` allows."""
    names = "processors", "memory_bytes", "disk_bytes", "gpus"
    amounts = {
        name: max(getattr(free, name), min(getattr(least, name), getattr(most, name))) for name in names
    }
    return replace(free, **amounts)


def _changed(free: Resources, allocations: Iterable[Allocation], sign: int) -> Resources:
    processors = free.processors
    memory = free.memory_bytes
    disk = free.disk_bytes
    gpu_count = free.gpus
    places = free.gpu_places
    for one in allocations:
        target = one.target
        change = sign * one.processors
        processors += change
        memory += change * target.memory_bytes_per_processor
        disk += change * target.disk_gb_per_processor * GB
        gpu_count += sign * one.machines * target.gpus
        if places and one.gpus:
            places = tuple(left + sign * one.gpus.count(number) for number, left in enumerate(places))
    return Resources(processors, memory, disk, gpu_count, free.until, places)


def room_at(target: Target, whole: Resources, taken: Iterable[Allocation], now: float) -> float | None:
    """Return the latest time at which the smallest machine of `target` fits, if all machines use their time.

    None if it never fits, or too late for the host's own deadline. Room that is reserved for another target
    has no end, so it is not waited for.
    """
    by_end = sorted(taken, key=lambda allocation: allocation.ends_at)
    free = without(whole, by_end)
    at = now
    for allocation in by_end:
        if fits(target, free):
            break
        free = freed(free, (allocation,))
        at = max(at, allocation.ends_at)
    return at if math.isfinite(at) and fits(target, free) and has_time(target, whole, at) else None


def frees_gradually(target: Target, whole: Resources, taken: Iterable[Allocation]) -> bool:
    """Return whether a machine of `target` fits once all smaller machines have ended.

    If not, a machine at least as large has to end first, and frees its room in one piece. Reserving
    processors before that would only leave them idle.
    """
    least = needs(target)
    as_large = [one for one in taken if all(map(operator.ge, _taken_by(one), least))]
    return fits(target, without(whole, as_large)) > 0


def _taken_by(one: Allocation) -> tuple[int, int, int, int]:
    """Return what a machine uses, in the order of `needs`."""
    target = one.target
    processors = one.processors
    memory = target.memory_bytes_per_processor * processors
    return processors, memory, target.disk_gb_per_processor * processors, target.gpus


def needs(target: Target) -> tuple[int, int, int, int]:
    """Return processors, bytes of memory, GB of disk and GPUs of the target's smallest machine."""
    least = target.min_processors
    return least, target.memory_bytes_per_processor * least, target.disk_gb_per_processor * least, target.gpus


def large_targets(targets: Collection[Target]) -> tuple[str, ...]:
    """Return the names of those whose room the smaller machines of another could keep taking."""
    rivals = [needs(one) for one in targets if one.target_share > 0]
    least = [min(amounts) for amounts in zip(*rivals, strict=True)]
    return tuple(one.name for one in targets if any(map(operator.gt, needs(one), least)))


def fits(target: Target, free: Resources) -> int:
    """Return how many processors a machine of `target` gets, or 0 if it does not fit."""
    memory = free.memory_bytes // max(1, target.memory_bytes_per_processor)
    disk = free.disk_bytes // (target.disk_gb_per_processor * GB) if target.disk_gb_per_processor else memory
    processors = min(target.max_processors, free.processors, memory, disk)
    has_gpus = not target.gpus or free.different_gpus >= target.gpus
    return processors if processors >= target.min_processors and has_gpus else 0


def machines_that_fit(target: Target, free: Resources) -> int:
    """Return how many machines of `target` fit at the same time."""
    if not fits(target, free):
        return 0
    there = (free.processors, free.memory_bytes, free.disk_bytes // GB, free.gpus)
    most = min(have // need for have, need in zip(there, needs(target), strict=True) if need)
    if target.gpus and free.gpu_places:
        return min(most, gpus.machines_that_fit(target.gpus, free.gpu_places))
    return most


def has_time(target: Target, host: Resources, now: float) -> bool:
    """Return whether the target's machines have enough time before the host's deadline."""
    return host.until is None or host.until - now >= target.min_wallclock_seconds


def deadline_at(target: Target, host: Resources, now: float) -> float:
    """Return when a machine that starts now must have ended."""
    latest = now + target.max_wallclock_seconds
    return latest if host.until is None else min(latest, host.until)


class Superslot(msgspec.Struct, frozen=True):
    """A superslot with free processors."""

    deadline_at: float
    processors: int
    """Free processors."""

    def suits(self, target: Target, now: float) -> bool:
        return target.min_wallclock_seconds <= self.deadline_at - now <= target.max_wallclock_seconds

    def useless_to(self, target: Target, now: float) -> int:
        """Return how many of its free processors a target cannot use."""
        return self.processors % target.min_processors if self.suits(target, now) else self.processors


def can_join(target: Target, first: Target) -> bool:
    """Return whether a target could join a superslot that a machine of `first` has just begun."""
    return target.min_wallclock_seconds < first.max_wallclock_seconds <= target.max_wallclock_seconds


class Placement(msgspec.Struct, frozen=True):
    """The room that a machine would get on this host, and its deadline."""

    free: Resources
    deadline_at: float


def superslots(machines: Iterable[Allocation], size: int) -> tuple[Superslot, ...]:
    """Return the superslots that have free processors, earliest deadline first.

    Long-running workers are in none: they do not end by a deadline, but leave when they are asked.
    """
    taken: Counter[float] = Counter()
    for machine in machines:
        if not machine.target.is_long_running:
            taken[machine.ends_at] += machine.processors
    free = ((at, -count % size) for at, count in sorted(taken.items()) if math.isfinite(at))
    return tuple(Superslot(at, processors) for at, processors in free if processors)


def filled_by_workers(
    slots: Iterable[Superslot], processors: int, target: Target, now: float
) -> Iterator[Superslot]:
    """Yield the superslots as if long-running workers with so many processors ran where `target` cannot."""
    for slot in slots:
        filled = min(processors, slot.useless_to(target, now))
        processors -= filled
        if filled < slot.processors:
            yield Superslot(slot.deadline_at, slot.processors - filled)


def place(target: Target, free: Resources, slots: Sequence[Superslot], size: int, now: float) -> Placement:
    """Return the place for a machine: the first of `slots` in which it fits, or else a new superslot."""
    processors = free.processors
    for slot in slots:
        part = replace(free, processors=min(processors, slot.processors))
        processors -= max(0, part.processors)
        if slot.suits(target, now) and fits(target, part):
            return Placement(part, slot.deadline_at)
    most = size if size > 1 and target.min_processors <= size else processors
    return Placement(replace(free, processors=min(processors, most)), deadline_at(target, free, now))


PATIENCE_SECONDS = 60.0
"""How long a target goes without room before any is reserved: longer than a normal start takes."""
FILLING_SECONDS = 900.0
"""The same on a host that small machines are still filling: what they leave free would idle for long."""
PATIENCE_SECONDS_MAX = 1800.0
"""The same for a target that keeps having no work: room for a probe can leave processors idle for an hour."""
FAR_SECONDS = 20.0
"""How long a factory waits if its room is a day away.

If the room is ten times nearer, the wait is 4 s shorter: enough for the others to hear who reserves first.
"""
SPREAD_EACH_SECONDS = 0.1
SPREAD_SECONDS_MAX = 10.0
"""Random delay for each live factory, and in all: similar hosts should not all begin together."""
HASTE = 0.2
"""These waits are so much shorter if counted jobs wait for the room."""
MARGIN_SECONDS = 60.0
"""Extra time for machines to stop after their deadline."""
REST_SECONDS = 600.0
"""How long other targets may use the room after it was reserved in vain."""


def patience_seconds(status: TargetStatus, *, is_filling: bool = False) -> float:
    """Return how long a target goes without room before any is reserved for it.

    `is_filling`: the host has free processors, though too few for the target, and others could fill it.
    """
    if status.has_known_jobs:
        return 0.0
    if status.state is not WindowState.PROBING:
        return FILLING_SECONDS if is_filling else PATIENCE_SECONDS
    return min(PATIENCE_SECONDS_MAX, PATIENCE_SECONDS * 2.0 ** min(status.window.streak, DOUBLINGS_ENOUGH))


def haste(status: TargetStatus) -> float:
    """Return what the waits between factories that make room are multiplied by."""
    return HASTE * status.target.claim_wait_seconds if status.has_known_jobs else 1.0


def can_reuse(target: Target, reservation: Reservation, now: float) -> bool:
    """Return whether a probe of this target can soon use the room that is reserved for another."""
    return (
        reservation.processors >= target.min_processors and now < reservation.kept_at + PATIENCE_SECONDS_MAX
    )


def startable(status: TargetStatus, processors: int, factory: str) -> int:
    """Return how many machines the window allows to start now, in a space of `processors`, room aside."""
    if status.is_paused:
        return 0
    if status.state is WindowState.OPEN:
        return max(0, math.ceil(allowance(status, processors) - looking(status)))
    return sum(1 for _ in free_tickets(status, except_factory=factory))


def allowed_by_limits(status: TargetStatus) -> int:
    """Return how many more machines the target's own limits allow. Reserved room does not count as used."""
    kept = sum(one.processors for one in status.reservations)
    return machines_left(status, except_processors=kept)


def keeps_reservation(
    name: str, window: BackoffWindow, factory: str, others: Iterable[str], count: int
) -> bool:
    """Return whether a factory may keep its reservation: it is among the `count` with the best priority."""
    own = priority(name, window, factory, TICKETS)
    return sum(priority(name, window, other, TICKETS) < own for other in others) < count


def reservation_wait_seconds(room_in: float, factories: int, rng: Random) -> float:
    """Return how long a factory waits before it reserves room that comes free within `room_in` seconds.

    The waits elect hosts without any message: whoever reserves first is heard, and the others need not.
    The first part grows with the logarithm of `room_in`, so that it tells seconds from minutes as well as
    hours from a day. The second is random, and separates hosts whose room is equally near.
    """
    near = min(max(room_in, 0.0), RESERVATION_SECONDS_MAX)
    far = FAR_SECONDS * math.log1p(near) / math.log1p(RESERVATION_SECONDS_MAX)
    # Early times are rare, so a few go first and the rest hear of them (Nonnenmacher and Biersack 1999).
    steepness = math.log(factories + math.e)
    part = math.log1p(rng.random() * math.expm1(steepness)) / steepness
    return far + part * min(SPREAD_SECONDS_MAX, SPREAD_EACH_SECONDS * factories)


def keep_seconds(room_in: float) -> float:
    """Return how long a reservation lasts at most."""
    return min(RESERVATION_SECONDS_MAX, max(room_in, 0.0) + MARGIN_SECONDS)
