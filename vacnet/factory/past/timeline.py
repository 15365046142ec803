"""Condenses snapshots into means and marks, and answers `/v1/timeline` from those.

Snapshots are read in the order in which they were stored, from where the last call stopped. So those that
an older release stored are treated like new ones. Both functions block: call them in a thread.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from typing import TypeVar

import msgspec

from vacnet.api.answers import SpaceState
from vacnet.api.timeline import Mark, Mean, Point, Sample, Timeline, marks_between, point_of, timeline_of
from vacnet.record.snapshots import Snapshot, SnapshotLog, interval_seconds
from vacnet.record.timeline import TimelineTables

RETENTION_SECONDS = {30: 4 * 3600, 300: 7 * 86_400 + 3600, 3600: 92 * 86_400}
"""How long means are kept, by their length in seconds."""
BATCH = 40
"""How many snapshots are condensed at a time, which takes some hundredths of a second."""
BEHIND_MAX = 1500
STRIDE = 10
"""Only every tenth snapshot is read while more than `BEHIND_MAX` are left, which is over four hours."""
VERSIONS_MAX = 2000

_Row = TypeVar("_Row")


class _StoredMean(msgspec.Struct, frozen=True, array_like=True):
    """The mean of the part of a step for which there are snapshots."""

    begin: float
    end: float
    weight: float
    point: Point


class _Progress(msgspec.Struct):
    """How far the snapshots are condensed."""

    serial: int = 0
    versions: dict[str, str] = {}
    """The last version of each factory, because one may be away for long while it is updated."""


def condense(log: SnapshotLog, space_of: Callable[[Snapshot], SpaceState | None]) -> bool:
    """Add the next few snapshots to the timeline, and return whether more are left.

    Raises:
        sqlite3.Error, OSError: the disk is at fault.
    """
    with log.timeline() as tables:
        progress = next(_decoded(tables.progress(), _Progress), _Progress())
        last = tables.last_serial()
        if progress.serial >= last:
            return False
        stride = STRIDE if last - progress.serial > BEHIND_MAX else 1
        row = tables.snapshot_from(progress.serial)
        before = space_of(Snapshot(*row[1:])) if row and row[0] == progress.serial else None
        samples = []
        for _ in range(BATCH):
            if not (row := tables.snapshot_from(progress.serial + stride)):
                break
            progress.serial, time, body = row
            if space := space_of(Snapshot(time, body)):
                # It holds a little beyond the next one, so that a late snapshot leaves no gap.
                samples.append(Sample(time, interval_seconds(len(body)) * (stride + 0.5), point_of(space)))
                for mark in marks_between(before or space, space, time, progress.versions):
                    tables.add_mark(mark.kind, msgspec.msgpack.encode(mark))
                progress.versions |= {one.name: one.version for one in space.factories if one.version}
                before = space
        for step, seconds in RETENTION_SECONDS.items():
            tables.put_means(step, _means(tables, step, samples), keep=seconds // step + 2)
        progress.versions = dict(list(progress.versions.items())[-VERSIONS_MAX:])
        tables.set_progress(msgspec.msgpack.encode(progress))
        return progress.serial < last


def _means(tables: TimelineTables, step: int, samples: list[Sample]) -> list[tuple[int, bytes]]:
    """Return time and body of each mean of `step` seconds that the samples change."""
    parts = defaultdict(list)
    for sample in samples:
        until = sample.time + sample.seconds
        for time in range(int(sample.time // step) * step, math.ceil(until), step):
            begin = max(sample.time, time)
            end = min(until, time + step)
            parts[time].append(_StoredMean(begin, end, end - begin, sample.point))
    rows = []
    for time, new in parts.items():
        together = [*_decoded(tables.means(step, time, time), _StoredMean), *new]
        mean = Mean()
        for part in together:
            mean.add(part.point, part.weight)
        begin = min(part.begin for part in together)
        end = max(part.end for part in together)
        stored = _StoredMean(begin, end, mean.seconds, mean.point() or Point())
        rows.append((time, msgspec.msgpack.encode(stored)))
    return rows


def read_timeline(log: SnapshotLog, since: float, until: float, points: int, now: float) -> Timeline:
    """Return the timeline between two times. What a clock that was ahead has dated after `now` is left out.

    Raises:
        sqlite3.Error, OSError: the disk is at fault.
    """
    kept = [step for step, seconds in RETENTION_SECONDS.items() if now - since <= seconds]
    fine_enough = [step for step in kept if step <= (until - since) / points]
    step = max(fine_enough) if fine_enough else min(kept, default=max(RETENTION_SECONDS))
    with log.timeline() as tables:
        marks = [mark for mark in _decoded(tables.marks(), Mark) if mark.time <= now]
        means = _decoded(tables.means(step, since - step, min(until, now)), _StoredMean)
        samples = (Sample(mean.begin, mean.end - mean.begin, mean.point) for mean in means)
        return timeline_of(samples, since, until, points, marks)


def _decoded(bodies: Iterable[bytes], kind: type[_Row]) -> Iterator[_Row]:
    """Yield the rows that can be decoded."""
    decoder = msgspec.msgpack.Decoder(kind)
    for body in bodies:
        with suppress(msgspec.MsgspecError, UnicodeDecodeError, TypeError):
            yield decoder.decode(body)
