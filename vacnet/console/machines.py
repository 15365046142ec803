"""Machines as tables, and events as lines: `vacnet machines`, `vacnet events`."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence

from msgspec.structs import replace

from vacnet import quantities
from vacnet.api.answers import Machines, SpaceMachines
from vacnet.api.events import SpaceEvents
from vacnet.api.history import EventState
from vacnet.api.space import MachineState, WorkerHealth
from vacnet.api.workers import WorkerState
from vacnet.config.engines import TRAITS_OF_KIND
from vacnet.console import model
from vacnet.console.host_names import as_ranges, common_domain, natural_key, short_name
from vacnet.console.model import EMPTY, Cell, Column, Row, Span, Table, Tone, View, cell
from vacnet.console.targets import OUTCOMES
from vacnet.machines.lifecycle import State

# --- `vacnet machines` -------------------------------------------------------------------------------------

MACHINE_COLUMNS = (
    Column(key="name", title="machine"),
    Column(key="target", title="target"),
    Column(key="state", title="state"),
    Column(key="worker", title="doing", drop=1),
    Column(key="done", title="jobs", right=True, drop=1),
    Column(key="failed", title="failed", right=True, drop=1),
    Column(key="health", title="health", drop=1),
    Column(key="processors", title="procs", right=True, drop=1),
    Column(key="kind", title="kind", drop=2),
    Column(key="ran", title="ran", right=True),
    Column(key="efficiency", title="cpu", right=True),
    Column(key="recent", title="recent", right=True, drop=8),
    Column(key="memory", title="memory", right=True, drop=5),
    Column(key="left", title="left", right=True, drop=3),
    Column(key="work", title="work seen", drop=7),
    Column(key="message", title="last message", drop=6, below=True, width=20, lines_max=2),
    Column(key="id", title="id", drop=9),
)


def _with_ended() -> tuple[Column, ...]:
    """Return the columns for a list with ended machines: the id comes first, because names are used again."""
    drop = {
        **dict.fromkeys(("worker", "done", "failed", "health"), 1),
        "target": 10,
        "processors": 5,
        "kind": 6,
        "recent": 8,
        "memory": 9,
        "left": 7,
        "work": 12,
        "message": 11,
    }
    name, *rest, _ = (replace(column, drop=drop.get(column.key, 0)) for column in MACHINE_COLUMNS)
    rest[-1] = replace(rest[-1], width=36)
    return (name, Column(key="id", title="id", uncut=True), *rest)


WITH_ENDED = _with_ended()
HOST_COLUMN = Column(key="host", title="host", drop=1)
WORKER_DROPS = {
    key: drop
    for drop, key in enumerate(
        (
            *("worker", "memory", "failed", "done", "health", "efficiency", "host", "ran", "processors"),
            *("message", "left", "kind", "work", "recent", "id"),
        ),
        1,
    )
}
"""The columns of a list of workers whose jobs or health are known, the most important first."""
WHY_MISSING = {
    "remote.silent": "silent",
    "remote.too-old": "an older release; use --factory",
    "remote.too-much": "too many machines; use --factory",
}
LEAVING = "leaving"
OUTDATED = "outdated"
STATES: Mapping[str, Tone] = {
    State.CREATED: Tone.PLAIN,
    State.STARTING: Tone.STRONG,
    State.RUNNING: Tone.PLAIN,
    State.STOPPING: Tone.WARN,
    State.ENDED: Tone.FAINT,
}
WORKER_STATES: Mapping[str, tuple[Tone, str]] = {
    WorkerState.IDLE: (Tone.FAINT, "idle"),
    WorkerState.BUSY: (Tone.PLAIN, "busy"),
    WorkerState.PAUSED: (Tone.STRONG, "paused: it was told to take no jobs"),
    WorkerState.SILENT: (Tone.WARN, "silent: its reports to the broker have ceased"),
    WorkerState.BLOCKED: (
        Tone.WARN,
        "blocked: it starts no job, but tasks are reserved, as with a rate limit",
    ),
    WorkerState.STUCK: (Tone.BAD, "stuck: it starts no job, although jobs are waiting"),
}
"""The tone of each, and its words. The column `health` shows that a worker is unhealthy."""
MEMORY_HIGH = 0.9
"""The part of its limit from which a machine's memory is marked."""
EFFICIENCY_LOW = 0.2
"""The CPU efficiency below which a machine is marked, because it hardly uses its processors."""
EFFICIENCY_MARKED_AFTER_HOURS = 1.0
KIND_NAMES = {code: traits.kind.name for code, traits in TRAITS_OF_KIND.items()}
NO_MACHINES = (
    "No machines. `vacnet why` shows why none are starting, and --ended 20 shows how earlier ones ended."
)


