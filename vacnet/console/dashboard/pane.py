"""Panes: their heights, their lines, and the widgets that show them.

A high screen shows all four panes. A low one shows targets and factories together, and machines or events
alone. A row takes one line. Text that does not fit goes to a second line below it, if the pane has room for
that in all rows. Columns never get narrower than they have been, so that they do not move while the user
scrolls. No line is wider than its pane, and no text can control the terminal.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, ClassVar

import msgspec
from msgspec import structs
from rich.text import Text
from textual import events
from textual.app import ComposeResult
from textual.binding import Binding, BindingType
from textual.containers import Vertical, VerticalScroll
from textual.geometry import Region
from textual.message import Message
from textual.screen import ModalScreen
from textual.strip import Strip
from textual.widget import Widget
from textual.widgets import Input, Static

from vacnet.console import model
from vacnet.console.dashboard.listing import Listing
from vacnet.console.dashboard.rows import PaneKind, RowContext
from vacnet.console.model import EMPTY, Row, Table, Tone, clean
from vacnet.console.table import (
    STYLES,
    ColumnLayout,
    below_line,
    fit_columns,
    in_ascii,
    natural_width,
    row_line,
    title_line,
    wrap,
)

# --- the heights of the panes ------------------------------------------------------------------------------

HEADING_LINES = 2
"""The lines above the rows of a pane: its name, and the titles of its columns."""
ROWS_MIN = 3
HIGH_SCREEN_LINES = 34
OVERVIEW = ("targets", "factories")
DETAILS = ("machines", "events")


def panes_shown(lines: int, wanted: int, active: str, *, enlarged: bool) -> tuple[str, ...]:
    """Return the panes that fit on a screen; `wanted` is how many lines targets and factories need."""
    if enlarged or lines < len(OVERVIEW) * (HEADING_LINES + 1):
        return (active,)
    if lines >= HIGH_SCREEN_LINES or lines - wanted >= len(DETAILS) * (HEADING_LINES + ROWS_MIN):
        return (*OVERVIEW, *DETAILS)
    return OVERVIEW if active in OVERVIEW else (active,)


def heights(lines: int, rows: Mapping[str, int], more: Mapping[str, int]) -> dict[str, int]:
    """Divide `lines` among the panes. None gets more than it can fill, except the last: it gets the rest.

    A pane gets room for all its rows and the text below them if that takes at most half of the screen: it is
    more useful to see what a target is waiting for than to see the hundredth factory.

    Args:
        lines: How many lines there are.
        rows: The number of rows in each pane, one line each.
        more: The number of extra lines for text below the rows; a pane gets all of them or none.

    Returns:
        The height of each pane with its heading; all are 0 if `lines` is below 1.
    """
    given = dict.fromkeys(rows, 0)
    plain = {name: HEADING_LINES + count for name, count in rows.items()}
    _distribute_lines(
        {name: min(HEADING_LINES + ROWS_MIN, wanted) for name, wanted in plain.items()}, given, lines
    )
    for name, extra in more.items():
        if plain[name] + extra <= lines // 2:
            _fill(name, plain[name] + extra, given, lines)
    _distribute_lines(plain, given, lines)
    for name, extra in more.items():
        _fill(name, plain[name] + extra, given, lines)
    given[next(reversed(given))] += max(0, lines - sum(given.values()))
    return given


def _fill(name: str, wanted: int, given: dict[str, int], lines: int) -> None:
    """Give a pane all the lines that it wants, if there are enough."""
    if wanted - given[name] <= lines - sum(given.values()):
        given[name] = wanted


def _distribute_lines(wanted: Mapping[str, int], given: dict[str, int], lines: int) -> None:
    """Give the panes one line each in turn, until all have what they want or no lines are left."""
    left = lines - sum(given.values())
    while left > 0 and (wanting := [name for name in given if given[name] < wanted[name]]):
        for name in wanting[:left]:
            given[name] += 1
        left = lines - sum(given.values())


# --- the lines of one pane ---------------------------------------------------------------------------------

CURSOR = "> "
NO_CURSOR = "  "
OUTCOMES_MIN = 8
"""How many outcomes a strip keeps when it makes room for text."""
MEASURED_ROWS_MAX = 100
"""With more rows than this, no screen has room for the text below all of them."""


class PaneRenderer(msgspec.Struct):
    """Draws the lines of one pane, and remembers the widths of its columns."""

    kind: PaneKind
    number: int
    """The number key that goes to the pane."""
    _widths: dict[str, int] = msgspec.field(default_factory=dict)
    _width: int = 0
    _measured: tuple[Sequence[Any], int, int] = ((), 0, 0)
    """The result of the last measurement: the items, the width, and how many lines they need."""
    _indexes: list[int] = msgspec.field(default_factory=list)
    """The index of the item in each line below the titles."""

    def lines(
        self,
        listing: Listing[Any],
        context: RowContext,
        width: int,
        height: int,
        *,
        active: bool,
        status: str = "",
        empty: str = "",
    ) -> list[Text]:
        """Return exactly `height` lines.

        `active` is whether the keys apply to this pane, and `status` goes into its heading. `empty` replaces
        the usual text for a pane without items.
        """
        rows_room = max(0, height - HEADING_LINES)
        room = max(0, width - len(NO_CURSOR))
        rows = [self.kind.row_of(item, context) for item in listing.window(rows_room)]
        layout = self._layout(listing.all, rows, room, two_lines=True)
        two_lines = len(listing.shown) + _count_texts_below(rows, layout) <= rows_room
        if not two_lines:
            layout = self._layout(listing.all, rows, room, two_lines=False)
        body = list(self._body(rows, layout, listing, two_lines=two_lines, active=active))
        self._indexes = [index for index, _ in body]
        drawn = [
            self._heading(listing, width, status, active=active),
            Text(NO_CURSOR) + title_line(layout),
            *(line for _, line in body),
        ]
        if not rows:
            text = clean(empty or self.kind.empty)
            if listing.filter and listing.all:
                text = f"No lines match {listing.filter!r}; Esc clears the filter."
            drawn += [Text(NO_CURSOR) + line for line in wrap(Text(text, style="dim"), max(1, room))]
        for line in drawn:
            line.rstrip_end(width)
            line.truncate(width, overflow="ellipsis")
        return [*drawn, *(Text() for _ in range(height - len(drawn)))][:height]

    def lines_wanted(self, items: Sequence[Any], context: RowContext, width: int) -> int:
        """Return how many lines the rows need, with the text that goes below them at this width."""
        room = max(0, width - len(NO_CURSOR))
        if not items:
            return len(wrap(Text(self.kind.empty), max(1, room)))
        if len(items) > MEASURED_ROWS_MAX:
            return len(items)
        if self._measured[0] is not items or self._measured[1] != width:
            rows = [self.kind.row_of(item, context) for item in items]
            extra = _count_texts_below(rows, self._layout(items, rows, room, two_lines=True))
            self._measured = items, width, len(items) + extra
        return self._measured[2]

    def row_at(self, line: int) -> int | None:
        """Return the index of the item that is shown in a line of the pane; None if there is none."""
        below_titles = line - HEADING_LINES
        return self._indexes[below_titles] if 0 <= below_titles < len(self._indexes) else None

    def _layout(self, items: Sequence[Any], rows: list[Row], width: int, *, two_lines: bool) -> ColumnLayout:
        """Return the columns; none is narrower than before, unless the width of the pane has changed.

        If rows may have two lines, a column of text that would be cut goes to the second line.
        """
        if width != self._width:
            self._widths = {}
            self._width = width
        table = Table(columns=self.kind.arrange(self.kind.columns, items), rows=tuple(rows))
        for column in table.columns:
            if not column.below and not column.width:
                widest = max(self._widths.get(column.key, 0), natural_width(column, table))
                self._widths[column.key] = widest
        columns = tuple(
            structs.replace(one, width=self._widths.get(one.key, one.width)) for one in table.columns
        )
        layout = fit_columns(structs.replace(table, columns=columns), width)
        too_long = [one for one, room in layout.columns if one.below and natural_width(one, table) > room]
        if not too_long:
            return layout
        if not two_lines:
            return _with_shorter_strips(layout, table)
        beside = tuple(one for one in columns if one not in too_long)
        layout = fit_columns(structs.replace(table, columns=beside), width)
        return structs.replace(layout, below=(*layout.below, *too_long))

    def _body(
        self, rows: list[Row], layout: ColumnLayout, listing: Listing[Any], *, two_lines: bool, active: bool
    ) -> Iterator[tuple[int, Text]]:
        """Yield the lines of all visible rows, each with the index of its item."""
        for index, row in enumerate(rows, listing.top):
            has_cursor = active and index == listing.at
            line = Text(CURSOR if has_cursor else NO_CURSOR) + row_line(row, layout)
            if has_cursor:
                line.stylize("bold")
                first, width = layout.columns[0]  # a title is indented to leave room for a colour or sign
                sign = len(first.title) - len(first.title.lstrip())
                line.stylize("reverse", len(CURSOR) + sign, len(CURSOR) + width)
            yield index, line
            if two_lines and _has_text_below(row, layout):
                yield index, Text(NO_CURSOR) + below_line(row, layout)

    def _heading(self, listing: Listing[Any], width: int, status: str, *, active: bool) -> Text:
        shown = len(listing.shown)
        seen = len(set(self._indexes))
        count = f"{shown} of {len(listing.all)}" if listing.filter else f"{shown}"
        if seen < shown:
            count = f"{listing.top + 1}-{listing.top + seen} of {count}"
        order = f"by {listing.orders[listing.order].name}{' reversed' if listing.reversed else ''}"
        parts = (
            count,
            order if len(listing.orders) > 1 else "",
            clean(f"/{listing.filter}") if listing.filter else "",
            clean(status),
        )
        line = Text.assemble(
            (f" {self.number} {self.kind.title} ", "bold reverse" if active else "bold"),
            (f" {'  '.join(filter(None, parts))} ", STYLES[Tone.FAINT]),
        )
        if line.cell_len > width:
            line.truncate(width, overflow="ellipsis")
        return line + Text(model.RULE * (width - line.cell_len), style="dim")


def _with_shorter_strips(layout: ColumnLayout, table: Table) -> ColumnLayout:
    """Shorten the strips of outcomes to make room for text that is cut: the oldest outcomes matter least."""
    widths = {column.key: width for column, width in layout.columns}
    strips = [column for column, _ in layout.columns if column.keep_end]
    for column, width in layout.columns:
        for strip in strips if column.below else ():
            given = max(0, min(widths[strip.key] - OUTCOMES_MIN, natural_width(column, table) - width))
            widths[strip.key] -= given
            widths[column.key] += given
    return structs.replace(
        layout, columns=tuple((column, widths[column.key]) for column, _ in layout.columns)
    )


def _has_text_below(row: Row, layout: ColumnLayout) -> bool:
    return any(row.cells.get(column.key, EMPTY) for column in layout.below)


def _count_texts_below(rows: list[Row], layout: ColumnLayout) -> int:
    return sum(_has_text_below(row, layout) for row in rows)


# --- widgets -----------------------------------------------------------------------------------------------

WHEEL_LINES = 3
SHORT_LINES, SHORT_WIDTH = 6, 60
"""A text of about this size is shown in a box, with the screen behind it."""


class Lines(Widget):
    """A widget that shows finished lines, and keeps them so that textual can paint them again."""

    def __init__(self, *, ascii_signs: bool, name: str) -> None:
        """Start without any lines."""
        super().__init__(id=name)
        self._ascii_signs = ascii_signs
        self._strips: list[Strip] = []
        self._lines: list[object] = []

    def show(self, lines: list[Text]) -> None:
        """Show other lines; only those that have changed are painted again."""
        if len(lines) != len(self._lines):
            self._lines = [None] * len(lines)
            self._strips = [Strip([])] * len(lines)
            self.refresh()
        for y, line in enumerate(lines):
            if self._lines[y] != (line, line.style):
                self._lines[y] = line, line.style
                finished = Text.assemble(in_ascii(line) if self._ascii_signs else line)
                self._strips[y] = Strip(finished.render(self.app.console))
                self.refresh(Region(0, y, self.size.width, 1))

    def render_line(self, y: int) -> Strip:
        """Return a line in the form that textual needs."""
        width = self.size.width
        if y >= len(self._strips):
            return Strip.blank(width)
        return self._strips[y].adjust_cell_length(width)


class Pane(Lines):
    """A widget that lists the items of one kind."""

    class Clicked(Message):
        """A line was clicked; `double` means that it was a double click."""

        def __init__(self, pane: Pane, index: int | None, *, double: bool) -> None:
            """Take the pane and the index of the item; None: there is no item in that line."""
            super().__init__()
            self.pane = pane
            self.index = index
            self.double = double

    class Scrolled(Message):
        """The mouse wheel was turned over the pane."""

        def __init__(self, pane: Pane, lines: int) -> None:
            """Take the pane and the number of lines, negative for up."""
            super().__init__()
            self.pane = pane
            self.lines = lines

    def __init__(self, kind: PaneKind, number: int, *, ascii_signs: bool) -> None:
        """List items of a kind; the key `number` goes to this pane."""
        super().__init__(ascii_signs=ascii_signs, name=kind.name)
        self.kind = kind
        self.listing = kind.listing()
        self.renderer = PaneRenderer(kind, number)

    def lines_wanted(self, context: RowContext, width: int, *, filtered: bool = True) -> int:
        """Return how many lines the rows need, with the text that goes below them at this width."""
        items = self.listing.shown if filtered or not self.listing.filter else self.listing.all
        return self.renderer.lines_wanted(items, context, width)

    def on_click(self, event: events.Click) -> None:
        self.post_message(self.Clicked(self, self.renderer.row_at(event.y), double=event.chain > 1))

    def on_mouse_scroll_down(self) -> None:
        self.post_message(self.Scrolled(self, WHEEL_LINES))

    def on_mouse_scroll_up(self) -> None:
        self.post_message(self.Scrolled(self, -WHEEL_LINES))


SCROLL_KEYS = (
    Binding("down,j", "scroll(1)", show=False),
    Binding("up,k", "scroll(-1)", show=False),
    Binding("pagedown,space", "scroll(15)", show=False),
    Binding("pageup", "scroll(-15)", show=False),
    Binding("home", "scroll(-1000000)", show=False),
    Binding("end", "scroll(1000000)", show=False),
)


class TextPopup(ModalScreen[None]):
    """A text that is shown until the user closes it."""

    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("escape,q,enter", "dismiss", "close"),
        *SCROLL_KEYS,
        Binding("c", "copy", "copy"),
    ]

    def __init__(self, title: str, text: str, *, at_end: bool = False) -> None:
        """Show `text`, or its end if `at_end` is set. Title and text may come from outside."""
        super().__init__()
        self._title = clean(title)
        self._at_end = at_end
        self.text = "\n".join(clean(line.rstrip("\r").expandtabs()) for line in text.split("\n"))
        self.set_class(
            len(self.text) + SHORT_WIDTH * self.text.count("\n") <= SHORT_LINES * SHORT_WIDTH, "short"
        )

    def compose(self) -> ComposeResult:
        with Vertical(id="paper"):
            yield Static(Text(f"{self._title}   Esc closes   c copies", style="bold"), id="paper-title")
            with VerticalScroll(id="paper-body", can_focus=False):
                yield Static(Text(self.text), id="paper-text")

    def on_mount(self) -> None:
        if self._at_end:
            self.query_one("#paper-body", VerticalScroll).scroll_end(animate=False)

    def action_scroll(self, lines: int) -> None:
        self.query_one("#paper-body", VerticalScroll).scroll_relative(y=lines, animate=False)

    def action_copy(self) -> None:
        self.app.copy_to_clipboard(self.text)
        self.notify("copied")

    def on_click(self, event: events.Click) -> None:
        """Close the text if the user clicks outside it."""
        if event.widget is self:
            self.dismiss()


class LinePopup(ModalScreen[str | None]):
    """Asks the user to type one line; the result is None if Esc was pressed."""

    AUTO_FOCUS = "Input"
    BINDINGS: ClassVar[list[BindingType]] = [Binding("escape", "dismiss", "no", priority=True)]

    def __init__(
        self, title: str, prompt: str, check: Callable[[str], str], *, shows_line: bool = True
    ) -> None:
        """Ask for a line; `check` returns what is wrong with it, or an empty text."""
        super().__init__(classes="" if shows_line else "yes-or-no")
        self._title = clean(title)
        self._prompt = clean(prompt)
        self._check = check

    def compose(self) -> ComposeResult:
        with Vertical(id="question"):
            yield Static(Text(self._title, style="bold"))
            yield Static(Text(self._prompt), id="question-prompt")
            yield Input(id="question-line")
            yield Static(Text("Enter confirms   Esc cancels", style="dim"))

    def on_input_submitted(self, event: Input.Submitted) -> None:
        """Close with the answer, or show what is wrong with it."""
        if wrong := self._check(event.value.strip()):
            self.query_one("#question-prompt", Static).update(Text(clean(wrong), style="bold red"))
        else:
            self.dismiss(event.value.strip())
