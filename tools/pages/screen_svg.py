"""Draws the screen of a running dashboard as SVG, without external fonts. Blocks become rectangles."""

from __future__ import annotations

import re
from collections.abc import Iterator
from html import escape
from itertools import groupby

from rich.cells import cell_len
from rich.color import Color, blend_rgb
from rich.style import Style
from rich.terminal_theme import TerminalTheme
from textual.app import App

from vacnet.console.model import LEVELS

CELL_WIDTH, CELL_HEIGHT, BASELINE, MARGIN = 9, 18, 14, 12
FONT = 'font-family="DejaVu Sans Mono,Menlo,Consolas,monospace" font-size="15"'
EDGE = 'stroke="#555" stroke-width="2" shape-rendering="auto"'
"""Sets the screen off from a page of the same colour."""
_COLOURS = [
    (0, 0, 0),
    (204, 52, 52),
    (62, 160, 62),
    (196, 160, 0),
    (52, 101, 164),
    (150, 90, 160),
    (6, 152, 154),
    (211, 215, 207),
]
_BRIGHT = [
    (85, 87, 83),
    (239, 61, 61),
    (138, 226, 52),
    (252, 220, 79),
    (114, 159, 207),
    (173, 127, 168),
    (52, 226, 226),
    (255, 255, 255),
]
DARK = TerminalTheme((18, 18, 20), (216, 216, 216), _COLOURS, _BRIGHT)
LIGHT = TerminalTheme((255, 255, 255), (28, 28, 28), _COLOURS, _BRIGHT)


def screen_text(app: App[None]) -> str:
    return "".join(f"{strip.text.rstrip()}\n" for strip in app.screen._compositor.render_strips())  # noqa: SLF001


def screen_svg(app: App[None], theme: TerminalTheme) -> str:
    """Return the screen in the colours of a terminal."""
    width, height = app.size.width * CELL_WIDTH + 2 * MARGIN, app.size.height * CELL_HEIGHT + 2 * MARGIN
    parts = [f'<rect width="{width}" height="{height}" rx="6" fill="{theme.background_color.hex}" {EDGE}/>']
    for line, strip in enumerate(app.screen._compositor.render_strips()):  # noqa: SLF001
        x = MARGIN
        for text, style, _ in strip.simplify():
            parts += _shapes(text, style or Style(), theme, x, MARGIN + line * CELL_HEIGHT)
            x += cell_len(text) * CELL_WIDTH
    head = f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {height}" width="{width}" {FONT}'
    return f'{head} shape-rendering="crispEdges">{"".join(parts)}</svg>\n'


def _shapes(text: str, style: Style, theme: TerminalTheme, x: int, y: int) -> Iterator[str]:
    ink = (style.color or Color.default()).get_truecolor(theme)
    paper = (style.bgcolor or Color.default()).get_truecolor(theme, foreground=False)
    ink = blend_rgb(ink, paper, 0.4) if style.dim else ink
    ink, paper = (paper, ink) if style.reverse else (ink, paper)
    if paper != theme.background_color:
        yield _rectangle(x, y, cell_len(text) * CELL_WIDTH, 8, paper.hex)
    for eighths, signs in groupby(text, lambda sign: max(0, LEVELS.find(sign))):
        run = "".join(signs)
        width = cell_len(run) * CELL_WIDTH
        if eighths:
            yield _rectangle(x, y, width, eighths, ink.hex)
        else:
            yield from _texts(run, x, y, ink.hex, is_bold=bool(style.bold))
        x += width


def _texts(run: str, x: int, y: int, fill: str, *, is_bold: bool) -> Iterator[str]:
    """Place each phrase by itself, because browsers differ in which other spaces they keep."""
    weight = ' font-weight="bold"' if is_bold else ""
    for phrase in re.finditer(r"[^ ]+( [^ ]+)*", run):
        left, width = x + cell_len(run[: phrase.start()]) * CELL_WIDTH, cell_len(phrase[0]) * CELL_WIDTH
        place = f'x="{left}" y="{y + BASELINE}" textLength="{width}"'
        yield f'<text {place} fill="{fill}"{weight}>{escape(phrase[0])}</text>'


def _rectangle(x: int, y: int, width: int, eighths: int, fill: str) -> str:
    height = CELL_HEIGHT * eighths / 8
    return (
        f'<rect x="{x}" y="{y + CELL_HEIGHT - height:g}" width="{width}" height="{height:g}" fill="{fill}"/>'
    )
