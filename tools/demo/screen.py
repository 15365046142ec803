"""The terminal while the demo runs: the table of `vacnet space`, the picture, and the story below.

The table takes any size from 80x24; the picture is shown where there is room. Elsewhere (a file, a pipe, CI)
plain lines say what happens when it happens.
"""

from __future__ import annotations

import sys
import textwrap
import time
from typing import Self

from rich.console import Group
from rich.live import Live
from rich.text import Text

from tools.demo.picture import Canvas, columns_for, drawable, preview
from tools.demo.server import Progress
from tools.demo.story import Observation
from vacnet.console import table
from vacnet.console.space import space_view

STORY_LINES = 3
BAR_CELLS = 30
PICTURE_LINES_MIN = 8
"""A smaller picture cannot be recognised."""
PLAIN_SECONDS = 10.0
"""Time between two lines of numbers if there is no terminal."""


class PlainScreen:
    """Lines for a file: each caption once, and numbers now and then."""

    _caption = ""
    _next = 0.0

    def __enter__(self) -> Self:
        """Do nothing: plain lines need no set-up."""
        return self

    def __exit__(self, *_: object) -> None:
        """Do nothing."""

    def show(self, seen: Observation, caption: str, seconds: float) -> None:
        """Show the current state, `seconds` after the start."""
        if caption != self._caption:
            self._caption = caption
            print(f"{seconds:5.0f} s  {caption}", flush=True)
        if seconds >= self._next:
            self._next = seconds + PLAIN_SECONDS
            print(f"{seconds:5.0f} s    {_numbers(seen)}", flush=True)


class TerminalScreen(PlainScreen):
    """A whole terminal."""

    def __init__(self, canvas: Canvas) -> None:
        """The terminal is not touched before `with`."""
        self._canvas = canvas
        self._preview: tuple[object, list[Text]] = (None, [])
        """What the picture was drawn from, and its lines."""
        self._console = table.console_for()
        self._ascii = not table.knows_unicode(self._console.file)
        self._live = Live(console=self._console, screen=True, auto_refresh=False)

    def __enter__(self) -> Self:
        """Switch to the full screen."""
        self._live.start()
        return self

    def __exit__(self, *_: object) -> None:
        """Restore the terminal."""
        self._live.stop()

    def show(self, seen: Observation, caption: str, seconds: float) -> None:
        """Show the current state, `seconds` after the start."""
        below = self._story(seen.progress, caption, seconds)
        above = self._table(seen, self._console.height - len(below))
        self._live.update(Group(*above, *below), refresh=True)

    def _table(self, seen: Observation, height: int) -> list[Text]:
        """Return exactly `height` lines, so that the story keeps its place."""
        if seen.state is None:
            lines = [Text("No factory answers yet.")]
        else:
            view = space_view(seen.state, time.time())
            lines = table.draw(view, self._console.width, ascii_signs=self._ascii)[:height]
            lines += [Text(""), *self._picture(seen.progress.done, height - len(lines) - 1)]
        return (lines + [Text("")] * height)[:height]

    def _picture(self, done: int, height: int) -> list[Text]:
        """Return the picture so far, drawn again only when it has changed."""
        columns = columns_for(height, self._console.width)
        if height < PICTURE_LINES_MIN or not drawable(self._console):
            return []
        if self._preview[0] != (done, columns):
            self._preview = (done, columns), list(preview(self._canvas, columns))
        return self._preview[1]

    def _story(self, progress: Progress, caption: str, seconds: float) -> list[Text]:
        width = self._console.width
        lines = [*textwrap.wrap(caption, width - 2), *[""] * STORY_LINES][:STORY_LINES]
        rule = Text(("-" if self._ascii else "─") * width, style="dim")
        clock = f"{int(seconds // 60)}:{int(seconds % 60):02d}  Ctrl-C ends it"
        left = f" picture {_bar(progress, '#+.' if self._ascii else '█▒░')} {_tiles(progress)}"
        room = width - len(clock) - 1
        return [
            rule,
            *(Text(f" {line}", style="bold") for line in lines),
            Text(left.ljust(room)[:room] + clock, style="cyan"),
        ]


def _bar(progress: Progress, characters: str) -> str:
    full = BAR_CELLS * progress.done // progress.total
    taken = -(-BAR_CELLS * (progress.done + progress.leased) // progress.total) - full
    return characters[0] * full + characters[1] * taken + characters[2] * (BAR_CELLS - full - taken)


def _tiles(progress: Progress) -> str:
    return f"{progress.done} of {progress.total} tiles"


def _numbers(seen: Observation) -> str:
    if seen.state is None:
        return "no factory answers yet"
    running = (f"{target.name} {target.machines_running} ({target.state})" for target in seen.state.targets)
    return f"{', '.join(running)}; {_tiles(seen.progress)} done"


def screen(canvas: Canvas) -> PlainScreen:
    """Return the right kind of screen for stdout."""
    return TerminalScreen(canvas) if sys.stdout.isatty() else PlainScreen()
