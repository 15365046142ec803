"""Counts the processors of a space: in use, idle, drained, silent and in reserve.

Old snapshots and the answers of older factories lack these counts, so they are estimated from the rest.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from typing import Protocol

from msgspec.structs import replace

from vacnet.api.space import FactoryFlag, FactoryState, ProcessorCounts, TargetState

_STARTS_NOTHING = frozenset({FactoryFlag.DRAINING, FactoryFlag.VETO})


class Space(Protocol):
    """A `SpaceView`, or the answer of `/v1/space`."""

    @property
    def factories(self) -> tuple[FactoryState, ...]: ...

    @property
    def targets(self) -> tuple[TargetState, ...]: ...

    @property
    def processors(self) -> ProcessorCounts | None: ...


def processors_of(space: Space) -> ProcessorCounts:
    """Return the counts of a space, whichever release described it."""
    return space.processors or count_processors(space.factories)


def count_processors(factories: Iterable[FactoryState]) -> ProcessorCounts:
    """Return the counts of some factories.

    A host whose limit was lowered below what its machines use counts with all that they use.
    """
    in_use = idle = drained = silent = reserve = 0
    for factory in factories:
        by_target = factory.processors_by_target
        total = factory.processors_total
        used = max(0, total - factory.processors_free) if by_target is None else sum(by_target.values())
        free = total - used if total > used else 0
        if factory.overflow_after_seconds:  # in any state, or each restart of a cloud would swell the total
            reserve = reserve + free
            free = 0
        if factory.is_live and not factory.is_blocked and _STARTS_NOTHING.isdisjoint(factory.flags):
            in_use = in_use + used
            idle = idle + free
        elif factory.is_silent:
            silent += used + free
        else:
            in_use = in_use + used
            drained = drained + free
    total = in_use + idle + drained + silent
    return ProcessorCounts(
        total=total, in_use=in_use, idle=idle, drained=drained, silent=silent, reserve=reserve
    )


def in_use_by_target(space: Space) -> dict[str, float]:
    """Return the processors in use by target, without those of silent hosts. None of the values is 0."""
    if space.processors is None:
        counted = sum(target.processors for target in space.targets)  # with claims and silent hosts
        scale = min(1.0, processors_of(space).in_use / counted) if counted else 0.0
        return {one.name: one.processors * scale for one in space.targets if one.processors * scale}
    used: Counter[str] = Counter()
    for factory in space.factories:
        if not factory.is_silent:
            used.update(factory.processors_by_target)
    return dict(used)


def of_whole_space(state: Space) -> list[TargetState]:
    """Return the targets without the processors of silent hosts, and with `due`."""
    counts = processors_of(state)
    has = Counter({target.name: target.processors for target in state.targets})
    if state.processors is None:
        has = Counter({name: round(count) for name, count in in_use_by_target(state).items()})
    elif counts.silent:
        for silent in (factory for factory in state.factories if factory.is_silent):
            has -= Counter(silent.processors_by_target)
    return [replace(one, processors=has[one.name], due=due_of(counts, one)) for one in state.targets]


def due_of(counts: ProcessorCounts, target: TargetState) -> int:
    """Return a target's `due`, whichever release described the space."""
    return round(target.share * (counts.in_use + counts.idle)) if target.due is None else target.due
