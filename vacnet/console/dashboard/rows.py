"""What each of the four panes lists: its columns, its sort orders, and how an item becomes a row.

Rows have the same cells as the tables that commands print, so that a word means the same in both. A row is
made only when it is visible: of a thousand factories, about forty are.
"""

from __future__ import annotations

import textwrap
from collections.abc import Callable, Sequence
from operator import attrgetter
from typing import Any, cast

import msgspec

from vacnet import quantities
from vacnet.api.answers import DecisionState
from vacnet.api.history import EventState
from vacnet.api.space import FactoryState, MachineState, TargetState
from vacnet.console import factories, jobs, machines, model, space, targets
from vacnet.console.bars import IN_USE
from vacnet.console.dashboard import story
from vacnet.console.dashboard.listing import Listing, SortOrder
from vacnet.console.factories import HostLook
from vacnet.console.host_names import short_name
from vacnet.console.host_status import status_of
from vacnet.console.model import Cell, Column, Row, Span, Tone, cell


class RowContext(msgspec.Struct, frozen=True, kw_only=True):
    """What a row depends on, in addition to its item."""

    now: float
    """Unix seconds."""
    late_seconds: float = 0.0
    """How old the answer is."""
    scale: int = 1
    """The processors that fill the bar of a target."""
    look: HostLook = msgspec.field(default_factory=HostLook)


class PaneKind(msgspec.Struct, frozen=True, kw_only=True):
    """What one pane lists."""

    name: str
    title: str
    columns: tuple[Column, ...]
    arrange: Callable[[tuple[Column, ...], Sequence[Any]], tuple[Column, ...]] = lambda columns, _: columns
    """Returns the columns as they suit these items."""
    row_of: Callable[[Any, RowContext], Row]
    summarize: Callable[[Any], str]
    """Returns the whole item in one line, because a narrow pane leaves out a lot."""
    name_of: Callable[[Any], str] = attrgetter("name")
    """Returns the name that `c` copies, and that commands accept."""
    empty: str
    listing: Callable[[], Listing[Any]]


def _ascending(name: str, key: Callable[[Any], Any]) -> SortOrder[Any]:
    """Return an order with the smallest value first; equal items are sorted by name."""
    return SortOrder(name, lambda item: (key(item), space.name_key(item.name)))


def _descending(name: str, key: Callable[[Any], float]) -> SortOrder[Any]:
    """Return an order with the largest value first; equal items are sorted by name."""
    return _ascending(name, lambda item: -key(item))


_BY_NAME: SortOrder[Any] = SortOrder("name", lambda item: space.name_key(item.name))


def _summarize_target(target: TargetState) -> str:
    target = targets.without_repeats(target)
    here = f"; here: {target.here}" if target.here else ""
    return f"{target.name}: {targets.detail(target)}{here}"


def _last_ago(target: TargetState) -> float:
    return float("inf") if target.last_ago_seconds is None else target.last_ago_seconds


TARGETS = PaneKind(
    name="targets",
    title="Targets",
    columns=(*targets.TARGET_COLUMNS, Column(key="detail", drop=9, below=True, width=30)),
    arrange=targets.arranged,
    row_of=lambda target, context: targets.target_row(
        target, context.scale, context.late_seconds, context.look.inks
    ),
    summarize=_summarize_target,
    empty=targets.NO_TARGETS,
    listing=lambda: Listing(
        orders=(
            _descending("share", lambda target: target.share),
            _BY_NAME,
            _descending("has", lambda target: target.processors),
            _descending("jobs waiting", lambda target: target.waiting or 0),
            _descending("oldest", lambda target: jobs.rates(target).oldest_seconds or 0),
            _descending("failed", lambda target: jobs.rates(target).failed_per_hour or 0),
            _ascending("last outcome", _last_ago),
            _ascending("now", lambda target: targets.now_cell(target).text),
        ),
        id_of=lambda target: target.name,
        text_of=lambda target: (
            f"{target.name} {targets.now_cell(target).text} {target.state} {target.words} {target.model}"
        ),
    ),
)


def _summarize_factory(factory: FactoryState) -> str:
    address = f"; at {factory.address}" if factory.address else ""
    version = f"; vacnet {factory.version}" if factory.version else ""
    return f"{factory.name}: {factories.describe(factory)}{address}{version}"


def _factory_text(factory: FactoryState) -> str:
    status = status_of(factory).name
    return f"{factory.name} {status} {factory.note} {factory.version} {factory.address}"


FACTORIES = PaneKind(
    name="factories",
    title="Hosts",
    columns=(
        Column(key="name", title="  host"),
        Column(key="processors", title="in use", right=True),
        Column(key="bar", width=8, width_max=16, drop=5),
        Column(key="load", title="load", right=True, drop=3),
        Column(key="memory", title="mem free", right=True, drop=6),
        Column(key="disk", title="disk free", right=True, drop=7),
        Column(key="running", title="machines", right=True),
        Column(key="heard", title="heard", right=True),
        Column(key="note", title="note", drop=1, below=True, width=36),
    ),
    row_of=lambda factory, context: factories.factory_row(factory, context.late_seconds, context.look),
    summarize=_summarize_factory,
    empty=factories.NO_FACTORIES,
    listing=lambda: Listing(
        orders=(
            SortOrder("trouble, name", space.trouble_first),
            _BY_NAME,
            _descending("free processors", lambda factory: factory.processors_free),
            _descending("load", lambda factory: factory.load),
            _descending("machines", lambda factory: factory.machines_running),
            _descending("heard", lambda factory: factory.heard_seconds or 0.0),
        ),
        id_of=lambda factory: factory.name,
        text_of=_factory_text,
    ),
)


