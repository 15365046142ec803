"""View models: cells, rows, tables and headers that hold the finished text, and the formats of numbers.

`table` and the dashboard draw them. They add no text, and only decide what to leave out if room is short.
Colour never carries a meaning alone: there is always a sign or a word as well. Text from outside goes through
`clean` before it is shown, because a shutdown message may contain terminal escape sequences.
"""

from __future__ import annotations

import enum
import time
from collections.abc import Mapping, Sequence
from itertools import accumulate

import msgspec

from vacnet import quantities
from vacnet.config.text import clean as clean  # noqa: PLC0414 (exported)
from vacnet.problems import Problem


class Tone(enum.StrEnum):
    """How a piece of text should stand out; `table.STYLES` has the colours."""

    PLAIN = "plain"
    STRONG = "strong"
    GOOD = "good"
    WARN = "warn"
    BAD = "bad"
    ALARM = "alarm"
    """For a sign: like `BAD`, but reversed."""
    CAUTION = "caution"
    """For a sign: like `WARN`, but reversed."""
    FAINT = "faint"
    BAR = "bar"


class Span(msgspec.Struct, frozen=True):
    """Text in one tone."""

    text: str
    tone: Tone = Tone.PLAIN
    style: str = ""
    """The colour of a target, in place of the tone."""


class Bar(msgspec.Struct, frozen=True):
    """A fraction (0 to 1) drawn as a bar across its column, with an optional mark at the expected value."""

    part: float
    mark: float | None = None


Ink = tuple[str, str]
"""A character and its style."""


class Stack(msgspec.Struct, frozen=True):
    """A bar of several parts. `whole` fills its column, and `mark` is a point on the same scale."""

    parts: tuple[tuple[Ink, int], ...]
    whole: int
    mark: int | None = None

    def inks(self, width: int) -> list[Ink]:
        """Return `width` cells. A first part that is not empty gets at least one."""
        drawn: list[Ink] = []
        for (ink, _), end in zip(self.parts, accumulate(count for _, count in self.parts), strict=True):
            drawn += [ink] * (max(bool(end), round(end * width / self.whole)) - len(drawn))
        if self.mark is not None and (at := round(self.mark * width / self.whole)) < len(drawn) - 1:
            drawn[at] = MARK, "bold"
        return [*drawn, *[(" ", "")] * width][:width]


class Cell(msgspec.Struct, frozen=True):
    """The content of one column in one row: text or a bar."""

    spans: tuple[Span, ...] = ()
    bar: Bar | Stack | None = None

    @property
    def text(self) -> str:
        """Return the text without its tones."""
        return "".join(span.text for span in self.spans)

    def __bool__(self) -> bool:
        """Return whether the cell shows anything."""
        return bool(self.text) or self.bar is not None


EMPTY = Cell()
NEW_LINE = Cell((Span(""),))
"""Among the facts of a view: the next one begins a line."""


def cell(text: object, tone: Tone = Tone.PLAIN) -> Cell:
    return Cell((Span(str(text), tone),))


def title(label: str, name: str) -> Cell:
    """Return the title of a view, such as `machines of vac01`, with the name in bold."""
    return Cell((Span(f"{label} "), Span(clean(name), Tone.STRONG)))


def warning(problem: Problem | str) -> Cell:
    return Cell((Span("! ", Tone.WARN), Span(clean(str(problem)), Tone.STRONG)))


def machine_count(count: int, suffix: str) -> Cell:
    """Return a fact such as `3 machines ended`, with the number in bold."""
    return Cell((Span(str(count), Tone.STRONG), Span(f" machine{'' if count == 1 else 's'}{suffix}")))


def with_sign(glyph: str, tone: Tone, text: str) -> Cell:
    """Return plain text after a coloured sign."""
    return Cell((Span(glyph, tone), Span(f" {text}")))