def machines_view(state: Machines, now: float) -> View:
    """Return the view of a factory's machines; `now` is in Unix seconds."""
    if isinstance(state, SpaceMachines):
        return _space_view(state, now)
    counts = Counter(map(_shown_state, state.machines))
    any_ended = any(machine.ended is not None for machine in state.machines)
    live = sorted((one for one in state.machines if one.ended is None), key=lambda one: natural_key(one.name))
    machines = (*live, *(one for one in state.machines if one.ended is not None))
    rows = tuple(machine_row(one, now) for one in machines)
    columns = arranged(WITH_ENDED if any_ended else MACHINE_COLUMNS, live)
    asked = ""
    if state.asked_by:
        asked = f", as reported to {model.clean(state.asked_by)} {model.age(state.age_seconds)} ago"
    return View(
        facts=(
            model.title("machines of", state.factory),
            *(cell(f"{counts[name]} {name}") for name in (*STATES, OUTDATED, LEAVING) if counts[name]),
            *_worker_counts(live),
            cell(f"at {model.clock(state.time)}{asked}", Tone.FAINT),
        ),
        warnings=model.staleness(state.factory, state.time, now),
        tables=(Table(columns=columns, rows=rows, empty=NO_MACHINES),),
    )


def _space_view(state: SpaceMachines, now: float) -> View:
    """Return the view of the machines of all hosts: those that have not ended by host, then the others."""
    counts = Counter(map(_shown_state, state.machines))
    domain = common_domain({state.factory, *(one.factory for one in state.machines)})
    machines = sorted(
        state.machines, key=lambda one: (one.ended or 0.0, natural_key(one.factory), natural_key(one.name))
    )
    name, *columns = WITH_ENDED if counts[State.ENDED] else MACHINE_COLUMNS
    return View(
        facts=(
            model.title("machines of", quantities.plural(state.counted, "host")),
            *(cell(f"{counts[name]} {name}") for name in (*STATES, OUTDATED, LEAVING) if counts[name]),
            *_worker_counts(machines),
            model.seen_by(short_name(state.factory, domain), state.time),
        ),
        warnings=tuple(map(model.warning, missing_hosts(state, domain))),
        tables=(
            Table(
                columns=arranged((name, HOST_COLUMN, *columns), machines),
                rows=tuple(machine_row(one, now, domain) for one in machines),
                empty=NO_MACHINES,
            ),
        ),
    )


def arranged(columns: tuple[Column, ...], machines: Sequence[MachineState]) -> tuple[Column, ...]:
    """Return the columns for these machines: on a narrow terminal, what workers do is kept longest."""
    if any(one.worker_state or one.health for one in machines):
        drops = WORKER_DROPS
    elif any(one.memory_used_bytes for one in machines):
        drops = {"memory": 1}
    else:
        return columns
    return tuple(one if one.uncut else replace(one, drop=drops.get(one.key, one.drop)) for one in columns)


def _worker_counts(machines: Sequence[MachineState]) -> list[Cell]:
    counts = Counter(one.worker_state for one in machines)
    words = ", ".join(f"{counts[state]} {state}" for state in WorkerState if counts[state])
    return [cell(f"({words})")] if words else []


def missing_hosts(state: SpaceMachines | SpaceEvents, domain: str) -> list[str]:
    """Return which hosts' machines or events are not listed, and why."""
    alike: dict[str, list[str]] = {}
    for name, code in state.missing.items():
        alike.setdefault(WHY_MISSING.get(code, "no response"), []).append(short_name(name, domain))
    return [f"not listed ({why}): {model.summarize_names(as_ranges(names))}" for why, names in alike.items()]


