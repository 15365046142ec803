"""The keys of the dashboard, and the orders that some of them give.

`KEYS` is the only list of keys: the screen, the footer, `?` and `docs/dashboard.md` all use it. A letter
means the same in every pane. Orders can be given only to the factory that answers, and only with `--write`.
Otherwise the dashboard shows the command to run instead, quoted so that it can be copied.
"""

from __future__ import annotations

import shlex
from collections.abc import Callable, Iterator

import msgspec

from vacnet.console import orders
from vacnet.console.dashboard.data import Source
from vacnet.factory.api.types import DrainOrder, DrainState, HoldOrder, StopOrder
from vacnet.view.types import FactoryState, MachineState, TargetState


class Order(msgspec.Struct, frozen=True, kw_only=True):
    """An order that the user can give to a factory."""

    title: str
    consequence: str
    words: tuple[str, ...]
    """The command without its reason."""
    where: str = ""
    """The factory on whose host the order must be given; empty: any host."""
    needs_reason: bool = True
    give: Callable[[Source, str], str]
    """Gives the order with a reason, and returns the result as text."""

    def command(self, reason: str = "REASON") -> str:
        """Return the command that gives the same order."""
        reasons = ("--reason", reason) if self.needs_reason else ()
        return shlex.join((*self.words, *reasons))


def undoes(item: object) -> str:
    """Return the order that is in force for an item, so that its key would undo it; empty: none."""
    if isinstance(item, TargetState):
        return "hold" if item.state == "held" or item.held_here else ""
    return "drain" if isinstance(item, FactoryState) and "draining" in item.flags else ""


def hold(target: TargetState, here: str, who: str) -> Order:
    """Return the order that holds a target on the factory `here` or, if it is already held, releases it."""
    in_space = target.state == "held"
    is_held = undoes(target) == "hold"
    where = "across the space" if in_space else f"on {here}"
    verb, option = "release" if is_held else "hold", ("--space",) if in_space else ()

    def give(source: Source, reason: str) -> str:
        order = HoldOrder(held=not is_held, space=in_space, reason=reason, who=who)
        return orders.held(source.hold(target.name, order))

    return Order(
        title=f"{'Release' if is_held else 'Hold'} {target.name} {where}",
        consequence=(
            f"This target can start machines again{', except on hosts where it is still held' * in_space}."
            if is_held
            else f"This target will not start new machines on {here}; running machines continue."
        ),
        words=("vacnet", "target", verb, target.name, *option),
        give=give,
    )


def drain(factory: FactoryState, who: str) -> Order:
    """Return the order that drains a factory or, if it is draining, ends the drain."""
    if undoes(factory) == "drain":
        return Order(
            title=f"End the drain of {factory.name}",
            consequence="Machines will start again, unless settings or a downtime keep the factory draining.",
            words=("vacnet", "undrain"),
            where=factory.name,
            needs_reason=False,
            give=lambda source, _reason: _undrained(source.undrain(who)),
        )
    return Order(
        title=f"Drain {factory.name}",
        consequence="No more machines will start; running machines will finish.",
        words=("vacnet", "drain"),
        where=factory.name,
        give=lambda source, reason: orders.drained(source.drain(DrainOrder(reason=reason, who=who))),
    )


def _undrained(state: DrainState) -> str:
    return orders.still_drained(state) if state.in_settings else orders.undrained(state)


def stop(machine: MachineState, who: str) -> Order:
    """Return the order that stops a machine."""

    def give(source: Source, reason: str) -> str:
        stopped = source.stop(machine.id, StopOrder(reason=reason, who=who))
        return f"{stopped.name} is being stopped; it has {stopped.grace_seconds:.0f} s to finish"

    return Order(
        title=f"Stop {machine.name}",
        consequence=(
            "The machine will be asked to stop, then killed if still running after its grace period. "
            "This does not count as a failure."
        ),
        words=("vacnet", "stop", machine.id),
        where=machine.factory,
        give=give,
    )


TARGETS, FACTORIES, MACHINES = "targets", "factories", "machines"


class Key(msgspec.Struct, frozen=True, kw_only=True):
    """One key and what it does."""

    keys: str
    """The names of the keys in textual, separated by commas."""
    shown: str
    """The keys as they are shown to people."""
    action: str
    """The method of the screen, without `action_`."""
    words: str
    brief: str = ""
    """The text in the footer; empty: the key is not in the footer."""
    undoing: str = ""
    """The text in the footer if the key would undo an order."""
    panes: tuple[str, ...] = ()
    """The panes in which the key works; empty: all."""
    past: bool | None = None
    """True: only while travelling in time; False: only in the present; None: always."""
    orders: bool = False
    """Whether the key gives an order, which needs `--write`."""

    @property
    def name(self) -> str:
        """Return the action without its arguments."""
        return self.action.partition("(")[0]


