"""The targets on the first screen: what each has and is due, what gets done, and what waits."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace
from rich.cells import cell_len
from rich.text import Text

from vacnet.api.answers import SpaceState
from vacnet.api.space import TargetState
from vacnet.console import jobs, model, table, targets
from vacnet.console.bars import Inks
from vacnet.console.dashboard.listing import Listing
from vacnet.console.model import Column, Row

NOW_WIDTH = len("running, short of processors")
NOW_WIDTH_MIN = 18
WAITING_WIDTH = len("999 for 59m59s")
NAME_WIDTH_MIN = 6
CPU_WIDTH = len("100%")
BAR_WIDTH_MAX = 40
STRIP_WIDTH_MIN = 6
BAR_TITLES = ("processors (due: by its share)", "(due: by share)", "(by share)")
STRIP_TITLES = (targets.SIGNS, "outcomes", "ends")
COUNT = Column(key="count", title=targets.WAITING.short, right=True)
"""The waiting jobs without a time, beside the age of the oldest."""


def target_lines(
    state: SpaceState, listing: Listing[TargetState], inks: Inks, size: tuple[int, int], *, active: bool
) -> list[Text]:
    """Return the titles and as many targets as fit; the last line tells of those that do not."""
    width, height = size
    if not listing.shown:
        return list(table.wrap_cell(model.cell(targets.why_no_targets(state)), width, lines_max=height))
    shown = listing.window(height - 1 if len(listing.shown) < height else height - 2)
    most = targets.bar_scale(listing.shown)
    layout = _layout(listing.shown, most, width)
    lines = [table.title_line(layout)]
    for one in shown:
        lines.append(table.row_line(_row(one, most, inks), layout))
        if active and one is listing.selected:
            lines[-1].stylize(
                "reverse", len("# "), min(layout.columns[0][1], len(f"# {model.clean(one.name)}"))
            )
    for line in lines:
        line.rstrip()
    return [*lines, *_hidden([one for one in listing.shown if not any(one is other for other in shown)])]


def _row(target: TargetState, most: int, inks: Inks) -> Row:
    row = targets.target_row(target, most, 0.0, inks)
    return replace(row, cells={**row.cells, COUNT.key: model.Cell(row.cells["waiting"].spans[:1])})


def _layout(shown: Sequence[TargetState], most: int, width: int) -> table.ColumnLayout:
    """Return columns that do not move while numbers and times change."""
    number = max(len(targets.HAS.title), len(str(most)))
    name = len("# ") + max(NAME_WIDTH_MIN, min(width // 3, max(cell_len(one.name) for one in shown)))
    of_jobs = _job_columns(shown)
    room = width - name - 2 * number - NOW_WIDTH - len(table.GAP) * 5
    room -= sum(each + len(table.GAP) for _, each in of_jobs)
    due = number
    cpu = CPU_WIDTH if any(one.cpu for one in shown) else 0
    room -= cpu and cpu + len(table.GAP)
    past = len(targets.PAST.title) if any(one.past for one in shown) else 0
    room -= past and past + len(table.GAP)
    if any(one.jobs for one in shown) and room + 2 * len(table.GAP) < NOW_WIDTH_MIN - NOW_WIDTH:
        due = past = 0
    strip = min(targets.OUTCOMES_SHOWN, room * 2 // 5) if room * 2 // 5 >= STRIP_WIDTH_MIN else 0
    bar = max(0, min(BAR_WIDTH_MAX, room - strip + len(table.GAP) * (not strip)))
    columns = (
        (targets.NAME, name),
        (targets.HAS, number),
        (targets.DUE, due),
        (targets.CPU, cpu),
        (Column(key="bar", title=_fitting(BAR_TITLES, bar)), bar),
        (targets.PAST, past),
        *of_jobs,
        (Column(key="outcomes", title=_fitting(STRIP_TITLES, strip), keep_end=True), strip),
        (targets.NOW, 2 * NOW_WIDTH),
    )
    return table.ColumnLayout(tuple(column for column in columns if column[1]))


def _job_columns(shown: Sequence[TargetState]) -> list[tuple[Column, int]]:
    """Return the columns about jobs that any target has, with their widths."""
    counted = [one for one in shown if one.waiting is not None]
    cells = [jobs.job_cells(one) for one in shown if jobs.tells_of_jobs(one)]

    def known(column: Column) -> list[tuple[Column, int]]:
        widest = max((len(row.get(column.key, model.EMPTY).text) for row in cells), default=0)
        return [(column, max(widest, len(column.title)))] if widest else []

    columns = [*known(jobs.done_column(shown)), *known(jobs.FAILED), *known(jobs.UNACKED)]
    if oldest := known(jobs.OLDEST):
        count = max([len(COUNT.title), *(len(str(one.waiting)) for one in counted)])
        return [*columns, (COUNT, count), *oldest]
    widths = [len(targets.waiting(one).text) for one in counted]
    return [*columns, (targets.WAITING, max(WAITING_WIDTH, *widths))] if counted else columns


def _fitting(titles: Sequence[str], width: int) -> str:
    return next((title for title in titles if len(title) <= width), "")


def _hidden(hidden: Sequence[TargetState]) -> list[Text]:
    names = {
        "jobs fail": [one.name for one in hidden if jobs.rates(one).failed_per_minute],
        "jobs wait": [one.name for one in hidden if one.waiting and jobs.tells_of_jobs(one)],
        targets.NO_WORK: [one.name for one in hidden if targets.hindrance(one) == targets.NO_WORK],
    }
    notes = (f"; {what}: {model.summarize_names(found)}" for what, found in names.items() if found)
    return [Text.assemble((f"  and {len(hidden)} more (press 1)", "dim"), *notes)] if hidden else []
