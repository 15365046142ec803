"""The position of each target, which gives it its colour. A target keeps it when others come and go."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import chain, count

from msgspec.structs import replace

from vacnet.api.space import TargetState

COLOURED = 8
"""How many positions have a colour of their own."""


class Positions:
    """Remembers the positions of targets, also of those that are gone until another needs their colour."""

    def __init__(self, earlier: Iterable[TargetState] = ()) -> None:
        """Begin with the positions that targets had before a restart."""
        self._known = {one.name: one.position for one in earlier if one.position}

    def give(self, targets: Sequence[TargetState]) -> tuple[TargetState, ...]:
        """Return the targets with their positions. New ones get the first that are free, by name."""
        names = {one.name for one in targets}
        for name in sorted(names - self._known.keys()):
            in_use = {position for other, position in self._known.items() if other in names}
            never_used = (one for one in range(1, COLOURED + 1) if one not in self._known.values())
            position = next(chain(never_used, (one for one in count(1) if one not in in_use)))
            self._known = {other: one for other, one in self._known.items() if one != position}
            self._known[name] = position
        return tuple(replace(one, position=self._known[one.name]) for one in targets)
