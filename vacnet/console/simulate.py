"""The result of `vacnet simulate`: each target's share, its jobs' waits, and what its machines did.

Assumptions are shown above the figures, so that nobody overlooks them.
"""

from __future__ import annotations

from collections.abc import Sequence

from vacnet.console import model
from vacnet.console.model import EMPTY, Bar, Cell, Column, Row, Table, Tone, View, cell
from vacnet.quantities import duration, plural
from vacnet.simulate.result import Result, TargetResult

COLUMNS = (
    Column(key="name", title="TARGET"),
    Column(key="asked", title="asked", right=True),
    Column(key="before", title="before", right=True, drop=2),
    Column(key="got", title="got", right=True),
    Column(key="bar", width=8, width_max=16),
    Column(key="in_all_before", title="was", right=True, drop=2),
    Column(key="in_all", title="in all", right=True, drop=1),
    Column(key="jobs", title="jobs", right=True, drop=5),
    Column(key="wait_before", title="waited", right=True, drop=2),
    Column(key="wait", title="wait", right=True, drop=1),
    Column(key="p95", title="p95", right=True, drop=3),
    Column(key="reached", title="reached", right=True, drop=3),
    Column(key="processors", title="procs", right=True, drop=5),
    Column(key="started", title="started", right=True),
    Column(key="useless", title="useless", right=True),
    Column(key="yielded", title="yielded", right=True, drop=2),
    Column(key="failed", title="failed", right=True, drop=4),
    Column(key="windows", title="windows", right=True, drop=3),
    Column(key="probes", title="probes", right=True),
    Column(key="over_time", title="processors over time", drop=6),
)
RESERVE_COLUMNS = (
    Column(key="name", title="IN RESERVE"),
    Column(key="delay", title="delay", right=True),
    Column(key="hours_before", title="before", right=True, drop=1),
    Column(key="hours", title="processor-hours", right=True),
    Column(key="most", title="most at once", right=True, drop=2),
    Column(key="started", title="started", right=True, drop=3),
    Column(key="useless", title="useless", right=True, drop=4),
)
OVER_TIME_WIDTH = 30
LEGEND = {
    "asked": "asked: the share set by target_share",
    "got": "got, procs: share and processors used in the second half of the run",
    "in_all": "in all: its part of the total use in the whole run",
    "in_all_before": "was: that part before the changes",
    "wait": "wait, p95: the average wait of jobs, and its 95th percentile",
    "wait_before": "waited: the average wait before the changes",
    "reached": "reached: when the target first had its share",
    "yielded": "yielded: machines that were asked to leave",
    "useless": "useless: machines that found no work",
    "windows": "windows: pauses after machines found no work or failed",
    "probes": "probes: average (and maximum) number of machines tried after each pause",
}
"""By column. A line is shown if its column has something."""


def simulate_view(result: Result) -> View:
    table = _targets(result)
    legend = (text for key, text in LEGEND.items() if any(row.cells[key] for row in table.rows))
    return View(
        facts=_facts(result),
        warnings=tuple(cell(f"assumed: {text}", Tone.FAINT) for text in result.assumed),
        tables=(table, _reserve(result)) if result.reserve else (table,),
        legend=tuple(cell(text, Tone.FAINT) for text in legend),
    )


def _facts(result: Result) -> tuple[Cell, ...]:
    part = _percent(result.processors_idle, result.processors)
    was = f", {result.before.processors_idle:.1f} before the changes" if result.before else ""
    reserve = sum(kind.processors for kind in result.reserve)
    more = f", {reserve} more in reserve" if reserve else ""
    return (
        model.title("simulation of", result.scenario),
        *(cell(model.clean(change), Tone.STRONG) for change in result.changes),
        cell(f"{plural(result.factories, 'factory')}, {plural(result.processors, 'processor')}{more}"),
        cell(f"rule {result.rule}"),
        cell(f"{result.hours:g} h"),
        cell(f"seed {result.seed}"),
        cell(f"{result.processors_idle:.1f} processors idle ({part}){was}", Tone.STRONG),
        cell(f"{_idle_while_jobs_wait(result)} idle while jobs wait", Tone.STRONG),
        cell(f"{plural(result.machines_started, 'machine')} started, {result.machines_useless} useless"),
    )


