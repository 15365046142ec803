"""Counts this host's part of the workers at a rollout's start, from which `plan` takes the floor.

The count is the workers from before the start that still serve, plus those that the rollout has sent away.
Replacing a worker therefore leaves the floor where it is. A worker that is lost in another way, as in a
drain, is in neither number: the floor falls, and the rollout does not wait for a worker that cannot return.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator

import msgspec

from vacnet.agent.events import PersistRollout
from vacnet.agent.own_machine import OwnMachine
from vacnet.decide.rollout import RolloutStart

RESUME_SECONDS = 60.0
"""A rollout that seems to be over may go on within this time, because a factory was only restarting."""


class AtStart(msgspec.Struct):
    """One target on this host. Workers that are lost to other causes than the rollout do not count."""

    began_at: float = math.inf
    _revision: bytes = b""
    _replaced: int = 0
    """Machines from before `began_at` that the rollout has sent away."""
    _over_since: float = math.inf
    _saved: RolloutStart | None = None

    def restore(self, saved: RolloutStart) -> None:
        self._revision = saved.revision
        self.began_at = saved.began_at
        self._replaced = saved.replaced
        self._saved = saved

    def save(self, target: str, vacating: int) -> Iterator[PersistRollout]:
        """Leave out those `vacating` their room: they may yet cease to count, which a restart would miss."""
        start = RolloutStart(self._revision, self.began_at, max(0, self._replaced - vacating))
        if (current := start if self.began_at < math.inf else None) != self._saved:
            self._saved = current
            yield PersistRollout(target, current)

    def follow(self, revision: bytes, now: float, *, is_active: bool) -> None:
        """Follow the space. Each revision begins again; an empty one is not known yet."""
        if revision not in {b"", self._revision} or now >= self._over_since + RESUME_SECONDS:
            self._revision = revision
            self.began_at = math.inf
            self._replaced = 0
        if is_active:
            self.began_at = min(self.began_at, now)
            self._over_since = math.inf
        else:
            self._over_since = min(self._over_since, now)

    def note_replaced(self, machine: OwnMachine) -> None:
        self._replaced += machine.created_at < self.began_at

    def note_end(self, machine: OwnMachine) -> None:
        if self._is_lost_successor(machine):
            self.lower(1)

    def lower(self, machines: int) -> None:
        """Cease to count some of the machines that were sent away."""
        self._replaced = max(0, self._replaced - machines)

    def forget_replaced(self) -> None:
        """Take this host out of the floor, because it is to have no workers."""
        self._replaced = 0

    def count(self, unfinished: Iterable[OwnMachine]) -> int:
        remaining = lost = 0
        for machine in unfinished:
            remaining += machine.is_serving and machine.created_at < self.began_at
            lost += self._is_lost_successor(machine)
        return remaining + max(0, self._replaced - lost)

    def _is_lost_successor(self, machine: OwnMachine) -> bool:
        return machine.leave_by is not None and machine.created_at >= self.began_at
