"""Draws a timeline as SVG, for a talk, a report or the web page.

The picture has no style sheet and no script, so that office programs show it as browsers do.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from html import escape
from itertools import groupby

import msgspec

from vacnet.api.timeline import UPDATE, Timeline
from vacnet.console import model
from vacnet.console.plot import axes
from vacnet.console.plot.colours import Palette
from vacnet.console.plot.stack import IN_RESERVE, NO_DATA, NOT_OFFERED, By, Layer, Stack, stack_of


class Theme(msgspec.Struct, frozen=True):
    """The colours of everything but targets."""

    paper: str
    ink: str
    faint: str
    idle: str


LIGHT = Theme("#ffffff", "#1f2328", "#59636e", "#e9ecef")
DARK = Theme("#101418", "#e6e8eb", "#9aa4ae", "#272d34")

NAMESPACE = "http://www.w3.org/2000/svg"
FONTS = "Helvetica, Arial, sans-serif"
WIDTH = 1100
HEIGHT = 480
POINTS = 360
"""How many points suit the usual width."""
FONT, LINE, CHARACTER = 13, 19, 7.6
"""In pixels: the size of text, the height of a line, and a generous width of a character."""
MARGIN = 16
LEFT = 56
HEADER = 62
MARK_LINES = 3
TIME_LABEL_WIDTH = 80
COUNT_LABEL_HEIGHT = 50


class Frame(msgspec.Struct, frozen=True):
    """Where the areas are, in pixels."""

    left: float
    right: float
    top: float
    bottom: float

    def x(self, part: float) -> float:
        return round(self.left + part * (self.right - self.left), 1)

    def y(self, part: float) -> float:
        return round(self.bottom - part * (self.bottom - self.top), 1)


def plot_svg(
    timeline: Timeline,
    palette: Palette,
    title: str,
    *,
    by: By = "target",
    dark: bool = False,
    size: tuple[int, int] = (WIDTH, HEIGHT),
    elapsed: bool = False,
) -> str:
    """Return an SVG document. With `elapsed`, the axis counts from the beginning, as in a simulation."""
    width, height = size
    theme = DARK if dark else LIGHT
    stack = stack_of(timeline, palette, by, max(1, len(timeline.points)))
    entries = _legend_lines(stack, width)
    frame = Frame(LEFT, width - MARGIN, HEADER, height - 2 * MARGIN - LINE * (len(entries) + 1))
    marks = _mark_lines(timeline, frame)
    frame = msgspec.structs.replace(frame, top=HEADER + LINE * len(marks))
    period = axes.period(timeline, elapsed=elapsed)
    parts = [
        f"<title>{_safe(title)}: processors by {by}, {period}</title>",
        _hatchings(theme),
        _tag("rect", width=width, height=height, fill=theme.paper),
        _text(MARGIN, 26, title, theme.ink, font_size=17, font_weight="bold"),
        _text(MARGIN, 46, f"Processors by {by}, {period}", theme.faint),
        *_areas(stack, frame, theme),
        *_axes(timeline, stack, frame, theme, elapsed=elapsed),
        *_marks(timeline, marks, frame, theme),
        *_names(stack, frame, theme),
        *_legend(stack, entries, frame, theme),
    ]
    root = {"xmlns": NAMESPACE, "width": width, "height": height, "viewBox": f"0 0 {width} {height}"}
    return _tag("svg", "\n".join(parts), **root, role="img", font_family=FONTS, font_size=FONT) + "\n"


def _safe(text: str) -> str:
    """Return text as XML in ASCII, without the control characters that XML forbids."""
    return escape(model.clean(text)).encode("ascii", "xmlcharrefreplace").decode()


def _tag(name: str, content: str = "", /, **attributes: object) -> str:
    written = "".join(f' {key.replace("_", "-")}="{value}"' for key, value in attributes.items())
    return f"<{name}{written}>{content}</{name}>" if content else f"<{name}{written}/>"


def _text(x: float, y: float, text: str, fill: str, **attributes: object) -> str:
    return _tag("text", _safe(text), x=round(x, 1), y=round(y, 1), fill=fill, **attributes)


# --- areas -------------------------------------------------------------------------------------------------


def _hatchings(theme: Theme) -> str:
    shared = {"width": 7, "height": 7, "patternUnits": "userSpaceOnUse", "patternTransform": "rotate(45)"}
    patterns = (
        _tag("pattern", _tag("path", d=lines, stroke=theme.faint, fill="none"), id=name, **shared)
        for name, lines in (("drained", "M3 0V7"), ("silent", "M3 0V7M0 3H7"))
    )
    return _tag("defs", "".join(patterns))


def _fill(stack: Stack, layer: Layer, theme: Theme) -> str:
    if layer.in_use:
        return stack.palette.entry(layer.name).full
    fills = {"idle": theme.idle, NOT_OFFERED: "url(#drained)", "silent": "url(#silent)", IN_RESERVE: "none"}
    return fills[layer.label]


def _edges(stack: Stack) -> Iterator[tuple[Layer, list[float], list[float]]]:
    """Yield each layer with its lower and upper edge, as parts of the height."""
    lower = [0.0] * len(stack.known)
    for layer in stack.layers:
        upper = [below + value / stack.top for below, value in zip(lower, layer.values, strict=True)]
        yield layer, lower, upper
        lower = upper


def _stretches(stack: Stack, *, known: bool) -> list[list[int]]:
    """Return the columns of each stretch with data, or of each gap."""
    groups = groupby(range(len(stack.known)), key=stack.known.__getitem__)
    return [list(columns) for is_known, columns in groups if is_known is known]


def _areas(stack: Stack, frame: Frame, theme: Theme) -> Iterator[str]:
    stretches = _stretches(stack, known=True)
    for layer, lower, upper in _edges(stack):
        outlines = (
            _edge(upper, columns, frame) + _edge(lower, columns, frame)[::-1] for columns in stretches
        )
        path = "".join(f"M{' '.join(corners)}Z" for corners in outlines)
        yield _tag("path", _tag("title", _safe(layer.label)), d=path, fill=_fill(stack, layer, theme))


def _edge(heights: Sequence[float], columns: list[int], frame: Frame) -> list[str]:
    """Return the corners of a line through the middle of each column, from end to end of a stretch."""
    first = columns[0]
    last = columns[-1]
    corners = [(first, first), *((column + 0.5, column) for column in columns), (last + 1, last)]
    return [f"{frame.x(at / len(heights)):g},{frame.y(heights[column]):g}" for at, column in corners]


def _names(stack: Stack, frame: Frame, theme: Theme) -> Iterator[str]:
    """Yield each name where its area has the most room, if it fits there."""
    count = len(stack.known)
    column_width = (frame.right - frame.left) / count
    for layer, lower, upper in _edges(stack):
        span = int((len(layer.label) + 2) * CHARACTER / column_width) + 1
        boxes = [
            (max(lower[at : at + span]), min(upper[at : at + span]), at) for at in range(count - span + 1)
        ]
        if not boxes:
            continue
        low, high, at = max(boxes, key=lambda box: (round(box[1] - box[0], 2), -abs(box[2] - count / 2)))
        if frame.y(low) - frame.y(high) < FONT + 1:
            continue
        x = frame.x((at + span / 2) / count)
        y = frame.y((low + high) / 2) + FONT / 3
        if layer.in_use:
            ink = stack.palette.entry(layer.name).ink
            yield _text(x, y, layer.label, ink, text_anchor="middle", font_weight="bold")
            continue
        if layer.label != "idle":
            box = round(len(layer.label) * CHARACTER)
            yield _tag(
                "rect", x=round(x - box / 2), y=round(y - FONT), width=box, height=17, rx=3, fill=theme.paper
            )
        yield _text(x, y, layer.label, theme.faint, text_anchor="middle")
    for gap in _stretches(stack, known=False):
        if len(gap) * column_width > len(NO_DATA) * CHARACTER:
            x = frame.x((gap[0] + len(gap) / 2) / count)
            yield _text(x, frame.y(0.5), NO_DATA, theme.faint, text_anchor="middle")


# --- axes, marks and legend --------------------------------------------------------------------------------


def _axes(timeline: Timeline, stack: Stack, frame: Frame, theme: Theme, *, elapsed: bool) -> Iterator[str]:
    most = max(1, int((frame.bottom - frame.top) / COUNT_LABEL_HEIGHT))
    below = [n for n in axes.round_counts(stack.top, most) if frame.y(n / stack.top) > frame.top + LINE]
    for count in [*below, stack.top] if stack.layers else [0]:
        y = frame.y(count / stack.top)
        line = f"M{frame.left} {y}H{frame.right}"
        yield _tag("path", d=line, stroke=theme.faint, stroke_opacity=0.25 if count else 1)
        yield _text(frame.left - 8, y + FONT / 3, f"{count:.0f}", theme.faint, text_anchor="end")
    most = int((frame.right - frame.left) / TIME_LABEL_WIDTH)
    for at, label in axes.time_labels(timeline, most, elapsed=elapsed):
        x = frame.x(at)
        yield _tag("path", d=f"M{x} {frame.bottom}v5", stroke=theme.faint)
        inside = min(x, frame.right + MARGIN - len(label) * CHARACTER / 2)
        yield _text(inside, frame.bottom + LINE, label, theme.faint, text_anchor="middle")


def _mark_lines(timeline: Timeline, frame: Frame) -> list[dict[int, tuple[float, float]]]:
    """Return for each line above the areas the marks whose text is there: their index, left and right end.

    Updates get room first, and later marks before earlier ones.
    """
    lines: list[dict[int, tuple[float, float]]] = [{} for _ in range(MARK_LINES)]
    for at, mark in sorted(enumerate(timeline.marks), key=lambda one: (one[1].kind != UPDATE, -one[1].time)):
        x = frame.x(axes.place(timeline, mark.time))
        length = len(mark.text) * CHARACTER * 0.9 + 10
        left, right = (x, x + length) if x + length <= frame.right else (x - length, x)
        free = (line for line in lines if all(right < one or other < left for one, other in line.values()))
        if left >= 0:
            next(free, {})[at] = (left, right)
    return [line for line in lines if line]


def _marks(
    timeline: Timeline, lines: list[dict[int, tuple[float, float]]], frame: Frame, theme: Theme
) -> Iterator[str]:
    """Yield a pointer for each mark, and a line and the text for those that have room."""
    for mark in timeline.marks:
        pointer = f"M{frame.x(axes.place(timeline, mark.time))} {frame.top}l-3.5 -6h7Z"
        yield _tag("path", _tag("title", _safe(mark.text)), d=pointer, fill=theme.faint)
    for number, line in enumerate(lines):
        y = frame.top - 9 - LINE * number
        for at, (left, _) in line.items():
            mark = timeline.marks[at]
            x = frame.x(axes.place(timeline, mark.time))
            ink = theme.ink if mark.kind == UPDATE else theme.faint
            dashes = {"stroke_dasharray": "3 3", "stroke_opacity": 0.7}
            yield _tag("path", d=f"M{x} {y - FONT + 2}V{frame.bottom}", stroke=ink, **dashes)
            offset, anchor = (5, "start") if left == x else (-5, "end")
            yield _text(x + offset, y, mark.text, ink, text_anchor=anchor, font_size=FONT - 1)


def _legend_lines(stack: Stack, width: int) -> list[list[tuple[float, Layer]]]:
    """Return the layers on each line of the legend, each with its left end."""
    lines: list[list[tuple[float, Layer]]] = [[]]
    x: float = LEFT
    for layer in stack.layers:
        length = len(stack.caption(layer)) * CHARACTER + 32
        if x + length > width and lines[-1]:
            lines.append([])
            x = LEFT
        lines[-1].append((x, layer))
        x += length
    return lines


def _legend(
    stack: Stack, lines: list[list[tuple[float, Layer]]], frame: Frame, theme: Theme
) -> Iterator[str]:
    for number, line in enumerate(lines):
        y = frame.bottom + LINE * (number + 2) + 12
        for x, layer in line:
            fill = _fill(stack, layer, theme)
            border = "none" if layer.in_use else theme.faint
            yield _tag("rect", x=round(x), y=y - 11, width=12, height=12, rx=2, fill=fill, stroke=border)
            yield _text(x + 17, y, stack.caption(layer), theme.ink)
