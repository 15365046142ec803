"""The targets of this host, and how much room their machines, claims and reservations leave.

Room is an amount of processors, memory, disk and GPUs. It is computed each time, so no counter can go wrong:

    whole      what the settings offer
    unclaimed  the whole, less machines and their epilogs
    free       that, less what other targets hold

A target holds room that it has *claimed* (it is about to start), *kept* (small machines end, and are not
replaced), *awaited* (machines were asked to leave) or *vacated* (for a successor). Room may be held before it
is free, so what is free can be below zero. It differs from target to target, because some may pass others.
"""

from __future__ import annotations

import math
from collections.abc import Container, Iterable, Iterator, Mapping
from contextlib import contextmanager

import msgspec
from msgspec.structs import replace

from vacnet.agent.claims import OwnClaim, OwnReservation, OwnTurn
from vacnet.agent.local_target import LocalTarget
from vacnet.agent.long_running.own_rollout import OwnRollout
from vacnet.agent.own_machine import OwnMachine
from vacnet.agent.own_work import OwnWork
from vacnet.agent.readiness import Host
from vacnet.agent.room.awaited import AwaitedRoom
from vacnet.agent.room.next_probe import NextProbe
from vacnet.agent.room.starvation import Starvation
from vacnet.agent.space_target import SpaceTarget, new_space_target
from vacnet.agent.workers.watch import WorkerWatch
from vacnet.api.rules import LACKS_ROOM, Reason, Rule
from vacnet.config.model import Target
from vacnet.decide import gpus, placement
from vacnet.decide.demand import Demand
from vacnet.decide.host_order import Fitness, processors_possible
from vacnet.decide.placement import Allocation, Placement, Resources, Superslot
from vacnet.decide.resources import Resource
from vacnet.decide.rule_version import Rules
from vacnet.decide.share_factors import BEHIND_FACTOR
from vacnet.decide.shares import Contender
from vacnet.decide.target_status import TargetStatus
from vacnet.decide.tickets import NO_CAP
from vacnet.decide.versions import MissedPush
from vacnet.gossip.rows import TargetRow

BUG_PAUSE_SECONDS = 60.0
BORROW_LIVES = 1.5
"""Kept room is lent to a machine if it is not needed for so many of its usual lives (backfill)."""

OTHERS_FIRST_SECONDS = 5.0
"""Enough for another target to claim room that has come free."""


class GaveWay(msgspec.Struct, frozen=True):
    """The last time that a busy worker was asked to leave this host for a taker that is not long-running."""

    taker: str
    resource: Resource
    workers_left: int
    until: float
    """Until when its target stays back."""


