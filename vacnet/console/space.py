"""The overview of a space: `vacnet space`.

The processors and machines of silent factories are shown next to the others, never as in use.
"""

from __future__ import annotations

import functools
import time
from collections import Counter
from collections.abc import Iterable

from vacnet import quantities
from vacnet.api.answers import SpaceState
from vacnet.api.processors import count_processors, of_whole_space, processors_of
from vacnet.api.space import FactoryState, ProcessorCounts
from vacnet.api.timeline import Mark
from vacnet.console import model
from vacnet.console.bars import NO_INKS, Inks
from vacnet.console.factories import NO_FACTORIES, HostLook, factory_legend, factory_row
from vacnet.console.host_names import common_domain, natural_key, short_name
from vacnet.console.host_status import status_rank
from vacnet.console.jobs import job_facts
from vacnet.console.model import Cell, Column, Span, Table, Tone, View, cell
from vacnet.console.needs import needs_of
from vacnet.console.targets import (
    TARGET_COLUMNS,
    arranged,
    bar_scale,
    by_share,
    efficiency,
    pipe_facts,
    target_legend,
    target_row,
    why_no_targets,
)
from vacnet.problems import Problem

MEASURED_PART_MIN = 0.9
HOST_COLUMNS = (
    Column(key="name", title="  host"),
    Column(key="processors", title="in use", right=True),
    Column(key="bar", width=10, width_max=20, drop=4),
    Column(key="load", title="load", right=True, drop=3),
    Column(key="running", title="machines", right=True),
    Column(key="heard", title="heard", right=True),
    Column(key="state", title="now"),
)


def space_view(
    state: SpaceState, now: float, inks: Inks = NO_INKS, *, trouble: Problem | None = None
) -> View:
    """Return the first screen for printing; `now` is in Unix seconds, and `trouble` says why it is old."""
    late = model.late_by(state.time, now)
    targets = by_share(of_whole_space(state))
    scale = bar_scale(targets)
    domain = common_domain(factory.name for factory in state.factories)
    look = HostLook.of(state, domain, inks)
    hosts = sorted(state.factories, key=lambda one: (one.name not in look.urgencies, trouble_first(one)))
    return View(
        facts=(
            cell(model.clean(state.space), Tone.STRONG),
            cell(version_in_use(state, None)),
            model.seen_by(short_name(state.factory, domain), state.time),
            model.NEW_LINE,
            *usage(state),
            machines_running(state),
            *((model.NEW_LINE, *pipes) if (pipes := pipe_facts(targets)) else ()),
            *((model.NEW_LINE, *jobs) if (jobs := job_facts(targets)) else ()),
        ),
        warnings=(
            *model.staleness(state.factory, state.time, now),
            *([model.warning(trouble)] if trouble else []),
            *(need.as_cell() for need in needs_of(state, domain)),
        ),
        tables=(
            Table(
                columns=arranged(TARGET_COLUMNS, targets),
                rows=tuple(target_row(target, scale, late, inks) for target in targets),
                empty=why_no_targets(state),
            ),
            Table(
                columns=HOST_COLUMNS,
                rows=tuple(factory_row(one, late, look) for one in hosts),
                empty=NO_FACTORIES,
            ),
        ),
        legend=(
            *(target_legend() if state.targets else ()),
            *factory_legend(state.factories),
            *([cell(f"hosts: *{model.clean(domain)}", Tone.FAINT)] if domain else []),
        ),
    )


def trouble_first(factory: FactoryState) -> tuple[int, bool, object]:
    """Return a key that sorts the worst factories first, and the rest by name."""
    return status_rank(factory), not factory.note, name_key(factory.name)


name_key = functools.lru_cache(maxsize=1 << 14)(natural_key)
"""The dashboard sorts thousands of names every second."""


def unused(counts: ProcessorCounts, factories: Iterable[FactoryState]) -> list[tuple[str, int]]:
    """Return the idle processors, and any that are drained, blocked, silent, away or in reserve.

    `counts.drained` includes the blocked ones, which are on hosts that nobody has drained, and
    `counts.silent` those that are away.
    """
    special = [one for one in factories if one.flags or one.may_be_away]
    drained = count_processors(one for one in special if one.is_draining).drained
    away = count_processors(one for one in special if one.may_be_away).silent
    others = {"drained": drained, "blocked": max(0, counts.drained - drained)}
    others |= {"silent": max(0, counts.silent - away), "away": away, "more in reserve": counts.reserve}
    return [("idle", counts.idle), *((what, count) for what, count in others.items() if count)]


def usage(state: SpaceState, *, brief: bool = False) -> list[Cell]:
    """Return how the processors are used."""
    counts = processors_of(state)
    used = Span(model.percent(counts.in_use / max(1, counts.total)), Tone.STRONG)
    rest = (
        Cell((Span(str(count), Tone.STRONG), Span(f" {what}")))
        for what, count in unused(counts, state.factories)
    )
    reserved = Cell((used, Span(" in use" if brief else f" of {counts.total} processors in use")))
    return [reserved, *_cpu_used(state, counts), *rest]


def _cpu_used(state: SpaceState, counts: ProcessorCounts) -> list[Cell]:
    """Return the part of all processors that really works. Machines that have just started are unmeasured."""
    if not (measured := [one.cpu for one in state.targets if one.cpu]):
        return []
    used = sum(one.efficiency * one.processors for one in measured)
    is_partial = sum(one.processors for one in measured) < MEASURED_PART_MIN * counts.in_use
    text = efficiency(used / max(1, counts.total))
    if is_partial and text.startswith("<"):
        return []
    return [Cell((Span(text + "+" * is_partial, Tone.STRONG), Span(" CPU")))]


def machines_running(state: SpaceState) -> Cell:
    return cell(
        quantities.plural(sum(one.machines_running for one in state.factories if one.is_live), "machine"),
        Tone.FAINT,
    )


def version_in_use(state: SpaceState, update: Mark | None) -> str:
    """Return which version runs, on how many hosts if not on all, and since when."""
    versions = Counter([one.version for one in state.factories if one.version and one.is_live])
    if update and (update.time > state.time or update.version not in versions):
        update = None
    version = update.version if update else max(versions, key=versions.__getitem__, default=state.version)
    hosts = f" on {versions[version]} of {versions.total()}" if len(versions) > 1 else ""
    since = time.strftime(", upgraded %a %-d %b %H:%M", time.localtime(update.time)) if update else ""
    return f"vacnet {model.clean(version)}{hosts}{since}"
