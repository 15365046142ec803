"""The room that outdated machines have given up on this host, until their successors run in it.

A vacancy counts as a part of the batch, so no other host gives up a worker while this one pulls an image.
`vacating` chooses the machines, and `replacing` says when it is this host's turn.
"""

from __future__ import annotations

import math
from collections.abc import Sequence

import msgspec

from vacnet.agent.local_target import LocalTarget
from vacnet.agent.own_machine import OwnMachine

VACATED_SECONDS = 60.0
"""How long a successor is awaited in the room of an outdated machine. It may have started elsewhere."""
STALLED_SECONDS = 30.0
"""If no host can make room for a successor for so long, the admin is told."""


class Vacancy(msgspec.Struct, frozen=True):
    """The outdated machines that were asked to leave so that one successor can start."""

    machines: Sequence[OwnMachine]
    slots: int

    @property
    def expires_at(self) -> float:
        last_end = max(math.inf if one.ended_at is None else one.ended_at for one in self.machines)
        return last_end + VACATED_SECONDS


class Vacancies(msgspec.Struct):
    """Those of one target, and whether this host could add one."""

    can_vacate: bool = False
    waits_since: float = math.inf
    """Since when this host could make room for a missing successor."""
    hurries_at: float = -math.inf
    """Until then, a factory whose workers are missing from the floor may only be restarting."""
    stalled_since: float = math.inf
    """Since when no host can make room."""
    _open: list[Vacancy] = msgspec.field(default_factory=list)
    """The oldest first."""

    def __len__(self) -> int:
        return len(self._open)

    @property
    def machines(self) -> list[OwnMachine]:
        """Those that have ended too."""
        return [machine for vacancy in self._open for machine in vacancy.machines]

    @property
    def slots(self) -> int:
        return sum(one.slots for one in self._open)

    def follow_room(self, now: float, *, can_vacate: bool, is_stalled: bool) -> None:
        """Note whether this host could make room for a missing successor, and whether no host can."""
        self.can_vacate = can_vacate
        self.waits_since = min(self.waits_since, now) if can_vacate else math.inf
        self.stalled_since = min(self.stalled_since, now) if is_stalled else math.inf

    def is_stalled(self, now: float) -> bool:
        return now >= self.stalled_since + STALLED_SECONDS

    def add(self, machines: Sequence[OwnMachine]) -> None:
        self._open.append(Vacancy(machines, sum(one.jobs for one in machines)))
        self.waits_since = math.inf

    def fill(self, successor: OwnMachine) -> int:
        """Close the vacancies that a successor has the slots for, and return for how many machines it stands.

        One that is too small even for the first vacancy has taken that room all the same, and stands for one.
        """
        slots = successor.jobs
        machines = 0
        while self._open and self._open[0].slots <= slots:
            filled = self._open.pop(0)
            slots -= filled.slots
            machines += len(filled.machines)
        if not machines:
            del self._open[:1]
        return max(1, machines)

    def expire(self, local: LocalTarget, now: float) -> list[float]:
        """Give up the room that no successor is coming for; return when to look again."""
        retried_until = local.not_made_until + VACATED_SECONDS
        if local.not_made_seconds and now < retried_until:  # a successor waits for its image
            return [retried_until, *(one.expires_at for one in self._open)]
        self._open = [one for one in self._open if now < one.expires_at]
        return [one.expires_at for one in self._open]
