"""Draws the dashboard, and fetches new data at intervals; `app` has what the keys do.

The screen never waits for an answer. It draws the data that it has, and draws again when more arrives. The
headline ends with LIVE, FROZEN, PAST or PLAYING, so that nobody takes an old snapshot for the present.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager
from typing import Any, ClassVar

import msgspec
from rich.text import Text
from textual.app import App, ComposeResult
from textual.widgets import Input

from vacnet import quantities
from vacnet.api.answers import SpaceState
from vacnet.api.processors import of_whole_space
from vacnet.console import model, table, targets
from vacnet.console.dashboard import keys
from vacnet.console.dashboard.data import MachinesAnswer, Poller, Scope, ScreenData, Source, TimeTravel
from vacnet.console.dashboard.header import LIVE, Mode, alarms, headline, need_lines
from vacnet.console.dashboard.history import History
from vacnet.console.dashboard.host_map import host_names
from vacnet.console.dashboard.other_hosts import OtherHosts
from vacnet.console.dashboard.overview import Overview, Scene
from vacnet.console.dashboard.pane import HEADING_LINES, OVERVIEW, Lines, Pane, heights, panes_shown
from vacnet.console.dashboard.rows import KINDS, PaneKind, RowContext
from vacnet.console.dashboard.story import story, with_others
from vacnet.console.factories import HostLook
from vacnet.console.model import Tone
from vacnet.console.needs import Need, needs_of
from vacnet.console.plot.colours import Depth, Palette, depth_of, palette_of
from vacnet.problems import Problem, ProblemError

# --- the two lines at the bottom, and the status of a pane -------------------------------------------------


def _summary_line(kind: PaneKind, item: Any, trouble: Problem | None, width: int) -> Text:
    """Return the selected item in full or, if its pane is out of date, the reason."""
    if trouble:
        line = Text(model.warning(trouble).text, style=table.STYLES[Tone.STRONG])
    else:
        line = Text("" if item is None else f"  {model.clean(kind.summarize(item))}", style="italic")
    line.truncate(max(1, width), overflow="ellipsis")
    return line


def _keys_line(texts: Iterable[str], width: int, *, write: bool) -> Text:
    """Return the footer: as many keys as fit, and whether orders can be given."""
    right = "changes allowed" if write else "read-only"
    margins, line = 5, ""  # at both ends, and between the keys and the text on the right
    for key in texts:
        longer = f"{line}   {key}" if line else key
        if not line or len(longer) <= width - len(right) - margins:
            line = longer
    return Text.assemble((f" {line}".ljust(max(0, width - len(right) - 1)), "dim"), (f"{right} ", "dim"))


def _pane_status(name: str, snapshot: ScreenData, age_of: Callable[[float], str]) -> str:
    """Return the status of a pane's data for its heading; `age_of` turns a time into an age as text."""
    if name == "factories":
        state = snapshot.space
        delay = snapshot.delay_seconds
        gossip = "" if delay is None else f"gossip {model.milliseconds(delay)}"
        starts = f"{quantities.plural(state.starts_last_minute, 'start')}/min"
        return "  ".join(filter(None, (f"*{domain}" if (domain := domain_of(state)) else "", starts, gossip)))
    if name != "machines":
        return str(_pane_trouble(name, snapshot) or "")
    answer = snapshot.machines
    age = "asked now" if answer.asked_at is None else age_of(answer.asked_at)
    return "  ".join(filter(None, (f"of {answer.scope}", age, str(answer.trouble or ""))))


def domain_of(state: SpaceState) -> str:
    """Return what the names of all hosts end with."""
    return host_names(tuple(factory.name for factory in state.factories)).domain


def _empty_text(name: str, snapshot: ScreenData) -> str:
    """Return the text for an empty pane; empty: use the usual text of its kind."""
    answer = snapshot.machines
    if name == "targets":
        return targets.why_no_targets(snapshot.space)
    if name == "machines":
        asking = f"Fetching the machines of {answer.scope} ..."
        return "" if answer.asked_at is not None else str(answer.trouble or asking)
    return str(_pane_trouble(name, snapshot) or "")


def _pane_trouble(name: str, snapshot: ScreenData) -> Problem | None:
    """Return why a pane is out of date."""
    return {"machines": snapshot.machines.trouble, "events": snapshot.events_trouble}.get(name)


# --- the screen --------------------------------------------------------------------------------------------


Reach = Callable[[str, Sequence[str]], AbstractContextManager[Source]]
"""Connects to a factory by its name; the words are the command to suggest if that fails."""


class DashboardOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The options of the dashboard, from the command line."""

    write: bool = False
    ascii_signs: bool = False
    simulated: bool = False
    observes: bool = False
    """Whether the factory is asked over the network, so that it shows no logs and accepts no orders."""
    who: str = ""
    """The user who gives orders."""
    reach: Reach | None = None
    """None if other hosts are not to be reached by ssh, as from a web page."""
    clock: Callable[[], float] = time.time
    asked: tuple[str, ...] = ()
    """Options that name this host's factory, for the commands that the dashboard suggests."""
    program: tuple[str, ...] = ()
    """The command line that runs vacnet, to follow logs. Empty if this host has no factory to ask."""
    past_moment: Callable[[str], float] = float
    """Parses a time in the past and returns Unix seconds; a ValueError says what is wrong."""


REFRESH_SECONDS = 1.0
"""Times on the screen count in seconds."""
MACHINES_SECONDS = 3.0
"""Longer, because machines are asked for over the network; the heading shows how old the answer is."""
DELAY_SECONDS = 10.0
THREADS_MAX = 32
"""More than the number of requests at any time, so that none waits for a slow answer to another."""
LINES_PER_NEED = 12
"""Above the lists, needs get one line in so many; `!` shows them in full."""
FRAME_LINES = 4
"""The approximate height of header and footer together."""
FOOT_LINES = 2
LOW_SCREEN_LINES = 8
"""A lower screen has no footer."""
STYLE_SHEET = """
Screen { layout: vertical; overflow: hidden; background: ansi_default; color: ansi_default; }
Lines { height: 1; width: 100%; }
#filter { dock: bottom; height: 1; border: none; padding: 0 1; display: none; background: ansi_default; }
#filter.open { display: block; }
TextPopup { background: ansi_default; }
TextPopup.short { align: center middle; background: transparent; }
TextPopup.short #paper { height: auto; border: round ansi_bright_black; background: ansi_default; }
TextPopup.short #paper-body { height: auto; }
LinePopup { align: center middle; background: transparent; }
#paper { width: 100%; height: 100%; padding: 0 1; }
#paper-title { height: 1; }
#paper-body { height: 1fr; scrollbar-size-vertical: 1; }
#question { width: 90%; max-width: 100; height: auto; }
#question { border: round ansi_bright_black; padding: 0 1; background: ansi_default; }
LinePopup.yes-or-no #question-line { border: none; height: 0; }
#question-line { border: round ansi_default; height: 3; padding: 0 1; background: ansi_default; }
"""


