"""A timeline as layers that lie on top of each other: what every drawing of it starts from."""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Literal

import msgspec

from vacnet.api.timeline import Point, Timeline
from vacnet.config.engines import TRAITS_OF_KIND
from vacnet.console import model
from vacnet.console.plot.colours import Palette

By = Literal["target", "kind"]

KINDS = {code: traits.kind.legend for code, traits in TRAITS_OF_KIND.items()}
OTHERS = "others"
NOT_OFFERED = "drained/blocked"
IN_RESERVE = "in reserve"
UNUSED = ("idle", NOT_OFFERED, "silent", IN_RESERVE)
"""The layers above the machines, from the bottom."""
RESERVE_PART_MAX = 0.25
"""The reserve makes a plot higher by at most this part: a large cloud would flatten all else."""
NO_DATA = "no data"
LABEL_MAX = 24


class Layer(msgspec.Struct, frozen=True):
    """The processors of a target or kind, or unused ones, in each column."""

    name: str
    """Its name in the palette; empty for `others` and for unused processors."""
    label: str
    values: Sequence[float]
    in_use: bool = True

    @property
    def is_reserve(self) -> bool:
        return self.label == IN_RESERVE and not self.in_use


class Stack(msgspec.Struct, frozen=True):
    """The layers that are not empty, from the bottom."""

    layers: tuple[Layer, ...]
    known: tuple[bool, ...]
    """For each column: False in a gap."""
    top: float
    """The height of the highest column, and at least 1."""
    palette: Palette
    reserve: float = 0.0
    """The most processors that were in reserve. Their layer may be cut off at the top."""

    def caption(self, layer: Layer) -> str:
        """Return the name of a layer, and its part of all processors over the whole time."""
        if layer.is_reserve:
            return f"up to {self.reserve:.0f} more {layer.label}"
        part = sum(layer.values) / sum(sum(one.values) for one in self.layers if not one.is_reserve)
        return f"{layer.label} {model.percent(part) if round(100 * part) else '<1%'}"


def stack_of(timeline: Timeline, palette: Palette, by: By, columns: int) -> Stack:
    """Return the layers of a timeline in a number of columns; each is the mean of the points in it."""
    if by == "kind":
        palette = Palette(tuple(KINDS), palette.depth)
    rows = [point and _amounts(point, palette.names, by) for point in timeline.points] or [None]
    means: list[Sequence[float] | None] = []
    for column in range(columns):
        first = column * len(rows) // columns
        inside = [row for row in rows[first : max(first + 1, (column + 1) * len(rows) // columns)] if row]
        means.append([sum(values) / len(inside) for values in zip(*inside, strict=True)] or None)
    reserve = max((mean[-1] for mean in means if mean), default=0.0)
    if highest := reserve and max(sum(mean[:-1]) for mean in means if mean):
        top = highest + math.ceil(RESERVE_PART_MAX * highest)
        means = [mean and [*mean[:-1], min(mean[-1], top - sum(mean[:-1]))] for mean in means]
    labels = [KINDS[name] if by == "kind" else _label(name) for name in palette.names]
    heads = [
        *((name, label, True) for name, label in zip(palette.names, labels, strict=True)),
        ("", OTHERS, True),
        *(("", label, False) for label in UNUSED),
    ]
    layers = (
        Layer(name, label, [mean[at] if mean else 0.0 for mean in means], in_use)
        for at, (name, label, in_use) in enumerate(heads)
    )
    return Stack(
        layers=tuple(layer for layer in layers if any(layer.values)),
        known=tuple(mean is not None for mean in means),
        top=max([1.0, *(sum(mean) for mean in means if mean)]),
        palette=palette,
        reserve=reserve,
    )


def _amounts(point: Point, names: Sequence[str], by: By) -> list[float]:
    """Return the processors of each name, of all others, and the unused ones."""
    used = point.by_kind if by == "kind" else point.by_target
    others = sum(amount for name, amount in used.items() if name not in names)
    unused = point.idle, point.drained, point.silent, point.reserve
    return [*(used.get(name, 0.0) for name in names), others, *unused]


def _label(name: str) -> str:
    """Return a name in ASCII; a long one loses its middle, because names often differ only at the end."""
    text = model.ascii_only(model.clean(name))
    half = LABEL_MAX // 2
    return text if len(text) <= LABEL_MAX else f"{text[:half]}~{text[1 - half :]}"
