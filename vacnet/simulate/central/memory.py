"""The central scheduler's memory of use: the same as that of factories, in one ledger for the whole site."""

from __future__ import annotations

from collections.abc import Collection, Mapping

import msgspec

from vacnet.config.model import Target
from vacnet.decide.share_factors import Terms, factors, terms_of
from vacnet.decide.use_ledger import UseLedger


class Memory(msgspec.Struct):
    """Does nothing unless a target has `share_half_life_days`."""

    _ledger: UseLedger = UseLedger(0.0)
    _terms: Terms = Terms()
    _has: dict[str, float] = msgspec.field(default_factory=dict)

    def set_targets(self, targets: Collection[Target], now: float) -> None:
        self._advance(now)
        self._terms = terms_of(targets)

    def add(self, target: str, work: float, now: float) -> None:
        """Count a machine of so many processors x weight from now on; below zero, no longer."""
        self._advance(now)
        self._has[target] = self._has.get(target, 0.0) + work

    def factors(self, capacity: float, now: float) -> Mapping[str, float]:
        if not self._terms.half_life_seconds:
            return {}
        self._advance(now)
        return factors(self._ledger.balances, self._has, self._terms, capacity)

    def _advance(self, now: float) -> None:
        if self._terms.half_life_seconds:
            self._ledger = self._ledger.advanced(self._has, self._terms, now)
