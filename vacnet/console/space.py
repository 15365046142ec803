"""The overview of a space: `vacnet space`.

The processors and machines of silent factories are shown next to the others, never as in use.
"""

from __future__ import annotations

import functools
from collections import Counter
from collections.abc import Iterable

import msgspec

from vacnet import quantities
from vacnet.api.answers import SpaceState
from vacnet.api.processors import count_processors, due_of, in_use_by_target, processors_of
from vacnet.api.space import FactoryState, ProcessorCounts, TargetState
from vacnet.console import model
from vacnet.console.factories import NO_FACTORIES, factory_legend, factory_row, status_counts, status_rank
from vacnet.console.host_names import common_domain, natural_key
from vacnet.console.model import Cell, Column, Span, Table, Tone, View, cell
from vacnet.console.targets import bar_scale, by_share, own_note, target_legend, target_row, why_no_targets
from vacnet.problems import Problem

TARGET_COLUMNS = (
    Column(key="name", title="TARGETS"),
    Column(key="share", title="share", right=True),
    Column(key="got", title="got", right=True),
    Column(key="bar", width=8, width_max=16),
    Column(key="running", title="run", right=True),
    Column(key="starting", title="start", right=True, drop=2),
    Column(key="outcomes", title="outcomes, newest right", short="outcomes", keep_end=True, width=24),
    Column(key="state", title="state", drop=9, below=True, width=36),
)
FACTORY_COLUMNS = (
    Column(key="name", title="FACTORIES"),
    Column(key="processors", title="processors", right=True),
    Column(key="bar", width=10, width_max=20, drop=4),
    Column(key="load", title="load", right=True, drop=3),
    Column(key="running", title="run", right=True),
    Column(key="starting", title="start", right=True, drop=2),
    Column(key="heard", title="heard", right=True),
    Column(key="note", title="note", drop=1, below=True, width=28),
)


def space_view(state: SpaceState, now: float, *, trouble: Problem | None = None) -> View:
    """Return the view of a space; `now` is in Unix seconds, and `trouble` says why the data is old."""
    late, measured = model.late_by(state.time, now), of_whole_space(state)
    scale, domain = bar_scale(measured), common_domain(factory.name for factory in state.factories)
    factories = sorted(state.factories, key=trouble_first)
    note = own_note(state)  # shown in this factory's row, so the targets need not repeat it
    targets = (
        msgspec.structs.replace(one, words=one.detail) if one.detail and one.here == note else one
        for one in by_share(measured)
    )
    return View(
        facts=(
            *header_facts(state),
            *([cell(f"hosts: *{model.clean(domain)}", Tone.FAINT)] if domain else []),
        ),
        warnings=(
            *model.staleness(state.factory, state.time, now),
            *([model.warning(trouble)] if trouble else []),
            *map(model.warning, state.warnings),
        ),
        tables=(
            Table(
                columns=TARGET_COLUMNS,
                rows=tuple(target_row(target, scale, late) for target in targets),
                empty=why_no_targets(state),
            ),
            Table(
                columns=FACTORY_COLUMNS,
                rows=tuple(factory_row(factory, late, domain) for factory in factories),
                empty=NO_FACTORIES,
            ),
        ),
        legend=(*(target_legend() if state.targets else ()), *factory_legend(state.factories)),
    )


def of_whole_space(state: SpaceState) -> list[TargetState]:
    """Return the targets without the processors of silent hosts, with `due`, and `got` as a part of all."""
    counts = processors_of(state)
    counted = msgspec.structs.replace(state, processors=counts)  # so that nobody counts again
    has = Counter({target.name: target.processors for target in state.targets})
    if state.processors is None:
        has = Counter({name: round(count) for name, count in in_use_by_target(state).items()})
    elif counts.silent:
        for silent in (factory for factory in state.factories if factory.is_silent):
            has -= Counter(silent.processors_by_target)
    return [
        msgspec.structs.replace(
            one, processors=has[one.name], got=has[one.name] / max(1, counts.total), due=due_of(counted, one)
        )
        for one in state.targets
    ]


def trouble_first(factory: FactoryState) -> tuple[int, bool, object]:
    """Return a key that sorts the worst factories first, and the rest by name."""
    return status_rank(factory), not factory.note, name_key(factory.name)


name_key = functools.lru_cache(maxsize=1 << 14)(natural_key)
"""The dashboard sorts thousands of names every second."""


def unused(counts: ProcessorCounts, factories: Iterable[FactoryState]) -> list[tuple[str, int]]:
    """Return the idle processors, and the drained, blocked and silent ones if there are any.

    `counts.drained` includes the blocked ones, which are on hosts that nobody has drained.
    """
    drained = count_processors(one for one in factories if one.flags and one.is_draining).drained
    others = {"drained": drained, "blocked": max(0, counts.drained - drained), "silent": counts.silent}
    return [("idle", counts.idle), *((what, count) for what, count in others.items() if count)]


def header_facts(state: SpaceState) -> tuple[Cell, ...]:
    """Return the header: the name of the space, the totals, and which factory's view this is."""
    live = [factory for factory in state.factories if factory.is_live]
    counts = processors_of(state)
    rest = "".join(f", {count} {what}" for what, count in unused(counts, state.factories))
    running = sum(factory.machines_running for factory in live)
    silent = sum(factory.machines_running for factory in state.factories) - running
    return (
        model.title("space", state.space),
        *status_counts(state.factories),
        Cell((Span(f"{counts.in_use}/{counts.total}", Tone.STRONG), Span(f" processors used{rest}"))),
        model.machine_count(running, f" (perhaps {silent} more on silent hosts)" if silent else ""),
        cell(f"{quantities.plural(state.starts_last_minute, 'start')}/min"),
        model.seen_by(state.factory, state.time),
    )
