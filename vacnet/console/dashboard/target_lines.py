"""The targets on the first screen: what each has and is due, and whether it has work."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import groupby

from rich.cells import cell_len
from rich.text import Text

from vacnet import quantities
from vacnet.api.answers import SpaceState
from vacnet.api.processors import due_of
from vacnet.api.space import TargetState
from vacnet.console import model, table, targets
from vacnet.console.dashboard.host_map import Ink
from vacnet.console.dashboard.listing import Listing
from vacnet.console.model import Cell, Column, Span, Tone
from vacnet.decide.backoff import WindowState
from vacnet.outcomes import Kind

NOW_WIDTH = 27
NAME_WIDTH_MIN, BAR_WIDTH_MAX, STRIP_WIDTH_MIN = 6, 40, 6
LEFT, RIGHT, END = Column(key=""), Column(key="", right=True), Column(key="", keep_end=True)
BAR_TITLES = ("processors (due: by its share)", "(due: by share)", "by share")
STRIP_TITLES = ("last ends", "ends")
NO_WORK = "no work"
SIGNS = f"{model.OK} ok {model.NOWORK} no work {model.ERROR} error"


def hindrance(target: TargetState) -> str:
    """Return why a target does not grow: `NO_WORK` or that it fails; empty: neither."""
    if target.state == WindowState.EMPTY:
        return NO_WORK
    last = next((one.kind for one in reversed(target.outcomes) if one.kind != Kind.NEUTRAL), "")
    if target.state == WindowState.BACK_OFF or (
        target.state == WindowState.PROBING and last in {Kind.ERROR, Kind.NOWORK}
    ):
        return "fails" if last == Kind.ERROR else NO_WORK
    return ""


def _now(target: TargetState) -> Cell:
    if why := hindrance(target):
        left = f", next try in {quantities.duration(target.back_off_left_seconds)}"
        endings: dict[str, str] = {WindowState.BACK_OFF: left, WindowState.EMPTY: ", its queue is empty"}
        then = endings.get(target.state, ", trying again")
        return Cell((Span(why, Tone.STRONG if why == NO_WORK else Tone.BAD), Span(then)))
    running = "running" if target.machines_running + target.machines_starting else "no machines"
    texts: dict[str, str] = {WindowState.OPEN: running, WindowState.PROBING: "looking for work"}
    text = texts.get(target.state, model.clean(target.state))
    return model.cell(f"{text}, held here" if target.held_here else text)


def target_lines(
    state: SpaceState,
    listing: Listing[TargetState],
    inks: Mapping[str, Ink],
    size: tuple[int, int],
    *,
    active: bool,
) -> list[Text]:
    """Return the titles and as many targets as fit; the last line tells of those that do not."""
    width, height = size
    if not listing.shown:
        return list(table.wrap_cell(model.cell(targets.why_no_targets(state)), width, lines_max=height))
    rows = height - 1 if len(listing.shown) < height else height - 2
    shown = listing.window(rows)
    most = max(max(one.processors, due_of(state, one), 1) for one in listing.shown)
    number = max(len("has"), len(str(most)))
    name = max(NAME_WIDTH_MIN, min(width // 3, max(cell_len(one.name) for one in listing.shown)))
    room = width - name - 2 * number - NOW_WIDTH - len("# " + 5 * table.GAP)
    strip = min(targets.OUTCOMES_SHOWN, room * 2 // 5) if room * 2 // 5 >= STRIP_WIDTH_MIN else 0
    bar = max(0, min(BAR_WIDTH_MAX, room - strip))
    columns = ((name, LEFT), (number, RIGHT), (number, RIGHT), (bar, LEFT), (strip, END))

    def line(sign: Text, cells: Sequence[Text], last: Text) -> Text:
        fitted = (table.fit(text, *column) for text, column in zip(cells, columns, strict=True) if column[0])
        return Text.assemble(sign, " ", Text(table.GAP).join((*fitted, last)))

    titles = ("target", "has", "due", _fitting(BAR_TITLES, bar), _fitting(STRIP_TITLES, strip))
    lines = [line(Text(" "), [*map(Text, titles)], Text(f"now  {SIGNS}" if strip else "now"))]
    lines[0].stylize("dim")
    for one in shown:
        due, ink = due_of(state, one), inks[one.name]
        cells = (
            Text.assemble(
                (model.clean(one.name), "bold reverse" if active and one is listing.selected else "bold")
            ),
            Text(str(one.processors)),
            Text.assemble((str(due), "dim")),
            _bar(one.processors / most, due / most, bar, ink),
            _strip(one, strip),
        )
        lines.append(line(Text.assemble(ink), cells, table.text_of(_now(one))))
    return [*lines, *_hidden([one for one in listing.shown if not any(one is other for other in shown)])]


def _fitting(titles: Sequence[str], width: int) -> str:
    return next((title for title in titles if len(title) <= width), "")


def _strip(target: TargetState, width: int) -> Text:
    """Return the last outcomes; those that are as they should be stay in the background."""
    signs = (
        targets.OUTCOMES.get(one.kind, targets.OUTCOMES[Kind.NEUTRAL]) for one in target.outcomes[-width:]
    )
    runs = ((sign, len(list(run))) for sign, run in groupby(signs))
    return Text.assemble(
        *(
            (sign.glyph * count, "dim" if sign.tone is Tone.GOOD else table.STYLES[sign.tone])
            for sign, count in runs
        )
    )


def _bar(has: float, due: float, width: int, ink: Ink) -> Text:
    """Return a bar for what a target has, and a line up to what it is due."""
    full = max(1, round(has * width)) if has else 0
    return Text.assemble((ink[0] * full, ink[1]), (model.RULE * (round(due * width) - full), "dim"))


def _hidden(hidden: Sequence[TargetState]) -> list[Text]:
    idle = [one.name for one in hidden if hindrance(one) == NO_WORK]
    lacking = f"; {NO_WORK}: {model.summarize_names(idle)}" if idle else ""
    return [Text.assemble((f"  and {len(hidden)} more (1 lists all)", "dim"), lacking)] if hidden else []
