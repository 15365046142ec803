"""The processors of a space over time: the one source of all plots.

Times are in Unix seconds, or in the seconds of a simulation.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping

import msgspec

from vacnet.api.processors import Space, in_use_by_target, processors_of
from vacnet.api.space import FactoryState
from vacnet.config.engines import MODEL_TRAITS
from vacnet.decide.backoff import WindowState

POINTS_MAX = 1000
OTHERS = "(others)"
"""Stands for the smallest targets if there are too many, and for the kind of a target that is not known."""
BANDS_MAX = 16
"""How many targets a point names, with `OTHERS`."""
BACK_OFF_RATIO_MIN = 0.05
"""A back-off is marked if the target had at least this fraction of the processors."""

UPDATE = "update"
DRAIN = "drain"
SILENT = "silent"
BACK_OFF = "back-off"
HOLD = "hold"
_TEXTS = {
    UPDATE: ("vacnet {version} on {who}", "hosts"),
    DRAIN: ("drain of {who}", "hosts"),
    SILENT: ("{who} fell silent", "hosts"),
    BACK_OFF: ("back-off of {who}", "targets"),
    HOLD: ("hold of {who}", "targets"),
}
"""For each kind of mark, its text and what it is about."""
NAMES_MAX = 3
_KINDS = {model.value: traits.kind.code for model, traits in MODEL_TRAITS.items()}


class Point(msgspec.Struct, frozen=True, kw_only=True):
    """Mean numbers of processors during some time."""

    by_target: dict[str, float] = {}
    """In use, without those of silent hosts. A target that had none is left out."""
    by_kind: dict[str, float] = {}
    """The same by kind of machine: `VM`, `DC`, `SC` or `PR`."""
    idle: float = 0.0
    drained: float = 0.0
    silent: float = 0.0
    reserve: float = 0.0
    """Free on hosts in reserve."""

    @property
    def in_use(self) -> float:
        return sum(self.by_target.values())

    @property
    def total(self) -> float:
        return self.in_use + self.idle + self.drained + self.silent


class Mark(msgspec.Struct, frozen=True):
    """Something that happened in the space."""

    time: float
    kind: str
    """`update`, `drain`, `silent`, `back-off` or `hold`."""
    text: str
    names: tuple[str, ...] = ()
    """The factories or targets that it is about."""
    version: str = ""
    """The new version, for an update."""


class Timeline(msgspec.Struct, frozen=True, kw_only=True):
    """The processors of a space in steps of equal length."""

    since: float
    step_seconds: float
    points: tuple[Point | None, ...]
    """Oldest first; null: a gap, in which this factory was off."""
    marks: tuple[Mark, ...] = ()
    """Oldest first; at most one of a kind for each point."""
    last_update: Mark | None = None
    """The last update of vacnet before the end, even if it was before `since`; null: none is known."""

    @property
    def until(self) -> float:
        return self.since + self.step_seconds * len(self.points)


class Sample(msgspec.Struct, frozen=True):
    """A point that holds from `time` on, for `seconds`."""

    time: float
    seconds: float
    point: Point


def point_of(space: Space) -> Point:
    """Return the processors of a space at one moment."""
    counts = processors_of(space)
    by_target = in_use_by_target(space)
    kinds = {target.name: _KINDS.get(target.model, OTHERS) for target in space.targets}
    by_kind: dict[str, float] = defaultdict(float)
    for name, processors in by_target.items():
        by_kind[kinds.get(name, OTHERS)] += processors
    return Point(
        by_target=by_target,
        by_kind=dict(by_kind),
        idle=counts.idle,
        drained=counts.drained,
        silent=counts.silent,
        reserve=counts.reserve,
    )


class Mean:
    """Adds up points, each weighted by how long it held."""

    __slots__ = ("_by_kind", "_by_target", "_drained", "_idle", "_reserve", "_silent", "seconds")

    def __init__(self) -> None:
        self.seconds = self._idle = self._drained = self._silent = self._reserve = 0.0
        self._by_target: dict[str, float] = defaultdict(float)
        self._by_kind: dict[str, float] = defaultdict(float)

    def add(self, point: Point, seconds: float) -> None:
        self.seconds += seconds
        self._idle += point.idle * seconds
        self._drained += point.drained * seconds
        self._silent += point.silent * seconds
        self._reserve += point.reserve * seconds
        for name, processors in point.by_target.items():
            self._by_target[name] += processors * seconds
        for kind, processors in point.by_kind.items():
            self._by_kind[kind] += processors * seconds

    def point(self) -> Point | None:
        """Return the mean, or None if nothing was added."""
        if not (seconds := self.seconds):
            return None
        return Point(
            by_target={name: round(sum_ / seconds, 3) for name, sum_ in _largest(self._by_target).items()},
            by_kind={kind: round(sum_ / seconds, 3) for kind, sum_ in sorted(self._by_kind.items())},
            idle=round(self._idle / seconds, 3),
            drained=round(self._drained / seconds, 3),
            silent=round(self._silent / seconds, 3),
            reserve=round(self._reserve / seconds, 3),
        )


def _largest(by_target: Mapping[str, float]) -> dict[str, float]:
    """Return at most `BANDS_MAX` targets by name; the smallest are added up as `OTHERS`."""
    if len(by_target) <= BANDS_MAX:
        return dict(sorted(by_target.items()))
    names = sorted(by_target.keys() - {OTHERS}, key=lambda name: (-by_target[name], name))[: BANDS_MAX - 1]
    others = sum(processors for name, processors in by_target.items() if name not in names)
    return {name: by_target[name] for name in sorted(names)} | {OTHERS: others}


def timeline_of(
    samples: Iterable[Sample], since: float, until: float, points: int, marks: Iterable[Mark] = ()
) -> Timeline:
    """Return a timeline of `points` steps. A step that no sample touches is a gap.

    Samples and marks may be in any order, and outside of the time.
    """
    step = (until - since) / points
    means = [Mean() for _ in range(points)]
    for sample in samples if step > 0 else ():
        begin = (sample.time - since) / step
        end = (sample.time + sample.seconds - since) / step
        for index in range(max(0, math.floor(begin)), min(points, math.ceil(end))):
            means[index].add(sample.point, min(end, index + 1) - max(begin, index))
    known = sorted((mark for mark in marks if mark.time <= until), key=lambda mark: mark.time)
    groups: dict[tuple[int, str], list[Mark]] = defaultdict(list)
    for mark in known if step > 0 else ():
        if mark.time >= since:
            groups[min(points - 1, int((mark.time - since) / step)), mark.kind].append(mark)
    return Timeline(
        since=since,
        step_seconds=step,
        points=tuple(mean.point() for mean in means),
        marks=tuple(map(merge_marks, groups.values())),
        last_update=last_update(known),
    )


def last_update(marks: Iterable[Mark]) -> Mark | None:
    """Return when the last host was updated, with all hosts that got the same version."""
    if not (updates := [mark for mark in marks if mark.kind == UPDATE]):
        return None
    same = [mark for mark in updates if mark.version == updates[-1].version]
    return msgspec.structs.replace(merge_marks(same), time=updates[-1].time)


def merge_marks(marks: list[Mark]) -> Mark:
    """Return one mark for several of the same kind, oldest first. Of updates, the last version is told."""
    first = marks[0]
    last = marks[-1]
    names = {name for mark in marks if mark.version == last.version for name in mark.names}
    return mark_of(first.time, first.kind, names, last.version) if names and len(marks) > 1 else first


def mark_of(time: float, kind: str, names: Iterable[str], version: str = "") -> Mark:
    """Return a mark about some factories or targets."""
    text, things = _TEXTS[kind]
    about = tuple(sorted(names))
    short = (name.partition(".")[0] if things == "hosts" else name for name in about)
    who = ", ".join(short) if len(about) <= NAMES_MAX else f"{len(about)} {things}"
    return Mark(time, kind, text.format(who=who, version=version), about, version)


def marks_between(
    before: Space, after: Space, time: float, versions: Mapping[str, str] | None = None
) -> Iterator[Mark]:
    """Yield what has happened between two views of a space; `time` is that of the second.

    `versions` has the last known version of each factory, also of those that `before` lacks.
    """
    hosts = {factory.name: factory for factory in before.factories if factory.version}
    pairs = [(hosts[factory.name], factory) for factory in after.factories if factory.name in hosts]
    earlier = {target.name: target for target in before.targets}
    targets = [(earlier[target.name], target) for target in after.targets if target.name in earlier]
    large = max(1.0, BACK_OFF_RATIO_MIN * processors_of(before).total)
    found = {
        DRAIN: [new.name for old, new in pairs if new.is_draining and not old.is_draining],
        SILENT: [new.name for old, new in pairs if old.is_live and new.is_silent],
        BACK_OFF: [
            new.name
            for old, new in targets
            if old.state in {WindowState.OPEN, WindowState.GROWING}
            and new.state == WindowState.BACK_OFF
            and old.processors >= large
        ],
        HOLD: [new.name for old, new in targets if new.is_held_in_space and not old.is_held_in_space],
    }
    yield from _updates(versions or {name: one.version for name, one in hosts.items()}, after.factories, time)
    yield from (mark_of(time, kind, names) for kind, names in found.items() if names)


def _updates(before: Mapping[str, str], after: Iterable[FactoryState], time: float) -> list[Mark]:
    """Return a mark for each version that hosts changed to."""
    updated = defaultdict(list)
    for factory in after:
        if factory.version and before.get(factory.name, factory.version) != factory.version:
            updated[factory.version].append(factory.name)
    return [mark_of(time, UPDATE, names, version) for version, names in sorted(updated.items())]
