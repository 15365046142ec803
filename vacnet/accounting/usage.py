"""Adds up machines as APEL adds up their records: whole seconds, months in UTC, and always a score."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TypeVar

from msgspec.structs import replace

from vacnet.accounting.sums import add_figures, add_machine, benchmarks
from vacnet.api.accounting import Batch, Usage
from vacnet.api.history import AccountedMachine, AccountingOwner

ROUNDING_SECONDS = 0.5
"""Ends are rounded to seconds, so half a second before midnight belongs to the next month."""

_Scored = TypeVar("_Scored", AccountedMachine, Batch)


def as_reported(machine: AccountedMachine, owner: AccountingOwner) -> AccountedMachine:
    """Return a machine with the figures of its record for APEL."""
    return replace(
        _with_score(machine, owner),
        ended=round(machine.ended, 0),
        wall_seconds=round(machine.wall_seconds, 0),
        cpu_seconds=round(machine.cpu_seconds, 0),
    )


def _with_score(one: _Scored, owner: AccountingOwner) -> _Scored:
    """Fill in the score that APEL gets, which has six digits. A score of 1 by default has no name."""
    name = one.benchmark_name or owner.benchmark_name
    score = next(iter(benchmarks(one, owner).values()))
    return replace(one, benchmark_name=name, benchmark_per_processor=float(f"{score:g}"))


class UsageTable:
    """One row for each combination of target, group, month and benchmark."""

    def __init__(self) -> None:
        self.rows: dict[tuple[str, str, str, str], Usage] = {}

    def add_machines(self, machines: Iterable[AccountedMachine], owner: AccountingOwner) -> None:
        for machine in machines:
            self._add(as_reported(machine, owner), month="")

    def add_batches(self, batches: Iterable[Batch], owner: AccountingOwner) -> None:
        for batch in batches:
            self._add(_with_score(batch, owner), batch.month)

    def join(self, usage: Iterable[Usage]) -> None:
        for one in usage:
            add_figures(self._row(one.target, one.group, one.month, one.benchmark), one)

    def _add(self, one: AccountedMachine | Batch, month: str) -> None:
        add_machine(self._row(one.target, one.accounting_fqan or one.target, month, one.benchmark_name), one)

    def _row(self, target: str, group: str, month: str, benchmark: str) -> Usage:
        key = (target, group, month, benchmark)
        if key not in self.rows:
            self.rows[key] = Usage(target=target, group=group, month=month, benchmark=benchmark)
        return self.rows[key]