class Column(msgspec.Struct, frozen=True, kw_only=True):
    """A column, and what happens to it on a narrow terminal."""

    key: str
    title: str = ""
    short: str = ""
    """A shorter title, for a column that is narrower than its title; empty: it never gets that narrow."""
    drop: int = 0
    """The column with the highest number is dropped first; 0: never dropped."""
    below: bool = False
    """Move the column to lines below the row instead of dropping it."""
    named_below: bool = False
    """Repeat the title when the column is below the row."""
    lines_max: int = 0
    """How many lines wrapped text may take before it is cut; 0: no limit."""
    uncut: bool = False
    """Never cut the text, because people copy it into their next command."""
    right: bool = False
    """Align to the right, as for numbers."""
    width: int = 0
    """The minimum width of a bar, or of a column that wraps; 0: as wide as its cells."""
    width_max: int = 0
    """The width of a bar if there is enough room."""
    keep_end: bool = False
    """When the text is cut, keep its end instead of its beginning."""


class Row(msgspec.Struct, frozen=True, kw_only=True):
    """Cells by column key."""

    cells: Mapping[str, Cell]
    stale: bool = False
    """The row may be out of date, and is drawn dim."""


class Table(msgspec.Struct, frozen=True, kw_only=True):
    """Columns and rows; the title of the first column is also the title of the table."""

    columns: tuple[Column, ...]
    rows: tuple[Row, ...]
    empty: str = ""
    """The text for a table without rows: why it is empty, and what to do."""


class View(msgspec.Struct, frozen=True, kw_only=True):
    """Everything that one command or screen shows."""

    facts: tuple[Cell, ...] = ()
    """The header; a fact that fits on one line is not broken over two."""
    warnings: tuple[Cell, ...] = ()
    tables: tuple[Table, ...] = ()
    legend: tuple[Cell, ...] = ()


# --- signs: each has a replacement for terminals that know only ASCII --------------------------------------

OK = "\N{BLACK SQUARE}"
NOWORK = "\N{WHITE SQUARE}"
ERROR = "\N{MULTIPLICATION SIGN}"
NEUTRAL = "\N{MIDDLE DOT}"

HATCHED = "\N{BOX DRAWINGS LIGHT DIAGONAL UPPER RIGHT TO LOWER LEFT}"
CROSSED = "\N{BOX DRAWINGS LIGHT DIAGONAL CROSS}"
RESERVE = "\N{WHITE BULLET}"

LIVE = "\N{BLACK CIRCLE}"
DRAINING = "\N{CIRCLE WITH LEFT HALF BLACK}"
SILENT = "\N{WHITE CIRCLE}"

MARK = "\N{BOX DRAWINGS LIGHT VERTICAL}"
ELLIPSIS = "\N{HORIZONTAL ELLIPSIS}"
RULE = "\N{BOX DRAWINGS LIGHT HORIZONTAL}"
FULL = "\N{FULL BLOCK}"
EIGHTHS = " \u258f\u258e\u258d\u258c\u258b\u258a\u2589"
"""Blocks that fill 0 to 7 eighths of a character from the left."""
LEVELS = " \u2581\u2582\u2583\u2584\u2585\u2586\u2587\u2588"
"""Blocks that fill 0 to 8 eighths of a character from below."""

_TO_ASCII = str.maketrans(
    dict(zip(OK + NOWORK + ERROR + NEUTRAL + LIVE + DRAINING + SILENT, "o-x.*%_", strict=True))
    | dict(zip(MARK + ELLIPSIS + RULE + FULL, "|~-#", strict=True))
    | {HATCHED: "/", CROSSED: "x", RESERVE: ","}
    | dict(zip(EIGHTHS, "    ####", strict=True))
    | dict(zip(LEVELS, " __--==##", strict=True))
)


def ascii_only(text: str) -> str:
    """Replace each of our signs by one ASCII character, and escape all other characters outside ASCII."""
    return text.translate(_TO_ASCII).encode("ascii", "backslashreplace").decode("ascii")


