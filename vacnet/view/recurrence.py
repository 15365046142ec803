"""Tells a fault that is over from one that keeps returning, whose warning should not come and go."""

from __future__ import annotations

import math
from collections import deque

import msgspec

from vacnet.api.conditions import ENDING_SECONDS, RETURNS_MIN, RETURNS_WITHIN_SECONDS

HOLD_FACTOR = 2.0
"""Such a fault is over once it has stayed away for this many times its recent pauses."""
REMEDY = "`vacnet events` shows the failures; this warning ends when they have stopped for a while"


class Recurrence(msgspec.Struct):
    """When one fault has come and gone."""

    within_seconds: float = RETURNS_WITHIN_SECONDS
    """After a longer pause, a failure is a new fault."""
    _began_at: float = math.inf
    _ended_at: float = -math.inf
    _pauses: deque[float] = msgspec.field(default_factory=lambda: deque(maxlen=RETURNS_MIN))

    @property
    def fails(self) -> bool:
        return self._began_at < math.inf

    def note(self, now: float, *, fails: bool) -> None:
        if fails and not self.fails:
            if self.is_forgotten(now):
                self._pauses.clear()
            else:
                self._pauses.append(now - self._ended_at)
            self._began_at = now
        elif self.fails and not fails:
            self._began_at = math.inf
            self._ended_at = now

    def is_forgotten(self, now: float) -> bool:
        return not self.fails and now >= self._ended_at + self.within_seconds

    def keeps_returning(self, now: float) -> bool:
        """Return whether it comes and goes. One that has come to stay gets its own words again."""
        if len(self._pauses) < RETURNS_MIN:
            return False
        if self.fails:
            return now < self._began_at + ENDING_SECONDS
        hold = max(ENDING_SECONDS, HOLD_FACTOR * max(self._pauses))
        return now < self._ended_at + min(self.within_seconds, hold)
