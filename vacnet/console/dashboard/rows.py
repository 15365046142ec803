"""What each of the four panes lists: its columns, its sort orders, and how an item becomes a row.

Rows have the same cells as the tables that commands print, so that a word means the same in both. A row is
made only when it is visible: of a thousand factories, about forty are.
"""

from __future__ import annotations

import textwrap
from collections.abc import Callable
from typing import Any

import msgspec

from vacnet.console import factories, machines, model, targets
from vacnet.console.dashboard.filter import Listing, SortOrder
from vacnet.console.model import Cell, Column, Row, Span, Tone, cell
from vacnet.factory.api.types import DecisionState
from vacnet.view.types import EventState, FactoryState, MachineState, TargetState


class RowContext(msgspec.Struct, frozen=True, kw_only=True):
    """What a row depends on, in addition to its item."""

    now: float
    """Unix seconds."""
    late_seconds: float = 0.0
    """How old the answer is."""
    scale: float = 1.0
    """The share that fills the bar of a target."""


class PaneKind(msgspec.Struct, frozen=True, kw_only=True):
    """What one pane lists."""

    name: str
    title: str
    columns: tuple[Column, ...]
    row_of: Callable[[Any, RowContext], Row]
    words_of: Callable[[Any], str]
    """Returns the whole item in one line, because a narrow pane leaves out a lot."""
    name_of: Callable[[Any], str]
    """Returns the name that `c` copies, and that commands accept."""
    empty: str
    listing: Callable[[], Listing[Any]]


def _rising(name: str, key: Callable[[Any], Any]) -> SortOrder[Any]:
    """Return an order with the smallest value first; equal items are sorted by name."""
    return SortOrder(name, lambda item: (key(item), item.name))


def _falling(name: str, key: Callable[[Any], float]) -> SortOrder[Any]:
    """Return an order with the largest value first; equal items are sorted by name."""
    return _rising(name, lambda item: -key(item))


_BY_NAME: SortOrder[Any] = SortOrder("name", lambda item: item.name)


def _target_words(target: TargetState) -> str:
    state = targets.target_state(target).text
    here = f"; here: {target.here}" if target.here and target.here not in state else ""
    return f"{target.name}: {state}{here}"


def _last_ago(target: TargetState) -> float:
    return float("inf") if target.last_ago_seconds is None else target.last_ago_seconds


TARGETS = PaneKind(
    name="targets",
    title="Targets",
    columns=(
        Column(key="name"),
        Column(key="share", title="share", right=True),
        Column(key="got", title="got", right=True),
        Column(key="bar", width=8, width_max=16),
        Column(key="running", title="run", right=True),
        Column(key="starting", title="start", right=True, drop=3),
        Column(key="outcomes", title="outcomes, newest right", short="outcomes", keep_end=True, width=24),
        Column(key="state", title="state", below=True, width=14),
    ),
    row_of=lambda target, context: targets.target_row(target, context.scale, context.late_seconds),
    words_of=_target_words,
    name_of=lambda target: target.name,
    empty=targets.NO_TARGETS,
    listing=lambda: Listing(
        orders=(
            _falling("share", lambda target: target.share),
            _BY_NAME,
            _falling("got", lambda target: target.got),
            _falling("running", lambda target: target.machines_running),
            _rising("last outcome", _last_ago),
            _rising("state", lambda target: target.state),
        ),
        id_of=lambda target: target.name,
        text_of=lambda target: f"{target.name} {target.state} {target.words} {target.model}",
    ),
)


def _factory_words(factory: FactoryState) -> str:
    cells, status = factories.factory_row(factory, 0.0).cells, factories.status_of(factory)
    note, meaning = cells["note"].text or status.name, cells["meaning"].text
    parts = (
        note,
        meaning if status is not factories.LIVE and meaning not in note else "",
        f"at {factory.address}" if factory.address else "",
        f"vacnet {factory.version}" if factory.version else "",
    )
    return f"{factory.name}: {'; '.join(dict.fromkeys(filter(None, parts)))}"


def _factory_text(factory: FactoryState) -> str:
    status = factories.status_of(factory).name
    return f"{factory.name} {status} {factory.note} {factory.version} {factory.address}"


FACTORIES = PaneKind(
    name="factories",
    title="Factories",
    columns=(
        Column(key="name"),
        Column(key="processors", title="procs", right=True),
        Column(key="bar", width=8, width_max=16, drop=5),
        Column(key="load", title="load", right=True),
        Column(key="memory", title="mem free", right=True, drop=6),
        Column(key="disk", title="disk free", right=True, drop=7),
        Column(key="running", title="run", right=True),
        Column(key="starting", title="start", right=True, drop=4),
        Column(key="heard", title="heard", right=True),
        Column(key="note", title="note", drop=1, below=True, width=12),
    ),
    row_of=lambda factory, context: factories.factory_row(factory, context.late_seconds),
    words_of=_factory_words,
    name_of=lambda factory: factory.name,
    empty=factories.NO_FACTORIES,
    listing=lambda: Listing(
        orders=(
            _rising("trouble, name", factories.rank_of),
            _BY_NAME,
            _falling("free processors", lambda factory: factory.processors_free),
            _falling("load", lambda factory: factory.load),
            _falling("running", lambda factory: factory.machines_running),
            _falling("heard", lambda factory: factory.heard_seconds or 0.0),
        ),
        id_of=lambda factory: factory.name,
        text_of=_factory_text,
    ),
)