def _idle_while_jobs_wait(result: Result) -> str:
    return _percent(result.processors_idle_while_jobs_wait, result.processors)


def _wait(seconds: float | None, tone: Tone = Tone.PLAIN) -> Cell:
    return EMPTY if seconds is None else cell(duration(round(seconds)), tone)


def _jobs(target: TargetResult) -> Cell:
    """Return how many jobs arrived, and how many of them started if not all did."""
    if target.jobs_arrived is None:
        return EMPTY
    some = "" if target.jobs_started == target.jobs_arrived else f"{target.jobs_started}/"
    return cell(f"{some}{target.jobs_arrived}")


def _percent(part: float, whole: float = 1.0) -> str:
    return f"{100 * part / whole:.1f}%" if whole else model.UNKNOWN


def _targets(result: Result) -> Table:
    """Return the table of targets; all bars have the same scale, and so have all charts."""
    longest = max(max(target.asked, target.got) for target in result.targets) or 1.0
    highest = max(max(target.over_time) for target in result.targets)
    before = {target.name: target for target in result.before.targets} if result.before else {}
    rows = (_row(target, before.get(target.name), longest, highest) for target in result.targets)
    return Table(columns=COLUMNS, rows=tuple(rows))


def _row(target: TargetResult, before: TargetResult | None, longest: float, highest: float) -> Row:
    probes = model.UNKNOWN
    if target.probes_mean is not None:
        probes = f"{target.probes_mean:.2f} ({target.probes_most})"
    return Row(
        cells={
            "name": cell(model.clean(target.name), Tone.STRONG),
            "asked": cell(_percent(target.asked)),
            "before": cell(_percent(before.got)) if before else EMPTY,
            "got": cell(_percent(target.got), Tone.STRONG),
            "bar": Cell(bar=Bar(target.got / longest, target.asked / longest)),
            "in_all_before": cell(_percent(before.got_in_all)) if before else EMPTY,
            "in_all": cell(_percent(target.got_in_all)),
            "jobs": _jobs(target),
            "wait_before": _wait(before.wait_mean_seconds if before else None),
            "wait": _wait(target.wait_mean_seconds, Tone.STRONG),
            "p95": _wait(target.wait_p95_seconds),
            "processors": cell(f"{target.processors:.1f}"),
            "started": cell(target.machines_started),
            "useless": cell(target.machines_useless),
            "reached": cell(
                model.UNKNOWN if target.reached_seconds is None else duration(target.reached_seconds)
            ),
            "yielded": cell(target.machines_asked_to_leave or ""),
            "failed": cell(target.machines_failed),
            "windows": cell(target.windows),
            "probes": cell(probes),
            "over_time": cell(model.area(_averages(target.over_time, OVER_TIME_WIDTH), highest)[0], Tone.BAR),
        }
    )


def _reserve(result: Result) -> Table:
    before = {kind.name: kind.processor_hours for kind in result.before.reserve} if result.before else {}
    rows = (
        {
            "name": cell(model.clean(kind.name), Tone.STRONG),
            "delay": cell(duration(kind.overflow_after_seconds)),
            "hours_before": cell(f"{before[kind.name]:.1f}") if kind.name in before else EMPTY,
            "hours": cell(f"{kind.processor_hours:.1f}", Tone.STRONG),
            "most": cell(f"{kind.processors_most}/{kind.processors}"),
            "started": cell(kind.machines_started),
            "useless": cell(kind.machines_useless),
        }
        for kind in result.reserve
    )
    return Table(columns=RESERVE_COLUMNS, rows=tuple(Row(cells=cells) for cells in rows))


def _averages(values: Sequence[float], count: int) -> list[float]:
    """Divide values into `count` equal parts, and return the average of each."""
    size = len(values) // count
    return [sum(values[at : at + size]) / size for at in range(0, size * count, size)]