def machine_row(machine: MachineState, now: float, domain: str = "") -> Row:
    """Return the row of one machine; `now` is in Unix seconds, and the name of its host loses `domain`."""
    sign = OUTCOMES.get(machine.outcome) if machine.ended is not None else None
    state = (Span(_shown_state(machine), STATES.get(machine.state, Tone.PLAIN)),)
    until = now if machine.ended is None else machine.ended
    # Before its start, a machine shows the time since its creation. If it ended without starting, it shows 0.
    began = machine.started or (machine.created if machine.ended is None else until)
    cells = {
        "name": cell(model.clean(machine.name), Tone.STRONG),
        "host": cell(model.clean(short_name(machine.factory, domain))),
        "target": cell(model.clean(machine.target)),
        "state": Cell((*state, Span(f" {sign.glyph}", sign.tone)) if sign else state),
        "worker": _worker(machine),
        "done": EMPTY if machine.jobs_done is None else cell(machine.jobs_done),
        "failed": _failed(machine.jobs_failed),
        "health": _health(machine),
        "processors": cell(machine.processors),
        "kind": cell(KIND_NAMES.get(machine.kind, machine.kind) if machine.stays else machine.kind),
        "ran": cell(quantities.duration(until - began)),
        "efficiency": _efficiency(machine, machine.cpu_efficiency),
        "recent": _efficiency(machine, machine.cpu_efficiency_recent),
        "memory": _memory(machine),
        "left": cell("" if machine.ended is not None else quantities.duration(machine.deadline - now)),
        "work": _work(machine),
        "message": _message(machine, now),
        "id": cell(model.clean(machine.id), Tone.FAINT),
    }
    return Row(cells=cells)


def _shown_state(machine: MachineState) -> str:
    if machine.state != State.RUNNING:
        return machine.state
    return LEAVING if machine.leave_reason else OUTDATED if machine.outdated else machine.state


def _activity(machine: MachineState) -> str:
    """Return a worker's state or, if it is unhealthy, what it does nevertheless."""
    if machine.worker_state != WorkerState.UNHEALTHY:
        return machine.worker_state
    if machine.jobs_running is None:
        return ""
    return WorkerState.BUSY if machine.jobs_running else WorkerState.IDLE


def _worker(machine: MachineState) -> Cell:
    state = _activity(machine)
    jobs = f" {machine.jobs_running}" if machine.jobs_running else ""
    return cell(model.clean(state) + jobs, WORKER_STATES.get(state, (Tone.PLAIN, ""))[0])


def describe_work(machine: MachineState) -> str:
    """Return what a worker does and has done; empty if nothing is known."""
    state = _activity(machine)
    counts = {
        "running": machine.jobs_running,
        "ended": machine.jobs_done,
        "of them failed": machine.jobs_failed,
    }
    jobs = ", ".join(f"{count} {what}" for what, count in counts.items() if count is not None)
    words = WORKER_STATES[state][1] if state in WORKER_STATES else state
    return "; ".join(filter(None, (words, jobs and f"jobs: {jobs}")))


def _failed(count: int | None) -> Cell:
    return EMPTY if count is None else cell(count, Tone.STRONG if count else Tone.FAINT)


def _health(machine: MachineState) -> Cell:
    if machine.health_by_image and machine.health:
        return cell(f"{model.clean(machine.health)} (image)", Tone.FAINT)
    tone = Tone.BAD if machine.health == WorkerHealth.UNHEALTHY else Tone.PLAIN
    return cell(model.clean(machine.health), tone)


def _memory(machine: MachineState) -> Cell:
    """Return the memory in use and its limit, or only the limit."""
    used = machine.memory_used_bytes
    limit = machine.memory_bytes
    if used is None:
        is_awaited = machine.stays and machine.ended is None  # the limit alone would look like its use
        return cell(
            f"{model.UNKNOWN}/{quantities.short_size(limit)}" if is_awaited else quantities.size(limit)
        )
    is_high = used >= MEMORY_HIGH * limit
    text = f"{quantities.short_size(used)}/{quantities.short_size(limit)}"
    return cell(f"!{text}", Tone.WARN) if is_high else cell(text)


