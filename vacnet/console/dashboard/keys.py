"""The keys of the dashboard, and the orders that some of them give.

`KEYS` is the only list of keys: the screen, the footer, `?` and `docs/operating/dashboard.md` all use it. A
letter means the same in every pane. Orders can be given only with `--write`, and go to other hosts by ssh.
Otherwise the dashboard shows the command to run instead, quoted so that it can be copied.
"""

from __future__ import annotations

import shlex
from collections.abc import Callable, Iterable, Iterator
from typing import cast

import msgspec

from vacnet.api.answers import DrainOrder, DrainState, HoldOrder, StopOrder
from vacnet.api.client import Client
from vacnet.api.space import FactoryState, MachineState, TargetState
from vacnet.console import orders, rollouts
from vacnet.console.dashboard import consequences
from vacnet.console.dashboard.data import Source


class AdminOrder(msgspec.Struct, frozen=True, kw_only=True):
    """An order that the user can give to a factory."""

    title: str
    consequence: str
    arguments: tuple[str, ...]
    """The command without its reason."""
    where: str = ""
    """The factory on whose host the order must be given; empty: any host."""
    needs_reason: bool = True
    give: Callable[[Source, str], str]
    """Gives the order with a reason, and returns the result as text."""

    def command(self, here: str) -> str:
        """Return the command that gives the same order, on the host of the factory `here`."""
        there = ("--factory", self.where) if self.where not in {"", here} else ()
        reasons = ("--reason", "REASON") if self.needs_reason else ()
        return shlex.join((*self.arguments, *there, *reasons))


def order_in_force(item: object) -> str:
    """Return the order that is in force for an item, so that its key would undo it; empty: none."""
    if isinstance(item, TargetState):
        return "hold" if item.is_held_in_space or item.held_here else ""
    return "drain" if isinstance(item, FactoryState) and item.is_draining else ""


def hold(target: TargetState, here: str, who: str) -> AdminOrder:
    """Return the order that holds a target on the factory `here` or, if it is already held, releases it."""
    in_space = target.is_held_in_space
    is_held = order_in_force(target) == "hold"
    where = "across the space" if in_space else f"on {here}"
    verb = "release" if is_held else "hold"
    option = ("--space",) if in_space else ()

    def give(source: Source, reason: str) -> str:
        order = HoldOrder(held=not is_held, space=in_space, reason=reason, who=who)
        return orders.held(source.hold(target.name, order))

    return AdminOrder(
        title=f"{'Release' if is_held else 'Hold'} {target.name} {where}",
        consequence=(
            f"This target can start machines again{', except on hosts where it is still held' * in_space}."
            if is_held
            else consequences.of_hold(target, here)
        ),
        arguments=("vacnet", "target", verb, target.name, *option),
        give=give,
    )


def restart(target: TargetState, who: str) -> AdminOrder:
    """Return the order that replaces a target's workers on all hosts."""

    def give(source: Source, _reason: str) -> str:
        client = cast("Client", source)  # other sources get no orders
        return rollouts.restarted(client.restart(target.name, who))

    return AdminOrder(
        title=f"Restart {target.name} on all hosts",
        consequence=consequences.of_restart(target),
        arguments=("vacnet", "target", "restart", target.name),
        needs_reason=False,
        give=give,
    )


def drain(factory: FactoryState, who: str, targets: Iterable[TargetState]) -> AdminOrder:
    """Return the order that drains a factory or, if it is draining, ends the drain."""
    if order_in_force(factory) == "drain":
        return AdminOrder(
            title=f"End the drain of {factory.name}",
            consequence="Machines will start again, unless settings or a downtime keep the factory draining.",
            arguments=("vacnet", "undrain"),
            where=factory.name,
            needs_reason=False,
            give=lambda source, _reason: _undrained(source.undrain(who)),
        )
    return AdminOrder(
        title=f"Drain {factory.name}",
        consequence=consequences.of_drain(factory, targets),
        arguments=("vacnet", "drain"),
        where=factory.name,
        give=lambda source, reason: orders.drained(source.drain(DrainOrder(reason=reason, who=who))),
    )


