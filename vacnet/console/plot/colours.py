"""One colour for each target, the same in the plot, the map of hosts, tables and SVG.

Targets get colours by their positions (`api/positions.py`). The first seven are Okabe and Ito's, in an order
that keeps neighbours apart for colour-blind people. If there are more targets than colours, the smallest
share one grey.
"""

from __future__ import annotations

import enum
import string
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence

import msgspec
from rich.console import Console
from rich.text import Text

from vacnet.api.space import TargetState
from vacnet.api.timeline import OTHERS, Timeline
from vacnet.console import model
from vacnet.console.bars import BLOCK, Inks


class Depth(enum.Enum):
    """How many colours a terminal shows."""

    FULL = enum.auto()
    """256 or more."""
    BASIC = enum.auto()
    """16."""
    NONE = enum.auto()


class Colour(msgspec.Struct, frozen=True):
    """The colour of an area, and of text on it."""

    full: str
    ink: str
    basic: str
    basic_ink: str


BLACK = "#000000"
WHITE = "#ffffff"
COLOURS = (
    Colour("#0072b2", WHITE, "blue", "bright_white"),
    Colour("#e69f00", BLACK, "yellow", "black"),
    Colour("#009e73", BLACK, "green", "black"),
    Colour("#cc79a7", BLACK, "magenta", "bright_white"),
    Colour("#56b4e9", BLACK, "cyan", "black"),
    Colour("#d55e00", BLACK, "red", "bright_white"),
    Colour("#f0e442", BLACK, "bright_blue", "black"),
    Colour("#6a4fb3", WHITE, "bright_yellow", "black"),
)
GREY = Colour("#999999", BLACK, "white", "black")
OTHERS_LETTER = "+"
LETTERS = string.ascii_lowercase.replace("x", "")
"""Without `x`, which stands for silent hosts."""


class Palette(msgspec.Struct, frozen=True):
    """The names that have a colour of their own, in the order in which they are stacked."""

    names: tuple[str, ...]
    depth: Depth = Depth.FULL
    indexes: tuple[int, ...] = tuple(range(len(COLOURS)))
    """Which of the colours each name has."""

    def entry(self, name: str) -> Colour:
        return COLOURS[self.indexes[self.names.index(name)]] if name in self.names else GREY

    def colour(self, name: str) -> str:
        """Return the colour as rich names it; it is empty if the terminal shows none."""
        entry = self.entry(name)
        return {Depth.FULL: entry.full, Depth.BASIC: entry.basic, Depth.NONE: ""}[self.depth]

    def label_style(self, name: str) -> str:
        """Return the style of text inside an area."""
        entry = self.entry(name)
        return {
            Depth.FULL: f"bold {entry.ink} on {entry.full}",
            Depth.BASIC: f"{entry.basic_ink} on {entry.basic}",  # bold would turn black into grey
            Depth.NONE: "bold",
        }[self.depth]

    def letter(self, name: str) -> str:
        """Return what stands for a name without colour: the first of its letters that is still free."""
        taken: dict[str, str] = {}
        for one in self.names:
            free = (sign for sign in one.lower() + LETTERS if sign in LETTERS and sign not in taken.values())
            taken[one] = next(free)
        return taken.get(name, OTHERS_LETTER)

    def inks(self, names: Iterable[str], *, ascii_signs: bool) -> Inks:
        """Return what the processors of these targets are drawn with in bars."""
        has_blocks = self.depth is not Depth.NONE and not ascii_signs
        return {name: (BLOCK if has_blocks else self.letter(name), self.colour(name)) for name in names}

    def swatch(self, name: str, *, ascii_signs: bool = False) -> Text:
        """Return one cell that shows the colour or letter of a name."""
        if self.depth is Depth.NONE:
            return Text(self.letter(name))
        return Text.assemble(("#" if ascii_signs else model.FULL, self.colour(name)))


def depth_of(console: Console) -> Depth:
    if console.no_color or console.color_system is None:
        return Depth.NONE
    return Depth.FULL if console.color_system in {"256", "truecolor"} else Depth.BASIC


def palette_of(
    targets: Sequence[TargetState], timeline: Timeline | None = None, depth: Depth = Depth.FULL
) -> Palette:
    """Return the colours of a factory's targets, and of those only in its timeline."""
    shares = {one.name: one.share for one in targets}
    positions = {one.name: one.position for one in targets}
    return palette_for(shares, timeline, depth, positions)


def palette_for(
    shares: Mapping[str, float],
    timeline: Timeline | None = None,
    depth: Depth = Depth.FULL,
    positions: Mapping[str, int] | None = None,
) -> Palette:
    """Return the colours of today's targets, given with their shares, and of those only in the timeline.

    Today's targets come first, so that their colours do not depend on the period that is shown.
    """
    used: Counter[str] = Counter()
    for point in filter(None, timeline.points if timeline else ()):
        used.update(point.by_target)
    current = _largest(shares, len(COLOURS))
    past = {name: sum_ for name, sum_ in used.items() if name not in shares and name != OTHERS}
    wished = {position - 1: name for name, position in (positions or {}).items() if name in current}
    by_index = {index: name for index, name in wished.items() if 0 <= index < len(COLOURS)}
    others = [
        name
        for name in (*current, *_largest(past, len(COLOURS) - len(current)))
        if name not in by_index.values()
    ]
    by_index |= dict(
        zip([index for index in range(len(COLOURS)) if index not in by_index], others, strict=False)
    )
    indexes = tuple(sorted(by_index))
    return Palette(tuple(by_index[index] for index in indexes), depth, indexes)


def _largest(sizes: Mapping[str, float], count: int) -> list[str]:
    """Return the names of the largest, sorted by name."""
    return sorted(sorted(sizes, key=lambda name: (-sizes[name], name))[:count])
