"""All hosts as a map, coloured by the targets whose machines they run.

A host gets its name and a bar if there is room, else one cell, else a cell together with its neighbours.
"""

from __future__ import annotations

import functools
import math
from collections.abc import Sequence

import msgspec
from rich.cells import cell_len
from rich.text import Text

from vacnet.api.space import FactoryState
from vacnet.console import model
from vacnet.console.bars import IDLE, IN_USE, RESERVE, host_bar
from vacnet.console.factories import HostLook
from vacnet.console.host_names import common_domain, natural_key, short_name
from vacnet.console.model import Ink
from vacnet.console.needs import SIGNS, Urgency
from vacnet.console.table import STYLES, inked

BAR_WIDTHS = (16, 12, 10, 8, 6, 5, 4, 3, 2)
GAP = "  "
"""Between two hosts. It is wider than what is between a name and its bar, so that the eye pairs those."""
SHORT_LABEL = 8
"""Names up to this length are shown in full if there is room."""


class HostNames(msgspec.Struct, frozen=True):
    """What follows from the names of all hosts."""

    domain: str
    order: tuple[int, ...]
    """The indexes of the names, sorted for people."""
    prefix: str
    """What all names begin with."""
    longest: int
    """The width of the longest name without the domain."""


@functools.lru_cache(maxsize=2)
def host_names(names: tuple[str, ...]) -> HostNames:
    domain = common_domain(names)
    short = [model.clean(short_name(name, domain)) for name in names]
    prefix = _common_prefix(short).rstrip("0123456789") if len(short) > 1 else ""
    order = sorted(range(len(names)), key=lambda index: natural_key(names[index]))
    return HostNames(domain, tuple(order), prefix, max(map(cell_len, short), default=0))


def _common_prefix(names: list[str]) -> str:
    """Return what all names begin with: whatever the first and the last in order share."""
    prefix = min(names)
    last = max(names)
    while not last.startswith(prefix):
        prefix = prefix[:-1]
    return prefix


class Grid(msgspec.Struct, frozen=True):
    """How the hosts are arranged."""

    columns: int
    lines: int
    bar: int = 0
    """The width of a host's bar; 0: single cells without names."""
    label: int = 0
    prefix: str = ""
    """What the labels leave out."""
    hosts_per_tile: int = 1

    @property
    def tile_width(self) -> int:
        return _tile_width(self.label, self.bar) if self.bar else 1


def _tile_width(label: int, bar: int) -> int:
    return label + 1 + bar + len(GAP)


def grid_for(names: HostNames, width: int, lines_max: int) -> Grid:
    """Return the most detailed grid that fits."""
    count = max(1, len(names.order))
    for bar in (*BAR_WIDTHS, 1):
        is_whole = names.longest <= SHORT_LABEL and bar >= SHORT_LABEL
        for prefix in ("", names.prefix) if is_whole else (names.prefix,):
            label = names.longest - cell_len(prefix)
            columns = (width + len(GAP)) // _tile_width(label, bar)
            if columns * lines_max >= count:
                return Grid(columns, math.ceil(count / columns), bar, label, prefix)
    per_tile = math.ceil(count / (width * lines_max))
    return Grid(width, math.ceil(count / per_tile / width), hosts_per_tile=per_tile)


def map_lines(hosts: Sequence[FactoryState], grid: Grid, look: HostLook, selected: int | None) -> list[Text]:
    """Return the lines of the map; `selected` is the index of the host with the cursor."""
    tiles = []
    for start in range(0, len(hosts), grid.hosts_per_tile):
        has_cursor = selected is not None and start <= selected < start + grid.hosts_per_tile
        if grid.bar:
            tiles.append(_tile(hosts[start], grid, look, has_cursor=has_cursor))
        else:
            tiles.append(
                [("@", "reverse") if has_cursor else _cell(hosts[start : start + grid.hosts_per_tile], look)]
            )
    rows = (tiles[start : start + grid.columns] for start in range(0, len(tiles), grid.columns))
    lines = (inked(ink for tile in row for ink in tile) for row in rows)
    return [line[: -len(GAP)] if grid.bar else line for line in lines]


def _tile(host: FactoryState, grid: Grid, look: HostLook, *, has_cursor: bool) -> list[Ink]:
    label = model.clean(short_name(host.name, look.domain)).removeprefix(grid.prefix)
    urgency = look.urgencies.get(host.name)
    style = "bold reverse" if has_cursor else "dim" if urgency is None else "bold"
    sign = (" ", "") if urgency is None else _sign(urgency)
    blanks = " " * (grid.label - cell_len(label))
    bar = host_bar(host, look.inks).inks(grid.bar) if grid.bar > 1 else [_main_ink(host, look)]
    return [(blanks, ""), (label, style), sign, *bar, (GAP, "")]


def _sign(urgency: Urgency) -> Ink:
    """Return the sign of a need. A warning has no colour here, because yellow stands for a target."""
    sign = SIGNS[urgency]
    return sign.text, "bold reverse" if urgency is Urgency.WARNING else STYLES[sign.tone]


def _cell(hosts: Sequence[FactoryState], look: HostLook) -> Ink:
    """Return the sign of the worst host or, if all are well, the largest part of the first."""
    urgency = min((look.urgencies[one.name] for one in hosts if one.name in look.urgencies), default=None)
    return _main_ink(hosts[0], look) if urgency is None else _sign(urgency)


def _main_ink(host: FactoryState, look: HostLook) -> Ink:
    free = RESERVE if host.overflow_after_seconds else IDLE
    if not (used := host.processors_by_target):
        return IN_USE if host.processors_total > 2 * host.processors_free else free
    target = max(used, key=used.__getitem__)
    return look.inks.get(target, IN_USE) if used[target] >= host.processors_free else free
