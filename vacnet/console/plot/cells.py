"""Draws a timeline in the cells of a terminal.

A cell shows two colours, divided at any eighth of its height. In ASCII it shows one, and without colour a
letter. Unused processors are signs on the terminal's own background, so they suit a light and a dark one.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import accumulate, groupby, pairwise, takewhile

from rich.text import Text

from vacnet.api.timeline import Mark, Timeline, last_update
from vacnet.console import model
from vacnet.console.plot import axes
from vacnet.console.plot.colours import Depth, Palette
from vacnet.console.plot.stack import IN_RESERVE, NO_DATA, NOT_OFFERED, By, Layer, Stack, stack_of

IDLE = model.NEUTRAL
DRAINED = model.HATCHED
SILENT = model.CROSSED
TICK = "\N{BOX DRAWINGS LIGHT VERTICAL AND LEFT}"
POINTER = "\N{BLACK DOWN-POINTING TRIANGLE}"
SIGNS = {"idle": IDLE, NOT_OFFERED: DRAINED, "silent": SILENT, IN_RESERVE: model.RESERVE}
TO_ASCII = str.maketrans("".join(SIGNS.values()) + TICK + POINTER + model.MARK + model.ELLIPSIS, "./x,+v|~")

GUTTER = 6
"""The width of the axis on the left, with its numbers."""
LABEL_WIDTH = 12
"""The least room for each label of the time axis."""
MARKS_HEIGHT = 6
"""From this height, marks have a line of their own."""
FAINT = "dim"

Cell = tuple[str, str]
"""A character and its style."""
BLANK: Cell = (" ", "")
ABOVE, GAP, MIXED = -1, -2, -3
"""What owns a cell if no layer does: the room above the stack, a gap, or two layers."""


def points_for(width: int) -> int:
    """Return how many points a plot of this width shows."""
    return max(1, width - GUTTER)


def plot_lines(
    timeline: Timeline,
    width: int,
    height: int,
    palette: Palette,
    *,
    by: By = "target",
    cursor: float | None = None,
    ascii_signs: bool = False,
    elapsed: bool = False,
) -> list[Text]:
    """Return `height` lines: the marks if there is room, the areas, and the time axis.

    `cursor` is a Unix time. With `elapsed`, the axis counts from the beginning, as in a simulation.
    """
    columns = points_for(width)
    stack = stack_of(timeline, palette, by, columns)
    marks = [mark for mark in timeline.marks if 0 <= axes.place(timeline, mark.time) <= 1]
    above = [_marks_line(timeline, marks, columns)] if marks and height >= MARKS_HEIGHT else []
    rows = max(1, height - 1 - len(above))
    areas = _areas(stack, rows, eighths=not ascii_signs and palette.depth is not Depth.NONE)
    axis = _time_axis(timeline, columns, cursor, elapsed=elapsed)
    if not above:
        for mark in marks:
            _write(areas[0], _column(timeline, mark.time, columns), POINTER, "bold")
    if cursor is not None:
        for row in areas:
            row[_column(timeline, cursor, columns)] = (model.MARK, "bold")
    margin = [BLANK] * GUTTER
    lines = [
        *(margin + line for line in above),
        *([(label, FAINT), *row] for label, row in zip(_count_axis(stack, rows), areas, strict=True)),
        margin + axis,
    ]
    return [_text(line, ascii_signs=ascii_signs) for line in lines[: max(0, height)]]


def legend(stack: Stack, *, ascii_signs: bool = False) -> list[Text]:
    """Return an entry for each layer: its colour or sign, its name, and its part of all processors."""
    entries = []
    for layer in stack.layers:
        if layer.in_use:
            sign = stack.palette.swatch(layer.name, ascii_signs=ascii_signs)
        else:
            sign = _text([(SIGNS[layer.label], FAINT)], ascii_signs=ascii_signs)
        entries.append(Text.assemble(sign, sign, f" {stack.caption(layer)}"))
    return entries


def _text(line: Sequence[Cell], *, ascii_signs: bool) -> Text:
    text = Text(no_wrap=True)
    for style, cells in groupby(line, key=lambda cell: cell[1]):
        signs = "".join(sign for sign, _ in cells)
        text.append(signs.translate(TO_ASCII) if ascii_signs else signs, style)
    return text


def _column(timeline: Timeline, at: float, columns: int) -> int:
    return min(columns - 1, max(0, int(axes.place(timeline, at) * columns)))


def _write(line: list[Cell], at: int, text: str, style: str) -> None:
    line[at : at + len(text)] = [(sign, style) for sign in text[: len(line) - at]]


# --- areas -------------------------------------------------------------------------------------------------


def _areas(stack: Stack, rows: int, *, eighths: bool) -> list[list[Cell]]:
    """Return the cells of the areas with their names, top row first."""
    solid = {at: _solid(layer, stack.palette) for at, layer in enumerate(stack.layers)}
    solid |= {ABOVE: BLANK, GAP: BLANK}
    colours = {at: stack.palette.colour(one.name) for at, one in enumerate(stack.layers) if one.in_use}
    cells: list[list[Cell]] = [[] for _ in range(rows)]
    owners: list[list[int]] = [[] for _ in range(rows)]
    for column, known in enumerate(stack.known):
        slices = _slices(stack, column, rows) if known else [GAP] * 8 * rows
        for row in range(rows):
            own = slices[8 * row : 8 * row + 8]
            if eighths and own[0] != own[-1] and own[0] in colours:
                owner = MIXED
                cell = _divided(own, colours)
            else:
                owner = own[0] if own[0] == own[-1] else max(own, key=own.count)
                cell = solid[owner]
            cells[row].append(cell)
            owners[row].append(owner)
    _name_areas(stack, cells, owners)
    return cells[::-1]


def _solid(layer: Layer, palette: Palette) -> Cell:
    """Return a cell that belongs to one layer. A background colour leaves no seams between the lines."""
    if not layer.in_use:
        return SIGNS[layer.label], FAINT
    if palette.depth is Depth.NONE:
        return palette.letter(layer.name), ""
    return " ", f"on {palette.colour(layer.name)}"


def _slices(stack: Stack, column: int, rows: int) -> list[int]:
    """Return the layer in each eighth of a column, from the bottom. Any use at all gets an eighth."""
    slices: list[int] = []
    for at, top in enumerate(accumulate(layer.values[column] for layer in stack.layers)):
        slices += [at] * (round(top / stack.top * 8 * rows) - len(slices))
        if top and not slices and stack.layers[at].in_use:
            slices.append(at)
    return slices + [ABOVE] * (8 * rows - len(slices))


def _divided(slices: list[int], colours: dict[int, str]) -> Cell:
    """Return a cell in which layers meet: it shows the two that have most of it."""
    used = [at for at in slices if at in colours]
    largest = sorted(dict.fromkeys(used), key=used.count, reverse=True)[:2]
    if len(largest) == 1 or len(slices) - len(used) >= used.count(largest[1]):
        return model.LEVELS[len(used)], colours[largest[0]]
    lower, upper = sorted(largest)
    level = (used.index(lower) + used.count(lower) + used.index(upper)) // 2
    return model.LEVELS[level], f"{colours[lower]} on {colours[upper]}"


def _name_areas(stack: Stack, cells: list[list[Cell]], owners: list[list[int]]) -> None:
    """Write each name into the middle of the widest part of its area, if it fits there."""
    runs: dict[int, list[tuple[int, int, int]]] = {}
    for row, line in enumerate(owners):
        for owner, start, length in _runs(line):
            runs.setdefault(owner, []).append((length, row, start))
    labels = {GAP: (NO_DATA, FAINT)}
    for at, layer in enumerate(stack.layers):
        labels[at] = (layer.label, stack.palette.label_style(layer.name) if layer.in_use else "")
    for owner in labels.keys() & runs.keys():
        label, style = labels[owner]
        widest = max(runs[owner])[0]
        if widest >= len(label) + 2:
            best = [run for run in runs[owner] if run[0] == widest]
            _, row, start = best[len(best) // 2]
            text = f" {label} "
            _write(cells[row], start + (widest - len(text)) // 2, text, style)


def _runs(line: list[int]) -> Iterator[tuple[int, int, int]]:
    """Yield each run of equal values: the value, where the run starts, and its length."""
    start = 0
    for value, equal in groupby(line):
        length = len(list(equal))
        yield value, start, length
        start += length


# --- axes and marks ----------------------------------------------------------------------------------------


def _count_axis(stack: Stack, rows: int) -> list[str]:
    """Return the left end of each row: all processors at the top, and round numbers below."""
    counts = {0: round(stack.top)} if stack.layers else {}
    for count in axes.round_counts(stack.top, max(1, rows // 3))[1:] if stack.layers else ():
        row = int(rows * (1 - count / stack.top))
        if row > 1:
            counts[row] = count
    texts = {row: f"{n}" if len(f"{n}") < GUTTER else f"{n // 1000}k" for row, n in counts.items()}
    return [(texts[row] + TICK if row in texts else model.MARK).rjust(GUTTER) for row in range(rows)]


def _time_axis(timeline: Timeline, columns: int, cursor: float | None, *, elapsed: bool) -> list[Cell]:
    """Return the line of times; each is centred on its column, and the cursor's hides those near it."""
    labels = [
        (at, text, FAINT) for at, text in axes.time_labels(timeline, columns // LABEL_WIDTH, elapsed=elapsed)
    ]
    if cursor is not None:
        text = f" {axes.moment_label(timeline, cursor, elapsed=elapsed)} "
        labels.insert(0, (axes.place(timeline, cursor), text, "reverse"))
    line = [BLANK] * columns
    for at, text, style in labels:
        start = max(0, min(columns - len(text), int(at * columns) - len(text) // 2))
        if all(cell == BLANK for cell in line[max(0, start - 1) : start + len(text) + 1]):
            _write(line, start, text, style)
    return line


def _marks_line(timeline: Timeline, marks: Sequence[Mark], columns: int) -> list[Cell]:
    """Return a pointer for each mark, with its text where there is room.

    The latest update always has its text, which may hide other marks.
    """
    line = [BLANK] * columns
    placed = {_column(timeline, mark.time, columns): mark for mark in marks}
    if mark := last_update(marks):
        at = _column(timeline, mark.time, columns)
        text = _mark_text(mark, columns // 2 - 2)
        start = at if at + len(text) + 2 <= columns else at - len(text) - 1
        text = f"{POINTER} {text}" if start == at else f"{text} {POINTER}"
        _write(line, max(0, start), text, "bold")
        placed = {one: mark for one, mark in placed.items() if not start - 1 <= one <= start + len(text)}
    taken = [at for at, cell in enumerate(line) if cell != BLANK][:1]
    for at, following in pairwise(sorted([*placed, *taken, columns + 1])):
        if at in placed:
            _write_mark(line, placed[at], at, following - at - 3)
    return line


def _write_mark(line: list[Cell], mark: Mark, at: int, room_after: int) -> None:
    """Write a pointer with the whole text on the side where it fits, or else with only its kind."""
    room_before = sum(1 for _ in takewhile(BLANK.__eq__, reversed(line[:at]))) - 3
    for text in (_mark_text(mark, len(line)), model.ascii_only(model.clean(mark.kind))):
        if len(text) <= room_after:
            return _write(line, at, f"{POINTER} {text}", FAINT)
        if len(text) <= room_before:
            return _write(line, at - len(text) - 1, f"{text} {POINTER}", FAINT)
    return _write(line, at, POINTER, FAINT)


def _mark_text(mark: Mark, room: int) -> str:
    text = model.ascii_only(model.clean(mark.text))
    return text if len(text) <= room else text[: max(0, room - 1)] + model.ELLIPSIS