def _summarize_machine(machine: MachineState) -> str:
    parts = (
        machines.describe_evidence(machine),  # first, because a narrow terminal cuts off the end
        f"{machine.name} on {machine.factory}",
        f"id {machine.id}",
        machines.shown_message(machine),
        machines.describe_health(machine),
        machines.describe_work(machine),
    )
    return "; ".join(filter(None, parts))


def _machine_text(machine: MachineState) -> str:
    what = f"{machine.name} {machine.target} {machine.state} {machine.kind}" + " outdated" * machine.outdated
    return f"{what} {machine.id} {machine.message} {machine.factory} {machine.health} {machine.worker_state}"


def _machine_row(machine: MachineState, context: RowContext) -> Row:
    """Return a machine's row without the domain in its name, and with the colour of its target."""
    domain = context.look.domain
    sign, style = context.look.inks.get(machine.target, IN_USE)
    cells = {
        "name": cell(model.clean(short_name(machine.name, domain)), Tone.STRONG),
        "target": Cell((Span(sign, style=style), Span(f" {model.clean(machine.target)}"))),
    }
    return Row(cells={**machines.machine_row(machine, context.now, domain).cells, **cells})


MACHINES = PaneKind(
    name="machines",
    title="Machines",
    columns=(machines.MACHINE_COLUMNS[0], machines.HOST_COLUMN, *machines.MACHINE_COLUMNS[1:]),
    arrange=machines.arranged,
    row_of=_machine_row,
    summarize=_summarize_machine,
    empty="No machines. `e` shows those that have ended, and `w` why none are starting.",
    listing=lambda: Listing(
        orders=(
            SortOrder("created", lambda machine: machine.created),
            _BY_NAME,
            _ascending("host", lambda machine: space.name_key(machine.factory)),
            _ascending("target", lambda machine: machine.target),
            _ascending("state", lambda machine: machine.state),
            _ascending("cpu", lambda machine: machine.cpu_efficiency or 0.0),
            _descending("memory", lambda machine: machine.memory_used_bytes or machine.memory_bytes),
            _descending("failed", lambda machine: machine.jobs_failed or 0),
        ),
        id_of=lambda machine: f"{machine.factory} {machine.id}",
        text_of=_machine_text,
    ),
)

# --- events, and decisions in the form of events -----------------------------------------------------------

DECISION = "decision"
SUBJECTS = {"machine": "machine", "factory": "host", "target": "target"}
"""What a folded line counts, by the first part of its event's name."""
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
    fields: dict[str, object] = {"chose": decision.chosen or "nothing", "why": reasons}
    return EventState(serial=0, time=state.made, name=DECISION, fields=fields, warning=False)


def _reasons(decision: EventState) -> list[str]:
    return cast("list[str]", decision.fields["why"])


def _fields(event: EventState) -> dict[str, object]:
    """Return the fields of an event, the most important ones first."""
    first = {key: event.fields[key] for key in FIRST_FIELDS if key in event.fields}
    return first | dict(event.fields)


def _summarize_fields(event: EventState) -> str:
    if event.name == DECISION:
        return model.clean(f"{event.fields['chose']}: {'; '.join(_reasons(event))}")
    fields = {key: value for key, value in _fields(event).items() if key != "id"}
    return machines.event_fields(msgspec.structs.replace(event, fields=fields))


def event_text(event: EventState, width: int) -> str:
    """Return the full text of an event: its time, then each field on its own lines."""
    if event.name == DECISION:
        lines = [f"chosen: {event.fields['chose']}", *_reasons(event)]
    else:
        lines = [f"{key}: {value}" for key, value in _fields(event).items()]
    wrapped = (
        textwrap.wrap(model.clean(line), width, subsequent_indent="    ", break_on_hyphens=False)
        for line in lines
    )
    return "\n".join((model.date_time(event.time), "", *(part for parts in wrapped for part in parts)))


def _event_row(event: EventState, context: RowContext) -> Row:
    sign = Span("! " if story.is_trouble(event) else "  ", Tone.WARN)
    who = short_name(story.subject(event), context.look.domain)
    what = story.sentence(event)
    if isinstance(folded := event.fields.get(story.FOLDED), list):
        who = quantities.plural(len(folded), SUBJECTS.get(event.name.partition(".")[0], "event"))
    if event.name == DECISION:
        what = f"starts {event.fields['chose']}: {'; '.join(_reasons(event))}"
    who = who or "this host"
    what = what or f"{event.name} {_summarize_fields(event)}"
    cells = {
        "time": cell(model.clock(event.time), Tone.FAINT),
        "event": Cell((sign, Span(model.clean(who), Tone.STRONG))),
        "what": cell(model.clean(what)),
    }
    return Row(cells=cells)


EVENTS = PaneKind(
    name="events",
    title="Decisions and events",
    columns=(Column(key="time"), Column(key="event", title="who"), Column(key="what", title="what")),
    row_of=_event_row,
    summarize=lambda event: f"{event.name}: {_summarize_fields(event)}",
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
