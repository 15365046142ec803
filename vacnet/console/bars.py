"""The bars of targets and hosts, in the colours of the targets. All screens and tables draw the same ones."""

from __future__ import annotations

from collections.abc import Mapping
from types import MappingProxyType

from vacnet.api.processors import count_processors
from vacnet.api.space import FactoryState
from vacnet.console import model
from vacnet.console.model import Ink, Stack

Inks = Mapping[str, Ink]
"""What the processors of each target are drawn with."""
NO_INKS: Inks = MappingProxyType({})

BLOCK = model.LEVELS[6]
"""Lower than a line, so that the bars of two lines stay apart."""
IN_USE: Ink = (BLOCK, "dim")
"""For processors whose target is not known."""
IDLE: Ink = (model.NEUTRAL, "dim")
RESERVE: Ink = (model.RESERVE, "dim")


def target_bar(has: int, due: int, most: int, ink: Ink) -> Stack:
    """Return a bar for what a target has, with a line up to what it is due, or a mark there."""
    parts = ((ink, has), ((model.RULE, "dim"), max(0, due - has)))
    return Stack(parts, max(1, most), mark=due if 0 < due < has else None)


def host_bar(host: FactoryState, inks: Inks) -> Stack:
    """Return a bar for all processors of a host."""
    counts = count_processors([host])
    used = host.processors_by_target
    parts = [(inks.get(name, IN_USE), count) for name, count in sorted((used or {}).items())]
    if used is None or counts.silent:
        parts = [(IN_USE, counts.in_use)]
    parts += [
        (IDLE, counts.idle),
        (RESERVE, counts.reserve),
        ((model.HATCHED, "dim"), counts.drained),
        ((model.CROSSED, ""), counts.silent),
    ]
    return Stack(tuple(parts), max(1, counts.total + counts.reserve))