KEYS: tuple[Key, ...] = (
    Key(keys="1", shown="1", action="pane('targets')", words="go to the targets"),
    Key(keys="2", shown="2", action="pane('factories')", words="go to the factories"),
    Key(keys="3", shown="3", action="pane('machines')", words="go to the machines"),
    Key(keys="4", shown="4", action="pane('events')", words="go to decisions and events", brief="1-4 pane"),
    Key(keys="tab", shown="Tab", action="next_pane(1)", words="next pane"),
    Key(keys="shift+tab", shown="Shift-Tab", action="next_pane(-1)", words="previous pane"),
    Key(keys="down,j", shown="Down j", action="move(1)", words="next line"),
    Key(keys="up,k", shown="Up k", action="move(-1)", words="previous line"),
    Key(keys="pagedown", shown="PgDn", action="page(1)", words="page down"),
    Key(keys="pageup", shown="PgUp", action="page(-1)", words="page up"),
    Key(keys="home", shown="Home", action="move(-1000000)", words="first line"),
    Key(keys="end", shown="End", action="move(1000000)", words="last line"),
    Key(
        keys="enter",
        shown="Enter",
        action="into",
        words="show the machines, log or full event for the selected line",
        brief="Enter in",
    ),
    Key(keys="escape", shown="Esc", action="out", words="back, or clear the filter", brief="Esc out"),
    Key(keys="slash", shown="/", action="filter", brief="/ filter",
        words="filter lines by word; !word hides lines with that word"),
    Key(keys="s", shown="s", action="sort", words="sort by the next column", brief="s sort"),
    Key(keys="S", shown="S", action="reverse", words="reverse the order"),
    Key(keys="plus", shown="+", action="enlarge", words="enlarge this pane, or show all panes again"),
    Key(keys="w", shown="w", action="why", brief="w why",
        words="show why a target's machines do or do not start"),
    Key(keys="l", shown="l", action="log", words="show the machine's console log", brief="l log",
        panes=(MACHINES,)),
    Key(keys="e", shown="e", action="ended", words="show or hide ended machines", brief="e ended",
        panes=(MACHINES,)),
    Key(keys="exclamation_mark", shown="!", action="warnings", words="show all warnings in full"),
    Key(keys="y", shown="y", action="raw", words="show everything about the selected line as JSON"),
    Key(keys="c", shown="c", action="copy", words="copy the name of the selected line", brief="c copy"),
    Key(keys="z", shown="z", action="freeze", words="freeze or unfreeze the screen", brief="z freeze"),
    Key(keys="t", shown="t", action="travel", words="go back in time", brief="t time",
        past=False),
    Key(keys="t", shown="t", action="travel", words="return to the present", brief="t now", past=True),
    Key(keys="left_square_bracket", shown="[", action="step(-1)", words="previous snapshot", brief="[ ] step",
        past=True),
    Key(keys="right_square_bracket", shown="]", action="step(1)", words="next snapshot", past=True),
    Key(keys="left_curly_bracket", shown="{", action="jump(-600)", words="ten minutes back",
        brief="{ } 10 min", past=True),
    Key(keys="right_curly_bracket", shown="}", action="jump(600)", words="ten minutes forward", past=True),
    Key(keys="p", shown="p", action="play", words="play or pause the snapshots", brief="p play", past=True),
    Key(keys="g", shown="g", action="go", brief="g go to", past=True,
        words="go to a time: 03:10, 2026-11-24T03:10, or 2h for two hours ago"),
    Key(keys="h", shown="h", action="hold", words="hold (no new machines) or release the target",
        panes=(TARGETS,), past=False, orders=True, brief="h hold", undoing="h release"),
    Key(keys="d", shown="d", action="drain", words="drain or undrain the factory", panes=(FACTORIES,),
        past=False, orders=True, brief="d drain", undoing="d undrain"),
    Key(keys="x", shown="x", action="stop", words="stop the machine", panes=(MACHINES,), past=False,
        orders=True, brief="x stop"),
    Key(keys="question_mark", shown="?", action="keys", words="show what each key does", brief="? keys"),
    Key(keys="q", shown="q", action="leave", words="quit", brief="q quit"),
)  # fmt: skip
ACTIONS = frozenset(key.name for key in KEYS)


def active(pane: str, *, past: bool) -> Iterator[Key]:
    """Yield the keys that do something in a pane, in the past or in the present."""
    for key in KEYS:
        if (not key.panes or pane in key.panes) and key.past in {None, past}:
            yield key


def footer(pane: str, *, past: bool, write: bool, undoes: str = "") -> Iterator[str]:
    """Yield the texts of the footer, the most important first, because the footer is cut at its end.

    `undoes` is the order that is in force for the chosen item, which its key would undo.
    """
    here = [key for key in active(pane, past=past) if key.brief and (write or not key.orders)]
    for key in sorted(here, key=_rank):
        yield key.undoing if undoes and key.name == undoes else key.brief


def help_lines(pane: str, *, past: bool) -> Iterator[str]:
    """Yield a line for each key that does something; keys special to this pane or to the past go first."""
    for key in sorted(active(pane, past=past), key=lambda key: not _is_special(key)):
        yield f"{key.shown:<12}{key.words}{' (with --write)' if key.orders else ''}"


def _is_special(key: Key) -> bool:
    return bool(key.panes) or key.past is True


def _rank(key: Key) -> int:
    """Sort `?` and `q` first, then the keys that are special to this pane, then the most useful ones."""
    order = ("?", "q", "special", "w", "/", "Enter", "t")
    name = key.shown if key.shown in order or not _is_special(key) else "special"
    return order.index(name) if name in order else len(order)
