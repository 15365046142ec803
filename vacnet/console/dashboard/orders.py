"""The keys that reach into a host, this one or another: logs, hold, restart, drain and stop."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, nullcontext

from vacnet.api.client import ClientError
from vacnet.api.space import FactoryState, MachineState, TargetState
from vacnet.console import model
from vacnet.console.dashboard import keys
from vacnet.console.dashboard.data import Source
from vacnet.console.dashboard.log_popup import LogPopup
from vacnet.console.dashboard.pane import LinePopup, TextPopup
from vacnet.console.dashboard.screen import SpaceScreen

LOG_LINES = 500
FOLLOW_LINES = 20
"""How many earlier lines of each worker are shown."""


class OrderingScreen(SpaceScreen):
    """Asks in a worker, and opens the answer when it arrives."""

    def action_log(self) -> None:
        """Follow the output of the selected target, or show the console log of the selected machine."""
        item = self.pane.listing.selected
        if item is None or self._is_simulated("its machines have no logs"):
            return
        if isinstance(item, TargetState):
            self._follow(item.name)
        elif isinstance(item, MachineState):
            self._show_log(item)

    def _follow(self, target: str) -> None:
        if not self.options.program:
            command = shlex.join(("vacnet", "logs", "--target", target, "--space", "-f"))
            self.open_text(f"output of {target}", _run_hint(command, self.snapshot.here))
            return
        hosts = ("--space",) if self.options.reach else ()
        words = ("logs", f"--target={target}", *hosts, "--follow", f"--tail={FOLLOW_LINES}")
        title = f"output of {target} on {'all hosts' if hosts else self.snapshot.here}"
        self.push_screen(LogPopup(title, (*self.options.program, *words, *self.options.asked)))

    def _show_log(self, machine: MachineState) -> None:
        if not self._can_reach(machine.factory):
            command = shlex.join(("vacnet", "logs", machine.id, "--factory", machine.factory, "-f"))
            self.open_text(f"log of {machine.name}", _run_hint(command))
            return

        def log() -> str:
            with self._source_at(machine.factory, ("logs", machine.id)) as source:
                data = source.log_tail(machine.id, LOG_LINES)
            return data.decode("utf-8", "backslashreplace").strip("\n")

        self.open_answer(f"last lines of {machine.name}'s log", log, at_end=True)

    def action_hold(self) -> None:
        """Hold or release the selected target."""
        item = self.pane.listing.selected
        if isinstance(item, TargetState):
            self._order(keys.hold(item, self.snapshot.here, self.options.who))

    def action_restart(self) -> None:
        """Replace the workers of the selected target."""
        item = self.pane.listing.selected
        if isinstance(item, TargetState):
            self._order(keys.restart(item, self.options.who))

    def action_drain(self) -> None:
        """Drain the selected factory, or end its drain."""
        item = self.pane.listing.selected
        if isinstance(item, FactoryState):
            self._order(keys.drain(item, self.options.who, self.snapshot.space.targets))

    def action_stop(self) -> None:
        item = self.pane.listing.selected
        if isinstance(item, MachineState):
            self._order(keys.stop(item, self.options.who))

    def _order(self, order: keys.AdminOrder) -> None:
        """Ask for a reason and give the order, or show the command to run."""
        if self._is_simulated("you cannot hold, restart, drain or stop anything"):
            return
        if not self._can_reach(order.where):
            self.open_text(
                order.title, _run_hint(order.command(""), "" if order.where else self.snapshot.here)
            )
            return
        if not self.options.write:
            writing = shlex.join(("vacnet", "space", "--write", *self.options.asked))
            hint = f"This screen is read-only. Use `{writing}`, or run"
            command = f"{order.command(self.snapshot.here)} {shlex.join(self.options.asked)}".rstrip()
            self.open_text(order.title, f"{hint}\n\n    {command}")
            return

        def check(reason: str) -> str:
            is_missing = order.needs_reason and not reason
            return "Give a reason so that others know why this was done." if is_missing else ""

        def send(reason: str) -> str:
            arguments = (*order.arguments[1:], *([f"--reason={reason}"] if order.needs_reason else []))
            with self._source_at(order.where, arguments) as source:
                return order.give(source, reason)

        def give(reason: str | None) -> None:
            if reason is not None:
                self.open_answer(order.title, lambda: send(reason))

        prompt = f"{order.consequence}{' Your reason:' if order.needs_reason else ''}"
        self.push_screen(LinePopup(order.title, prompt, check, shows_line=order.needs_reason), give)

    def _is_simulated(self, consequence: str) -> bool:
        """Return whether this is a simulation; if so, show the consequence."""
        if self.options.simulated:
            self.show_message(f"this space is simulated, so {consequence}")
        return self.options.simulated

    def _can_reach(self, factory: str) -> bool:
        """Return whether a factory's logs can be read from this screen, and orders be given to it."""
        is_here = factory in {"", self.snapshot.here}
        return not self.options.observes and (is_here or self.options.reach is not None)

    def _source_at(self, factory: str, arguments: Sequence[str]) -> AbstractContextManager[Source]:
        """Connect to a factory; only a worker's thread may wait for that."""
        if self.options.reach is None or factory in {"", self.snapshot.here}:
            return nullcontext(self.source)
        self.call_from_thread(
            self.notify, model.clean(f"contacting {factory} by ssh"), timeout=2, markup=False
        )
        return self.options.reach(factory, arguments)

    def open_text(self, title: str, text: str) -> None:
        self.push_screen(TextPopup(title, text))

    def open_answer(self, title: str, request: Callable[[], str], *, at_end: bool = False) -> None:
        """Make a request in a thread, then open the answer or the error."""

        def ask() -> None:
            try:
                text = request()
            except ClientError as error:
                text = str(error)
            self.call_from_thread(self.push_screen, TextPopup(title, text or "(nothing)", at_end=at_end))

        self.run_worker(ask, thread=True)


def _run_hint(command: str, host: str = "") -> str:
    return f"This screen cannot do that. In a terminal{f' on {host}' if host else ''}, run\n\n    {command}"