class SpaceScreen(App[None]):
    """Draws a space, and keeps its data up to date."""

    CSS: ClassVar[str] = STYLE_SHEET
    ENABLE_COMMAND_PALETTE: ClassVar[bool] = False
    AUTO_FOCUS: ClassVar[str] = ""
    TITLE = "vacnet space"

    def __init__(self, source: Source, first: SpaceState, options: DashboardOptions) -> None:
        """Show `first`, then the later answers of `source`."""
        super().__init__(ansi_color=True)
        self.source = source
        self.options = options
        self.live = ScreenData(space=first, machines=MachinesAnswer(scope=Scope()))
        self.frozen: ScreenData | None = None
        self.poller = Poller(source, self.live, options.clock)
        self.travel = TimeTravel(source)
        self.active = "targets"
        self.on_overview = True
        """Whether the first screen is shown, rather than the panes."""
        self.history = History(source, options.clock)
        self._others = OtherHosts()
        self.depth = Depth.NONE if self.no_color else depth_of(self.console)
        self._look: tuple[object, Palette, HostLook] = None, Palette(()), HostLook()
        """The colours and the signs of hosts, after what they were made from."""
        self.overview = Overview(history=self.history, ascii_signs=options.ascii_signs)
        self._event_loop: asyncio.AbstractEventLoop | None = None
        self._rows_context = RowContext(now=first.time)
        self._put: dict[str, object] = {}
        """What each pane's items were made from."""
        self.enlarged = False
        """Whether the active pane has the whole screen."""
        self._heights: dict[str, int] = {}
        """The heights of the panes that are shown."""
        signs = options.ascii_signs
        self.panes = {
            kind.name: Pane(kind, number, ascii_signs=signs) for number, kind in enumerate(KINDS.values(), 1)
        }
        # Not queried from textual, because an answer may arrive after it has removed the widgets.
        self._lines = {
            name: Lines(ascii_signs=signs, name=name) for name in ("overview", "head", "summary", "foot")
        }

    @property
    def snapshot(self) -> ScreenData:
        """Return the snapshot that is shown: one of the past, a frozen one, or the live one."""
        return self.travel.snapshot or self.frozen or self.live

    @property
    def mode(self) -> Mode:
        """Return which time that snapshot shows."""
        simulated = self.options.simulated
        if self.travel.snapshot:
            name = "PLAYING" if self.travel.playing else "PAST"
            return Mode(name=name, since=self.travel.made, simulated=simulated)
        if self.frozen:
            return Mode(name="FROZEN", since=self.frozen.space.time, simulated=simulated)
        return Mode(simulated=simulated)

    @property
    def pane(self) -> Pane:
        """Return the active pane, to which the keys apply."""
        return self.panes[self.active]

    def compose(self) -> ComposeResult:
        yield self._lines["overview"]
        yield self._lines["head"]
        yield from self.panes.values()
        yield self._lines["summary"]
        yield self._lines["foot"]
        yield Input(id="filter", placeholder="words to look for; !word hides lines with that word")

    def on_mount(self) -> None:
        """Draw the first data, and start to ask for more."""
        loop = self._event_loop = asyncio.get_running_loop()
        loop.set_default_executor(ThreadPoolExecutor(THREADS_MAX))
        self.update_panes()
        self.set_interval(REFRESH_SECONDS, self.poll)
        self.set_interval(MACHINES_SECONDS, self.poll_machines)
        self.set_interval(DELAY_SECONDS, self._poll_delay)

    def leave_soon(self) -> None:
        """Quit; this may be called by a signal handler."""
        if self._event_loop and not self._event_loop.is_closed():
            self._event_loop.call_soon_threadsafe(self.exit)

    def on_resize(self) -> None:
        self.draw()

    # --- polling ------------------------------------------------------------------------------------------

    def _poll(self, request: Callable[[], Awaitable[None]]) -> None:
        async def run() -> None:
            await request()
            self.update_panes()

        self.run_worker(run())

    def poll(self) -> None:
        """Fetch the space and new events, and show the next snapshot if they are being played."""
        if self.travel.playing and self.travel.snapshot and not self.travel.busy.locked():
            self.run_travel(self.travel.play_next)
        # Also while the past is shown: otherwise the live data would be out of date on the return.
        self._poll(self.poller.space)
        if not self.on_overview:
            self._poll(self.poller.events)

    def _poll_delay(self) -> None:
        if not self.on_overview:
            self._poll(self.poller.delay)

    def show_panes(self) -> None:
        """Leave the first screen, and ask for what only the panes show."""
        if self.on_overview:
            self.on_overview = False
            self.update_panes()
            self._poll_delay()
            self._poll(self.poller.events)

    def poll_machines(self) -> None:
        """Ask for machines if their pane is shown."""
        if "machines" in self._heights and not self.travel.snapshot:
            self._poll(self.poller.machines)

    def run_travel(self, step: Callable[[], Awaitable[None]]) -> None:
        """Take a step through time in the background, then draw the new snapshot or show what went wrong."""

        async def run() -> None:
            try:
                async with self.travel.busy:
                    await step()
            except ProblemError as error:
                self.show_message(error.problem)
            self.history.include(self.travel.made if self.travel.snapshot else self.options.clock())
            self.update_panes()

        self.run_worker(run(), group="travel")

    def show_message(self, message: Problem | str) -> None:
        """Show a message for a few seconds; the text may come from outside."""
        self.notify(model.clean(str(message)), severity="warning", markup=False)

    # --- drawing ------------------------------------------------------------------------------------------

    def update_panes(self) -> None:
        """Put the snapshot into the panes, and draw them."""
        snapshot = self.snapshot
        self.history.see(self.live.space)
        self._others.see(self.live.space)
        if self.history.timeline:
            self._others.recall(self.history.timeline.marks)
        if self._is_new("targets", snapshot.space):
            self.panes["targets"].listing.put(of_whole_space(snapshot.space))
        if not self.on_overview or self.active == "factories":
            self.panes["factories"].listing.put(snapshot.space.factories)
        self.panes["machines"].listing.put(snapshot.machines.machines)
        if self._is_new("events", snapshot.events) | self._is_new("others", self._others.events):
            events = with_others(snapshot.events, self._others.events, snapshot.space)
            self.panes["events"].listing.put(story(events))
        self.draw()

    def _is_new(self, pane: str, data: object) -> bool:
        before = self._put.get(pane)
        self._put[pane] = data
        return before is not data

    def draw(self) -> None:
        width, height = self.size
        self._lines["overview"].display = self.on_overview
        self._lines["head"].display = self._lines["summary"].display = not self.on_overview
        if self.on_overview:
            self._draw_overview(width, height)
            return
        needs = need_lines(self.needs(), width, max(1, height // LINES_PER_NEED))
        head = [*self._headline(width), *needs][: max(1, height // 2)]
        foot_lines = FOOT_LINES if height >= LOW_SCREEN_LINES else 0
        self._lines["head"].styles.height = len(head)
        self._lines["head"].show(head)
        self._draw_panes(width, height - len(head) - foot_lines)
        for name in ("summary", "foot"):
            self._lines[name].styles.height = min(1, foot_lines)
        self._draw_foot(width)

    def draw_active(self) -> None:
        """Draw only the active pane and the footer, which is enough when another line is selected."""
        width, height = self.size
        if self.on_overview:
            self._draw_overview(width, height)
            return
        self._draw_pane(self.active, self._rows_context, width)
        self._draw_foot(width)

    def _draw_overview(self, width: int, height: int) -> None:
        snapshot = self.snapshot
        mode = self.mode
        palette, look = self._colours()
        self._heights = {}
        for pane in self.panes.values():
            pane.display = False
        host = self.panes["factories"].listing.selected if self.active == "factories" else None
        scene = Scene(
            state=snapshot.space,
            head=self._headline(width),
            needs=self.needs(),
            palette=palette,
            look=look,
            targets=self.panes["targets"].listing,
            host=host.name if host else None,
            cursor=None if mode.name == "LIVE" else mode.since,
        )
        foot_lines = int(height >= LOW_SCREEN_LINES)
        self._lines["foot"].styles.height = foot_lines
        self._lines["overview"].styles.height = height - foot_lines
        self._lines["overview"].show(self.overview.lines(scene, width, height - foot_lines))
        self._draw_foot(width)
        if self.history.is_due() and not self.frozen:
            self._poll(lambda: self.history.renew(self.live.space))

    def _headline(self, width: int) -> list[Text]:
        update = self.history.timeline.last_update if self.history.timeline else None
        return headline(self.snapshot.space, self.mode, update, self.options.clock(), width)

    def needs(self, *, folded: bool = True) -> list[Need]:
        """Return who needs an admin. A screen that is out of date says so first."""
        state = self.snapshot.space
        here = "simulation" if self.options.simulated else ""
        late = alarms(self.snapshot, self.mode, self.options.clock())
        return [*late, *needs_of(state, domain_of(state), folded=folded, here=here)]

    def _colours(self) -> tuple[Palette, HostLook]:
        state = self.snapshot.space
        timeline = self.history.timeline
        if self._look[0] != (made_from := (state, timeline, self.depth)):
            palette = palette_of(state.targets, timeline, self.depth)
            inks = palette.inks((one.name for one in state.targets), ascii_signs=self.options.ascii_signs)
            self._look = made_from, palette, HostLook.of(state, domain_of(state), inks)
        return self._look[1:]

    def _draw_panes(self, width: int, lines: int) -> None:
        context = self._rows_context = self._row_context()
        before = self._heights
        # Count the items that a filter hides too: otherwise panes would appear and disappear during typing.
        wanted = sum(
            HEADING_LINES + self.panes[name].lines_wanted(context, width, filtered=False) for name in OVERVIEW
        )
        shown = panes_shown(self.size.height - FRAME_LINES, wanted, self.active, enlarged=self.enlarged)
        rows = {name: max(1, len(self.panes[name].listing.shown)) for name in shown}
        extra = {name: self.panes[name].lines_wanted(context, width) - rows[name] for name in shown}
        self._heights = heights(lines, rows, extra)
        for name, pane in self.panes.items():
            pane.display = name in shown
            if pane.display:
                pane.styles.height = self._heights[name]
                self._draw_pane(name, context, width)
        if "machines" in shown and "machines" not in before:
            self.poll_machines()

    def _draw_pane(self, name: str, context: RowContext, width: int) -> None:
        pane = self.panes[name]
        lines = pane.renderer.lines(
            pane.listing,
            context,
            width,
            self._heights[name],
            active=name == self.active,
            status=_pane_status(name, self.snapshot, self._format_age),
            empty=_empty_text(name, self.snapshot),
        )
        pane.show(lines)

    def _draw_foot(self, width: int) -> None:
        kind = self.pane.kind
        item = self.pane.listing.selected
        trouble = _pane_trouble(self.active, self.snapshot)
        past = self.travel.snapshot is not None
        self._lines["summary"].show([_summary_line(kind, item, trouble, width)])
        write = self.options.write
        in_force = keys.order_in_force(item)
        texts = keys.footer(
            kind.name, past=past, write=write, in_force=in_force, on_overview=self.on_overview
        )
        self._lines["foot"].show([_keys_line(texts, width, write=write)])

    def _row_context(self) -> RowContext:
        state = self.snapshot.space
        now = self.options.clock() if self.mode == LIVE else state.time
        late = model.late_by(state.time, now)
        scale = targets.bar_scale(self.panes["targets"].listing.all)
        return RowContext(now=now, late_seconds=late, scale=scale, look=self._colours()[1])

    def _format_age(self, at: float) -> str:
        return f"{model.age(self.options.clock() - at)} old" if self.mode.name == "LIVE" else ""
