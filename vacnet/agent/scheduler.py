"""The scheduler: decides which machine this factory starts next, if any.

`schedule` makes one decision. It runs when something has changed or a timer is due, never on a fixed cycle:

    status of each target in the space (`space_target`)
        -> room for targets below their share (`take_back`, `reservation`)
        -> per target: what keeps it from starting here (`constraints`), then its ticket (`claims`)
        -> pick one of the targets that could start now, at random by share -> claim it, or start the machine

A factory pauses between two choices. Without the pause, a growing target would take every processor the
moment it is free, and open targets, which start at random times, would get none. The larger the host, the
shorter the pause (`tickets.choice_seconds`).
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass, field
from random import Random
from uuid import UUID

from msgspec.structs import replace

from vacnet.agent.capacity import Capacity, ScheduledTarget
from vacnet.agent.claims import ClaimStep, OwnClaim, OwnReservation
from vacnet.agent.constraints import StartCheck
from vacnet.agent.events import AgentSettings, Effect, StartMachine, Ticket
from vacnet.agent.local_target import LocalTarget, SavedTarget, new_local_target
from vacnet.agent.members import CountedMembers, members_of, rule_version_of
from vacnet.agent.own_machine import OwnMachine
from vacnet.agent.readiness import Host
from vacnet.agent.reservation import KeepRoom
from vacnet.agent.space_target import new_space_target
from vacnet.agent.take_back import TakeBack, surplus_by_target
from vacnet.api.rules import LACKS_ROOM, Decision, Reason, Rule
from vacnet.config.model import Target
from vacnet.decide import placement, tickets
from vacnet.decide.backoff import ANY_SCALE, Scale, WindowState
from vacnet.decide.shares import KNOWN_SECONDS, Choice, draw, free_soon
from vacnet.gossip.rows import CAN_START_MAX, NO_CLAIM, RESERVATION, TargetRow
from vacnet.gossip.table import Member, Table

TOTALS_SECONDS = 1.0
WORKERS_VERSION = 3
OPEN_TICKET = -1
"""Ticket number of a machine started on an open target."""


@dataclass(slots=True)
class Scheduler:
    """All targets of one factory, and the decision about them."""

    host: Host
    table: Table
    rng: Random
    targets: dict[str, ScheduledTarget] = field(default_factory=dict)
    capacity: Capacity = field(init=False)
    large: tuple[str, ...] = ()
    """Targets that smaller machines could starve: this factory may keep room for them."""
    saved_targets: dict[str, SavedTarget] = field(default_factory=dict)
    """What is remembered of targets that are not offered at the moment."""
    by_size: bool = False
    """Whether starts and growth depend on the size of hosts and space: from version 2 of the rules."""
    knows_workers: bool = False
    """Whether queues are asked and processors are taken back: from version 3."""
    space_processors: int = 0
    """Processors of all factories; added up only once a second, because there may be thousands."""
    space_free: int = 0
    """Free processors of all factories, also added up once a second."""
    space_capacity: float = 0.0
    """Processors x weight of live factories, likewise."""
    choice: Choice | None = None
    """The last choice between targets, made at `chosen_at`."""
    chosen_at: float = 0.0
    next_choice_at: float = 0.0
    effects: list[Effect] = field(default_factory=list)
    """Actions that the decisions ask for; the agent's shell carries them out."""
    wake_at: float = 0.0
    """When the next decision is due."""
    _members: CountedMembers | None = None
    _totalled: CountedMembers | None = None
    _totalled_at: float = -math.inf

    def __post_init__(self) -> None:
        """Let the capacity count the machines of the same targets."""
        self.capacity = Capacity(self.host, self.targets)

    @property
    def settings(self) -> AgentSettings:
        return self.host.settings

    # --- targets come and go ----------------------------------------------------------------------------

    def set_settings(self, settings: AgentSettings, now: float) -> None:
        """Apply new settings. Targets that they no longer offer stay until their last machine has ended."""
        self.host.settings = settings
        self._totalled = None
        for definition in settings.targets:
            target = self._add(definition, now)
            before = target.local.digest
            target.local.define(definition)
            if target.local.digest != before:
                target.space.edited(now)
            target.offered = True
            target.space.mark_changed()
        offered = {definition.name for definition in settings.targets}
        for name in self.targets.keys() - offered:
            self.targets[name].offered = False
            self.targets[name].local.define(replace(self.targets[name].definition, target_share=0.0))
        self._forget_ended(now)
        self.large = tuple(one.name for one in settings.targets if placement.is_large(one, settings.targets))
        for name in self.targets.keys() - {*self.large}:
            self.targets[name].reservation.withdraw()

    def _add(self, definition: Target, now: float) -> ScheduledTarget:
        name, factory = definition.name, self.settings.factory
        if name not in self.targets:
            local = new_local_target(definition, now)
            self.saved_targets.pop(name, SavedTarget()).restore(local)
            space = new_space_target(local, factory, now)
            self.targets[name] = ScheduledTarget(local, space, OwnClaim(factory), OwnReservation(factory))
        return self.targets[name]

    def restore(self, name: str, saved: SavedTarget, now: float) -> None:
        """Restore what the record kept of a target: at once, or later when the target is offered."""
        if name in self.targets:
            saved.restore(self.targets[name].local)
        elif saved.is_worth_keeping(now):
            self.saved_targets[name] = saved

    def target_of_machine(self, definition: Target, now: float) -> LocalTarget:
        """Return the target of a machine found at start-up, and add the target if it is not offered."""
        if definition.name not in self.targets:
            self._add(replace(definition, target_share=0.0), now).offered = False
        return self.targets[definition.name].local

    def _forget_ended(self, now: float) -> None:
        """Forget targets that are not offered once their last machine has ended."""
        for name, target in list(self.targets.items()):
            if not target.offered and not target.local.unfinished():
                self.saved_targets[name] = SavedTarget.of(target.local)
                self.saved_targets = {
                    name: saved for name, saved in self.saved_targets.items() if saved.is_worth_keeping(now)
                }
                del self.targets[name]

    # --- what has changed -------------------------------------------------------------------------------

    def wake(self, at: float) -> None:
        """Schedule the next decision for this time, unless one is due earlier."""
        self.wake_at = min(self.wake_at, at)

    def target_changed(self, name: str, now: float) -> None:
        """Decide again at once, because a target has changed."""
        self.targets[name].space.mark_changed()
        self.wake(now)

    def members(self, now: float) -> CountedMembers:
        """Return the other factories. The list is cached until one of them may have fallen silent."""
        if self._members is None or now >= self._members.changes_at:
            self._members = members_of(self.table, now)
        return self._members

    def members_changed(self) -> None:
        """Drop the cached list of factories, and update every target."""
        self._members = None
        for target in self.targets.values():
            target.space.mark_changed()

    def factory_changed(self, member: Member) -> bool:
        """Take note of a new weight or version of the rules of a factory; return whether to decide again."""
        factory, changed = member.name, False
        known = self._members.by_name.get(factory) if self._members else None
        if known is not None and known.rule_version != rule_version_of(member):
            self.members_changed()
            changed = True
        for target in self.targets.values():
            report = target.space.totals.reports.get(factory)
            if report is not None and report.weight != member.row.weight:
                target.space.row_changed(factory)
                changed = True
        return changed

    # --- the decision -----------------------------------------------------------------------------------

    def schedule(self, now: float) -> Decision:
        """Look at every target, and start or claim machines of at most one; actions go to `effects`."""
        members = self.members(now)
        self.wake_at, self.by_size = math.inf, members.rule_version > 1
        self.knows_workers = members.rule_version >= WORKERS_VERSION
        self._total_processors(now)
        self._forget_ended(now)
        for target in self.targets.values():
            target.is_candidate = False
            asks = self.knows_workers and target.offered and bool(target.definition.work_command)
            switched = target.local.queue.enable(now, is_enabled=asks and not self.host.is_settling)
            if switched or now >= target.space.next_update(now):
                self.effects += target.space.update(self.settings, members, self._scale(target), now)
        self._take_back(members, now)
        updates = (target.space.next_update(now) for target in self.targets.values())
        self.wake(min(updates, default=members.changes_at))
        for name in self.large:
            self.keep_room(now).review(self.targets[name])
            self.wake(self.targets[name].reservation.next_change(now))
        ready = [target for target in self.targets.values() if self._advance_claim(target, now)]
        choice = self._choose(ready, members, now) if ready else None
        vetoes = (Reason("", veto) for veto in self.host.vetoes)
        reasons = (target.reason for target in self.targets.values() if target.reason)
        return Decision(now, choice.chosen if choice else "", (*vetoes, *reasons), choice)

    def _total_processors(self, now: float) -> None:
        if now >= self._totalled_at + TOTALS_SECONDS or self.members(now) is not self._totalled:
            self._totalled, self._totalled_at = self.members(now), now
            self.space_processors = self.settings.processors + self._totalled.processors()
            self.space_free = self.capacity.free(now).processors + self._totalled.free_processors()
            self.space_capacity = self.settings.processors * self.settings.weight + self._totalled.capacity()

    def _scale(self, target: ScheduledTarget) -> Scale:
        if not self.by_size:
            return ANY_SCALE
        if self.space_free >= 2 * target.definition.min_processors:  # room for the last probe and one more
            return Scale(self.space_processors)
        others = [other.space.status for other in self.targets.values() if other is not target]
        is_contended = any(one.machines_running and not one.is_paused for one in others)
        is_empty = (one.window.streak > 0 and one.proofs == 0 and not one.window.open for one in others)
        return Scale(self.space_processors, is_contended, 1 + sum(is_empty))

    @property
    def pause(self) -> float:
        """Return the seconds between two choices of this factory."""
        return self._choice_seconds(self.settings.processors)

    def _choice_seconds(self, processors: int) -> float:
        return tickets.choice_seconds(processors) if self.by_size else tickets.DRAW_SECONDS

    def _take_back(self, members: CountedMembers, now: float) -> None:
        """Ask machines to leave for targets that are below their share."""
        targets = self.targets.values()
        if not (self.knows_workers and any(target.definition.yield_seconds for target in targets)):
            for target in targets:
                target.awaited.reset()
            return
        surplus = surplus_by_target(self.targets, self.space_capacity, self.settings.weight)
        look = TakeBack(self.capacity, surplus, self.space_processors, members.live + 1, self.rng, now)
        for target in targets:
            self.effects += look.review(target)
            self.wake(target.awaited.due)

    def keep_room(self, now: float) -> KeepRoom:
        """Return a look at the room that is kept for large targets."""
        factories = self.members(now).live + 1
        return KeepRoom(
            self.capacity, self.large, self.space_processors, self.space_capacity, factories, self.rng, now
        )

    def _advance_claim(self, target: ScheduledTarget, now: float) -> bool:
        """Update a target's claim; return whether a machine could be claimed or started now."""
        unmet = StartCheck(target, self.capacity, now).first_unmet()
        target.is_candidate = unmet is None
        claim, status = target.claim, target.status
        lacks_room = unmet in LACKS_ROOM
        unreachable = self.host.contact.met
        claim.review(status, now, able=target.is_candidate, lacks_room=lacks_room, unreachable=unreachable)
        if claim.due > now:  # otherwise the claim is waiting for this factory's next choice, not for a timer
            self.wake(claim.due)
        if unmet is not None:
            target.reason = Reason(target.name, unmet)
            return False
        if status.state is WindowState.OPEN and not claim.open:
            return True
        if claim.step is ClaimStep.READY_TO_START:
            self._start_claimed(target, now)
            return False
        target.reason = claim.reason(status, now)
        return claim.step is ClaimStep.READY_TO_CLAIM

    # --- the choice -------------------------------------------------------------------------------------

    def _choose(self, ready: Sequence[ScheduledTarget], members: CountedMembers, now: float) -> Choice | None:
        """Pick one of the targets that are ready, at random by share, and claim or start it."""
        if now < self.next_choice_at:
            self.wake(self.next_choice_at)
            _pass_over(ready, Rule.CHOICE_PAUSE)
            return None
        self.next_choice_at = now + self.pause
        reserved = [target for target in ready if target.processors_kept]
        if reserved:
            _pass_over(ready, Rule.CHOICE_KEPT)
        drawn = [target for target in reserved or ready if self._draws(target, now)]
        if not drawn:
            self.wake(now + min(self._seconds_to_start(target) for target in ready))
            return None
        self.wake(self.next_choice_at)
        _pass_over(drawn, Rule.SHARE_OTHER)
        self.choice, self.chosen_at = self._draw_by_share(drawn, members, now), now
        self._claim_or_start(self.targets[self.choice.chosen], now)
        return self.choice

    def _draws(self, target: ScheduledTarget, now: float) -> bool:
        """Return whether a target takes part in this choice: always with a ticket, at random if open."""
        status, processors = target.status, self.space_processors
        if status.state is not WindowState.OPEN:
            return True
        if status.waiting is not None and not tickets.jobs_left(status, status.claims):
            target.reason = Reason(target.name, Rule.QUEUE_SERVED, numbers={"waiting": status.waiting})
            return False
        if status.waiting is None and self.by_size and target.local.open_vacancies(now):
            return True
        seconds, target.drawn_at = min(tickets.DRAW_SECONDS, now - target.drawn_at), now
        numbers = {"chance": tickets.chance(status, processors)}
        target.reason = Reason(target.name, Rule.OPEN_NOT_DRAWN, numbers=numbers)
        return self.rng.random() < tickets.chance(status, processors, seconds)

    def _seconds_to_start(self, target: ScheduledTarget) -> float:
        """Return the seconds until an open target is likely to take part in a choice, at most one."""
        likely = tickets.chance(target.status, self.space_processors, self.pause)
        return min(tickets.DRAW_SECONDS, self.pause / likely) if likely else tickets.DRAW_SECONDS

    def _draw_by_share(
        self, targets: Sequence[ScheduledTarget], members: CountedMembers, now: float
    ) -> Choice:
        contenders = [target.contender() for target in targets]
        size = max(target.definition.max_processors for target in targets)
        own = free_soon(self.capacity.free(now).processors, size, self.pause) * self.settings.weight
        running = sum(contender.running for contender in contenders)
        free = members.free_work(size, self._choice_seconds) + own
        return draw(contenders, running, free, self.rng, self._ending(targets, now))

    def _ending(self, targets: Sequence[ScheduledTarget], now: float) -> dict[str, float]:
        """Credit a surge of ends on other hosts to the target whose machine has just ended here."""
        at, name = max((target.local.message_at or -math.inf, target.name) for target in targets)
        if now >= at + KNOWN_SECONDS:
            return {}
        return {name: round(sum(target.space.turnover.surge(now) for target in targets), 1)}

    # --- claims and machines ----------------------------------------------------------------------------

    def _claim_or_start(self, target: ScheduledTarget, now: float) -> None:
        """Start a machine if the target is open and all hosts together cannot start too many; else claim."""
        claim, status = target.claim, target.status
        processors = min(
            self.capacity.machine_size(target, now), tickets.processors_left(status, status.claims)
        )
        is_open = status.state is WindowState.OPEN
        has_few_jobs = (
            tickets.jobs_left(status, status.claims) * target.definition.min_processors < self.space_free
        )
        if is_open and not (tickets.is_capped(target.definition) or has_few_jobs):
            self._start(target, OPEN_TICKET, processors, now)
            return
        machines = self._claimable(target, processors, now) if is_open else 1
        claim.claim(status, processors, machines, now, alone=self.host.contact.is_alone)
        numbers = {"ticket": claim.ticket, "processors": claim.processors}
        target.reason = Reason(target.name, Rule.CHOSEN, numbers=numbers)
        self.wake(claim.due)

    def _claimable(self, target: ScheduledTarget, processors: int, now: float) -> int:
        """Return how many machines of an open target with a cap or few jobs to claim at once.

        That is as many as this factory would start without a cap while a claim waits, but no more than its
        part of the machines that the cap still allows.
        """
        definition, status = target.definition, target.status
        if not self.by_size or processors < definition.max_processors:
            return 1
        allowed = placement.startable(status, self.space_processors, self.settings.factory)
        left = min(tickets.machines_left(status), allowed)
        room = placement.machines_that_fit(
            replace(definition, min_processors=processors), self.capacity.free(now)
        )
        pace = math.ceil(definition.claim_wait_seconds / self.pause)
        return max(
            1, min(pace, room, self._can_start(target, now), math.ceil(left / max(1, len(status.candidates))))
        )

    def _start_claimed(self, target: ScheduledTarget, now: float) -> None:
        """Start the claimed machines, or as many of them as the cap allows after better claims."""
        claim, size = target.claim, target.claim.size
        number, machines = OPEN_TICKET if claim.open else claim.ticket, claim.machines
        if claim.open:
            before = tickets.claims_before(target.status, self.settings.factory, claim.ticket)
            machines = min(
                machines,
                tickets.machines_left(target.status, before),
                tickets.jobs_left(target.status, before),
            )
        if not machines:
            claim.withdraw()
            target.reason = Reason(target.name, Rule.CLAIM_OUTBID)
            self.wake(now + self.pause)
        for _ in range(machines):
            self._start(target, number, size, now)

    def _start(self, target: ScheduledTarget, number: int, processors: int, now: float) -> None:
        """Start a machine, and release the room that was claimed or kept for it."""
        target.claim.withdraw()
        target.reservation.withdraw()
        target.awaited.use(processors, now)
        local = target.local
        uuid = str(UUID(int=self.rng.getrandbits(128), version=4))
        ticket = Ticket(local.window.number, local.window.opener, number)
        deadline_at = self.capacity.deadline_of(target, processors, now)
        machine = OwnMachine(uuid, processors, ticket, now, deadline_at=deadline_at)
        machine.is_successor = (
            self.by_size
            and number == OPEN_TICKET
            and target.status.waiting is None
            and local.fill_vacancy(now)
        )
        local.add(machine, now)
        order = StartMachine(
            uuid=uuid, target=local.target, processors=processors, deadline_at=deadline_at, ticket=ticket
        )
        self.effects.append(order)
        target.reason = Reason(target.name, Rule.CHOSEN, numbers={"ticket": number, "processors": processors})
        self.target_changed(target.name, now)

    def _can_start(self, target: ScheduledTarget, now: float) -> int:
        """Return how many more machines of a target this host has room for and is allowed."""
        room = placement.machines_that_fit(target.definition, self.capacity.place(target, now).free)
        most = target.definition.max_machines_per_factory
        return min(room, most - target.local.counts(now).unfinished) if most else room

    # --- what others are told ---------------------------------------------------------------------------

    def row(self, target: ScheduledTarget, now: float) -> TargetRow:
        """Return this factory's row of a target."""
        claim, reservation = target.claim, target.reservation
        unclaimed = NO_CLAIM if reservation.kept_at is None else RESERVATION
        return replace(
            target.local.row(now),
            can_start=min(CAN_START_MAX, self._can_start(target, now)) if target.is_candidate else 0,
            claim=unclaimed if claim.claimed_at is None else claim.ticket,
            claim_at=reservation.kept_at if claim.claimed_at is None else claim.claimed_at,
            processors_claimed=target.processors_claimed,
            processors_awaited=target.awaited.processors,
        )


def _pass_over(targets: Sequence[ScheduledTarget], rule: Rule) -> None:
    for target in targets:
        target.reason = Reason(target.name, rule)
