"""Keeps this host's ledger of use, and gives each target the factor that the use of all hosts calls for.

A row says what its target had at one moment. Until its processors change, all factories can work out the
rest, so time alone changes no row.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping

import msgspec

from vacnet.agent.capacity import Capacity, ScheduledTarget
from vacnet.agent.events import PersistUse
from vacnet.agent.members import CountedMembers
from vacnet.decide.share_factors import Balance, Terms, add_up, factors, terms_of
from vacnet.decide.use_ledger import UseLedger
from vacnet.gossip.rows import PastUse

REVIEW_HALF_LIVES = 0.002
"""A decision adds up the rows of all factories once in this part of a half-life."""
REVIEW_SECONDS = (1.0, 60.0)
"""The limits of that."""
SAVE_REVIEWS = 10
"""The ledger is saved so much less often."""


class ShareMemory(msgspec.Struct):
    """The memory of one factory. It does nothing unless a target has `share_half_life_days`."""

    capacity: Capacity
    ledger: UseLedger | None = None
    balances: Mapping[str, Balance] = msgspec.field(default_factory=dict)
    """Of the whole space; empty while shares are plain."""
    save_at: float = math.inf
    _terms: Terms = Terms()
    _has: dict[str, float] = msgspec.field(default_factory=dict)
    """Processors x weight of each target here, since the ledger's time."""
    _uses: dict[str, PastUse] = msgspec.field(default_factory=dict)
    _members: CountedMembers | None = None
    _review_at: float = -math.inf

    @property
    def half_life_seconds(self) -> float:
        return self._terms.half_life_seconds

    def use_of(self, target: str) -> PastUse | None:
        """Return what this factory's row says. Older factories would pass the row on without it."""
        counts = self.balances and not self.capacity.host.settings.overflow_after_seconds
        return self._uses.get(target) if counts else None

    def settings_changed(self, now: float) -> None:
        """Go on by the shares and the half-life of the settings."""
        self._review_at = -math.inf
        if (terms := terms_of(self.capacity.host.settings.targets)) != self._terms:
            if self._has:
                self._advance(now)
            self._terms = terms
            self._has = {}
            self._uses = {}

    def review(self, members: CountedMembers, space_capacity: float, now: float) -> None:
        """Set the factors of all targets, if it is time or other factories count than before."""
        if now < self._review_at and members is self._members:
            return
        self._members = members
        self._review_at = now + self._review_seconds
        targets = self.capacity.targets
        parts = self._terms.parts
        found = {}
        self.balances = {}
        if self.half_life_seconds and members.rules.remembers_shares:
            self._count_machines(now)
            self.balances = add_up({name: self._uses_in_space(targets[name]) for name in parts}, parts, now)
            has = {name: targets[name].contender().running for name in parts}
            found = factors(self.balances, has, self._terms, space_capacity)
        if self.capacity.host.is_settling:  # more rows are on their way
            self._review_at = now
        for name, target in targets.items():
            target.share_factor = found.get(name, 1.0)

    def record(self, now: float) -> Iterator[PersistUse]:
        """Take note of machines that have started or ended, and save the ledger if it is time."""
        if not self.half_life_seconds:
            self.save_at = math.inf
            return
        self._count_machines(now)
        if now >= self.save_at or math.isinf(self.save_at):
            yield from self.save(now)

    def save(self, now: float) -> Iterator[PersistUse]:
        if self._has:
            self.save_at = now + SAVE_REVIEWS * self._review_seconds
            yield PersistUse(self._advance(now))

    @property
    def _review_seconds(self) -> float:
        least, most = REVIEW_SECONDS
        return min(most, max(least, REVIEW_HALF_LIVES * self.half_life_seconds))

    def _uses_in_space(self, target: ScheduledTarget) -> dict[str, tuple[PastUse, float]]:
        """Return what each factory says, with the processors x weight that the target has had there since."""
        uses = {target.space.factory: (self._uses[target.name], self._has[target.name])}
        for one in target.space.others():
            if (row := one.row).use:
                uses[one.factory] = row.use, (row.processors_running + row.processors_starting) * one.weight
        return uses

    def _count_machines(self, now: float) -> None:
        """Bring the ledger up to now if any target's processors have changed.

        Between two changes a target's use is constant, so its average follows from one value and its time.
        Only the targets whose processors have changed get a new `PastUse`. Its `correction` is what the
        target was promised beyond its present share of all use, which others cannot work out if shares were
        different before.
        """
        targets = self.capacity.targets
        parts = self._terms.parts
        weight = self.capacity.host.settings.weight
        has = {name: targets[name].local.counts(now).processors * weight for name in parts}
        if has == self._has:
            return
        balances = (self._advance(now) if self._has else self._resume(now)).balances
        total = sum(balances[name].had for name in parts)
        for name in (name for name in parts if has[name] != self._has.get(name)):
            self._uses[name] = PastUse(
                had=balances[name].had,
                correction=balances[name].promised - parts[name] * total,
                at=now,
                half_life_seconds=self.half_life_seconds,
                has_factor=name in self._terms.with_factor,
            )
        self._has = has

    def _advance(self, now: float) -> UseLedger:
        ledger = self.ledger or UseLedger(now)
        self.ledger = ledger.advanced(self._has, self._terms, now)
        return self.ledger

    def _resume(self, now: float) -> UseLedger:
        machines = (
            (machine.created_at, name, machine.processors * self.capacity.host.settings.weight)
            for name, target in self.capacity.targets.items()
            for machine in target.local.unfinished()
            if not machine.over
        )
        ledger = self.ledger or UseLedger(now)
        self.ledger = ledger.resumed(machines, self._terms, now)
        return self.ledger
