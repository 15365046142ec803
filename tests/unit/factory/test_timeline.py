"""The timeline that a factory makes from its snapshots."""

import sqlite3
from contextlib import closing

import pytest

from tests.support.answer_builders import make_factory, make_target, make_view
from vacnet.api.processors import count_processors
from vacnet.api.timeline import BANDS_MAX, OTHERS, Point
from vacnet.factory.past import timeline as condensing
from vacnet.factory.past.snapshots import FILE, SnapshotContent, Snapshots, packed
from vacnet.record.snapshots import SnapshotLog

START = 1_795_500_000
HOUR, DAY = 3600, 86_400


def space(used, **changes):
    hosts = (make_factory("a.example.org", processors_by_target=used, **changes),)
    return make_view(hosts, tuple(map(make_target, used)), processors=count_processors(hosts))


def store(directory, state, since, seconds, every=10):
    body = packed(SnapshotContent(state, ()))
    with closing(SnapshotLog(directory / FILE)) as log:
        for time in range(since, since + seconds, every):
            log.add(time, body)


async def ask(directory, since, until, points, now=None):
    """Return the timeline once it no longer changes: each request condenses some more snapshots."""
    snapshots = Snapshots(directory)
    with closing(sqlite3.connect(directory / FILE)) as connection:
        (count,) = connection.execute("SELECT count(*) FROM pictures").fetchone()
    for _ in range(count // condensing.BATCH + 1):
        found = await snapshots.timeline(since, until, points, now or until)
    await snapshots.close()
    return found


def in_use(timeline):
    return [point and round(point.in_use) for point in timeline.points]


@pytest.mark.medium
@pytest.mark.parametrize("age", [0, DAY, 80 * DAY])
async def test_the_time_in_which_the_factory_was_off_is_a_gap(tmp_path, age):
    store(tmp_path, space({"x": 4}), START, HOUR - 60)
    store(tmp_path, space({"x": 12}), START + 2 * HOUR, HOUR)
    found = await ask(tmp_path, START, START + 3 * HOUR, 3, now=START + 3 * HOUR + age)
    assert found.points == (
        Point(by_target={"x": 4}, by_kind={"PR": 4}, idle=12),
        None,
        Point(by_target={"x": 12}, by_kind={"PR": 12}, idle=4),
    )


@pytest.mark.medium
async def test_many_snapshots_of_an_older_release_are_condensed(tmp_path):
    old = make_view((make_factory("a", processors_free=0),), (make_target("x", processors=20),))
    store(tmp_path, old, START, 6 * HOUR)
    assert in_use(await ask(tmp_path, START, START + 6 * HOUR, 72)) == [16] * 72


async def test_the_timeline_outlasts_the_snapshots(tmp_path):
    store(tmp_path, space({"x": 4}), START, 600)
    await ask(tmp_path, START, START + HOUR, 1)
    with closing(sqlite3.connect(tmp_path / FILE)) as connection, connection:
        connection.execute("DELETE FROM pictures")
    assert in_use(await ask(tmp_path, START, START + 90 * DAY, 2)) == [4, None]


async def test_an_update_is_known_before_the_range_and_after_an_absence(tmp_path):
    store(tmp_path, space({"x": 4}), START, 60)
    store(tmp_path, make_view(), START + 60, 60)
    store(tmp_path, space({"x": 4}, version="9.0"), START + 120, 60)
    store(tmp_path, space({"x": 4}, version="9.0", flags=("draining",)), START + HOUR, 60)
    found = await ask(tmp_path, START + HOUR, START + 2 * HOUR, 10)
    assert [(mark.time, mark.kind, mark.names) for mark in found.marks] == [
        (START + HOUR, "drain", ("a.example.org",))
    ]
    assert (found.last_update.time, found.last_update.version) == (START + 120, "9.0")


@pytest.mark.parametrize("jump", [-400 * DAY, 400 * DAY])
async def test_a_clock_that_was_wrong_for_a_while_loses_nothing(tmp_path, jump):
    store(tmp_path, space({"x": 4}), START, 540)
    store(tmp_path, space({"x": 8}), START + jump, 600)
    store(tmp_path, space({"x": 12}), START + 1200, 600)
    assert in_use(await ask(tmp_path, START, START + 1800, 3)) == [4, None, 12]


async def test_rows_and_targets_are_bounded(tmp_path, monkeypatch):
    monkeypatch.setattr(condensing, "RETENTION_SECONDS", {30: 300})
    monkeypatch.setattr("vacnet.record.timeline.MARK_BYTES_MAX", 200)
    for number in range(20):
        used = {f"t{size}": size for size in range(1, 101)}
        store(tmp_path, space(used, version=f"1.{number}"), START + 30 * number, 30)
    found = await ask(tmp_path, START, START + 600, 20)
    last = found.points[-1]
    assert (len(last.by_target), last.in_use, last.by_target[OTHERS]) == (BANDS_MAX, 5050, sum(range(86)))
    assert found.points[:8] == (None,) * 8
    assert [mark.version for mark in found.marks] == ["1.17", "1.18", "1.19"]


async def test_a_damaged_table_is_replaced(tmp_path):
    store(tmp_path, space({"x": 4}), START, 60)
    with closing(sqlite3.connect(tmp_path / FILE)) as connection:
        (page,) = connection.execute("SELECT rootpage FROM sqlite_master WHERE name = 'means'").fetchone()
        (size,) = connection.execute("PRAGMA page_size").fetchone()
    with (tmp_path / FILE).open("r+b") as file:
        file.seek((page - 1) * size)
        file.write(b"\xff" * size)
    assert in_use(await ask(tmp_path, START, START + 60, 1)) == [None]
    store(tmp_path, space({"x": 8}), START, 60)
    assert in_use(await ask(tmp_path, START, START + 60, 1)) == [8]
