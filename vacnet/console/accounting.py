"""The resource usage of machines: `vacnet accounting`, by target, group, month or machine."""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence

from vacnet.accounting.report import SpaceAccounted, SpaceSum
from vacnet.accounting.sums import ALL, Sum, add_figures
from vacnet.console import model
from vacnet.console.history import factories_counted, first_names, not_counted
from vacnet.console.model import Column, Row, Table, View, cell

HOUR = 3600.0
NOTHING = "No machines ended in this period. Running machines are counted when they end."
_COLUMNS = (
    Column(key="machines", title="machines", right=True),
    Column(key="wall", title="wall h", right=True, drop=2),
    Column(key="processors", title="processor h", right=True),
    Column(key="cpu", title="CPU h", right=True, drop=1),
    Column(key="used", title="used", right=True, drop=3),
    Column(key="score", title="score h", right=True, drop=1),
)
_SPACE_COLUMNS = (
    *_COLUMNS,
    Column(key="part", title="part", right=True),
    Column(key="promised", title="promised", right=True),
)


def accounting_view(factory: str, since: float, until: float, sums: Sequence[Sum], by: str) -> View:
    """Return the view of the resources used by machines that ended between two times."""
    whole = Sum(name=ALL)
    for each in sums:
        add_figures(whole, each)
    rows = (*sums, whole) if len(sums) > 1 else sums
    return View(
        facts=(
            model.title("accounting of", factory),
            cell(f"{model.date_time(since)} to {model.date_time(until)}"),
            model.machine_count(whole.machines, " ended"),
        ),
        tables=(
            Table(
                columns=(Column(key="name", title=by.upper(), uncut=True), *_COLUMNS),
                rows=tuple(map(_row, rows)),
                empty=NOTHING,
            ),
        ),
    )


def space_accounting_view(report: SpaceAccounted, by: str) -> View:
    """Return the view of what the machines of all factories used."""
    rows = (*report.sums, report.total) if len(report.sums) > 1 else report.sums
    columns = (Column(key="name", title=by.upper(), uncut=True), *_SPACE_COLUMNS)
    return View(
        facts=(
            model.title("accounting of", factories_counted(report.counted, report.missing)),
            cell(f"{_utc(report.since)} to {_utc(report.until)} UTC"),
            model.machine_count(report.total.machines, " ended"),
        ),
        warnings=tuple(map(model.warning, report_warnings(report))),
        tables=(Table(columns=columns, rows=tuple(map(_space_row, rows)), empty=NOTHING),),
        legend=(
            cell("part: percentage of all targets' score hours"),
            cell("promised: according to the current target_share"),
        ),
    )


def report_warnings(report: SpaceAccounted) -> Iterator[str]:
    """Yield what a reader must know before relying on the figures."""
    yield from (f"incomplete report; {line}" for line in not_counted(report.missing))
    if report.without_benchmark:
        yield f"no benchmark, so each processor scores 1: {first_names(report.without_benchmark)}"
    if len(report.benchmarks) > 1:
        yield f"scores in {' and '.join(report.benchmarks)} are added up without conversion"


def _utc(unix_seconds: float) -> str:
    return time.strftime("%Y-%m-%d %H:%M:%S", time.gmtime(unix_seconds))


def _space_row(total: SpaceSum) -> Row:
    parts = {"part": total.part, "promised": total.promised}
    cells = {key: cell(model.UNKNOWN if part is None else f"{part:.1%}") for key, part in parts.items()}
    return Row(cells={**_row(total).cells, **cells})


def _row(total: Sum) -> Row:
    used = total.cpu_seconds / total.processor_seconds if total.processor_seconds else 0.0
    return Row(
        cells={
            "name": cell(model.clean(total.name)),
            "machines": cell(total.machines),
            "wall": cell(f"{total.wall_seconds / HOUR:,.1f}"),
            "processors": cell(f"{total.processor_seconds / HOUR:,.1f}"),
            "cpu": cell(f"{total.cpu_seconds / HOUR:,.1f}"),
            "used": cell(f"{used:.0%}"),
            "score": cell(f"{total.score_seconds / HOUR:,.1f}" if total.score_seconds else model.UNKNOWN),
        }
    )
