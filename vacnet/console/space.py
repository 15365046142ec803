"""The overview of a space: `vacnet space`.

Totals count only live factories. The machines of silent factories are shown next to them, never included.
"""

from __future__ import annotations

import msgspec

from vacnet import quantities
from vacnet.console import model
from vacnet.console.factories import factories_table, factory_legend, status_counts
from vacnet.console.model import Cell, Column, Span, Table, Tone, View, cell
from vacnet.console.targets import bar_scale, by_share, own_note, target_legend, target_row, why_no_targets
from vacnet.factory.api.types import SpaceState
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
    Column(key="note", title="note", drop=9, below=True, width=28),
)


def space_view(state: SpaceState, now: float, *, trouble: Problem | None = None) -> View:
    """Return the view of a space; `now` is in Unix seconds, and `trouble` says why the data is old."""
    late, scale = model.late_by(state.time, now), bar_scale(state.targets)
    note = own_note(state)  # shown in this factory's row, so the targets need not repeat it
    targets = (
        msgspec.structs.replace(one, words=one.detail) if one.detail and one.here == note else one
        for one in by_share(state.targets)
    )
    return View(
        facts=header_facts(state),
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
            factories_table(state, FACTORY_COLUMNS, now),
        ),
        legend=(*(target_legend() if state.targets else ()), *factory_legend(state.factories)),
    )


def header_facts(state: SpaceState) -> tuple[Cell, ...]:
    """Return the header: the name of the space, the totals, and which factory's view this is."""
    live = [factory for factory in state.factories if factory.state == "live"]
    total = sum(factory.processors_total for factory in live)
    used = total - sum(factory.processors_free for factory in live)
    running = sum(factory.machines_running for factory in live)
    silent = sum(factory.machines_running for factory in state.factories) - running
    return (
        model.title("space", state.space),
        *status_counts(state.factories),
        Cell((Span(f"{used}/{total}", Tone.STRONG), Span(" processors used"))),
        model.machine_count(running, f" (perhaps {silent} more on silent hosts)" if silent else ""),
        cell(f"{quantities.plural(state.starts_last_minute, 'start')}/min"),
        model.seen_by(state.factory, state.time),
    )