def _undrained(state: DrainState) -> str:
    return str(orders.why_still_draining(state)) if state.in_settings else orders.undrained(state)


def stop(machine: MachineState, who: str) -> AdminOrder:

    def give(source: Source, reason: str) -> str:
        stopped = source.stop(machine.id, StopOrder(reason=reason, who=who))
        return f"{stopped.name} is being stopped; it has {stopped.grace_seconds:.0f} s to finish"

    return AdminOrder(
        title=f"Stop {machine.name}",
        consequence=consequences.of_stop(machine),
        arguments=("vacnet", "stop", machine.id),
        where=machine.factory,
        give=give,
    )


class KeyBinding(msgspec.Struct, frozen=True):
    """One key and what it does."""

    keys: str
    """The names of the keys in textual, separated by commas."""
    label: str
    """The keys as they are shown to people."""
    action: str
    """The method of the screen, without `action_`."""
    description: str
    brief: str = ""
    """The text in the footer; empty: the key is not in the footer."""
    undoing: str = ""
    """The text in the footer if the key would undo an order."""
    pane: str = ""
    """The only pane in which the key works; empty: all."""
    past: bool | None = None
    """True: only while travelling in time; False: only in the present; None: always."""
    orders: bool = False
    """Whether the key gives an order, which needs `--write`."""

    @property
    def name(self) -> str:
        """Return the action without its arguments."""
        return self.action.partition("(")[0]


KEYS = (
    KeyBinding("0", "0", "overview", "go to the first screen"),
    KeyBinding("1", "1", "pane('targets')", "go to the targets"),
    KeyBinding("2", "2", "pane('factories')", "go to the hosts"),
    KeyBinding("3", "3", "all_machines", "go to the machines of all hosts"),
    KeyBinding("4", "4", "pane('events')", "go to decisions and events", "1-4 lists"),
    KeyBinding("tab", "Tab", "next_pane(1)", "next pane; on the first screen, targets or hosts"),
    KeyBinding("shift+tab", "Shift-Tab", "next_pane(-1)", "previous pane"),
    KeyBinding("down,j", "Down j", "move(1)", "next line"),
    KeyBinding("up,k", "Up k", "move(-1)", "previous line"),
    KeyBinding("left", "Left", "sideways(-1)", "previous host in the map; in the past, earlier"),
    KeyBinding("right", "Right", "sideways(1)", "next host in the map; in the past, later"),
    KeyBinding("pagedown", "PgDn", "page(1)", "page down"),
    KeyBinding("pageup", "PgUp", "page(-1)", "page up"),
    KeyBinding("home", "Home", "move(-1000000)", "first line"),
    KeyBinding("end", "End", "move(1000000)", "last line"),
    KeyBinding("enter", "Enter", "into", "show the machines, log or full event for the selected line",
        "Enter open"),
    KeyBinding("escape", "Esc", "out", "back, or clear the filter", "Esc back"),
    KeyBinding("slash", "/", "filter", "filter lines by word; !word hides lines with that word", "/ filter"),
    KeyBinding("s", "s", "sort", "sort by the next column", "s sort"),
    KeyBinding("S", "S", "reverse", "reverse the order"),
    KeyBinding("plus", "+", "enlarge", "enlarge this pane, or show all panes again"),
    KeyBinding("w", "w", "why", "show why a target's machines do or do not start", "w why"),
    KeyBinding("W", "W", "why(True)", "show why, with every number"),
    KeyBinding("l", "l", "log", "show the machine's console log", "l log", pane="machines"),
    KeyBinding("l", "l", "log", "follow the output of the target's workers", "l logs", pane="targets",
        past=False),
    KeyBinding("e", "e", "ended", "show or hide ended machines", "e ended", pane="machines"),
    KeyBinding("exclamation_mark", "!", "warnings", "show all that needs attention, in full", "! problems"),
    KeyBinding("y", "y", "raw", "show everything about the selected line as JSON"),
    KeyBinding("c", "c", "copy", "copy the name of the selected line", "c copy"),
    KeyBinding("z", "z", "freeze", "freeze or unfreeze the screen", "z freeze"),
    KeyBinding("v", "v", "plot", "switch the plot: processors, CPU use, jobs done, failed, waiting",
        "v plot"),
    KeyBinding("left_square_bracket", "[", "step(-1)", "plot a longer period, up to 90 days", past=False),
    KeyBinding("right_square_bracket", "]", "step(1)", "plot a shorter period, down to 5 min", past=False),
    KeyBinding("t", "t", "travel", "go back in time", "t time", past=False),
    KeyBinding("t", "t", "travel", "return to the present", "t now", past=True),
    KeyBinding("left_square_bracket", "[", "step(-1)", "previous snapshot", "[ ] step", past=True),
    KeyBinding("right_square_bracket", "]", "step(1)", "next snapshot", past=True),
    KeyBinding("left_curly_bracket", "{", "jump(-600)", "ten minutes back", "{ } 10 min", past=True),
    KeyBinding("right_curly_bracket", "}", "jump(600)", "ten minutes forward", past=True),
    KeyBinding("p", "p", "play", "play or pause the snapshots", "p play", past=True),
    KeyBinding("g", "g", "go", "go to a time: 03:10, 2026-11-24T03:10, or 2h for two hours ago", "g go to",
        past=True),
    KeyBinding("h", "h", "hold", "hold the target on this host, or release it", "h hold", pane="targets",
        past=False, orders=True, undoing="h release"),
    KeyBinding("r", "r", "restart", "restart the target on all hosts", "r restart", pane="targets",
        past=False, orders=True),
    KeyBinding("d", "d", "drain", "drain or undrain the host", "d drain", pane="factories", past=False,
        orders=True, undoing="d undrain"),
    KeyBinding("x", "x", "stop", "stop the machine", "x stop", pane="machines", past=False, orders=True),
    KeyBinding("question_mark", "?", "keys", "show what each key does", "? keys"),
    KeyBinding("q", "q", "leave", "quit", "q quit"),
)  # fmt: skip
LIST_ORDER = ("?", "q", "special", "w", "Enter", "Esc", "t", "4", "/")
FIRST_SCREEN_ORDER = ("?", "q", "!", "w", "v", "4", "special", "t", "Enter", "/")
"""The keys in the footer, the most useful first; `special` are those of one pane, or of the past."""
ACTIONS = frozenset(key.name for key in KEYS)


