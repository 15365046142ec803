"""The report of a whole space: what each target has had, beside what it is promised."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence

import msgspec
from msgspec.structs import asdict

from vacnet.accounting.sums import ALL, Sum, add_figures, sums
from vacnet.accounting.usage import as_reported
from vacnet.api.accounting import SpaceAccounting
from vacnet.api.answers import SCHEMA
from vacnet.api.history import AccountedMachine, AccountingOwner

MachinesByOwner = Mapping[AccountingOwner, Sequence[AccountedMachine]]


class SpaceSum(Sum, kw_only=True):
    """A total across the space, as in the records for APEL: a processor without a benchmark scores 1."""

    part: float | None = None
    """Its part of all targets' `score_seconds` (by month: in that month), 0 to 1; null: there are none."""
    promised: float | None = None
    """Its part of all targets' `target_share` today, 0 to 1; null for a machine, or if none has a share."""


class SpaceMachine(AccountedMachine, frozen=True, kw_only=True):
    """A machine of any factory, with the whole seconds and the score of its record for APEL."""

    factory: str


class SpaceAccounted(msgspec.Struct, frozen=True, kw_only=True):
    """Usage by the machines of all factories that ran and ended between two times."""

    schema: int = SCHEMA
    owner: AccountingOwner
    """The factory that asked the others."""
    since: float
    """Unix time, like `until`."""
    until: float
    complete: bool
    """False if any factory is `missing`."""
    counted: int
    """How many factories were counted, including this one."""
    missing: dict[str, str]
    """Factories that were not counted, each with why: `remote.departed`, `remote.too-old` and the like."""
    benchmarks: tuple[str, ...]
    """The benchmarks whose scores were added up, one to one."""
    without_benchmark: tuple[str, ...]
    """Factories on which some processors count as 1."""
    sums: tuple[SpaceSum, ...]
    """Per target, group, month or machine, depending on `--by`."""
    total: SpaceSum
    """All of `sums` together."""
    machines: tuple[SpaceMachine, ...]
    """With `--by machine`: each of them."""


def space_report(
    answer: SpaceAccounting,
    machines: MachinesByOwner,
    period: tuple[int, int],
    by: str,
    targets: Collection[str],
) -> SpaceAccounted:
    """Return the report on some `targets`, or on all if none is named. Rows `by` machine need `machines`."""
    each = tuple(
        SpaceMachine(**asdict(as_reported(one, owner)), factory=owner.factory)
        for owner, owned in of_targets(machines, targets).items()
        for one in owned
    )
    parts = _Parts(answer, targets)
    return SpaceAccounted(
        owner=answer.owner,
        since=period[0],
        until=period[1],
        complete=not answer.missing,
        counted=len(answer.counted),
        missing=answer.missing,
        benchmarks=tuple(sorted({one.benchmark for one in answer.usage if one.benchmark})),
        without_benchmark=answer.without_benchmark,
        sums=tuple(parts.of_machines(each) if by == "machine" else parts.rows(by)),
        total=parts.total(),
        machines=each,
    )


def of_targets(machines: MachinesByOwner, targets: Collection[str]) -> MachinesByOwner:
    """Return the machines of some targets, or of all if none is named."""
    return {
        owner: [one for one in owned if not targets or one.target in targets]
        for owner, owned in machines.items()
    }


class _Parts:
    """Makes rows for the chosen targets. Their parts are parts of all targets, chosen or not."""

    def __init__(self, answer: SpaceAccounting, targets: Collection[str]) -> None:
        self._usage = [one for one in answer.usage if not targets or one.target in targets]
        self._promises = [one for one in answer.promises if not targets or one.target in targets]
        self._all_shares = sum(one.share for one in answer.promises)
        self._promised = _fraction(sum(one.share for one in self._promises), self._all_shares)
        self._months = defaultdict[str, float](float)
        for one in answer.usage:
            self._months[one.month] += one.score_seconds
        self._whole = sum(self._months.values())

    def rows(self, by: str) -> list[SpaceSum]:
        """Return rows by target, group or month. Whoever has a share has a row, even with no machines."""
        shares = defaultdict[str, float](float)
        for promise in () if by == "month" else self._promises:
            shares[getattr(promise, by)] += promise.share
        names = {getattr(one, by) for one in self._usage} | {name for name in shares if shares[name]}
        rows = {name: SpaceSum(name=name) for name in sorted(names)}
        for one in self._usage:
            add_figures(rows[getattr(one, by)], one)
        for name, row in rows.items():
            row.part = _fraction(row.score_seconds, self._months[name] if by == "month" else self._whole)
            row.promised = self._promised if by == "month" else _fraction(shares[name], self._all_shares)
        return list(rows.values())

    def of_machines(self, machines: Iterable[AccountedMachine]) -> list[SpaceSum]:
        totals = sums(machines, "machine")
        return [SpaceSum(**asdict(one), part=_fraction(one.score_seconds, self._whole)) for one in totals]

    def total(self) -> SpaceSum:
        total = SpaceSum(name=ALL, promised=self._promised)
        for one in self._usage:
            add_figures(total, one)
        total.part = _fraction(total.score_seconds, self._whole)
        return total


def _fraction(part: float, whole: float) -> float | None:
    return part / whole if whole else None
