"""The two random draws of a choice: whether an open target takes part, and which target wins."""

from __future__ import annotations

import math
from collections.abc import Sequence
from random import Random

import msgspec

from vacnet.agent.capacity import Capacity, ScheduledTarget
from vacnet.agent.members import CountedMembers
from vacnet.api.rules import Reason, Rule
from vacnet.decide import tickets
from vacnet.decide.backoff import WindowState
from vacnet.decide.shares import KNOWN_SECONDS, Choice, draw, free_soon


class Draws(msgspec.Struct, frozen=True):
    """What one decision needs to draw a target; `Scheduler` explains the fields."""

    capacity: Capacity
    members: CountedMembers
    rng: Random
    pause: float
    space_processors: int
    now: float

    def takes_part(self, target: ScheduledTarget) -> bool:
        """Return whether a target takes part in this choice: always with a ticket, at random if open."""
        status = target.status
        if status.state is not WindowState.OPEN or status.demand.is_dealt:
            return True
        if status.demand.is_known and not tickets.jobs_left(status, status.claims):
            target.reason = Reason(target.name, Rule.QUEUE_SERVED, numbers={"waiting": status.demand.waiting})
            return False
        if (
            not status.demand.is_known
            and self.members.rules.by_size
            and target.local.open_vacancies(self.now)
        ):
            return True
        seconds, target.drawn_at = min(tickets.DRAW_SECONDS, self.now - target.drawn_at), self.now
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
        contenders = [target.contender() for target in targets]
        size = max(target.definition.max_processors for target in targets)
        own = (
            free_soon(self.capacity.free(self.now).processors, size, self.pause)
            * self.capacity.host.settings.weight
        )
        running = sum(contender.running for contender in contenders)
        free = self.members.free_work(size, self.members.rules.choice_seconds) + own
        return draw(contenders, running, free, self.rng, self._ending(targets))

    def _ending(self, targets: Sequence[ScheduledTarget]) -> dict[str, float]:
        """Credit a surge of ends on other hosts to the target whose machine has just ended here."""
        at, name = max((target.local.message_at or -math.inf, target.name) for target in targets)
        if self.now >= at + KNOWN_SECONDS:
            return {}
        return {name: round(sum(target.space.turnover.surge(self.now) for target in targets), 1)}
