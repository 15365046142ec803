"""What each target has had on one host, and what it was promised there.

At each moment, a target is promised its share of what all targets have. So a target is owed nothing for the
time before it was added, a new share counts only from then on, and nobody is owed what stood idle.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping

import msgspec

from vacnet.decide.share_factors import Balance, Terms

FADED = 1e-3
"""A target without a share is forgotten once its balance is below this part of what all have had."""


class UseLedger(msgspec.Struct, frozen=True):
    """The balances of one host at one moment."""

    at: float
    balances: Mapping[str, Balance] = msgspec.field(default_factory=dict)
    half_life_seconds: float = math.inf
    """By which they were kept."""

    def advanced(self, has: Mapping[str, float], terms: Terms, now: float) -> UseLedger:
        """Return the ledger now, if targets have had these processors x weight since `at`."""
        parts = terms.parts
        half_lives = max(0.0, now - self.at) / terms.half_life_seconds
        busy = sum(has.get(name, 0.0) for name in parts)
        # The same use is a smaller part of a longer time.
        scale = min(1.0, self.half_life_seconds / terms.half_life_seconds)
        before = {name: Balance(scale * one.had, scale * one.promised) for name, one in self.balances.items()}
        least = FADED * sum(one.had for one in before.values())
        balances = {
            name: one.after(half_lives, has.get(name, 0.0) * (name in parts), busy * parts.get(name, 0.0))
            for name, one in {**dict.fromkeys(parts, Balance()), **before}.items()
            if name in parts or max(one.had, one.promised) > least
        }
        return UseLedger(now, balances, terms.half_life_seconds)

    def resumed(self, machines: Iterable[tuple[float, str, float]], terms: Terms, now: float) -> UseLedger:
        """Return the ledger after a time in which nobody kept it.

        Only `machines` that still run count for it; each is a start, target and processors x weight.
        """
        ledger = self
        has = dict[str, float]()
        for began, name, work in sorted(machines):
            if began > ledger.at:
                ledger = ledger.advanced(has, terms, began)
            has[name] = has.get(name, 0.0) + work
        return ledger.advanced(has, terms, now)