def _efficiency(machine: MachineState, efficiency: float | None) -> Cell:
    """Return the CPU efficiency; 100% means that all processors of the machine were busy all the time."""
    low = efficiency is not None and efficiency < EFFICIENCY_LOW
    marked = low and machine.hours >= EFFICIENCY_MARKED_AFTER_HOURS
    return cell(model.percent(efficiency) + ("!" if marked else ""), Tone.WARN if marked else Tone.PLAIN)


def _work(machine: MachineState) -> Cell:
    """Return whether a running machine has shown that it found work. A long-running worker cannot."""
    if machine.state != State.RUNNING or machine.stays:
        return EMPTY
    if machine.proven:
        return cell("yes")
    return cell("likely") if machine.evidence and machine.evidence.is_of_work else cell("not yet", Tone.FAINT)


def describe_evidence(machine: MachineState) -> str:
    """Return what suggests that a running machine has work, or only waits; empty if nothing does."""
    return str(machine.evidence) if machine.evidence and machine.state == State.RUNNING else ""


def shown_message(machine: MachineState) -> str:
    """Return a machine's message, without the code that vacnet has chosen for a long-running worker."""
    has_code = machine.ended is not None and machine.by_vacnet
    return machine.message.partition(" ")[2] if machine.stays and has_code else machine.message


def describe_health(machine: MachineState) -> str:
    """Return what a machine's health check says, and how it last failed; empty if nothing is known."""
    source = " by the image's HEALTHCHECK" if machine.health_by_image else ""
    output = f": {machine.health_output}" if machine.health_output else ""
    return f"{machine.health}{source}{output}" if machine.health else ""


def _message(machine: MachineState, now: float) -> Cell:
    message = f'"{model.clean(shown_message(machine))}"'
    if machine.ended is None:
        if machine.health == WorkerHealth.UNHEALTHY and not machine.message:
            tone = Tone.FAINT if machine.health_by_image else Tone.WARN
            return cell(model.clean(describe_health(machine)), tone)
        if machine.leave_reason and not machine.message:
            return cell(f"asked to leave: {model.clean(machine.leave_reason)}")
        return cell(message if machine.message else model.clean(describe_evidence(machine)))
    sign = OUTCOMES.get(machine.outcome)
    by_vacnet = ", vacnet wrote" if machine.by_vacnet and not machine.stays else ""
    # The age goes first, because a long message is cut at its end.
    ago = Span(f"{quantities.duration(now - machine.ended)} ago{by_vacnet}: ", Tone.FAINT)
    return Cell((*([Span(f"{sign.glyph} ", sign.tone)] if sign else []), ago, Span(message)))


# --- `vacnet events` ---------------------------------------------------------------------------------------


def event_line(event: EventState) -> Cell:
    return Cell(
        (
            Span(f"{model.date_time(event.time)} ", Tone.FAINT),
            Span("! " if event.warning else "  ", Tone.WARN),
            Span(model.clean(event.name), Tone.STRONG),
            Span(f" {event_fields(event)}"),
        )
    )


def host_event_lines(found: SpaceEvents) -> Iterator[Cell]:
    """Yield the line of each event, with its host after the time."""
    hosts = {one.factory for one in found.events}
    domain = common_domain(hosts)
    names = {host: model.clean(short_name(host, domain)) for host in hosts}
    width = max(map(len, names.values()), default=0)
    for one in found.events:
        when, *rest = event_line(one.event).spans
        yield Cell((when, Span(f"{names[one.factory]:{width}} "), *rest))


def missing_events(found: SpaceEvents) -> list[str]:
    """Return which events are not listed, and why."""
    notes = missing_hosts(found, "")
    if found.complete_since:
        before = model.date_time(found.complete_since)
        notes.append(f"not listed (too many; use more filters, or --factory): the events before {before}")
    return notes


def event_fields(event: EventState) -> str:
    """Return the fields of an event as `key=value`; a value with spaces is quoted as in JSON."""
    return " ".join(f"{model.clean(key)}={_format_value(value)}" for key, value in event.fields.items())


def _format_value(value: object) -> str:
    bare = isinstance(value, str) and value.isprintable() and not set(value) & set(' "=')
    return str(value) if bare and value else model.clean(json.dumps(value, ensure_ascii=False))
