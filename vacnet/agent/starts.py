"""Starts the machines of a target that the scheduler has chosen, or claims them first."""

from __future__ import annotations

import math
from random import Random
from uuid import UUID

import msgspec
from msgspec.structs import replace

from vacnet.agent.capacity import Capacity, ScheduledTarget
from vacnet.agent.constraints import StartCheck
from vacnet.agent.events import Effect, StartMachine, Ticket
from vacnet.agent.own_machine import OwnMachine
from vacnet.api.rules import Reason, Rule
from vacnet.decide import placement, tickets
from vacnet.decide.backoff import WindowState
from vacnet.decide.demand import DemandKind
from vacnet.decide.rule_version import Rules

OPEN_TICKET = -1
"""Ticket number of a machine started on an open target."""


class Starts(msgspec.Struct, frozen=True, kw_only=True):
    """What one decision needs to start machines; `Scheduler` explains the fields."""

    capacity: Capacity
    effects: list[Effect]
    rng: Random
    rules: Rules
    pause: float
    space_processors: int
    space_free: int
    now: float

    def claim_or_start(self, target: ScheduledTarget) -> None:
        """Start a machine if the target is open and all hosts together cannot start too many; else claim."""
        claim = target.claim
        status = target.status
        processors = self._size(target, _jobs_of_turn(target) or status.demand.unserved)
        is_open = status.state is WindowState.OPEN
        if is_open and not (tickets.is_capped(target.definition) or self._has_few_jobs(target)):
            self._start(target, OPEN_TICKET, processors)
            return
        machines = self._claimable(target, processors) if is_open else 1
        claim.claim(status, processors, machines, self.now, alone=self.capacity.host.contact.is_alone)
        numbers = {"ticket": claim.ticket, "processors": claim.processors}
        target.reason = Reason(target.name, Rule.CHOSEN, numbers=numbers)

    def start_turn(self, target: ScheduledTarget) -> None:
        """Start all machines that fall to this factory, for the jobs that its queue has counted."""
        definition = target.definition
        jobs = _jobs_of_turn(target)
        while jobs > 0 and StartCheck(target, self.capacity, self.now).first_unmet() is None:
            processors = self._size(target, jobs)
            self._start(target, OPEN_TICKET, processors)
            jobs -= definition.jobs_per_machine(processors)

    def start_claimed(self, target: ScheduledTarget) -> bool:
        """Start the claimed machines, as far as better claims leave any; return whether they do."""
        claim = target.claim
        size = target.claim.size
        number = OPEN_TICKET if claim.open else claim.ticket
        machines = claim.machines
        if _fitting(target, size, self.capacity.unclaimed(self.now)) < machines:  # the settings were edited
            claim.withdraw()
            target.space.mark_changed()
            return False
        if claim.open:
            before = tickets.claims_before(target.status, claim.factory, claim.ticket)
            machines = min(
                machines,
                tickets.machines_left(target.status, before),
                tickets.jobs_left(target.status, before),
            )
        if not machines:
            claim.withdraw()
            target.reason = Reason(target.name, Rule.CLAIM_OUTBID)
        for _ in range(machines):
            self._start(target, number, size)
        return machines > 0

    def _size(self, target: ScheduledTarget, jobs: int) -> int:
        """Return the processors of the next machine, which is for so many jobs if that is known.

        A machine is as large as the room and the cap allow, because nothing says how much work there is. If
        jobs are counted per processor, it is only as large as they need. A machine that is not for any job
        has the smallest size.
        """
        definition = target.definition
        status = target.status
        most = min(
            self.capacity.machine_size(target, self.now), tickets.processors_left(status, status.claims)
        )
        if status.demand.for_minimum or status.demand.kind is DemandKind.FIXED:  # these never give way
            return min(most, definition.min_processors)
        if not status.demand.is_dealt or not definition.jobs_per_processor:
            return most
        if status.demand.is_for_spares:
            return min(most, definition.min_processors)
        needed = math.ceil(round((jobs or status.demand.waiting or 1) / definition.jobs_per_processor, 6))
        return min(most, max(definition.min_processors, needed))

    def _has_few_jobs(self, target: ScheduledTarget) -> bool:
        """Return whether hosts would compete for jobs, in a space whose rules have no order of hosts."""
        status = target.status
        processors = tickets.jobs_left(status, status.claims) * target.definition.min_processors
        return not status.demand.is_dealt and processors < self.space_free

    def _claimable(self, target: ScheduledTarget, processors: int) -> int:
        """Return how many machines of an open target with a cap or few jobs to claim at once.

        That is as many as this factory would start without a cap while a claim waits, but no more than its
        part of the machines that the cap still allows.
        """
        definition = target.definition
        status = target.status
        if not self.rules.by_size or processors < definition.max_processors:
            return 1
        allowed = placement.startable(status, self.space_processors, target.claim.factory)
        left = min(tickets.machines_left(status), allowed)
        room = _fitting(target, processors, self.capacity.free(self.now))
        pace = math.ceil(definition.claim_wait_seconds / self.pause)
        part = min(left, target.turn.machines) or math.ceil(left / max(1, len(status.candidates)))
        if jobs := _jobs_of_turn(target):
            part = min(part, jobs // definition.jobs_per_machine(processors))
        return max(1, min(pace, room, self.capacity.can_start(target, self.now), part))

    def _start(self, target: ScheduledTarget, number: int, processors: int) -> None:
        """Start a machine, and release the room that was claimed or kept for it."""
        local = target.local
        status = target.status
        now = self.now
        target.claim.withdraw()
        if target.is_behind:
            target.reservation.renew(now)
        else:
            target.reservation.withdraw()
        target.turn.reset()
        target.awaited.use(processors, now)
        uuid = str(UUID(int=self.rng.getrandbits(128), version=4))
        ticket = Ticket(local.window.number, local.window.opener, number)
        deadline_at = self.capacity.deadline_of(target, processors, now)
        gpus = self.capacity.choose_gpus(local.target)
        machine = OwnMachine(uuid, local.target, processors, ticket, now, deadline_at=deadline_at, gpus=gpus)
        is_open = number == OPEN_TICKET
        machine.is_successor = (
            self.rules.by_size and is_open and not status.demand.is_known and local.fill_vacancy(now)
        )
        definition = target.space.source.prepare(machine, status)
        local.add(machine)
        order = StartMachine(
            uuid=uuid,
            target=definition,
            processors=processors,
            deadline_at=deadline_at,
            ticket=ticket,
            gpus=gpus,
        )
        self.effects.append(order)
        target.reason = Reason(target.name, Rule.CHOSEN, numbers={"ticket": number, "processors": processors})
        target.space.mark_changed()


def _fitting(target: ScheduledTarget, processors: int, free: placement.Resources) -> int:
    """Return how many machines of this size fit; none if the target does not allow the size."""
    if processors < target.definition.min_processors:
        return 0
    return placement.machines_that_fit(replace(target.definition, min_processors=processors), free)


def _jobs_of_turn(target: ScheduledTarget) -> int:
    """Return how many counted jobs fall to this factory now."""
    each = target.definition.slots_each
    return min(target.demand.unserved, target.turn.machines * each)