class ScheduledTarget(msgspec.Struct):
    """Everything that the scheduler knows about one target."""

    local: LocalTarget
    space: SpaceTarget
    claim: OwnClaim
    reservation: OwnReservation
    watch: WorkerWatch
    work: OwnWork = msgspec.field(default_factory=OwnWork)
    awaited: AwaitedRoom = msgspec.field(default_factory=AwaitedRoom)
    starvation: Starvation = msgspec.field(default_factory=Starvation)
    next_probe: NextProbe = msgspec.field(default_factory=NextProbe)
    turn: OwnTurn = msgspec.field(default_factory=OwnTurn)
    rollout: OwnRollout = msgspec.field(default_factory=OwnRollout)
    missed_push: MissedPush | None = None
    """The push without which this host starts no machines of it."""
    leaver_awaited_since: float = math.inf
    """Since when this host has left waiting jobs to the successor of a worker that is still there."""
    offered: bool = True
    """Whether the settings offer it. If not, it stays only until its last machine has ended."""
    drawn_at: float = -math.inf
    """When this factory last decided at random whether to start a machine of it."""
    machines_due: int = NO_CAP
    """How many more machines it may start while other targets are growing."""
    share_factor: float = 1.0
    """What its share is multiplied by, because of what it has had lately."""
    has_spares: bool = False
    """Whether it has or had `spare_machines`, so that machines of it may be idle."""
    has_long_running: bool = False
    """The same for `idle_seconds`, and long-running workers."""
    is_at_share: bool = False
    """Whether its share had no room for another spare machine, when this host last could have started one."""
    surplus_since: float = math.inf
    """Since when this host has had more idle machines of it than the space needs."""
    others_first_until: float = -math.inf
    """Until when its probe leaves the room that its last epilog has freed to other targets."""
    gave_way: dict[str, GaveWay] = msgspec.field(default_factory=dict)
    """By taker."""
    is_candidate: bool = False
    """Whether this factory could start a machine of it now."""
    able_since: float = math.inf
    """Since when nothing but room or a cap has kept it from that."""
    reason: Reason | None = None
    """What the last decision said about it."""
    row: TargetRow | None = None
    """The last one that gossip got. Its table lacks changes that wait for a heartbeat."""
    resume_at: float = math.inf
    """When decisions take it up again after a bug."""

    @property
    def has_bug(self) -> bool:
        return self.resume_at < math.inf

    @property
    def may_roll_out(self) -> bool:
        """Return whether it may have machines to replace, or awaits the first one of a new revision."""
        return self.has_long_running or self.has_spares or self.rollout.verdicts.has_run is False

    @property
    def refresh_at(self) -> float:
        """When its queue may have to be asked, or has been silent for too long."""
        return min(self.local.queue.due, math.inf if self.has_bug else self.space.expires_at)

    def next_decision(self, now: float) -> float:
        return min(self.space.next_decision(now), self.watch.next_change(now))

    @property
    def workers_here(self) -> int:
        return sum(one.is_serving for one in self.local.unfinished())

    def note_constraint(self, unmet: Rule | None, now: float) -> None:
        self.is_candidate = unmet is None
        is_able = unmet is None or unmet is Rule.CAP_SPACE or unmet in LACKS_ROOM
        self.able_since = min(self.able_since, now) if is_able else math.inf

    def pause_after_bug(self, now: float) -> None:
        """Leave it out of decisions for a while, and give up its claims, its room and its turn to ask."""
        self.resume_at = now + BUG_PAUSE_SECONDS
        self.is_candidate = False
        self.reason = Reason(self.name, Rule.TARGET_BUG)
        self.claim.withdraw()
        self.reservation.withdraw()
        self.awaited.reset()
        self.turn.reset()
        self.local.queue.enable(now, is_enabled=False, is_held=False)
        self.local.fitness = Fitness.UNFIT

    def resume(self, now: float) -> None:
        """Begin again from the rows, because what was learned from them may have caused the bug."""
        self.resume_at = math.inf
        self.space = new_space_target(self.local, self.claim.factory, now)

    def switch_queue(self, host: Host, rules: Rules, now: float) -> bool:
        """Begin or cease to ask its queue; return whether that is a change."""
        local = self.local
        definition = self.definition
        switched = self.space.choose_source(rules, is_offered=self.offered)
        has_workers_here = definition.is_long_running and not host.settings.in_cloud
        local.queue.shares_way = has_workers_here and definition.queue is not None
        if not definition.has_count and local.queue.since is None:
            return switched
        asks = self.offered and definition.has_count and self.space.source.can_ask(rules)
        is_held = local.hold.held or self.name in host.facts.holds
        switched |= local.queue.enable(now, is_enabled=asks and not host.is_settling, is_held=is_held)
        switched |= local.queue.set_declined(now, is_declined=host.facts.declines(self.name))
        return switched

    @property
    def name(self) -> str:
        return self.local.target.name

    @property
    def definition(self) -> Target:
        return self.local.target

    @property
    def group(self) -> str:
        return self.definition.group or self.name

    @property
    def processors_kept(self) -> int:
        """Return the processors that this host keeps for it, whether they are free yet or not."""
        return max(self.reservation.processors, self.awaited.processors)

    @property
    def has_share(self) -> bool:
        return self.offered and self.definition.target_share > 0

    @property
    def share(self) -> float:
        """Return the weight that it has among the targets now."""
        return self.definition.target_share * self.share_factor

    @property
    def is_behind(self) -> bool:
        """Return whether it has had clearly less than its share lately."""
        return self.share_factor >= BEHIND_FACTOR

    @property
    def may_have_work(self) -> bool:
        status = self.space.status
        is_stopped = self.local.hold.held or self.has_bug
        return self.has_share and not (is_stopped or status.is_paused or status.demand.is_for_spares)

    @property
    def status(self) -> TargetStatus:
        """Return how it is doing across the space."""
        return self.space.status_with_us if self.is_candidate else self.space.status

    @property
    def demand(self) -> Demand:
        return self.space.status.demand

    @property
    def processors_claimed(self) -> int:
        """Return the processors of its claim or reservation. A claim uses the room that was kept."""
        return max(self.claim.processors, self.reservation.processors)

    def may_borrow(self, other: ScheduledTarget, now: float) -> bool:
        """Return whether a machine of it should end before the room that is kept for `other` is complete."""
        if not other.reservation.processors or other.claim.processors or other.awaited.processors:
            return False
        life = 0.0 if self.definition.yields else self.local.times.usual_life_seconds
        return life > 0 and now + BORROW_LIVES * life <= other.reservation.likely_at < math.inf

    def contender(self, extra: float = 0.0) -> Contender:
        """Return it with its share, and its use plus `extra`. Room that is kept does not count as used."""
        work = self.status.work - sum(kept.processors * kept.weight for kept in self.status.reservations)
        return Contender(self.name, self.group, self.share, work + extra)


