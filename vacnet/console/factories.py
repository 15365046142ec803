"""Factories: `vacnet factories`, and the cells that all views of factories share.

If a factory is not live, its numbers are the last ones known, and have a `?`.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping

import msgspec

from vacnet import quantities
from vacnet.api.answers import SpaceState
from vacnet.api.space import FactoryFlag, FactoryState
from vacnet.console import model
from vacnet.console.bars import Inks, host_bar
from vacnet.console.host_names import common_domain, natural_key, short_name
from vacnet.console.host_status import AWAY, IN_RESERVE, LIVE, STATUSES, FactoryStatus, status_of
from vacnet.console.model import STALE_SECONDS, Cell, Column, Row, Span, Table, Tone, View, cell
from vacnet.console.needs import SIGNS, Urgency, host_troubles, host_urgencies
from vacnet.gossip.liveness import Liveness

LOAD_HIGH = 1.25
"""The load per processor above which a load is marked; it is the default of `overload_per_processor`."""
HIGH = "!"
"""The mark of a high load."""
UNMEASURED_BYTES = 1 << 60
"""A size of this or more means that the factory has not measured it yet: no host has an exbibyte."""
_EXPLAIN_A_VETO = frozenset({FactoryFlag.DRAINING, FactoryFlag.CONFLICT, FactoryFlag.SETTLING})


FACTORY_LIST_COLUMNS = (
    Column(key="name", title="  host"),
    Column(key="state", title="state"),
    Column(key="heard", title="heard", right=True),
    Column(key="processors", title="in use", right=True),
    Column(key="running", title="machines", right=True),
    Column(key="load", title="load", right=True, drop=3),
    Column(key="memory", title="memory free", right=True, drop=5),
    Column(key="disk", title="disk free", right=True, drop=6),
    Column(key="version", title="version", drop=4),
    Column(key="address", title="address", drop=8),
    Column(key="meaning", title="note", drop=1, below=True, width=30),
)
NO_FACTORIES = "No hosts are known yet."


class HostLook(msgspec.Struct, frozen=True):
    """What the row or the tile of a host depends on, besides the host."""

    domain: str = ""
    """What the names of all hosts end with."""
    inks: Inks = {}
    urgencies: Mapping[str, Urgency] = {}
    troubles: Mapping[str, str] = {}

    @classmethod
    def of(cls, state: SpaceState, domain: str, inks: Inks) -> HostLook:
        return cls(domain, inks, host_urgencies(state), host_troubles(state))


def factory_row(factory: FactoryState, late_seconds: float, look: HostLook) -> Row:
    """Return a factory's row for any view; `late_seconds` is the answer's age."""
    status = status_of(factory)
    known = factory.is_live
    total = factory.processors_total
    used = factory.processors_total - factory.processors_free
    heard = factory.heard_seconds
    high = known and _is_load_high(factory)
    load = f"{factory.load:.1f}{HIGH if high else ''}" if known else model.UNKNOWN
    # The overview has no room to explain how the machines of absent factories are counted.
    is_absent = factory.is_away or factory.state in {Liveness.SILENT, Liveness.DEPARTED}
    note = _with_deadline("" if is_absent else _note(factory), factory)
    if factory.state == Liveness.UNKNOWN:
        processors = running = "?"
    else:
        processors = f"{used if known else '?'}/{total}"
        running = f"{factory.machines_running + factory.machines_starting}{'' if known else '?'}"
    name = model.clean(short_name(factory.name, look.domain))
    urgency = look.urgencies.get(factory.name)
    trouble = model.clean(look.troubles.get(factory.name, ""))
    cells = {
        "name": Cell((Span(" ") if urgency is None else SIGNS[urgency], Span(f" {name}", Tone.STRONG))),
        "state": cell(status.name, status.tone),
        "processors": cell(processors),
        "bar": Cell(bar=host_bar(factory, look.inks) if total else None),
        "load": cell(load, Tone.WARN if high else Tone.PLAIN),
        "running": cell(running),
        "heard": cell(
            "here" if factory.itself else model.age(None if heard is None else heard + late_seconds)
        ),
        "note": _with_status(factory, status, note if factory.is_draining else trouble or note),
        "meaning": cell(_with_deadline(trouble or _note(factory) or _meaning(factory, status), factory)),
        "memory": cell(_size(factory.memory_free_bytes, known=known)),
        "disk": cell(_size(factory.disk_free_bytes, known=known)),
        "address": cell(model.clean(factory.address)),
        "version": cell(model.clean(factory.version)),
    }
    has_left = factory.is_away or factory.state == Liveness.DEPARTED
    return Row(cells=cells, stale=has_left or late_seconds > STALE_SECONDS)


def describe(factory: FactoryState) -> str:
    """Return a factory's status and its full explanation."""
    status = status_of(factory)
    text = _with_deadline(_note(factory) or _meaning(factory, status), factory)
    return _with_status(factory, status, text).text or status.name


