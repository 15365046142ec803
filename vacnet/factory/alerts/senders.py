"""Finds the factories that send alerts: the first few by name that are live and have an `alert_command`.

Rows do not say who has one, so the factories are asked, and only while something is wrong. If all have it,
each asks only the first few.
"""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable, Sequence

import msgspec

from vacnet.factory.queries.ask_all import NO_ANSWER, ask_all

SENDERS_MAX = 5
KEPT_SECONDS = 300.0
SILENT_KEPT_SECONDS = 30.0


class Senders(msgspec.Struct):
    """What this factory knows of the other factories' commands."""

    me: str
    ask: Callable[[str], Awaitable[bool]]
    _known: dict[str, tuple[bool, float]] = msgspec.field(default_factory=dict)
    """By name: whether it has a command, and until when that is believed."""

    async def find(self, live: Sequence[str], now: float) -> list[str]:
        """Return the senders in the order of their turns. This factory is taken to have a command."""
        known = self._known = {
            name: one for name in live if (one := self._known.get(name)) and now < one[1]
        } | {self.me: (True, math.inf)}

        def take(name: str, has_command: bool) -> bool:  # noqa: FBT001 (an answer)
            known[name] = has_command, now + KEPT_SECONDS
            return True

        names = sorted({*live, self.me})
        count = SENDERS_MAX
        while True:
            missing = await ask_all([name for name in names[:count] if name not in known], self.ask, take)
            for name, why in missing.items():
                known[name] = False, now + (SILENT_KEPT_SECONDS if why == NO_ANSWER else KEPT_SECONDS)
            found = [name for name in names[:count] if known[name][0]]
            if len(found) >= SENDERS_MAX or count >= len(names):
                return found[:SENDERS_MAX]
            count *= 2
