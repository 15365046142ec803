"""Of the targets that are ready: which go first, which take part in the draw, and which wins."""

from __future__ import annotations

import math
from collections.abc import Sequence
from random import Random

import msgspec
from msgspec.structs import replace

from vacnet.agent.capacity import Capacity, ScheduledTarget
from vacnet.agent.claims import ClaimStep
from vacnet.agent.members import CountedMembers
from vacnet.agent.room.standing import Standings
from vacnet.agent.room.staying_back import stays_back
from vacnet.api.rules import Reason, Rule
from vacnet.decide import resources, tickets
from vacnet.decide.backoff import WindowState
from vacnet.decide.resources import Resource
from vacnet.decide.shares import KNOWN_SECONDS, Choice, draw, free_soon


class Draws(msgspec.Struct, frozen=True):
    """What one decision needs to draw a target; `Scheduler` explains the fields."""

    capacity: Capacity
    members: CountedMembers
    rng: Random
    pause: float
    space_processors: int
    space_capacity: float
    now: float

    def has_room_for_all(self, ready: Sequence[ScheduledTarget], space_free: int) -> bool:
        """Return whether all that could start here is for counted jobs that the space has room for."""
        if not all(one.status.has_known_jobs and not tickets.is_capped(one.definition) for one in ready):
            return False
        wanting = (target for target in self.capacity.targets.values() if target.is_candidate)
        if sum(one.demand.wanted * one.definition.min_processors for one in wanting) > space_free:
            return False
        if (resource := self._scarce(ready)) is Resource.PROCESSORS:
            return True
        needs = (
            one.demand.wanted * resource.used_by(one.definition, one.definition.min_processors)
            for one in ready
        )
        return sum(needs) <= resource.amount_in(self.capacity.free(self.now))

    def not_staying_back(self, ready: Sequence[ScheduledTarget]) -> list[ScheduledTarget]:
        """Leave out the targets whose workers have lately had to give way here.

        That is in vain if other long-running workers would get the room. Then the shares decide among all.
        """
        standings = self._standings()
        staying = {one.name for one in ready if stays_back(one, self.capacity, standings, self.now)}
        others = [one for one in ready if one.name not in staying]
        if others and all(one.definition.is_long_running for one in others):
            return list(ready)
        for name in staying:
            self.capacity.targets[name].reason = Reason(name, Rule.CHOICE_GAVE_WAY)
        return others

    def _standings(self) -> Standings:
        weight = self.capacity.host.settings.weight
        return Standings(self.capacity.targets, self.space_capacity, weight, self.members.rules)

    def first_in_line(self, ready: Sequence[ScheduledTarget]) -> Sequence[ScheduledTarget]:
        """Return the targets that the room is meant for, or all if it goes by shares."""
        now = self.now
        has_waited = any(one.starvation.is_starved and now >= one.starvation.rest_until for one in ready)
        return (
            [one for one in ready if one.demand.for_minimum]
            or [one for one in ready if one.demand.is_known and one.starvation.is_overdue(now)]
            or [one for one in ready if one.processors_kept]
            or [one for one in ready if one.starvation.keeps_room(now)]
            or [
                one
                for one in ready
                if not (has_waited and one.has_long_running and now < one.starvation.rest_until)
            ]
        )

    def between_claims(self) -> list[ScheduledTarget]:
        """Return the growing targets that are claiming a machine here, and could use all room that is left.

        They claim one machine at a time. Unless they take part meanwhile, the other targets get that room.
        """
        if not self.members.rules.weighs_evidence:
            return []
        return [one for one in self.capacity.occupants() if self._would_claim_rest(one)]

    def _would_claim_rest(self, target: ScheduledTarget) -> bool:
        if target.claim.step is not ClaimStep.CLAIMED or target.status.state is not WindowState.GROWING:
            return False
        free = tickets.free_tickets(target.status, except_factory=target.claim.factory)
        more = min(target.machines_due, len(list(free))) - 1
        size = target.definition.min_processors
        return size <= self.capacity.free(self.now).processors <= more * size

    def takes_part(self, target: ScheduledTarget) -> bool:
        """Return whether a target takes part in this choice: always with a ticket, at random if open.

        Nobody deals out the allowance of an open target. Instead, each candidate takes its part of what is
        left with such odds that all together fill it in `DRAW_SECONDS`. The odds grow with the time since
        this host's last draw, so a host gains nothing by deciding more often.
        """
        status = target.status
        if status.state is not WindowState.OPEN or status.demand.is_dealt:
            return True
        if status.demand.is_known and not tickets.jobs_left(status, status.claims):
            target.reason = Reason(target.name, Rule.QUEUE_SERVED, numbers={"waiting": status.demand.waiting})
            return False
        has_successors = not status.demand.is_known and self.members.rules.by_size
        if has_successors and target.local.open_vacancies(self.now) and not tickets.seems_empty(status):
            return True
        seconds = min(tickets.DRAW_SECONDS, self.now - target.drawn_at)
        target.drawn_at = self.now
        numbers = {"chance": self._chance(target, tickets.DRAW_SECONDS)}
        target.reason = Reason(target.name, Rule.OPEN_NOT_DRAWN, numbers=numbers)
        return self.rng.random() < self._chance(target, seconds)

    def _chance(self, target: ScheduledTarget, seconds: float) -> float:
        """Return the chance of a start within `seconds`. Hosts at the front also draw for those behind."""
        in_turn = min(1.0, target.turn.machines * seconds / tickets.DRAW_SECONDS)
        return max(in_turn, tickets.chance(target.status, self.space_processors, seconds))

    def seconds_to_start(self, target: ScheduledTarget) -> float:
        """Return the seconds until an open target is likely to take part in a choice, at most one."""
        likely = self._chance(target, self.pause)
        return min(tickets.DRAW_SECONDS, self.pause / likely) if likely else tickets.DRAW_SECONDS

    def by_share(self, targets: Sequence[ScheduledTarget]) -> Choice:
        """Draw a target. If processors do not run out first, shares are of the resource that does."""
        if (resource := self._scarce(targets)) is not Resource.PROCESSORS:
            return self._by_share_of(resource, targets)
        targets = self._without_surplus(targets)
        contenders = [target.contender() for target in targets]
        size = max(target.definition.max_processors for target in targets)
        own = (
            free_soon(self.capacity.free(self.now).processors, size, self.pause)
            * self.capacity.host.settings.weight
        )
        running = sum(contender.running for contender in contenders)
        free = self.members.free_work(size, self.members.rules.choice_seconds) + own
        return draw(contenders, running, free, self.rng, self._ending(targets))

    def _without_surplus(self, targets: Sequence[ScheduledTarget]) -> Sequence[ScheduledTarget]:
        """Leave out long-running workers that would have to give their processors back to another."""
        has_workers = any(one.has_long_running for one in targets)
        if len(targets) == 1 or not (self.members.rules.shares_resources and has_workers):
            return targets
        found = self._standings().of(Resource.PROCESSORS)
        if not any(found[one.name].machines_short > 0 for one in targets):
            return targets
        return [
            one
            for one in targets
            if found[one.name].machines_short > 0 or one.starvation.is_starved or not one.has_long_running
        ]

    def _scarce(self, targets: Sequence[ScheduledTarget]) -> Resource:
        """Return what runs out first here. Among pilots without a count, only processors are shared."""
        has_rivals = len(targets) > 1 and any(one.demand.is_known for one in targets)
        if not (has_rivals and self.members.rules.shares_resources):
            return Resource.PROCESSORS
        return resources.runs_out_first(self.capacity.whole(), [one.definition for one in targets])

    def _by_share_of(self, resource: Resource, targets: Sequence[ScheduledTarget]) -> Choice:
        """A target that needs twice as much for each processor is due half as many processors."""
        rates = [resources.per_processor(resource, one.definition) for one in targets]
        plain = [one.contender() for one in targets]
        contenders = [replace(one, share=one.share / rate) for one, rate in zip(plain, rates, strict=True)]
        fitting = resource.amount_in(self.capacity.free(self.now)) / min(rates)
        size = max(one.definition.max_processors for one in targets)
        free = free_soon(int(fitting), size, self.pause) * self.capacity.host.settings.weight
        choice = draw(contenders, sum(one.running for one in plain), free, self.rng)
        lots = (replace(lot, share=one.share) for lot, one in zip(choice.lots, plain, strict=True))
        return replace(choice, lots=tuple(lots))

    def _ending(self, targets: Sequence[ScheduledTarget]) -> dict[str, float]:
        """Credit a surge of ends on other hosts to the target whose machine has just ended here."""
        at, name = max((target.local.message_at or -math.inf, target.name) for target in targets)
        if self.now >= at + KNOWN_SECONDS:
            return {}
        return {name: round(sum(target.space.turnover.surge(self.now) for target in targets), 1)}
