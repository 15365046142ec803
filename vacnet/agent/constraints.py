"""Why this factory cannot start a machine of a target now: the first of `CONSTRAINTS` that is not met.

While a constraint is not met, this factory is no candidate for the target, and other factories go first.
Free room is computed each time from machines, claims and reservations, so no counter can go wrong.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence
from functools import cached_property

import msgspec

from vacnet.agent.claims import OwnClaim, OwnReservation
from vacnet.agent.events import Reason
from vacnet.agent.local_target import LocalTarget
from vacnet.agent.readiness import Host
from vacnet.agent.space_target import SpaceTarget
from vacnet.config.model import Target
from vacnet.decide import placement
from vacnet.decide.placement import Allocation, Place, Resources, Superslot
from vacnet.decide.target_status import Claim, TargetStatus
from vacnet.decide.tickets import claimed_machines, claims_before, processors_left
from vacnet.gossip.rows import Hold
from vacnet.quantities import duration, plural, size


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
        offered = [target.definition for target in self.targets.values() if not why_no_share(target)]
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

    @property
    def host(self) -> Host:
        return self.capacity.host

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
        return placement.fits(self.target.definition, self.room) > 0


def why_no_share(target: ScheduledTarget) -> str:
    """Return why a target gets no machines anywhere; empty if it has a share."""
    if not target.offered:
        return "the target's definition is missing or invalid, so no more machines will start"
    return "" if target.definition.target_share > 0 else "target_share is 0, so no machines will start"


def held_words(hold: Hold, now: float) -> str:
    """Return who holds a target across the space, since when and why; empty if nobody does."""
    if not hold.held:
        return ""
    ago = duration(max(0.0, now - hold.at))
    return f"held across the space for the last {ago} by {hold.author}: {hold.reason}"


def _repository(check: StartCheck) -> str:
    found = check.host.facts.repositories
    if found is None:
        return ""
    for name in check.target.definition.host_repositories:
        if why := found.get(name, f"the CernVM-FS repository {name} has not answered yet"):
            return why
    return ""


def _not_made(check: StartCheck) -> str:
    local = check.target.local
    left = local.not_made_until - check.now
    return f"{local.not_made}; next attempt in {duration(left)}" if local.not_made and left > 0 else ""


def _suspect(check: StartCheck) -> str:
    suspicion = check.target.local.self_check.suspicion
    if not suspicion.count:
        return ""
    if suspicion.no_work:
        often = f"{suspicion.tried:.0f} times in a row"
        numbers = f"machines found no work here {often}, while later machines on other hosts found work"
    else:
        part = suspicion.failed / max(suspicion.tried, suspicion.failed)
        here = f"{part:.0%} of the target's recent machines here failed"
        numbers = f"{here}, but at most {suspicion.rate:.0%} elsewhere"
    if check.now < suspicion.until:
        left = duration(suspicion.until - check.now)
        return f"this host is suspect: {numbers}; one machine will be tried here in {left}"
    trial = f"this host is suspect: {numbers}; one machine is being tried here now"
    return trial if check.target.local.on_trial() else ""


def _failed_here(check: StartCheck) -> str:
    local = check.target.local
    left = local.back_off.until - check.now
    count = local.back_off.count
    machines = "a machine" if count == 1 else f"{count} machines in a row"
    failed = f"{machines} failed here (last code {local.back_off_code})"
    if local.back_off.no_work:
        failed = "machines find work on other hosts, but not here"
    if left > 0:
        return f"{failed}; next attempt in {duration(left)}"
    if (local.failed_last() or local.back_off.no_work) and local.on_trial():
        return f"{failed}; one machine must succeed before more can start"
    return ""


def _cap_factory(check: StartCheck) -> str:
    most = check.target.definition.max_machines_per_factory
    if not most or (machines := check.target.local.counts(check.now).unfinished) < most:
        return ""
    return (
        f"the target has {plural(machines, 'machine')} on this host, and max_machines_per_factory is {most}"
    )


def _cap_space(check: StartCheck) -> str:
    target, status = check.target, check.target.space.status
    claims = claims_before(status, check.host.settings.factory, target.claim.ticket)
    return cap_of_space(status, claims, target.claim.size)


def cap_of_space(status: TargetStatus, claims: Sequence[Claim] = (), claimed: int = 0) -> str:
    """Return which of its own limits a target has reached across the space; empty if none.

    Args:
        status: The target's machines and claims across the space.
        claims: Claims of other factories that go first.
        claimed: Processors of a machine that this factory has claimed.
    """
    target, machines = status.target, status.machines_running + status.machines_starting
    most = target.max_machines_running
    planned = claimed_machines(target, claims)
    if most and machines + planned >= most:
        more = f" and {planned} more planned" if planned else ""
        return (
            f"the target has {plural(machines, 'machine')}{more} in the space, and max_machines_running "
            f"is {most}"
        )
    most, left = target.max_processors_running, processors_left(status, claims)
    needed = max(target.min_processors, claimed)
    if most and left < needed:
        used = plural(most - left, "processor")
        return (
            f"the target's machines use {used} in the space and another machine would need "
            f"{needed}, but max_processors_running is {most}"
        )
    return ""


def why_too_large(target: Target, whole: Resources) -> str:
    """Return what the smallest machine of a target needs and this host never has; empty if it fits."""
    needs = _needs(target, whole)
    lacking = ", ".join(
        f"{need} (this factory offers {there})" for need, there, enough in needs if not enough
    )
    return f"too large for this host: needs {lacking}" if lacking else ""


def _time(check: StartCheck) -> str:
    until = check.room.until
    if until is None or placement.has_time(check.target.definition, check.room, check.now):
        return ""
    left = duration(until - check.now)
    needed = duration(check.target.definition.min_wallclock_seconds)
    return (
        f"this host's deadline (shutdown_time in [factory], or a downtime) is in {left}, but a machine needs "
        f"at least {needed}"
    )


def _filling(check: StartCheck) -> str:
    reservation = check.target.reservation
    if not reservation.processors or check.fits:
        return ""
    left, free = duration(reservation.until - check.now), max(0, check.room.processors)
    kept = plural(reservation.processors, "processor")
    return f"this host is keeping room for this target for up to {left}: {kept} needed, {free} free so far"


def _superslot(check: StartCheck) -> str:
    if check.fits or not placement.fits(check.target.definition, check.free):
        return ""
    ends = [slot.deadline_at for slot in check.capacity.superslots()[:1]]
    first = "".join(f"; the first group ends in {duration(max(0.0, end - check.now))}" for end in ends)
    return (
        "the free processors belong to groups of machines that end together (see processors_per_superslot in "
        f"[factory]), and no group has both room and a suitable deadline for this target{first}"
    )


def _kept(check: StartCheck) -> str:
    others = (target for target in check.capacity.targets.values() if target is not check.target)
    kept_for = [target.name for target in others if target.reservation.processors]
    if not kept_for or check.fits:
        return ""
    if not placement.fits(check.target.definition, check.capacity.unclaimed(check.now)):
        return ""
    return f"the free room is being kept for larger machines ({', '.join(kept_for)})"


def _fit(check: StartCheck) -> str:
    if check.fits:
        return ""
    needs = _needs(check.target.definition, check.room)
    lacking = ", ".join(f"{need} ({free} free)" for need, free, enough in needs if not enough)
    return f"no room: needs {lacking}"


def _needs(target: Target, room: Resources) -> tuple[tuple[str, str, bool], ...]:
    """Return what the smallest machine of a target needs, what there is, and whether that is enough."""
    least = target.min_processors
    memory, disk = (
        target.memory_bytes_per_processor * least,
        target.disk_gb_per_processor * placement.GB * least,
    )
    return (
        (plural(least, "processor"), str(max(0, room.processors)), room.processors >= least),
        (f"{size(memory)} of memory", size(max(0, room.memory_bytes)), room.memory_bytes >= memory),
        (f"{size(disk)} of disk", size(max(0, room.disk_bytes)), room.disk_bytes >= disk),
        (plural(target.gpus, "GPU"), str(max(0, room.gpus)), room.gpus >= target.gpus),
    )


CONSTRAINTS: tuple[tuple[str, Callable[[StartCheck], str]], ...] = (
    ("share.none", lambda check: why_no_share(check.target)),
    ("hold.space", lambda check: held_words(check.target.local.hold, check.now)),
    ("hold.here", lambda check: check.host.facts.holds.get(check.target.name, "")),
    ("host.veto", lambda check: check.host.reasons[0].words if check.host.reasons else ""),
    (
        "engine.away",
        lambda check: check.host.facts.engines_away.get(check.target.definition.machine_model, ""),
    ),
    ("cvmfs.away", _repository),
    ("credentials.away", lambda check: check.host.facts.credentials.get(check.target.name, "")),
    ("target.not-made", _not_made),
    ("local.suspect", _suspect),
    ("local.back-off", _failed_here),
    ("cap.factory", _cap_factory),
    ("cap.space", _cap_space),
    ("fit.never", lambda check: why_too_large(check.target.definition, check.capacity.whole())),
    ("time.short", _time),
    ("room.filling", _filling),
    ("room.superslot", _superslot),
    ("room.kept", _kept),
    ("fit.none", _fit),
)
"""The stable name of each constraint, and a function that returns why it is not met, or an empty text.

People are shown the first one that is not met.
"""

ROOM_CONSTRAINTS = frozenset({"room.filling", "room.superslot", "room.kept", "fit.none", "fit.never"})
"""Constraints that mean that only room is missing. This factory may then keep room for a large target."""


def first_unmet_constraint(check: StartCheck) -> Reason | None:
    """Return why the target cannot start a machine here, or None if it can."""
    for name, why_not in CONSTRAINTS:
        if words := why_not(check):
            return Reason(check.target.name, name, words)
    return None
