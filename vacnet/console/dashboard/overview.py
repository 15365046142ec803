"""The first screen: is the space full, who needs an admin, and since when.

From the top: the headline, the needs, the plot, the targets, and the map of the hosts. The plot gets the
lines that the others leave.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Mapping, Sequence

import msgspec
from rich.cells import cell_len
from rich.text import Text

from vacnet import quantities
from vacnet.api.answers import SpaceState
from vacnet.api.processors import processors_of
from vacnet.api.space import FactoryState, TargetState
from vacnet.api.timeline import Mark
from vacnet.console import factories, model, space, table
from vacnet.console.dashboard import host_map
from vacnet.console.dashboard.history import RANGES, History
from vacnet.console.dashboard.host_map import Grid, Ink
from vacnet.console.dashboard.listing import Listing
from vacnet.console.dashboard.target_lines import LEFT, target_lines
from vacnet.console.host_names import short_name
from vacnet.console.model import Cell
from vacnet.console.needs import SIGNS, Need, host_urgencies, needs_of
from vacnet.console.plot.cells import DRAINED, IDLE, SILENT, plot_lines, points_for
from vacnet.console.plot.colours import Depth, Palette, palette_for
from vacnet.console.plot.stack import NOT_OFFERED

PLOT_LINES_MIN, PLOT_LINES_MAX = 5, 28
"""With its title."""
NEED_LINES_MAX = 4
ROOMY_LINES = 30
"""From this height on, there are blank lines between the parts."""


class Scene(msgspec.Struct, frozen=True, kw_only=True):
    """What the first screen shows."""

    state: SpaceState
    mode: Cell
    """Whether this is the present."""
    alarms: Sequence[Need]
    """Why the whole screen is out of date."""
    targets: Listing[TargetState]
    host: str | None
    """The name of the host with the cursor; None: the cursor is on the targets."""
    cursor: float | None
    """The time that is shown, if it is in the past."""


class Overview(msgspec.Struct, kw_only=True):
    """Draws the first screen, and remembers where its parts are."""

    history: History
    depth: Depth
    ascii_signs: bool
    hosts: list[FactoryState] = []
    """In the order of the map."""
    grid: Grid = Grid(1, 1)
    _targets_at: range = range(0)
    _map_at: int = 0
    _plot: tuple[object, list[Text]] = (None, [])
    """The last plot, after what it was made from."""

    def lines(self, scene: Scene, width: int, height: int) -> list[Text]:
        """Return at most `height` lines."""
        state, timeline = scene.state, self.history.timeline
        names = host_map.host_names(tuple(one.name for one in state.factories))
        self.hosts = [state.factories[index] for index in names.order]
        palette = palette_for({one.name: one.share for one in state.targets}, timeline, self.depth)
        inks = {
            one.name: host_map.ink_of(palette, one.name, ascii_signs=self.ascii_signs)
            for one in state.targets
        }
        gap = [Text()] if height >= ROOMY_LINES else []
        head = _headline(scene, timeline.last_update if timeline else None, width)
        needs = _need_lines([*scene.alarms, *needs_of(state, names.domain)], width, max(1, height // 5))
        top = [*head, *gap, *needs, *(gap if needs else ())]
        room = height - len(top) - 3 * len(gap)
        self.grid = host_map.grid_for(names, max(1, width), max(1, height // 7))
        map_lines = self._map(scene, names.domain, inks, width)
        size = width, max(3, min(height // 3 + 1, room - len(map_lines) - PLOT_LINES_MIN))
        targets = target_lines(state, scene.targets, inks, size, active=scene.host is None)
        left = min(PLOT_LINES_MAX, room - len(map_lines) - len(targets))
        top += [*self._plot_lines(scene, palette, width, left), *gap]
        self._targets_at = range(len(top) + 1, len(top) + len(targets))
        self._map_at = len(top) + len(targets) + len(gap) + 1
        lines = [*top, *targets, *gap, *map_lines][:height]
        return [line if line.cell_len <= width else table.fit(line, max(1, width), LEFT) for line in lines]

    def target_at(self, line: int) -> int | None:
        """Return which of the visible targets is in a line."""
        return self._targets_at.index(line) if line in self._targets_at else None

    def host_at(self, column: int, line: int) -> FactoryState | None:
        grid = self.grid
        index = ((line - self._map_at) * grid.columns + column // grid.tile_width) * grid.hosts_per_tile
        is_inside = column < grid.columns * grid.tile_width and 0 <= index < len(self.hosts)
        return self.hosts[index] if is_inside else None

    def index_of(self, host: str | None) -> int | None:
        """Return the place of a host in the map."""
        return (
            next((index for index, one in enumerate(self.hosts) if one.name == host), None) if host else None
        )

    def _plot_lines(self, scene: Scene, palette: Palette, width: int, height: int) -> list[Text]:
        history = self.history
        history.points = max(1, points_for(width))
        if height < PLOT_LINES_MIN:
            return []
        period = f"last {RANGES[history.seconds]}"
        title = f"processors, {period}" if history.is_recorded else f"{period} (as seen here)"
        keys = "arrows: move" if scene.cursor else "[ ] range"
        legend = f"{IDLE} idle  {DRAINED} {NOT_OFFERED}  {SILENT} silent   {keys}"
        heading = _spread(Text(title, "dim"), Text(model.clean(history.trouble) or legend, "dim"), width)
        if history.timeline is None:
            return [heading, *[Text()] * (height - 1)]
        made_from = history.timeline, width, height, palette, scene.cursor
        if made_from != self._plot[0]:
            size = width, height - 1
            drawn = plot_lines(
                history.timeline, *size, palette, cursor=scene.cursor, ascii_signs=self.ascii_signs
            )
            self._plot = made_from, drawn
        return [heading, *self._plot[1]]

    def _map(self, scene: Scene, domain: str, inks: Mapping[str, Ink], width: int) -> list[Text]:
        grid, selected = self.grid, self.index_of(scene.host)
        if selected is not None:
            host = self.hosts[selected]
            used = f"{host.processors_total - host.processors_free} of {host.processors_total} in use"
            facts = (factories.describe(host), *([used] if host.is_live else []))
            heading = Text.assemble(
                (model.clean(short_name(host.name, domain)), "bold"), f"  {'; '.join(facts)}"
            )
        else:
            pattern = f": {grid.prefix}*{model.clean(domain)}" if grid.prefix or domain else ""
            each = f", {grid.hosts_per_tile} to a cell" if grid.hosts_per_tile > 1 else ""
            count = Text(f"{quantities.plural(len(self.hosts), 'host')}{pattern}{each}", "dim")
            shows = "its targets" if grid.bar > 1 else "its main target"
            heading = _spread(count, Text(f"each shows {shows}   Tab selects", "dim"), width)
        return [
            heading,
            *host_map.map_lines(
                self.hosts, grid, host_map.Look(domain, inks, host_urgencies(scene.state)), selected
            ),
        ]


def _spread(left: Text, right: Text, width: int) -> Text:
    """Return a line with a text at each end, or only the left one if both do not fit."""
    blanks = width - left.cell_len - right.cell_len
    return Text.assemble(left, " " * blanks, right) if blanks > 1 else left


def _headline(scene: Scene, update: Mark | None, width: int) -> list[Text]:
    state = scene.state
    name, version = Text(model.clean(state.space), "bold"), Text(_version(state, update))
    mode = table.text_of(scene.mode)
    if scene.cursor is None:
        mode.append(f" {model.clock(state.time)}", "dim")
    room = width - mode.cell_len - len(table.GAP)
    beside = room - version.cell_len - len(table.BETWEEN_FACTS)
    is_beside = beside >= min(table.SHORTEST_CUT, name.cell_len)
    name = table.fit(name, max(1, min(name.cell_len, beside if is_beside else room)), LEFT)
    first = Text.assemble(name, table.BETWEEN_FACTS, version) if is_beside else name
    return [_spread(first, mode, width), *([] if is_beside else [version]), _processors_line(state, width)]


def _processors_line(state: SpaceState, width: int) -> Text:
    counts = processors_of(state)
    used = Text.assemble((model.percent(counts.in_use / max(1, counts.total)), "bold"))
    unused = space.unused(counts, state.factories)
    rest = Text.assemble(*(Text.assemble("   ", (str(count), "bold"), f" {what}") for what, count in unused))
    line = Text.assemble(used, f" of {counts.total} processors in use", rest)
    line = line if line.cell_len <= width else Text.assemble(used, " in use", rest)
    machines = sum(one.machines_running for one in state.factories if one.is_live)
    return _spread(line, Text(quantities.plural(machines, "machine"), "dim"), width)


def _version(state: SpaceState, update: Mark | None) -> str:
    """Return which version runs, on how many hosts if not on all, and since when."""
    versions = Counter([one.version for one in state.factories if one.version and one.is_live])
    if update and (update.time > state.time or update.version not in versions):
        update = None
    version = update.version if update else max(versions, key=versions.__getitem__, default=state.version)
    hosts = f" on {versions[version]} of {versions.total()}" if len(versions) > 1 else ""
    since = time.strftime(", upgraded %a %-d %b %H:%M", time.localtime(update.time)) if update else ""
    return f"vacnet {model.clean(version)}{hosts}{since}"


def _need_lines(needs: Sequence[Need], width: int, lines_max: int) -> list[Text]:
    """Return a line for each need that fits; a long one takes more if there are lines to spare."""
    shown, lines = needs[:lines_max], []
    who = min(width // 3, max((cell_len(model.clean(need.who)) for need in shown), default=0))
    spare = lines_max - len(shown)
    for need in shown:
        name = table.fit(Text(model.clean(need.who), "bold"), max(1, who), LEFT)
        start = Text.assemble(table.text_of(Cell((SIGNS[need.urgency],))), " ", name, table.GAP)
        room = max(1, width - start.cell_len)
        text = Text(model.clean(need.text))
        first, *rest = (
            table.wrap(text, room, 1 + min(spare, NEED_LINES_MAX - 1))
            if spare and text.cell_len > room
            else [text]
        )
        spare -= len(rest)
        lines += [start + first, *(Text(" " * start.cell_len) + line for line in rest)]
    if len(needs) > len(shown):
        more = Text(f"  {len(needs) - len(shown)} more: press !", "bold")
        lines[-1] = Text.assemble(table.fit(lines[-1], max(1, width - more.cell_len), LEFT), more)
    return lines