def active(pane: str, *, past: bool) -> Iterator[KeyBinding]:
    """Yield the keys that do something in a pane, in the past or in the present."""
    for key in KEYS:
        if key.pane in {"", pane} and key.past in {None, past}:
            yield key


def footer(
    pane: str, *, past: bool, write: bool, in_force: str = "", on_overview: bool = False
) -> Iterator[str]:
    """Yield the texts of the footer, the most important first, because the footer is cut at its end.

    `in_force` is the order that is in force for the selected item, which its key would undo.
    """
    here = [key for key in active(pane, past=past) if key.brief and (write or not key.orders)]
    for key in sorted(here, key=lambda key: _rank(key, FIRST_SCREEN_ORDER if on_overview else LIST_ORDER)):
        if key.name not in ({"out", "sort", "copy"} if on_overview else {"plot"}):
            yield key.undoing if key.name == in_force else key.brief


def help_lines(pane: str, *, past: bool) -> Iterator[str]:
    """Yield a line for each key that does something; keys special to this pane or to the past go first."""
    for key in sorted(active(pane, past=past), key=lambda key: not _is_special(key)):
        yield f"{key.label:<12}{key.description}{' (with --write)' if key.orders else ''}"


def _is_special(key: KeyBinding) -> bool:
    return bool(key.pane) or key.past is True


def _rank(key: KeyBinding, order: tuple[str, ...]) -> int:
    name = key.label if key.label in order or not _is_special(key) else "special"
    return order.index(name) if name in order else len(order)