def _meaning(factory: FactoryState, status: FactoryStatus) -> str:
    if status is IN_RESERVE:
        return f"takes jobs that have found no room for {quantities.duration(factory.overflow_after_seconds)}"
    return status.meaning


def _size(count_bytes: int, *, known: bool) -> str:
    return quantities.size(count_bytes) if known and count_bytes < UNMEASURED_BYTES else model.UNKNOWN


def _is_load_high(factory: FactoryState) -> bool:
    """Return whether a high load keeps a factory from starting machines.

    The load alone does not tell, because the factory's settings may allow more than the default.
    """
    vetoed = FactoryFlag.VETO in factory.flags and _EXPLAIN_A_VETO.isdisjoint(factory.flags)
    return vetoed and factory.load > LOAD_HIGH * max(1, factory.processors_total)


def factory_legend(factories: Iterable[FactoryState]) -> tuple[Cell, ...]:
    """Return the legend for the mark of a high load, if any factory has it."""
    marked = any(factory.is_live and _is_load_high(factory) for factory in factories)
    return (model.with_sign(HIGH, Tone.WARN, "high load"),) if marked else ()


def _note(factory: FactoryState) -> str:
    return model.clean(factory.detail or factory.note)


def _with_status(factory: FactoryState, status: FactoryStatus, text: str) -> Cell:
    """Return a text after the name of the status, unless that is `live` or the note names it."""
    if status is LIVE:
        return cell(text)
    is_named = factory.itself or status.flag == FactoryFlag.DRAINING
    if (
        is_named
        and factory.note
        and status.flag in {FactoryFlag.DRAINING, FactoryFlag.SETTLING, FactoryFlag.ISOLATED}
    ):
        return cell(text, status.tone)
    return Cell((Span(status.name, status.tone), Span(f": {text}" if text else "")))


def _with_deadline(text: str, factory: FactoryState) -> str:
    """Add the time within which all machines end, if it is not over."""
    deadline = factory.deadline_seconds
    gone = f"all machines end within {quantities.duration(deadline)}" if deadline and deadline > 0 else ""
    return "; ".join(filter(None, (text, gone)))


def by_name(factories: Iterable[FactoryState]) -> list[FactoryState]:
    return sorted(factories, key=lambda factory: natural_key(factory.name))


def factories_table(state: SpaceState, columns: tuple[Column, ...], now: float) -> Table:
    late = model.late_by(state.time, now)
    domain = common_domain(factory.name for factory in state.factories)
    look = HostLook.of(state, domain, {})
    rows = tuple(factory_row(factory, late, look) for factory in by_name(state.factories))
    return Table(columns=columns, rows=rows, empty=NO_FACTORIES)


def status_counts(factories: Collection[FactoryState]) -> list[Cell]:
    """Return how many factories have each status."""
    others = [one for one in factories if not one.is_live or one.flags or one.overflow_after_seconds]
    counts = Counter(status_of(factory).name for factory in others)
    # Live factories are not looked at one by one: there may be thousands, and this runs every second.
    counts[LIVE.name] += len(factories) - len(others)
    return [
        cell(f"{counts[status.name]} {status.name}", status.tone)
        for status in (LIVE, IN_RESERVE, AWAY, *STATUSES[:-1])
        if counts[status.name]
    ]


def factories_view(state: SpaceState, now: float) -> View:
    """Return the view of all factories; `now` is in Unix seconds."""
    domain = common_domain(factory.name for factory in state.factories)
    return View(
        facts=(
            model.title("hosts of", state.space),
            *status_counts(state.factories),
            *([cell(f"in {model.clean(domain[1:])}", Tone.FAINT)] if domain else []),
            model.seen_by(short_name(state.factory, domain), state.time),
        ),
        warnings=model.staleness(state.factory, state.time, now),
        tables=(factories_table(state, FACTORY_LIST_COLUMNS, now),),
    )