def new_scheduled_target(local: LocalTarget, factory: str, now: float) -> ScheduledTarget:
    space = new_space_target(local, factory, now)
    return ScheduledTarget(local, space, OwnClaim(factory), OwnReservation(factory), WorkerWatch(now))


class Capacity(msgspec.Struct):
    """What this host offers to machines, and how much of it is free."""

    host: Host
    targets: Mapping[str, ScheduledTarget]
    epilogs: dict[str, Allocation] = msgspec.field(default_factory=dict)
    """By UUID, the room of ended machines that is still being cleaned."""
    _occupants: list[ScheduledTarget] | None = None
    _can_join_superslots: bool = False

    def settings_changed(self) -> None:
        offered = [target.definition for target in self.targets.values() if target.has_share]
        offered = [target for target in offered if not target.is_long_running]
        longest = max((target.max_wallclock_seconds for target in offered), default=0)
        self._can_join_superslots = any(target.min_wallclock_seconds < longest for target in offered)

    def occupants(self) -> list[ScheduledTarget]:
        """Return the targets that may use or keep room here. Of hundreds of queues, few do."""
        if self._occupants is not None:
            return self._occupants
        return [
            one
            for one in self.targets.values()
            if one.local.machines
            or one.claim.processors
            or one.reservation.processors
            or one.awaited.processors
            or one.rollout.vacancies
        ]

    @contextmanager
    def same_occupants(self) -> Iterator[None]:
        """Find the `occupants` only once for a loop. It must `admit` any other target that takes room."""
        before = self._occupants
        self._occupants = self.occupants()
        try:
            yield
        finally:
            self._occupants = before

    def admit(self, target: ScheduledTarget) -> None:
        if self._occupants is not None and not any(one is target for one in self._occupants):
            self._occupants.append(target)

    def machines(self, without: Container[str] = ()) -> list[Allocation]:
        """Return what each machine uses until its epilog has run, `without` those of some UUIDs."""
        unfinished = [
            machine.allocation
            for target in self.occupants()
            for machine in target.local.unfinished()
            if machine.uuid not in without
        ]
        return unfinished + [one for uuid, one in self.epilogs.items() if uuid not in without]

    def end_epilog(self, uuid: str, now: float) -> None:
        """Free a machine's room. If its target has found no work, the others get the first choice."""
        ended = self.epilogs.pop(uuid, None)
        target = self.targets.get(ended.target.name) if ended else None
        has_rivals = any(one.may_have_work for one in self.targets.values() if one is not target)
        if target and target.space.status.needs_probe and has_rivals:
            target.others_first_until = now + OTHERS_FIRST_SECONDS

    def epilogs_of(self, target: ScheduledTarget) -> int:
        """Return how many ended machines of a target still have their room."""
        return sum(one.target.name == target.name for one in self.epilogs.values())

    def choose_gpus(self, target: Target) -> tuple[int, ...]:
        used = (number for one in self.machines() for number in one.gpus) if target.gpus else ()
        return gpus.choose(target.gpus, self.host.settings.gpus, used)

    def whole(self) -> Resources:
        """Return what this host would offer without any machines."""
        settings = self.host.settings
        until = self.host.facts.deadline_at
        return Resources(
            settings.processors, settings.memory_bytes, settings.disk_bytes, settings.gpus, until
        ).sharing_gpus(settings.machines_per_gpu)

    def processors_possible(self, target: ScheduledTarget) -> int:
        """Return how many processors this host could give to a target if it had no other machines."""
        is_unfit = target.local.fitness is Fitness.UNFIT
        return 0 if is_unfit else processors_possible(target.definition, self.whole())

    def _claimed(self, except_target: str, now: float) -> Iterator[Allocation]:
        """Yield what other targets claim, keep or await. A missing minimum respects only their claims."""
        own = self.targets.get(except_target)
        for target in self.occupants():
            if target is own or (own is not None and own.may_borrow(target, now)):
                continue
            if own is not None and own.demand.for_minimum and not target.demand.for_minimum:
                yield Allocation(target.definition, target.claim.processors, machines=target.claim.machines)
                continue
            if target.rollout.vacancies:
                yield from target.rollout.room_kept()
            processors, machines = self._held_against(own, target, now)
            if processors:
                kept = 0 if self._waits_for_gpus(target, now) else processors
                yield Allocation(target.definition, kept, machines=machines)

    def _held_against(
        self, own: ScheduledTarget | None, target: ScheduledTarget, now: float
    ) -> tuple[int, int]:
        """Return the processors and machines of a target's claim and room that `own` has to leave free.

        A claim is always respected. Of other room, whichever was kept or asked for first goes first.
        Otherwise each would wait for the other. A target in its time slice passes kept room too.

        A claim, kept room and awaited room are usually for the same machines, so the largest counts and not
        their sum. The number of machines is needed because GPUs go by machine.
        """
        asked_at = math.inf if own is None or own.awaited.asked_at is None else own.awaited.asked_at
        processors = target.processors_claimed
        room = target.awaited
        if asked_at < (target.reservation.kept_at or -math.inf) or (own and own.starvation.keeps_room(now)):
            processors = target.claim.processors
        elif target.is_behind and target.claim.processors:  # its reservation outlasts this claim
            processors = target.claim.processors + target.reservation.processors
        kept_at = (own and own.reservation.kept_at) or math.inf
        is_later = asked_at < (room.asked_at or math.inf) or kept_at < (room.asked_at or -math.inf)
        awaited = 0 if is_later else room.processors
        machines = (
            awaited // target.definition.min_processors if awaited > processors else target.claim.machines
        )
        may_come_back = own is not None and own.definition.yields  # into the room that it has just left
        if needed := max(awaited, target.claim.processors if may_come_back else 0):
            processors = max(processors, self._with_superslot(own, target.definition, needed, now))
        return processors, max(1, machines)

    def _with_superslot(self, own: ScheduledTarget | None, taker: Target, processors: int, now: float) -> int:
        """Return the processors, with a new superslot if the taker could not join those of the others.

        Free processors in a superslot that the taker cannot use are of no help to it, and `own` could begin
        another such superslot. In both cases, a whole superslot must stay free beside the useless processors.
        """
        if own is not None and own.definition.is_long_running:
            return processors
        blocked = sum(slot.useless_to(taker, now) for slot in self.superslots(taker, now))
        shuts_out = own is not None and not placement.can_join(taker, own.definition)
        if blocked or (shuts_out and self._can_join_superslots):
            return blocked + max(processors, self._superslot_size(taker))
        return processors

    def _waits_for_gpus(self, target: ScheduledTarget, now: float) -> bool:
        """Return whether only GPUs are kept for a target, because they may be in use for hours yet."""
        if not target.definition.gpus or target.demand.is_known or target.awaited.processors:
            return False
        return self.unclaimed(now).different_gpus < target.definition.gpus

    def unclaimed(self, now: float) -> Resources:
        """Return what machines leave free, claims not counted."""
        counts = [target.local.counts(now) for target in self.occupants() if target.local.machines]
        taken = [one for counted in counts for one in counted.allocations]
        return placement.without(self.whole(), (*taken, *self.epilogs.values()))

    def free(self, now: float, *, except_target: str = "") -> Resources:
        """Return what machines and other targets leave to `except_target`; without one, what nobody holds."""
        unclaimed = self.unclaimed(now)
        own = self.targets.get(except_target)
        free = placement.without(unclaimed, self._claimed(except_target, now))
        if own is None or not own.rollout.is_active:
            return free
        # Others may be due more room than is free, but not that which is vacated for successors.
        starting = (one.allocation for one in own.local.unfinished() if not one.running)
        vacated = placement.without(placement.freed(placement.NOTHING, own.rollout.room_kept()), starting)
        return placement.at_least(free, vacated, unclaimed)

    def room_in(self, target: ScheduledTarget, now: float) -> float | None:
        """Return the seconds until one more machine of a target fits at the latest, or None for never.

        When one of the target's own machines ends, its room goes to a successor and not to one more.
        """
        taken = [*self.machines(), *self._claimed(target.name, now)]
        own = [one for one in taken if one.target.name == target.name]
        others = [one for one in taken if one.target.name != target.name]
        at = placement.room_at(target.definition, placement.without(self.whole(), own), others, now)
        return None if at is None else at - now

    def room_likely_in(self, target: ScheduledTarget, now: float) -> float:
        """Return the seconds until a machine of a target fits, if machines live as long as usual.

        Infinity if that depends on a target whose usual life is not known.
        """
        taken = [
            Allocation(one.definition, one.processors, other.local.times.likely_end(one, now), gpus=one.gpus)
            for other in self.targets.values()
            for one in other.local.unfinished()
        ]
        at = placement.room_at(target.definition, self.whole(), taken, now)
        return math.inf if at is None else at - now

    def _superslot_size(self, target: Target) -> int:
        """Long-running workers take any free processor: they leave when they are asked."""
        return 1 if target.is_long_running else self.host.settings.processors_per_superslot

    def superslots(self, target: Target, now: float, without: Container[str] = ()) -> tuple[Superslot, ...]:
        """Return the superslots whose free processors a target must respect; none if nobody could join."""
        slot_size = self._superslot_size(target)
        if slot_size <= 1 or not self._can_join_superslots:
            return ()
        machines = list(self.machines(without))
        workers = sum(one.processors for one in machines if one.target.is_long_running)
        slots = placement.superslots(machines, slot_size)
        return tuple(placement.filled_by_workers(slots, workers, target, now))

    def machines_that_fit(
        self, target: ScheduledTarget, room: Resources, gone: Iterable[OwnMachine], now: float
    ) -> int:
        """Return how many machines fit into the room that others leave, less what superslots block."""
        slots = self.superslots(target.definition, now, without={*(one.uuid for one in gone), *self.epilogs})
        blocked = sum(slot.useless_to(target.definition, now) for slot in slots)
        return placement.machines_that_fit(
            target.definition, replace(room, processors=room.processors - blocked)
        )

    def place(self, target: ScheduledTarget, now: float, free: Resources | None = None) -> Placement:
        """Return the place that a machine of a target would get."""
        free = free or self.free(now, except_target=target.name)
        definition = target.definition
        return placement.place(
            definition, free, self.superslots(definition, now), self._superslot_size(definition), now
        )

    def machine_size(self, target: ScheduledTarget, now: float) -> int:
        """Return how many processors a machine of a target would get; 0 if none fits."""
        definition = target.definition
        most = self.host.facts.processors_max.get(target.name, definition.max_processors)
        return min(
            placement.fits(definition, self.place(target, now).free), max(most, definition.min_processors)
        )

    def can_start(self, target: ScheduledTarget, now: float) -> int:
        """Return how many more machines of a target this host has room for and is allowed."""
        room = placement.machines_that_fit(target.definition, self.place(target, now).free)
        return int(min(room, self.starts_left(now), self.left_by_cap(target, now)))

    def left_by_cap(self, target: ScheduledTarget, now: float) -> float:
        """Return how many more machines `max_machines_per_factory` allows; infinity if it is not set."""
        if not (most := target.definition.max_machines_per_factory):
            return math.inf
        return most - target.local.counts(now).under_cap - self.epilogs_of(target)

    def starts_left(self, now: float) -> float:
        """Return how many more machines may be starting at the same time; infinity if there is no limit."""
        if not (most := self.host.settings.starting_max):
            return math.inf
        starting = sum(target.local.counts(now).row.machines_starting for target in self.occupants())
        return max(0, most - starting)

    def deadline_of(self, target: ScheduledTarget, processors: int, now: float) -> float:
        """Return when a machine of this size must have ended: with its superslot, if it fits into one."""
        found = self.place(target, now)
        if found.free.processors >= processors:
            return found.deadline_at
        return placement.deadline_at(target.definition, self.whole(), now)
