"""The dashboard as an application: what each key does.

A key acts at once on the data that the dashboard has. If more is needed, a worker asks for it, and the answer
opens when it arrives. Each `action_` method belongs to a key in `keys.KEYS`.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import ClassVar

import msgspec
from textual import events
from textual.binding import Binding, BindingType
from textual.widgets import Input

from vacnet.api.history import EventState
from vacnet.api.space import FactoryState, MachineState, TargetState
from vacnet.console import factories, jobs, model, targets, why, why_answer
from vacnet.console.dashboard import keys, rows
from vacnet.console.dashboard.data import MachinesAnswer, Scope, SpaceSource
from vacnet.console.dashboard.orders import OrderingScreen
from vacnet.console.dashboard.pane import OVERVIEW, LinePopup, Pane
from vacnet.console.needs import OF_TARGETS, SIGNS
from vacnet.console.why_space import survey_of

ENDED_SHOWN = 50
PRIORITY_KEYS = ("tab", "shift+tab", "slash")
"""Textual would use Tab to move between its widgets, and pass on the keys after `/` before the line opens."""


class Dashboard(OrderingScreen):
    """The whole site in one terminal."""

    BINDINGS: ClassVar[list[BindingType]] = [
        *(
            Binding(key.keys, key.action, key.description, show=False, priority=key.keys in PRIORITY_KEYS)
            for key in keys.KEYS
        ),
        Binding("ctrl+c", "leave", "end", show=False, priority=True),
    ]
    _came_from = "factories"
    _came_from_overview = False

    def check_action(self, action: str, parameters: tuple[object, ...]) -> bool | None:
        """Return whether a key does anything in this pane at the moment."""
        if action not in keys.ACTIONS:
            return super().check_action(action, parameters)
        if len(self.screen_stack) > 1:
            return action == "leave"
        if action == "filter" and any(line.has_class("open") for line in self.query("#filter")):
            return False  # a `/` in the filter
        return any(key.name == action for key in keys.active(self.active, past=self._is_past()))

    def action_leave(self) -> None:
        self.exit()

    def _is_past(self) -> bool:
        return self.travel.snapshot is not None

    # --- moving -------------------------------------------------------------------------------------------

    def action_pane(self, name: str) -> None:
        if name != self.active:
            self._close_filter()
        if self.on_overview:
            self._came_from = self.active
            self._came_from_overview = True
        elif name in OVERVIEW:
            self._came_from_overview = False
        self.active = name
        self.show_panes()
        self.poll_machines()
        self.draw()

    def action_all_machines(self) -> None:
        if self.snapshot is self.live and self.live.machines.scope != Scope():
            self.live.machines = MachinesAnswer(scope=Scope())
        self.action_pane("machines")
        self.update_panes()

    def action_overview(self) -> None:
        """Go to the first screen, which has neither filters nor an enlarged pane."""
        self._close_filter()
        for name in OVERVIEW:
            self.panes[name].listing.set_filter("")
        self.on_overview = True
        self.enlarged = False
        self.active = self.active if self.active in OVERVIEW else self._came_from
        self.update_panes()

    def action_next_pane(self, by: int) -> None:
        """Go to the next pane, or to the previous one."""
        names = list(self.panes)
        if self.on_overview:
            self.active = OVERVIEW[1 - OVERVIEW.index(self.active)]
            self.update_panes()
        else:
            self.action_pane(names[(names.index(self.active) + by) % len(names)])

    def action_move(self, by: int) -> None:
        if self.on_overview and self.active == "factories":
            self._move_in_map(by * self.overview.grid.columns * self.overview.grid.hosts_per_tile)
        else:
            self.pane.listing.move(by)
        self.draw_active()

    def action_sideways(self, by: int) -> None:
        """Move the cursor of the plot by one column or, in the present, that of the map by one host."""
        if self._is_past():
            self.action_jump(by * self.history.seconds // max(1, self.history.points))
        elif self.on_overview and self.active == "factories":
            self._move_in_map(by)
            self.draw()

    def _move_in_map(self, by: int) -> None:
        hosts = self.overview.hosts
        host = self.pane.listing.selected
        if host is not None and (index := self.overview.index_of(host.name)) is not None:
            self._select_host(hosts[max(0, min(len(hosts) - 1, index + by))])

    def _select_host(self, host: FactoryState) -> None:
        self.active = "factories"
        listing = self.pane.listing
        listing.put(self.snapshot.space.factories)
        listing.select([one.name for one in listing.shown].index(host.name))

    def on_click(self, event: events.Click) -> None:
        """Select the target or host of the first screen that was clicked; a second click opens it."""
        if event.widget is None or event.widget.id != "overview":
            return
        if host := self.overview.host_at(event.x, event.y):
            self._select_host(host)
        elif (row := self.overview.target_at(event.y)) is not None:
            self.active = "targets"
            self.pane.listing.select(self.pane.listing.top + row)
        else:
            return
        self.draw()
        if event.chain > 1:
            self.action_into()

    def action_page(self, by: int) -> None:
        self.action_move(by * max(1, self.pane.size.height - 3))

    def action_into(self) -> None:
        """Open the selected item."""
        item = self.pane.listing.selected
        if isinstance(item, TargetState):
            self._show_machines(Scope(target=item.name))
        elif isinstance(item, FactoryState):
            self._show_machines(Scope(factory=item.name))
        elif isinstance(item, MachineState):
            self.action_log()
        elif isinstance(item, EventState):
            self.open_text(item.name, rows.event_text(item, self._popup_width()))

    def _show_machines(self, scope: Scope) -> None:
        shown = self.snapshot.machines.scope
        if shown != scope and self.snapshot is self.live:
            self.live.machines = MachinesAnswer(scope=scope)
        elif shown != scope:
            leave = "press t to return to the present" if self._is_past() else "press z to unfreeze"
            self.show_message(f"this snapshot shows only the machines of {shown}; for others, {leave}")
        self._came_from = self.active
        self._came_from_overview = False
        self.action_pane("machines")
        self.update_panes()

    def action_out(self) -> None:
        """Clear the filter or, if there is none, go back."""
        if self.pane.listing.filter:
            self.pane.listing.set_filter("")
        elif self.enlarged:
            self.enlarged = False
        elif self.active in OVERVIEW or self._came_from_overview:
            self.action_overview()
        else:
            self.active = self._came_from
        self.draw()

    def action_enlarge(self) -> None:
        """Give the pane the whole screen, or show the other panes again."""
        self.enlarged = not self.enlarged
        self.show_panes()
        self.draw()

    def action_sort(self) -> None:
        self.show_panes()
        self.pane.listing.sort()
        self.draw()

    def action_reverse(self) -> None:
        self.show_panes()
        self.pane.listing.reverse()
        self.draw()

    def action_ended(self) -> None:
        """Show or hide the machines that ended last."""
        self.poller.ended = 0 if self.poller.ended else ENDED_SHOWN
        self.poll_machines()

    def on_pane_clicked(self, message: Pane.Clicked) -> None:
        """Select the line that was clicked; a second click opens it."""
        if message.index is not None:
            message.pane.listing.select(message.index)
        self.action_pane(message.pane.kind.name)
        if message.double and message.index is not None:
            self.action_into()

    def on_pane_scrolled(self, message: Pane.Scrolled) -> None:
        """Scroll the pane under the mouse."""
        message.pane.listing.move(message.lines)
        self.draw()

    # --- the filter ---------------------------------------------------------------------------------------

    def action_filter(self) -> None:
        """Open the line in which a filter is typed."""
        self.show_panes()
        line = self.query_one("#filter", Input)
        line.value = self.pane.listing.filter
        line.add_class("open")
        self.set_focus(line)

    def on_input_changed(self, event: Input.Changed) -> None:
        """Apply the filter while it is being typed."""
        if event.input.id == "filter" and event.input.has_class("open"):
            self.pane.listing.set_filter(event.value.strip())
            self.draw()

    def on_input_submitted(self, event: Input.Submitted) -> None:
        """Close the line, and keep the filter."""
        if event.input.id == "filter":
            self._close_filter()

    def on_key(self, event: events.Key) -> None:
        """Clear the filter if Esc is pressed while it is being typed."""
        typing = any(line.has_focus for line in self.query("#filter"))
        if typing and event.key == "escape":
            self.pane.listing.set_filter("")
            self._close_filter()
            event.stop()

    def _close_filter(self) -> None:
        line = self.query_one("#filter", Input)
        if line.has_class("open"):
            line.remove_class("open")
            self.set_focus(None)
            self.draw()

    # --- reading more -------------------------------------------------------------------------------------

    def action_why(self, full: bool = False) -> None:  # noqa: FBT001, FBT002 (textual passes it by position)
        """Show why machines of the selected target are or are not starting."""
        target = self._selected_target()
        width = self._popup_width()
        if target is None:
            self.show_message("select a target or machine before pressing w")
        elif self._is_past():
            at = int(self.travel.made)
            self.open_answer(f"why {target}", lambda: why.past(self.source.decision(at), target, width))
        else:
            host = self._selected_host()
            self.open_answer(f"why {target}", lambda: self._why_text(target, host, width, full=full))

    def _why_text(self, target: str, host: str, width: int, *, full: bool) -> str:
        source = self.source
        state = self.snapshot.space
        asks = source.why_of if isinstance(source, SpaceSource) else None
        found = (asks(host, target) if host and asks else source.why(target)).why
        if full:
            return why.proof(found, width)
        last = why_answer.last_bad_machine(state, target, self.source.machines_of)
        survey = survey_of(found, asks) if asks and not host else None
        return why_answer.answer(found, width, state, last=last, survey=survey)

    def _popup_width(self) -> int:
        return max(40, self.size.width - 4)

    def _selected_host(self) -> str:
        item = self.pane.listing.selected
        return item.name if isinstance(item, FactoryState) else ""

    def _selected_target(self) -> str | None:
        item = self.pane.listing.selected
        if isinstance(item, TargetState):
            return item.name
        if isinstance(item, MachineState):
            return item.target
        if isinstance(item, EventState):
            return str(item.fields.get("target") or "") or None
        for trouble in self.snapshot.space.troubles or ():
            if (
                trouble.target
                and trouble.name not in OF_TARGETS
                and self._selected_host() in trouble.factories
            ):
                return trouble.target
        selected = self.panes["targets"].listing.selected
        return selected.name if selected is not None else None

    def action_raw(self) -> None:
        """Show everything about the selected item as JSON, as on the control socket."""
        item = self.pane.listing.selected
        if isinstance(item, TargetState):  # the pane has a copy with other figures
            item = next(one for one in self.snapshot.space.targets if one.name == item.name)
        if item is not None:
            text = msgspec.json.format(msgspec.json.encode(item), indent=2).decode()
            self.open_text(self.pane.kind.name_of(item), text)

    def action_warnings(self) -> None:
        """Show all needs in full, because the screen has room for only a few."""
        needs = self.needs(folded=False)
        text = "\n\n".join(model.clean(f"{SIGNS[one.urgency].text} {one.who}: {one.text}") for one in needs)
        text = model.ascii_only(text) if self.options.ascii_signs else text
        self.open_text("What needs attention", text or "Nothing needs attention.")

    def action_copy(self) -> None:
        """Copy the name of the selected item."""
        item = self.pane.listing.selected
        if item is not None:
            name = self.pane.kind.name_of(item)
            self.copy_to_clipboard(name)
            self.show_message(f"copied {name}")

    def action_keys(self) -> None:
        """Show what each key does in this pane, and what the signs mean."""
        text = "\n".join((*keys.help_lines(self.active, past=self._is_past()), "", *_legend()))
        text = model.ascii_only(text) if self.options.ascii_signs else text
        self.open_text("Keys in this pane", text)

    # --- time ---------------------------------------------------------------------------------------------

    def action_freeze(self) -> None:
        if self._is_past():
            self.show_message("snapshots cannot be frozen; press t to return to the present")
            return
        self.frozen = None if self.frozen else self.live.frozen()
        self.update_panes()

    def action_travel(self) -> None:
        """Go back in time, or return to the present."""
        if self._is_past():
            self.workers.cancel_group(self, "travel")
            self.travel.leave()
            self.update_panes()
            return
        at = self.snapshot.space.time
        self.run_travel(lambda: self.travel.go(at))

    def action_step(self, by: int) -> None:
        """Show the next or the previous snapshot or, in the present, plot a shorter or longer time."""
        if self._is_past():
            self.run_travel(lambda: self.travel.step(by))
        elif self.on_overview:
            self.history.zoom(-by)
            self.draw()

    def action_plot(self) -> None:
        """Plot the next measure, or go to the first screen, which has the plot."""
        if self.on_overview:
            self.history.next_measure()
        self.action_overview()

    def action_jump(self, seconds: int) -> None:
        """Show the snapshot that is a number of seconds later or earlier."""
        self.run_travel(lambda: self.travel.jump(seconds))

    def action_play(self) -> None:
        """Play or pause the snapshots."""
        self.travel.playing = not self.travel.playing
        self.draw()

    def action_go(self) -> None:
        """Ask for a time and go there."""
        read = self.options.past_moment

        def check(text: str) -> str:
            try:
                read(text)
            except ValueError as error:
                return str(error)
            return ""

        def go(text: str | None) -> None:
            if text:
                at = read(text)
                self.run_travel(lambda: self.travel.go(at))

        self.push_screen(
            LinePopup("Go to a time", "E.g. 03:10, 2026-11-24T03:10, or 2h for two hours ago", check), go
        )


def _legend() -> Iterator[str]:
    """Yield the meaning of each symbol in the panes."""
    yield f"{'problems':<12}{model.ERROR} broken   ! warning   ? unknown   {model.DRAINING} intended"
    yield f"{'targets':<12}{'   '.join(cell.text for cell in targets.target_legend())}"
    yield from (f"{'':<12}{line}" for line in jobs.LEGEND)
    yield f"{'hosts':<12}{model.NEUTRAL} idle   {model.HATCHED} drained or blocked   {model.CROSSED} silent"
    yield f"{'':<12}after a number: {factories.HIGH} high load   ? last known value, out of date"
