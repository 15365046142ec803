"""Draws views as text that fits a given width.

If a table is too wide, its least important parts go first:

1. Columns with the highest `drop` are dropped, or move `below` the row if they may.
2. Wide columns of text are cut, but not to less than their titles.
3. Columns are dropped from the right, because half a column is of no use.

Room that is left over goes to bars, then to columns that wrap. If the output is not a terminal, nothing is
cut, because it goes to a program or a file.

Only the 16 colours of the terminal's own palette are used: they are readable on light and dark backgrounds.
rich obeys NO_COLOR. Widths are in terminal cells: an East Asian character takes two.
"""

from __future__ import annotations

import functools
import io
import os
import sys
from collections.abc import Iterable, Iterator
from itertools import groupby, zip_longest
from operator import itemgetter
from typing import IO

import msgspec
from rich.cells import cell_len, set_cell_size
from rich.console import Console
from rich.text import Text

from vacnet.console import model
from vacnet.console.model import EMPTY, Bar, Cell, Column, Ink, Row, Span, Stack, Table, Tone, View

STYLES: dict[Tone, str] = {
    Tone.PLAIN: "",
    Tone.STRONG: "bold",
    Tone.GOOD: "green",
    Tone.WARN: "not dim bold yellow",
    Tone.BAD: "not dim bold bright_red",
    Tone.ALARM: "not dim bold bright_white on color(160)",
    Tone.CAUTION: "not dim black on color(220)",
    Tone.FAINT: "dim",
    Tone.BAR: "cyan",
}
"""The style of each tone. Warnings stay bright in a stale row, which is dimmed.

Signs have a fixed background, because a theme's red and yellow may be too light or too dark for them.
"""
STALE_STYLE = "dim"
GAP = "  "
"""The space between two columns."""
INDENT = "  "
BETWEEN_FACTS = "   "
LOG_INDENT = "    "
LOG_LINES_MAX = 3
"""How many lines an event may take on a terminal; `--full` shows the rest."""
SHORTEST_CUT = 8
"""Columns of text are not cut to less than this."""
UNBOUNDED = 1 << 16
"""The width if the output goes to a file or a pipe."""


# --- text --------------------------------------------------------------------------------------------------


def text_of(cell: Cell) -> Text:
    """Return the text of a cell in its colours."""
    return Text.assemble(*((span.text, span.style or STYLES[span.tone]) for span in cell.spans))


def inked(inks: Iterable[Ink]) -> Text:
    runs = groupby(inks, key=itemgetter(1))
    return Text.assemble(*(("".join(text for text, _ in run), style) for style, run in runs))


def _bar_text(bar: Bar | Stack, width: int) -> Text:
    """Return a bar as text, with its mark highlighted."""
    if isinstance(bar, Stack):
        return inked(bar.inks(width))
    drawn = Text(model.draw_bar(bar, width), style=STYLES[Tone.BAR])
    drawn.highlight_regex(model.MARK, "not dim bold default")
    return drawn


def fit(text: Text, width: int, column: Column) -> Text:
    """Return the text at exactly `width` cells: padded, or cut and ended with an ellipsis."""
    if text.cell_len <= width:
        blanks = Text(" " * (width - text.cell_len))
        return blanks + text if column.right or column.keep_end else text + blanks
    if column.keep_end:
        return text[-width:]
    shortened = text.copy()
    shortened.plain = set_cell_size(text.plain, width - 1) + model.ELLIPSIS
    return shortened


def wrap(text: Text, width: int, lines_max: int = 0) -> list[Text]:
    """Break a line between words, and cut it after `lines_max` lines (0: no limit)."""
    lines = list(text.wrap(_rich_console(), width))
    if 0 < lines_max < len(lines):
        last = lines[lines_max - 1]
        last.rstrip()
        last = last + Text(model.ELLIPSIS)
        lines[lines_max - 1 :] = [fit(last, min(width, last.cell_len), Column(key=""))]
    return lines


def wrap_cell(cell: Cell, width: int, indent: str = "", lines_max: int = 0) -> Iterator[Text]:
    """Yield the text of a cell, if it has any, as indented lines."""
    if cell:
        for line in wrap(text_of(cell), max(1, width - len(indent)), lines_max):
            yield Text(indent) + line


@functools.cache
def _rich_console() -> Console:
    """Return the console that rich needs to wrap and render text; nothing is printed on it."""
    return Console(file=io.StringIO())


def finish(line: Text, *, ascii_signs: bool) -> Text:
    """Return the line without spaces at its end, and with `ascii_signs` in ASCII."""
    line.rstrip()
    return in_ascii(line) if ascii_signs else line


def in_ascii(line: Text) -> Text:
    if line.plain.isascii():
        return line
    parts = Text.assemble(line).render(_rich_console())
    return Text.assemble(*((model.ascii_only(part.text), part.style or "") for part in parts))