def draw_bar(bar: Bar, width: int) -> str:
    """Return a bar of `width` characters, exact to an eighth of one. The mark is where the bar should end."""
    full, rest = divmod(_eighths(bar.part, width), 8)
    drawn = (FULL * full + (EIGHTHS[rest] if rest else "")).ljust(width)
    if bar.mark is None:
        return drawn
    at = min(width - 1, round(min(1.0, bar.mark) * width)) if bar.mark > 0 else 0
    return drawn[:at] + MARK + drawn[at + 1 :]


def area(values: Sequence[float], most: float, lines: int = 1) -> list[str]:
    """Return the lines of a chart, top line first; each value is a column, and `most` fills all `lines`."""
    heights = [_eighths(value / most if most else 0.0, lines) for value in values]
    return [
        "".join(LEVELS[min(8, max(0, height - 8 * below))] for height in heights)
        for below in reversed(range(lines))
    ]


def _eighths(part: float, length: int) -> int:
    """Return how many eighths of `length` characters a part (0 to 1) fills: at least one, unless it is 0."""
    return max(1, round(min(1.0, part) * length * 8)) if part > 0 else 0


# --- numbers and text --------------------------------------------------------------------------------------

UNKNOWN = "-"
TENTHS_BELOW_SECONDS = 10.0
"""Ages below this show tenths: a heartbeat 2 s late matters, 31 s against 32 s does not."""
NAMES_SHOWN = 3


def age(seconds: float | None) -> str:
    """Return how long ago something was, as text; None means never."""
    if seconds is None:
        return UNKNOWN
    return f"{max(0.0, seconds):.1f}s" if seconds < TENTHS_BELOW_SECONDS else quantities.duration(seconds)


def percent(part: float | None) -> str:
    """Return a fraction in whole percent."""
    return UNKNOWN if part is None else f"{100 * part:.0f}%"


def milliseconds(seconds: float | None) -> str:
    """Return a short time, such as a round trip, in milliseconds; empty for None."""
    return "" if seconds is None else f"{1000 * seconds:.1f} ms"


def clock(unix_seconds: float) -> str:
    """Return the local time of day, as `12:03:01`."""
    return time.strftime("%H:%M:%S", time.localtime(unix_seconds))


def date_time(unix_seconds: float) -> str:
    """Return the local date and time, as `2026-11-22 12:03:01`."""
    return time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(unix_seconds))


def since(began: float, now: float) -> str:
    """Return `since 03:10`, with the day if that was not within the last hours; both are Unix seconds."""
    form = "%H:%M" if now - began < 12 * quantities.HOUR else "%-d %b %H:%M"
    return f"since {time.strftime(form, time.localtime(began))}"


def summarize_names(names: Sequence[str]) -> str:
    """Return the first few names, and how many more there are. One more is named, which is no longer."""
    if (left := len(names) - NAMES_SHOWN) <= 1:
        return ", ".join(map(clean, names))
    return f"{', '.join(map(clean, names[:NAMES_SHOWN]))} and {left} more"


# --- how old an answer is ----------------------------------------------------------------------------------

STALE_SECONDS = 3.0
"""The age from which an answer is out of date: three refreshes, because a busy second may lose one."""


def late_by(answered: float, now: float) -> float:
    """Return the age of an answer; both times are in Unix seconds. It is 0 if the clock was set back."""
    return max(0.0, now - answered)


def seen_by(factory: str, answered: float) -> Cell:
    """Return which factory's view is shown, and from what time."""
    return cell(f"seen by {clean(factory)} {clock(answered)}", Tone.FAINT)


def staleness(factory: str, answered: float, now: float) -> tuple[Cell, ...]:
    """Return a warning if an answer is out of date."""
    late = late_by(answered, now)
    if late <= STALE_SECONDS:
        return ()
    return (warning(f"{factory} has not responded for {quantities.duration(late)}; showing old data"),)
