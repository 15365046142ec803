"""Adds up what machines used, by target, group or month, and writes CSV for spreadsheets."""

from __future__ import annotations

import csv
import io
import time
from collections.abc import Callable, Iterable, Mapping, Sequence

import msgspec

from vacnet.api.accounting import Batch, Usage
from vacnet.api.history import AccountedMachine, AccountingOwner


def _local_time(wall: float) -> str:
    """Return a time to the second, because a machine's name may be reused right after its end."""
    return time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(wall))


KEYS: Mapping[str, Callable[[AccountedMachine], str]] = {
    "target": lambda machine: machine.target,
    "group": lambda machine: machine.accounting_fqan or machine.target,
    "machine": lambda machine: f"{machine.name} {_local_time(machine.ended)}",
    "month": lambda machine: time.strftime("%Y-%m", time.gmtime(machine.ended)),
}
"""What machines can be grouped by. Months are in UTC, like in accounting services."""

ALL = "all"
"""The name of the total of all rows."""

FORMULA_PREFIXES = ("=", "+", "-", "@", "\t", "\r")
"""Spreadsheets treat text that starts with one of these as a formula."""

DEFAULT_SCORES: Mapping[str, float] = {"HEPscore23": 1.0}


def benchmarks(machine: AccountedMachine | Batch, owner: AccountingOwner) -> Mapping[str, float]:
    """Return the scores of one processor by benchmark: the machine's own, then the factory's current one.

    Every record needs a score: APEL rejects a whole file if a record has none, and AUDITOR's plugin for APEL
    then stops reporting for the whole site. So without any, each processor counts as 1, like in Vac.
    """
    scores: dict[str, float] = {}
    for source in (machine, owner):
        if source.benchmark_name:
            scores.setdefault(source.benchmark_name, source.benchmark_per_processor)
    return scores or DEFAULT_SCORES


class Sum(msgspec.Struct, kw_only=True):
    """The total of what several machines used."""

    name: str
    """The target, group, machine or month."""
    machines: int = 0
    wall_seconds: float = 0.0
    processor_seconds: float = 0.0
    """Wall time times processors."""
    cpu_seconds: float = 0.0
    score_seconds: float = 0.0
    """Processor time times the benchmark score of a processor; without `benchmark` or `--space`, 0."""


def add_machine(total: Sum | Usage, machine: AccountedMachine | Batch) -> None:
    processor_seconds = machine.wall_seconds * machine.processors
    total.machines += machine.machines if isinstance(machine, Batch) else 1
    total.wall_seconds += machine.wall_seconds
    total.processor_seconds += processor_seconds
    total.cpu_seconds += machine.cpu_seconds
    total.score_seconds += processor_seconds * machine.benchmark_per_processor


def add_figures(total: Sum | Usage, other: Sum | Usage) -> None:
    total.machines += other.machines
    total.wall_seconds += other.wall_seconds
    total.processor_seconds += other.processor_seconds
    total.cpu_seconds += other.cpu_seconds
    total.score_seconds += other.score_seconds


def sums(machines: Iterable[AccountedMachine], by: str) -> list[Sum]:
    """Return the totals of machines grouped by `by`, a key of `KEYS`, ordered by name."""
    key = KEYS[by]
    found = dict[str, Sum]()
    for machine in machines:
        name = key(machine)
        if name not in found:
            found[name] = Sum(name=name)
        add_machine(found[name], machine)
    return [found[name] for name in sorted(found)]


def as_csv(rows: Sequence[msgspec.Struct], kind: type[msgspec.Struct], **same: object) -> str:
    """Return rows as CSV, with the names of the fields as a header. No text can act as a formula.

    `same` gives further columns, which have one value in all rows.
    """
    file = io.StringIO()
    writer = csv.writer(file, lineterminator="\n")
    writer.writerow((*kind.__struct_fields__, *same))
    writer.writerows(map(_escape_formula, (*msgspec.structs.astuple(row), *same.values())) for row in rows)
    return file.getvalue()


def _escape_formula(value: object) -> object:
    return f"'{value}" if isinstance(value, str) and value.startswith(FORMULA_PREFIXES) else value
