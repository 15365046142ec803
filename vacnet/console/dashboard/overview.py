"""The first screen: are jobs getting done, is the space full, who needs an admin, and since when.

From the top: the headline, the needs, the plot, the targets, and the map of the hosts. The plot gets the
lines that the others leave.
"""

from __future__ import annotations

from collections.abc import Sequence

import msgspec
from rich.text import Text

from vacnet import quantities
from vacnet.api.answers import SpaceState
from vacnet.api.processors import processors_of
from vacnet.api.space import FactoryState, TargetState
from vacnet.console import factories, model, table
from vacnet.console.dashboard import host_map
from vacnet.console.dashboard.header import LEFT, need_lines, spread
from vacnet.console.dashboard.history import History, range_in_words
from vacnet.console.dashboard.host_map import Grid
from vacnet.console.dashboard.listing import Listing
from vacnet.console.dashboard.target_lines import target_lines
from vacnet.console.factories import HostLook
from vacnet.console.host_names import short_name
from vacnet.console.jobs import tells_of_jobs
from vacnet.console.needs import Need
from vacnet.console.plot.cells import DRAINED, IDLE, SILENT, plot_lines, points_for
from vacnet.console.plot.colours import Palette
from vacnet.console.plot.stack import NOT_OFFERED

PLOT_LINES_MIN, PLOT_LINES_MAX = 5, 28
"""With its title."""
JOB_LINES = 13
"""So many lines of targets that tell of their jobs, with the titles, matter more than the plot."""
ROOMY_LINES = 30
"""From this height on, there are blank lines between the parts."""


class Scene(msgspec.Struct, frozen=True, kw_only=True):
    """What the first screen shows."""

    state: SpaceState
    head: Sequence[Text]
    needs: Sequence[Need]
    palette: Palette
    look: HostLook
    targets: Listing[TargetState]
    host: str | None
    """The name of the host with the cursor; None: the cursor is on the targets."""
    cursor: float | None
    """The time that is shown, if it is in the past."""


def _lines_for_targets(state: SpaceState, height: int, room: int) -> int:
    """Return how many lines the targets may take, of the `room` that they share with the plot."""
    lines = max(3, min(height // 3 + 1, room - PLOT_LINES_MIN))
    if not any(map(tells_of_jobs, state.targets)):
        return lines
    return max(lines, JOB_LINES if room >= JOB_LINES + PLOT_LINES_MIN else room)


class Overview(msgspec.Struct, kw_only=True):
    """Draws the first screen, and remembers where its parts are."""

    history: History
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
        state = scene.state
        palette = scene.palette
        inks = scene.look.inks
        names = host_map.host_names(tuple(one.name for one in state.factories))
        self.hosts = [state.factories[index] for index in names.order]
        gap = [Text()] if height >= ROOMY_LINES else []
        needs = need_lines(scene.needs, width, max(1, height // 4))
        top = [*scene.head, *gap, *needs, *(gap if needs else ())]
        room = height - len(top) - 3 * len(gap)
        self.grid = host_map.grid_for(names, max(1, width), max(1, height // 5))
        map_lines = self._map(scene, width)
        size = width, _lines_for_targets(state, height, room - len(map_lines))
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
        period = f"last {range_in_words(history.seconds)}"
        keys = "arrows: move" if scene.cursor else "[ ] range"
        if history.measure is None:
            timeline = history.timeline
            title = f"processors, {period}" if history.is_recorded else f"{period} (as seen here)"
            reserve = f"  {model.RESERVE} reserve" if processors_of(scene.state).reserve else ""
            legend = f"{IDLE} idle  {DRAINED} {NOT_OFFERED}  {SILENT} silent{reserve}   {keys}"
        else:
            shown = history.plotted
            timeline = shown.timeline if shown else None
            title = f"{(shown or history.measure).title}, {period}"
            legend = f"{model.clean(shown.note) if shown else ''}   {keys}".lstrip()
        heading = spread(Text(title, "dim"), Text(model.clean(history.trouble) or legend, "dim"), width)
        if timeline is None:
            return [heading, *[Text()] * (height - 1)]
        made_from = timeline, width, height, palette, scene.cursor
        if made_from != self._plot[0]:
            size = width, height - 1
            drawn = plot_lines(timeline, *size, palette, cursor=scene.cursor, ascii_signs=self.ascii_signs)
            self._plot = made_from, drawn
        return [heading, *self._plot[1]]

    def _map(self, scene: Scene, width: int) -> list[Text]:
        grid = self.grid
        selected = self.index_of(scene.host)
        domain = scene.look.domain
        if selected is not None:
            host = self.hosts[selected]
            used = f"{host.processors_total - host.processors_free} of {host.processors_total} in use"
            facts = (
                model.clean(scene.look.troubles.get(host.name, "")) or factories.describe(host),
                *([used] if host.is_live else []),
            )
            heading = Text.assemble(
                (model.clean(short_name(host.name, domain)), "bold"), f"  {'; '.join(facts)}"
            )
        else:
            pattern = f": {grid.prefix}*{model.clean(domain)}" if grid.prefix or domain else ""
            each = f", {grid.hosts_per_tile} to a cell" if grid.hosts_per_tile > 1 else ""
            count = Text(f"{quantities.plural(len(self.hosts), 'host')}{pattern}{each}", "dim")
            shows = "processors by target" if grid.bar > 1 else "coloured by main target"
            heading = spread(count, Text(f"{shows}   Tab selects", "dim"), width)
        return [heading, *host_map.map_lines(self.hosts, grid, scene.look, selected)]
