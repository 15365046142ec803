"""Why this factory cannot start a machine of a target now: the first of `CONSTRAINTS` that is not met.

While a constraint is not met, this factory is no candidate for the target, and other factories go first.
Free room is computed each time from machines, claims and reservations, so no counter can go wrong.
`view/reasons.py` explains each constraint to people.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping
from functools import cached_property

import msgspec

from vacnet.agent.claims import OwnClaim, OwnReservation
from vacnet.agent.events import Reason
from vacnet.agent.local_target import LocalTarget
from vacnet.agent.readiness import Host
from vacnet.agent.space_target import SpaceTarget
from vacnet.config.model import Target
from vacnet.decide import placement, tickets
from vacnet.decide.placement import Allocation, Place, Resources, Superslot
from vacnet.decide.target_status import Claim, TargetStatus


class ScheduledTarget(msgspec.Struct):
    """Everything that the scheduler knows about one target."""

    local: LocalTarget
    space: SpaceTarget
    claim: OwnClaim
    reservation: OwnReservation
    offered: bool = True
    """Whether the settings offer it. If not, it stays only until its last machine has ended."""
    drawn_at: float = -math.inf
    """When this factory last decided at random whether to start a machine of it."""
    is_candidate: bool = False
    """Whether this factory could start a machine of it now."""
    reason: Reason | None = None
    """What the last decision said about it."""

    @property
    def name(self) -> str:
        return self.local.target.name

    @property
    def definition(self) -> Target:
        return self.local.target

    @property
    def has_share(self) -> bool:
        return self.offered and self.definition.target_share > 0

    @property
    def status(self) -> TargetStatus:
        """Return how it is doing across the space."""
        return self.space.status_with_us if self.is_candidate else self.space.status

    @property
    def processors_claimed(self) -> int:
        """Return the processors of its claim or reservation. A claim uses the room that was kept."""
        return max(self.claim.processors, self.reservation.processors)


class Capacity(msgspec.Struct):
    """What this host offers to machines, and how much of it is free."""

    host: Host
    targets: Mapping[str, ScheduledTarget]

    def machines(self) -> list[Allocation]:
        """Return what each unfinished machine uses."""
        return [
            Allocation(target.definition, machine.processors, machine.deadline_at)
            for target in self.targets.values()
            if target.local.machines
            for machine in target.local.unfinished()
        ]

    def whole(self) -> Resources:
        """Return what this host would offer without any machines."""
        settings, until = self.host.settings, self.host.facts.deadline_at
        return Resources(
            settings.processors, settings.memory_bytes, settings.disk_bytes, settings.gpus, until
        )

    def _claimed(self, except_target: str) -> list[Allocation]:
        return [
            Allocation(target.definition, target.processors_claimed, machines=max(1, target.claim.machines))
            for name, target in self.targets.items()
            if name != except_target and target.processors_claimed
        ]

    def unclaimed(self, now: float) -> Resources:
        """Return what machines leave free, claims not counted."""
        targets = [target for target in self.targets.values() if target.local.machines]
        counts = ((target.definition, target.local.counts(now)) for target in targets)
        return placement.without(
            self.whole(), (Allocation(target, n.processors, machines=n.unfinished) for target, n in counts)
        )

    def free(self, now: float, *, except_target: str = "") -> Resources:
        """Return what machines and claims leave free; claims for `except_target` are ignored."""
        return placement.without(self.unclaimed(now), self._claimed(except_target))

    def room_in(self, target: ScheduledTarget, now: float) -> float | None:
        """Return the seconds until one more machine of a target fits at the latest, or None for never.

        When one of the target's own machines ends, its room goes to a successor and not to one more.
        """
        taken = [*self.machines(), *self._claimed(target.name)]
        own = [one for one in taken if one.target.name == target.name]
        others = [one for one in taken if one.target.name != target.name]
        at = placement.room_at(target.definition, placement.without(self.whole(), own), others, now)
        return None if at is None else at - now

    def superslots(self) -> tuple[Superslot, ...]:
        """Return the superslots with free processors; none if no machine could ever join one."""
        slot_size = self.host.settings.processors_per_superslot
        offered = [target.definition for target in self.targets.values() if target.has_share]
        longest = max((target.max_wallclock_seconds for target in offered), default=0)
        can_be_joined = any(target.min_wallclock_seconds < longest for target in offered)
        return placement.superslots(self.machines(), slot_size) if slot_size > 1 and can_be_joined else ()

    def place(self, target: ScheduledTarget, now: float, free: Resources | None = None) -> Place:
        """Return the place that a machine of a target would get."""
        free = free or self.free(now, except_target=target.name)
        size = self.host.settings.processors_per_superslot
        return placement.place(target.definition, free, self.superslots(), size, now)

    def deadline_of(self, target: ScheduledTarget, processors: int, now: float) -> float:
        """Return when a machine of this size must have ended: with its superslot, if it fits into one."""
        found = self.place(target, now)
        if found.free.processors >= processors:
            return found.deadline_at
        return placement.deadline_at(target.definition, self.whole(), now)


class StartCheck(msgspec.Struct, frozen=True, dict=True):
    """What the constraints look at: a target on this host at one moment."""

    target: ScheduledTarget
    capacity: Capacity
    now: float

    def first_unmet(self) -> str | None:
        """Return the constraint that keeps the target from starting a machine here, or None if it can."""
        return next((name for name, blocks in CONSTRAINTS.items() if blocks(self)), None)

    @property
    def host(self) -> Host:
        return self.capacity.host

    @property
    def local(self) -> LocalTarget:
        return self.target.local

    @property
    def definition(self) -> Target:
        return self.target.local.target

    @cached_property
    def free(self) -> Resources:
        """Return what is free for the target in all superslots together."""
        return self.capacity.free(self.now, except_target=self.target.name)

    @cached_property
    def room(self) -> Resources:
        """Return what is free in the place that a machine would get."""
        return self.capacity.place(self.target, self.now, self.free).free

    @cached_property
    def fits(self) -> bool:
        """Return whether a machine fits into that place."""
        return placement.fits(self.definition, self.room) > 0

    @property
    def claims_before(self) -> tuple[Claim, ...]:
        """Return the claims of other factories that go first."""
        return tickets.claims_before(
            self.target.space.status, self.host.settings.factory, self.target.claim.ticket
        )

    @property
    def kept_for(self) -> list[str]:
        """Return the other targets for which this host keeps room."""
        others = (target for target in self.capacity.targets.values() if target is not self.target)
        return [target.name for target in others if target.reservation.processors]

    @property
    def unreadable_repository(self) -> str:
        """Return a CernVM-FS repository that the target needs, and that failed or has not answered yet."""
        found = self.host.facts.repositories
        return (
            ""
            if found is None
            else next((n for n in self.definition.host_repositories if found.get(n) != ""), "")
        )


def _is_suspect(check: StartCheck) -> bool:
    suspicion = check.local.self_check.suspicion
    return suspicion.count > 0 and (check.now < suspicion.until or check.local.on_trial())


def _is_paused_here(check: StartCheck) -> bool:
    local = check.local
    return check.now < local.back_off.until or (
        (local.failed_last() or local.back_off.no_work) and local.on_trial()
    )


def _is_at_host_cap(check: StartCheck) -> bool:
    return 0 < check.definition.max_machines_per_factory <= check.local.counts(check.now).unfinished


def _is_at_space_cap(check: StartCheck) -> bool:
    if not tickets.is_capped(check.definition):
        return False
    status, claims = check.target.space.status, check.claims_before
    too_few = tickets.processors_left(status, claims) < max(
        check.definition.min_processors, check.target.claim.size
    )
    return too_few or not tickets.machines_left(status, claims)


def _room_is_kept(check: StartCheck) -> bool:
    is_blocked = not check.fits and bool(check.kept_for)
    return is_blocked and placement.fits(check.definition, check.capacity.unclaimed(check.now)) > 0


CONSTRAINTS: Mapping[str, Callable[[StartCheck], object]] = {
    "share.none": lambda check: not check.target.has_share,
    "hold.space": lambda check: check.local.hold.held,
    "hold.here": lambda check: check.host.facts.holds.get(check.target.name),
    "host.veto": lambda check: check.host.vetoes,
    "engine.away": lambda check: check.host.facts.engines_away.get(check.definition.machine_model),
    "cvmfs.away": lambda check: check.unreadable_repository,
    "credentials.away": lambda check: check.host.facts.credentials.get(check.target.name),
    "target.not-made": lambda check: check.local.not_made and check.now < check.local.not_made_until,
    "local.suspect": _is_suspect,
    "local.back-off": _is_paused_here,
    "cap.factory": _is_at_host_cap,
    "cap.space": _is_at_space_cap,
    "fit.never": lambda check: not placement.fits(check.definition, check.capacity.whole()),
    "time.short": lambda check: not placement.has_time(check.definition, check.room, check.now),
    "room.filling": lambda check: check.target.reservation.processors and not check.fits,
    "room.superslot": lambda check: not check.fits and placement.fits(check.definition, check.free),
    "room.kept": _room_is_kept,
    "fit.none": lambda check: not check.fits,
}
"""The stable name of each constraint, and a test that is true if the constraint blocks a start."""

ROOM_CONSTRAINTS = frozenset({"room.filling", "room.superslot", "room.kept", "fit.none", "fit.never"})
"""Constraints that mean that only room is missing. This factory may then keep room for a large target."""
