"""The room that this host keeps for a target while other machines leave it."""

from __future__ import annotations

import math
from collections.abc import Iterable

import msgspec

from vacnet.decide import placement
from vacnet.decide.backoff import DOUBLINGS_ENOUGH
from vacnet.decide.target_status import TargetReport


class AwaitedRoom(msgspec.Struct):
    """Processors that this factory takes back for a target; `take_back.py` has the steps."""

    patience_seconds: float = math.inf
    """How long the target has to be below its share; infinity if it is not."""
    has_turn: bool = False
    """Whether `due` is the end of the random wait that lets other hosts go first."""
    behind: frozenset[str] = frozenset()
    """Factories that awaited room before this one did."""
    processors: int = 0
    asked_at: float | None = None
    until: float = math.inf
    """When the machines that were asked must have left."""
    due: float = math.inf
    rest_until: float = -math.inf
    """Until when no more machines are asked, after some did not leave."""
    rounds: int = 0
    """How often in a row the machines that were asked did not leave."""
    last_asked_at: float = -math.inf
    is_guess: bool = False
    """Whether some of the machines were asked because they seemed idle."""
    is_firm: bool = False
    """Whether it is kept whatever the shares say, which for other resources fall as room comes free."""
    _others: dict[str, tuple[int, float]] = msgspec.field(default_factory=dict)
    """The processors that other factories await, and since when."""

    def reset(self) -> None:
        self.try_again(math.inf)
        self.patience_seconds = math.inf
        self.rounds = 0
        self._others = {}

    def try_again(self, at: float) -> None:
        self.has_turn = False
        self.processors = 0
        self.asked_at = None
        self.due = at
        self.is_guess = self.is_firm = False

    def note_asked(self, now: float, until: float, *, is_guess: bool) -> None:
        """Await the room of machines that were just asked. After earlier requests, the time doubles."""
        self.asked_at = now if self.asked_at is None else self.asked_at
        self.until = self.due = max(until, now + min(now - self.asked_at, placement.REST_SECONDS))
        self.last_asked_at = now
        self.is_guess = is_guess

    def follow_others(self, reports: Iterable[TargetReport], now: float) -> None:
        before = self._others
        self._others = {}
        for one in reports:
            if processors := one.row.processors_awaited:
                was, since = before.get(one.factory, (0, now))
                self._others[one.factory] = processors, since if processors == was else now

    def others_since(self, at: float) -> dict[str, int]:
        """Return the processors that other factories await, unless they have got none since this time."""
        return {factory: processors for factory, (processors, since) in self._others.items() if since >= at}

    def wait_for_starts(self, most: int, now: float, *, has_room: bool, asks_again: bool) -> None:
        """Keep at most `most` processors. Room that is free but not used is given up after a minute.

        With `asks_again`, other machines are asked at once if the first do not leave, and then ever later.
        """
        self.processors = min(self.processors, most)
        if now >= self.due:
            rest = placement.REST_SECONDS
            if asks_again and not has_room:
                waited = now - (self.asked_at or now)
                rest = min(
                    placement.PATIENCE_SECONDS_MAX, waited * (2 ** min(self.rounds, DOUBLINGS_ENOUGH) - 1)
                )
            self.rest_until = now + rest
            self.rounds = self.rounds + 1
            self.try_again(self.rest_until)
        else:
            self.due = min(self.due, now + placement.PATIENCE_SECONDS) if has_room else self.until

    def use(self, processors: int, now: float) -> None:
        """Record that a machine of the target has started here."""
        self.rounds = 0
        if self.processors > processors:
            self.processors -= processors
            self.due = self.due if self.asked_at is None else self.until
        elif self.processors:
            self.try_again(now)
