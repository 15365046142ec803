"""Condenses snapshots into means, marks, work and incidents, and answers `/v1/timeline` and `/v1/work`.

Snapshots are read in the order in which they were stored, from where the last call stopped. So those that
an older release stored are treated like new ones. The public functions block: call them in a thread.
"""

from __future__ import annotations

import math
import zlib
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from typing import TypeVar

import msgspec
from msgspec.structs import replace

from vacnet.api.answers import SpaceState
from vacnet.api.incidents import Incident
from vacnet.api.timeline import Mark, Mean, Point, Sample, Timeline, marks_between, point_of, timeline_of
from vacnet.api.work import WorkHistory, WorkSample, spread, work_between, work_history_of
from vacnet.factory.past import incidents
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
GAP_FACTOR = 3
"""If a snapshot comes so many times later than usual, the factory was off."""
STEPS_MIN = 200
"""Work is added up from so many steps if possible, because the first and the last count only in part."""
WORK_BYTES_MAX = 1 << 20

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
    lasting: incidents.Open = {}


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
        work = []
        for _ in range(BATCH):
            if not (row := tables.snapshot_from(progress.serial + stride)):
                break
            progress.serial, time, body = row
            if space := space_of(Snapshot(time, body)):
                # It holds a little beyond the next one, so that a late snapshot leaves no gap.
                seconds = interval_seconds(len(body)) * (stride + 0.5)
                samples.append(Sample(time, seconds, point_of(space)))
                work += [_follow_work(tables, progress, before, space, seconds)] if before else []
                for mark in marks_between(before or space, space, time, progress.versions):
                    tables.marks.add(mark.kind, msgspec.msgpack.encode(mark))
                progress.versions |= {one.name: one.version for one in space.factories if one.version}
                before = space
        for step, kept in RETENTION_SECONDS.items():
            tables.means.put(step, _means(tables, step, samples), keep=kept // step + 2)
            tables.work.put(step, list(_work_rows(tables, step, work)), keep=kept // step + 2)
        progress.versions = dict(list(progress.versions.items())[-VERSIONS_MAX:])
        tables.set_progress(msgspec.msgpack.encode(progress))
        return progress.serial < last


def _follow_work(
    tables: TimelineTables, progress: _Progress, before: SpaceState, after: SpaceState, usual_seconds: float
) -> WorkSample:
    """Store the incidents that have ended between two snapshots, and return the work of that time."""
    progress.lasting, ended = incidents.follow(progress.lasting, before, after)
    seconds = after.time - before.time
    is_gap = not 0 < seconds <= GAP_FACTOR * usual_seconds
    if is_gap and seconds > 0:
        ended.append(incidents.gap(before.time, after.time, after.factory))
    for one in ended:
        tables.incidents.add(one.kind, msgspec.msgpack.encode(one))
    begin = after.time - 1 if is_gap else before.time
    return work_between(before, after, begin, after.time, is_gap=is_gap)


def _work_rows(tables: TimelineTables, step: int, samples: list[WorkSample]) -> Iterator[tuple[int, bytes]]:
    """Yield time and body of the work in each step of so many seconds that the samples change."""
    for index, point in spread(samples, 0, step, math.inf).items():
        time = index * step
        parts = [*_unpacked(tables.work.between(step, time, time))]
        whole = (parts[0].point.plus(point) if parts else point).bounded()
        parts += [one for one in samples if one.part_in(time, time + step)]
        begin = max(time, min(one.begin for one in parts))
        end = min(time + step, max(one.end for one in parts))
        yield time, zlib.compress(msgspec.msgpack.encode(WorkSample(begin, end, whole)))


def _unpacked(bodies: Iterable[bytes]) -> Iterator[WorkSample]:
    for body in bodies:
        with suppress(zlib.error):
            yield from _decoded([zlib.decompressobj().decompress(body, WORK_BYTES_MAX)], WorkSample)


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
        together = [*_decoded(tables.means.between(step, time, time), _StoredMean), *new]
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
    step = _step_for(since, (until - since) / points, now)
    with log.timeline() as tables:
        marks = [mark for mark in _decoded(tables.marks.all(), Mark) if mark.time <= now]
        means = _decoded(tables.means.between(step, since - step, min(until, now)), _StoredMean)
        samples = (Sample(mean.begin, mean.end - mean.begin, mean.point) for mean in means)
        return timeline_of(samples, since, until, points, marks)


def read_work(log: SnapshotLog, since: float, until: float, points: int, now: float) -> WorkHistory:
    """Return the work between two times. Only with a single point does it have the incidents.

    Raises:
        sqlite3.Error, OSError: the disk is at fault.
    """
    step = _step_for(since, (until - since) / max(points, STEPS_MIN), now)
    with log.timeline() as tables:
        samples = _unpacked(tables.work.between(step, since - step, min(until, now)))
        history = work_history_of(samples, since, until, points)
        if points > 1:
            return history
        lasting = next(_decoded(tables.progress(), _Progress), _Progress()).lasting.values()
        found = [*_decoded(tables.incidents.all(), Incident)]
    found += [one for one in lasting if incidents.is_long_enough(one, now)]
    inside = (one for one in incidents.joined(found) if one.began <= min(until, now))
    return replace(history, incidents=tuple(one for one in inside if (one.ended or now) >= since))


def _step_for(since: float, seconds: float, now: float) -> int:
    """Return the longest step that is at most so long, of those that reach back to `since`."""
    kept = [step for step, kept_seconds in RETENTION_SECONDS.items() if now - since <= kept_seconds]
    fine_enough = [step for step in kept if step <= seconds]
    return max(fine_enough) if fine_enough else min(kept, default=max(RETENTION_SECONDS))


def _decoded(bodies: Iterable[bytes], kind: type[_Row]) -> Iterator[_Row]:
    """Yield the rows that can be decoded."""
    decoder = msgspec.msgpack.Decoder(kind)
    for body in bodies:
        with suppress(msgspec.MsgspecError, UnicodeDecodeError, TypeError):
            yield decoder.decode(body)
