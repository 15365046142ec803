"""Snapshots of the space."""

import asyncio
import sqlite3
import zlib
from typing import cast

import msgspec
import pytest

from tests.support import scenes
from tests.support.answer_builders import make_machine
from tools.waiting import eventually
from vacnet.api.answers import Machines
from vacnet.factory.past import snapshots
from vacnet.factory.past.snapshots import FILE, SnapshotContent, Snapshots, packed, unpacked
from vacnet.record.snapshots import Snapshot, SnapshotLog, interval_seconds

PAGE = SnapshotContent(scenes.DRAINING, scenes.MACHINES["ended"].machines)
HERE = "vac01.example.org"


class Present:
    """What is seen now: another space at each look."""

    def __init__(self):
        self.looks = 0
        self.machines_now = scenes.MACHINES["working"]

    async def space(self):
        self.looks += 1
        return msgspec.structs.replace(scenes.HEALTHY, time=scenes.NOW + 10 * self.looks)

    async def machines(self, ended):
        assert ended == 0, "what has ended is in the record"
        return self.machines_now


@pytest.fixture
def told(monkeypatch):
    """Return what the log is told."""
    lines = []
    monkeypatch.setattr(
        snapshots,
        "log_event",
        lambda name, fields, *, warning: lines.append(f"{name} {fields['why']} {warning}"),
    )
    return lines


@pytest.fixture
def waits(monkeypatch):
    """Have the album wait for nothing, and return for how long it would have waited."""
    asked = []

    async def at_once(seconds):
        if seconds >= snapshots.FIRST_SECONDS:  # below that it is the test that waits
            asked.append(seconds)
        await real(0)

    real = asyncio.sleep
    monkeypatch.setattr(asyncio, "sleep", at_once)
    yield asked
    monkeypatch.undo()


def test_a_snapshot_survives_packing():
    assert unpacked(Snapshot(1.0, packed(PAGE))) == PAGE


def test_snapshots_of_older_and_newer_versions_can_be_read():
    older = msgspec.msgpack.decode(msgspec.msgpack.encode(PAGE))
    for target in older[0]["targets"]:
        del target["outcomes"], target["last_code"]
    older[0]["of_a_later_version"] = {"more": 1}
    older[0]["targets"][0]["later"] = [1]
    page = unpacked(Snapshot(1.0, zlib.compress(msgspec.msgpack.encode(older))))
    assert page.space.factories == PAGE.space.factories
    assert {target.outcomes for target in page.space.targets} == {()}


@pytest.mark.medium
def test_a_bomb_is_not_unpacked():
    bomb = zlib.compress(b"\0" * (snapshots.UNPACKED_BYTES_MAX + 1))
    with pytest.raises((msgspec.MsgspecError, zlib.error)):
        unpacked(Snapshot(1.0, bomb))


async def test_snapshots_are_stored_regularly_and_can_be_found(tmp_path, waits):
    album, seen = Snapshots(tmp_path), Present()
    album.begin(seen)
    await eventually(lambda: seen.looks >= 4)
    await album.close()
    assert waits[0] == snapshots.FIRST_SECONDS
    size = len(packed(SnapshotContent(scenes.HEALTHY, seen.machines_now.machines)))
    assert waits[1:] == [pytest.approx(interval_seconds(size), rel=0.01)] * len(waits[1:])
    again = Snapshots(tmp_path)
    now = scenes.NOW + 1e6
    newest = await again.past(HERE, now, now, 0)
    first = await again.past(HERE, now, scenes.NOW + 15, 0)
    second = await again.past(HERE, now, scenes.NOW + 15, 1)
    none = await again.past(HERE, now, scenes.NOW, 0)
    await again.close()
    assert (newest.factory, newest.time, newest.first) == (HERE, now, scenes.NOW + 10)
    assert newest.machines == scenes.MACHINES["working"].machines
    assert (first.made, second.made) == (scenes.NOW + 10, scenes.NOW + 20)
    assert first.space == msgspec.structs.replace(scenes.HEALTHY, time=scenes.NOW + 10)
    assert (none.made, none.space, none.first) == (None, None, scenes.NOW + 10)


async def test_a_large_space_is_kept_less_often(tmp_path, waits):
    album, seen = Snapshots(tmp_path), Present()
    many = (make_machine(1, f"{n * 7919}", "running", id=f"{n * 104729:x}") for n in range(5_000))
    seen.machines_now = msgspec.structs.replace(seen.machines_now, machines=tuple(many))
    album.begin(seen)
    await eventually(lambda: seen.looks >= 2)
    await album.close()
    body = packed(SnapshotContent(await seen.space(), seen.machines_now.machines))
    assert waits[1] == pytest.approx(interval_seconds(len(body)), rel=0.01)
    assert waits[1] > 100.0


async def test_without_snapshots_there_is_no_first_time(tmp_path):
    album = Snapshots(tmp_path)
    answer = await album.past(HERE, 5.0, 5.0, 0)
    await album.close()
    assert (answer.first, answer.made, answer.space) == (None, None, None)


async def test_a_disk_error_is_logged_once_and_the_factory_goes_on(tmp_path, told):
    album = Snapshots(tmp_path / "none")
    album.begin(Present())
    answer = await album.past(HERE, 5.0, 5.0, 0)
    await album.close()
    assert len(told) == 1
    assert told[0].startswith(f"record.no-pictures {FILE}: ")
    assert answer.first is None


async def test_a_full_disk_is_logged_again_only_if_the_error_changes(tmp_path, told, waits, monkeypatch):
    words = ["database or disk is full"]

    def full(self, time, body):
        if words[0]:
            raise sqlite3.OperationalError(words[0])
        kept(self, time, body)

    kept = SnapshotLog.add
    monkeypatch.setattr(SnapshotLog, "add", full)
    warned = []
    album, seen = Snapshots(tmp_path, lambda lines: warned.append(list(lines))), Present()
    album.begin(seen)
    await eventually(lambda: seen.looks >= 5)
    assert told == [f"record.no-pictures {FILE}: {words[0]} True"]
    assert words[0] in str(warned[-1][0])
    words[0] = "disk I/O error"
    await eventually(lambda: len(told) == 2)
    words[0] = ""
    looks = seen.looks
    await eventually(lambda: seen.looks >= looks + 3)
    answer = await album.past(HERE, 5.0, 1e12, 0)
    await album.close()
    assert answer.space is not None
    assert len(told) == 2
    assert warned[-1] == []


async def test_a_failed_snapshot_does_not_stop_later_ones(tmp_path, told, waits):
    album, seen = Snapshots(tmp_path), Present()
    seen.machines_now = cast("Machines", None)
    album.begin(seen)
    await eventually(lambda: len(told) == 1)
    seen.machines_now = scenes.MACHINES["working"]
    looks = seen.looks
    await eventually(lambda: seen.looks >= looks + 2)
    answer = await album.past(HERE, 5.0, 1e12, 0)
    await album.close()
    assert answer.space is not None
    assert len(waits) >= 2


async def test_an_unreadable_snapshot_has_its_time_and_can_be_skipped(tmp_path):
    pictures = SnapshotLog(tmp_path / FILE)
    for time, body in ((1.0, packed(PAGE)), (2.0, b"rubbish"), (3.0, zlib.compress(b"\x91\xc0"))):
        pictures.add(time, body)
    pictures.close()
    album = Snapshots(tmp_path)
    found = [await album.past(HERE, 9.0, 9.0, step) for step in (0, -1, -2)]
    await album.close()
    assert [answer.made for answer in found] == [3.0, 2.0, 1.0]
    assert [answer.space is None for answer in found] == [True, True, False]