# --- columns and rows --------------------------------------------------------------------------------------


class ColumnLayout(msgspec.Struct, frozen=True):
    """The columns that are shown, each with its width, and those that are printed below each row."""

    columns: tuple[tuple[Column, int], ...]
    below: tuple[Column, ...] = ()


def fit_columns(table: Table, width: int) -> ColumnLayout:
    """Choose the columns and their widths so that a row fits in `width` cells."""
    columns = [one for one in table.columns if not one.drop or any(_cell(row, one) for row in table.rows)]
    natural = {column.key: natural_width(column, table) for column in columns}
    minimum = {
        column.key: (min if column.below else max)(natural[column.key], column.width) for column in columns
    }
    below: list[Column] = []
    while _line_width(minimum, columns) > width and any(column.drop for column in columns):
        dropped = max(columns, key=lambda column: column.drop)
        columns.remove(dropped)
        below += [dropped] if dropped.below else []
    widths = _cut(columns, minimum, width)
    while len(columns) > 1 and _line_width(widths, columns) > width:
        columns.pop()
        widths = _cut(columns, minimum, width)
    room = width - _line_width(widths, columns)
    for column in columns:
        wanted = natural[column.key] if column.below else column.width_max
        more = max(0, min(room, wanted - widths[column.key]))
        widths[column.key] += more
        room -= more
    return ColumnLayout(tuple((column, widths[column.key]) for column in columns), tuple(below[::-1]))


def natural_width(column: Column, table: Table) -> int:
    """Return the width at which nothing of the column is cut or wrapped."""
    return max(cell_len(column.title), *(cell_len(_cell(row, column).text) for row in table.rows), 0)


def _cell(row: Row, column: Column) -> Cell:
    return row.cells.get(column.key, EMPTY)


def _line_width(widths: dict[str, int], columns: list[Column]) -> int:
    return sum(widths[column.key] for column in columns) + len(GAP) * (len(columns) - 1)


def _cut(columns: list[Column], minimum: dict[str, int], width: int) -> dict[str, int]:
    """Return the widths after cutting: the widest column of text shrinks by one cell until the row fits."""
    widths = dict(minimum)
    cuttable = [column.key for column in columns if not column.right and not column.uncut]
    floors = {column.key: max(SHORTEST_CUT, cell_len(column.short or column.title)) for column in columns}
    while _line_width(widths, columns) > width and cuttable:
        widest = max(cuttable, key=widths.__getitem__)
        if widths[widest] <= floors[widest]:
            cuttable.remove(widest)
        else:
            widths[widest] -= 1
    return widths


def _table_lines(table: Table, width: int) -> Iterator[Text]:
    layout = fit_columns(table, width)
    yield title_line(layout)
    if not table.rows:
        yield from wrap_cell(model.cell(table.empty), width, INDENT)
    for row in table.rows:
        yield from _row_lines(row, layout, width)


def title_line(layout: ColumnLayout) -> Text:
    titles: list[Text] = []
    for column, width in layout.columns:
        style = STYLES[Tone.FAINT]
        title = column.title if cell_len(column.title) <= width else column.short or column.title
        titles.append(fit(Text(title, style=style), width, column))
    return _join(titles)


def row_line(row: Row, layout: ColumnLayout) -> Text:
    """Return a row as one line, cut where necessary, without the columns below it."""
    cells = (fit(_text(_cell(row, column), width), width, column) for column, width in layout.columns)
    return _dim_if_stale(_join(cells), row)


def below_line(row: Row, layout: ColumnLayout) -> Text:
    """Return the columns below a row as one line."""
    texts = (text_of(_with_title(row, column)) for column in layout.below)
    return _dim_if_stale(Text(INDENT) + Text("   ").join(text for text in texts if text), row)


def _row_lines(row: Row, layout: ColumnLayout, width: int) -> Iterator[Text]:
    """Yield the lines of one row: there are several if text wraps or is printed below the row."""
    parts = []
    for column, room in layout.columns:
        text = _text(_cell(row, column), room)
        is_long = column.below and text.cell_len > room
        parts.append(wrap(text, room, column.lines_max) if is_long else [text])
    for texts in zip_longest(*parts, fillvalue=Text()):
        cells = (fit(text, room, column) for text, (column, room) in zip(texts, layout.columns, strict=True))
        yield _dim_if_stale(_join(cells), row)
    for column in layout.below:
        for line in wrap_cell(_with_title(row, column), width, 2 * INDENT, column.lines_max):
            yield _dim_if_stale(line, row)


def _text(cell: Cell, width: int) -> Text:
    return text_of(cell) if cell.bar is None else _bar_text(cell.bar, width)


