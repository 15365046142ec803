"""The resource usage of machines: `vacnet accounting`, by target, group, month or machine."""

from __future__ import annotations

from collections.abc import Sequence

from vacnet.accounting.sums import Sum
from vacnet.console import model
from vacnet.console.model import Column, Row, Table, View, cell

HOUR = 3600.0
NOTHING = "No machines ended in this period. Running machines are counted when they end."
ALL = "all"
_COLUMNS = (
    Column(key="machines", title="machines", right=True),
    Column(key="wall", title="wall h", right=True, drop=2),
    Column(key="processors", title="processor h", right=True),
    Column(key="cpu", title="CPU h", right=True, drop=1),
    Column(key="used", title="used", right=True, drop=3),
    Column(key="score", title="score h", right=True, drop=1),
)


def accounting_view(factory: str, since: float, until: float, sums: Sequence[Sum], by: str) -> View:
    """Return the view of the resources used by machines that ended between two times."""
    whole = Sum(name=ALL)
    for each in sums:
        whole.join(each)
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
