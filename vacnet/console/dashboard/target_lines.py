"""The targets on the first screen: what each has and is due, what waits, and whether it has work."""

from __future__ import annotations

from collections.abc import Sequence

from rich.cells import cell_len
from rich.text import Text

from vacnet.api.answers import SpaceState
from vacnet.api.space import TargetState
from vacnet.console import model, table, targets
from vacnet.console.bars import Inks
from vacnet.console.dashboard.listing import Listing
from vacnet.console.model import Column

NOW_WIDTH = 27
WAITING_WIDTH = len("999 for 59m59s")
NAME_WIDTH_MIN, BAR_WIDTH_MAX, STRIP_WIDTH_MIN = 6, 40, 6
BAR_TITLES = ("processors (due: by its share)", "(due: by share)")
STRIP_TITLES = (targets.SIGNS, "outcomes", "ends")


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
        lines.append(table.row_line(targets.target_row(one, most, 0.0, inks), layout))
        if active and one is listing.selected:
            lines[-1].stylize(
                "reverse", len("# "), min(layout.columns[0][1], len(f"# {model.clean(one.name)}"))
            )
    for line in lines:
        line.rstrip()
    return [*lines, *_hidden([one for one in listing.shown if not any(one is other for other in shown)])]


def _layout(shown: Sequence[TargetState], most: int, width: int) -> table.ColumnLayout:
    """Return columns that do not move while numbers and times change."""
    number = max(len(targets.HAS.title), len(str(most)))
    name = len("# ") + max(NAME_WIDTH_MIN, min(width // 3, max(cell_len(one.name) for one in shown)))
    counted = [len(targets.waiting(one).text) for one in shown if one.waiting is not None]
    waiting = max(WAITING_WIDTH, *counted) if counted else 0
    room = width - name - 2 * number - waiting - NOW_WIDTH - len(table.GAP) * (5 + bool(waiting))
    past = len(targets.PAST.title) if any(one.past for one in shown) else 0
    room -= past and past + len(table.GAP)
    strip = min(targets.OUTCOMES_SHOWN, room * 2 // 5) if room * 2 // 5 >= STRIP_WIDTH_MIN else 0
    bar = max(0, min(BAR_WIDTH_MAX, room - strip + len(table.GAP) * (not strip)))
    columns = (
        (targets.NAME, name),
        (targets.HAS, number),
        (targets.DUE, number),
        (Column(key="bar", title=_fitting(BAR_TITLES, bar)), bar),
        (targets.PAST, past),
        (targets.WAITING, waiting),
        (Column(key="outcomes", title=_fitting(STRIP_TITLES, strip), keep_end=True), strip),
        (targets.NOW, 2 * NOW_WIDTH),
    )
    return table.ColumnLayout(tuple(column for column in columns if column[1]))


def _fitting(titles: Sequence[str], width: int) -> str:
    return next((title for title in titles if len(title) <= width), "")


def _hidden(hidden: Sequence[TargetState]) -> list[Text]:
    idle = [one.name for one in hidden if targets.hindrance(one) == targets.NO_WORK]
    lacking = f"; {targets.NO_WORK}: {model.summarize_names(idle)}" if idle else ""
    return [Text.assemble((f"  and {len(hidden)} more (press 1)", "dim"), lacking)] if hidden else []