def _machine_words(machine: MachineState) -> str:
    parts = (f"{machine.name} on {machine.factory}", f"id {machine.id}", machine.message)
    return "; ".join(filter(None, parts))


def _machine_text(machine: MachineState) -> str:
    what = f"{machine.name} {machine.target} {machine.state} {machine.kind}"
    return f"{what} {machine.id} {machine.message} {machine.factory}"


MACHINES = PaneKind(
    name="machines",
    title="Machines",
    columns=(Column(key="name"), *machines.MACHINE_COLUMNS[1:]),
    row_of=lambda machine, context: machines.machine_row(machine, context.now),
    words_of=_machine_words,
    name_of=lambda machine: machine.name,
    empty=(
        "No machines. Press `w` on a target to see why none are starting here; for other hosts, run `vacnet "
        "why` there."
    ),
    listing=lambda: Listing(
        orders=(
            SortOrder("created", lambda machine: machine.created),
            _BY_NAME,
            _rising("target", lambda machine: machine.target),
            _rising("state", lambda machine: machine.state),
            _rising("cpu", lambda machine: machine.cpu_efficiency or 0.0),
            _falling("memory", lambda machine: machine.memory_bytes),
        ),
        id_of=lambda machine: f"{machine.factory} {machine.id}",
        text_of=_machine_text,
    ),
)

# --- events, and decisions in the form of events -----------------------------------------------------------

DECISION = "decision"
FIRST_FIELDS = ("target", "outcome", "message", "why", "factory", "machine")
"""The fields that matter most to an admin; they come first, because a narrow line is cut at its end."""


def decision_event(state: DecisionState) -> EventState | None:
    """Return a decision in the form of an event; None if there is no decision, or if it has no reasons."""
    decision = state.decision
    if decision is None or state.made is None or not decision.reasons:
        return None
    if decision.chosen:
        reasons = [reason.words for reason in decision.reasons if reason.target == decision.chosen]
    else:
        reasons = [f"{reason.target or 'this host'}: {reason.words}" for reason in decision.reasons]
    fields: dict[str, object] = {"chose": decision.chosen or "nothing", "why": "; ".join(reasons)}
    return EventState(serial=0, time=state.made, name=DECISION, fields=fields, warning=False)


def _fields(event: EventState) -> dict[str, object]:
    """Return the fields of an event, the most important ones first."""
    first = {key: event.fields[key] for key in FIRST_FIELDS if key in event.fields}
    return first | dict(event.fields)


def event_words(event: EventState) -> str:
    """Return an event's fields in one line."""
    if event.name == DECISION:
        return f"{model.clean(str(event.fields['chose']))}: {model.clean(str(event.fields['why']))}"
    fields = {key: value for key, value in _fields(event).items() if key != "id"}
    return machines.event_fields(msgspec.structs.replace(event, fields=fields))


def event_text(event: EventState, width: int) -> str:
    """Return the full text of an event: its time, then each field on its own lines."""
    if event.name == DECISION:
        lines = [f"chosen: {event.fields['chose']}", *str(event.fields["why"]).split("; ")]
    else:
        lines = [f"{key}: {value}" for key, value in _fields(event).items()]
    wrapped = (
        textwrap.wrap(model.clean(line), width, subsequent_indent="    ", break_on_hyphens=False)
        for line in lines
    )
    return "\n".join((model.date_time(event.time), "", *(part for parts in wrapped for part in parts)))


def _event_row(event: EventState, _context: RowContext) -> Row:
    sign = Span("! " if event.warning else "  ", Tone.WARN)
    cells = {
        "time": cell(model.clock(event.time), Tone.FAINT),
        "event": Cell((sign, Span(model.clean(event.name), Tone.STRONG))),
        "what": cell(event_words(event)),
    }
    return Row(cells=cells, important=event.warning)


EVENTS = PaneKind(
    name="events",
    title="Decisions and events",
    columns=(
        Column(key="time"),
        Column(key="event", title="event"),
        Column(key="what", title="what", below=True, width=20),
    ),
    row_of=_event_row,
    words_of=lambda event: f"{event.name}: {event_words(event)}",
    name_of=lambda event: str(event.fields.get("machine") or event.fields.get("target") or event.name),
    empty="Nothing has happened yet.",
    listing=lambda: Listing(
        orders=(SortOrder("time", lambda event: event.time),),
        id_of=lambda event: f"{event.time} {event.serial} {event.name}",
        text_of=lambda event: f"{'!' if event.warning else ''}{event.name} {machines.event_fields(event)}",
        follows=True,
    ),
)
KINDS = {kind.name: kind for kind in (TARGETS, FACTORIES, MACHINES, EVENTS)}