def _with_title(row: Row, column: Column) -> Cell:
    """Return a cell that is printed below its row, after the title of its column if that is wanted."""
    cell = _cell(row, column)
    return Cell((Span(f"{column.title}: "), *cell.spans)) if cell and column.named_below else cell


def _dim_if_stale(line: Text, row: Row) -> Text:
    """Dim a row that is out of date, unless it begins with a bad sign: the worst must not be the faintest."""
    first = next(iter(row.cells.values()), EMPTY)
    if row.stale and not any(span.tone in {Tone.BAD, Tone.ALARM} for span in first.spans):
        line.stylize_before(STALE_STYLE)
        line.spans = [span for span in line.spans if span.style != STYLES[Tone.STRONG]]
    return line


def _join(cells: Iterable[Text]) -> Text:
    return Text(GAP).join(cells)


# --- whole views -------------------------------------------------------------------------------------------


def draw(view: View, width: int, *, ascii_signs: bool = False) -> list[Text]:
    """Return the lines of a view, with a blank line between its parts."""
    blocks = [
        list(_flow(view.facts, width)),
        [line for warning in view.warnings for line in _wrap_hanging(warning, width)],
        *(list(_table_lines(table, width)) for table in view.tables),
        list(_flow(view.legend, width)),
    ]
    lines = [line for block in blocks if block for line in (Text(), *block)][1:]
    for line in lines:
        line.truncate(width)
    return [finish(line, ascii_signs=ascii_signs) for line in lines]


def _wrap_hanging(cell: Cell, width: int) -> Iterator[Text]:
    """Yield the lines of a warning; all but the first are indented, so that its sign stands out."""
    for number, line in enumerate(wrap(text_of(cell), max(1, width - len(INDENT)))):
        yield Text(INDENT) + line if number else line


def _flow(facts: tuple[Cell, ...], width: int) -> Iterator[Text]:
    """Put as many facts on each line as fit; only a fact that is longer than a line is broken."""
    line = Text()
    for fact in facts:
        text = text_of(fact)
        if line and (fact is model.NEW_LINE or line.cell_len + len(BETWEEN_FACTS) + text.cell_len > width):
            yield line
            line = Text()
        line = line + Text(BETWEEN_FACTS) + text if line else text
        *full, line = wrap(line, width) if line.cell_len > width else [line]
        yield from full
    if line:
        yield line


# --- printing ----------------------------------------------------------------------------------------------


class _Console(Console):
    """A console that raises an error if its reader closes the pipe; rich itself would exit with code 1."""

    def on_broken_pipe(self) -> None:
        raise BrokenPipeError


def console_for(stream: IO[str] | None = None, *, width: int | None = None) -> Console:
    """Return a console for a stream (None: stdout) that neither highlights nor wraps text on its own."""
    return _Console(file=stream or sys.stdout, width=width, highlight=False, soft_wrap=True, emoji=False)


def knows_unicode(stream: IO[str]) -> bool:
    """Return whether our signs can be printed: the encoding has them, and the locale is not C or POSIX.

    Python writes UTF-8 in the C locale too (PEP 538, PEP 540), but people who set that locale want ASCII.
    The fonts of the Linux console lack most of the signs.
    """
    if os.environ.get("TERM") == "linux":
        return False
    encoding = (getattr(stream, "encoding", None) or "").lower().replace("-", "")
    named = (os.environ.get(name, "") for name in ("LC_ALL", "LC_CTYPE", "LANG"))
    return encoding.startswith("utf") and next(filter(None, named), "") not in {"C", "POSIX"}


def print_view(view: View, console: Console, *, ascii_signs: bool = False) -> None:
    for line in draw(view, _width(console), ascii_signs=ascii_signs or not knows_unicode(console.file)):
        console.print(line)


def print_line(cell: Cell, console: Console, *, ascii_signs: bool = False, full: bool = False) -> None:
    """Print a cell as a log line; on a terminal it is cut after a few lines, unless `full` is set."""
    ascii_signs = ascii_signs or not knows_unicode(console.file)
    for line in log_lines(cell, _width(console), full=full):
        console.print(finish(line, ascii_signs=ascii_signs))


def _width(console: Console) -> int:
    return console.width if console.is_terminal else UNBOUNDED


def log_lines(cell: Cell, width: int, *, full: bool = False) -> list[Text]:
    """Break a log line between words so that it fits a width; the lines after the first are indented."""
    text = text_of(cell)
    if text.cell_len <= width:
        return [text]
    first, *_ = wrap(text, width)
    rest = Text(text.plain[len(first.plain) :].lstrip())
    below = wrap(rest, max(1, width - len(LOG_INDENT)), 0 if full else LOG_LINES_MAX - 1)
    return [first, *(Text(LOG_INDENT) + line for line in below)]
