"""The snapshot log: limited in size, searched by time, and replaced if it is damaged."""

import resource
import sqlite3
import threading
from contextlib import closing, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from unittest.mock import patch

import pytest
from hypothesis import given
from hypothesis import strategies as st

from vacnet.record.snapshots import (
    BYTES_MAX,
    INTERVAL_SECONDS_MIN,
    RETENTION_SECONDS,
    Snapshot,
    SnapshotLog,
    interval_seconds,
)


@pytest.fixture
def path(tmp_path):
    return tmp_path / "pictures.db"


@contextmanager
def opened(path, bytes_max=BYTES_MAX):
    with patch("vacnet.record.snapshots.BYTES_MAX", bytes_max), closing(SnapshotLog(path)) as snapshots:
        yield snapshots


@contextmanager
def ring(bytes_max=BYTES_MAX):
    """Open a log in a new directory, because a property is tried many times in one test."""
    with TemporaryDirectory(prefix="vn-snapshots") as directory:
        path = Path(directory, "pictures.db")
        with opened(path, bytes_max) as snapshots:
            yield path, snapshots


def kept(path):
    """Return time and size of all that is in the file."""
    connection = sqlite3.connect(path)
    try:
        return list(connection.execute("SELECT time, length(body) FROM pictures ORDER BY serial"))
    finally:
        connection.close()


def test_an_empty_log_has_no_snapshot_and_no_first_time(path):
    with opened(path) as snapshots:
        assert (snapshots.first(), snapshots.find(1e10), snapshots.find(1e10, 5), snapshots.find(0, -5)) == (
            None,
            None,
            None,
            None,
        )


def test_the_last_snapshot_at_or_before_a_time_is_found(path):
    with opened(path) as snapshots:
        for number in range(3):
            snapshots.add(100.0 + 10 * number, b"%d" % number)
        assert snapshots.first() == 100.0
        found = {at: snapshots.find(at) for at in (99.9, 100.0, 109.9, 110.0, 5e9)}
    assert found == {
        99.9: None,
        100.0: Snapshot(100.0, b"0"),
        109.9: Snapshot(100.0, b"0"),
        110.0: Snapshot(110.0, b"1"),
        5e9: Snapshot(120.0, b"2"),
    }


@pytest.mark.medium
@given(st.integers(1, 12), st.integers(0, 130), st.integers(-15, 15))
def test_steps_stop_at_the_first_and_the_last_snapshot(count, at, step):
    with ring() as (_, snapshots):
        times = [10.0 * (number + 1) for number in range(count)]
        for time in times:
            snapshots.add(time, b"x")
        until = sum(time <= at for time in times)
        place = until - 1 + step
        expected = None if until == 0 and step <= 0 else times[max(0, min(place, count - 1))]
        found = snapshots.find(float(at), step)
    assert (found.time if found else None) == expected


@pytest.mark.medium
@given(st.lists(st.integers(0, 120), min_size=1, max_size=40))
def test_what_is_kept_is_never_more_than_the_ring_holds_and_the_newest_stay(sizes):
    with ring(100) as (path, snapshots):
        for number, size in enumerate(sizes):
            snapshots.add(float(number), bytes(size))
            found = kept(path)
            assert found[-1] == (float(number), size), "the newest is always there, whatever its size"
            assert len(found) == 1 or sum(one for _, one in found) <= 100
            assert [time for time, _ in found] == [float(n) for n in range(number + 1)][-len(found) :]


def test_what_is_kept_outlives_the_factory_and_counts_again(path):
    with opened(path, 100) as snapshots:
        snapshots.add(1.0, bytes(60))
    with opened(path, 100) as snapshots:
        snapshots.add(2.0, bytes(60))
        assert snapshots.first() == 2.0
        assert kept(path) == [(2.0, 60)]


def test_a_smaller_ring_lets_go_of_what_is_too_much(path):
    with opened(path) as snapshots:
        for number in range(10):
            snapshots.add(float(number), bytes(100))
    with opened(path, 250) as snapshots:
        snapshots.add(10.0, bytes(100))
    assert kept(path) == [(9.0, 100), (10.0, 100)]


def test_a_clock_that_went_back_hides_no_snapshot(path):
    with opened(path) as snapshots:
        snapshots.add(100.0, b"first")
        snapshots.add(50.0, b"after the clock was set")
        assert snapshots.find(60.0) == Snapshot(50.0, b"after the clock was set")
        assert snapshots.find(60.0, -1) == Snapshot(100.0, b"first"), "steps go as snapshots were made"
        assert snapshots.first() == 50.0


@pytest.mark.parametrize("rubbish", [b"no database at all", b"SQLite format 3\x00" + bytes(range(256)) * 40])
def test_a_file_that_is_not_a_database_is_replaced(path, rubbish):
    path.write_bytes(rubbish)
    path.with_name("pictures.db-wal").write_bytes(b"rubbish too")
    with opened(path) as snapshots:
        assert snapshots.first() is None
        snapshots.add(1.0, b"one")
        assert snapshots.find(2.0) == Snapshot(1.0, b"one")


def test_nobody_else_may_read_it(path):
    with opened(path):
        assert path.stat().st_mode & 0o777 == 0o600


def test_a_missing_folder_is_an_error(tmp_path):
    with pytest.raises(OSError, match="No such file"):
        SnapshotLog(tmp_path / "none" / "pictures.db")


def test_a_full_disk_is_an_error_and_loses_no_snapshot(path):
    """A file may not grow here, which is what SQLite sees of a full disk: a write that fails."""
    with opened(path) as snapshots:
        snapshots.add(1.0, b"one")
        before = resource.getrlimit(resource.RLIMIT_FSIZE)
        resource.setrlimit(resource.RLIMIT_FSIZE, (64 << 10, before[1]))
        try:
            with pytest.raises(sqlite3.Error):
                snapshots.add(2.0, bytes(1 << 20))
        finally:
            resource.setrlimit(resource.RLIMIT_FSIZE, before)
        assert snapshots.find(5.0) == Snapshot(1.0, b"one")
        snapshots.add(3.0, b"three")
        assert snapshots.find(5.0, -1) == Snapshot(1.0, b"one")


def test_a_snapshot_that_was_not_written_does_not_count(path):
    with opened(path, 1_000) as snapshots:
        snapshots.add(1.0, bytes(600))
        snapshots._connection.execute("PRAGMA query_only = ON")
        for _ in range(5):
            with pytest.raises(sqlite3.Error):
                snapshots.add(2.0, bytes(300))
        snapshots._connection.execute("PRAGMA query_only = OFF")
        snapshots.add(3.0, bytes(300))
    assert kept(path) == [(1.0, 600), (3.0, 300)]


def test_several_threads_can_read_and_write_at_once(path):
    with opened(path, 5_000) as snapshots:
        troubles = []

        def work(number):
            try:
                for step in range(40):
                    snapshots.add(float(step), bytes(100))
                    assert snapshots.find(1e9, -step) is not None
                    assert snapshots.first() is not None
            except BaseException as error:  # noqa: BLE001 (told by the test)
                troubles.append(error)

        threads = [threading.Thread(target=work, args=(number,)) for number in range(4)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
    assert troubles == []
    assert len(kept(path)) == 50


def test_the_interval_grows_with_the_size_of_a_snapshot():
    for size in (1, 700, 7_000, 70_000, 7_000_000):
        interval = interval_seconds(size)
        assert interval >= INTERVAL_SECONDS_MIN
        assert size * RETENTION_SECONDS / interval <= BYTES_MAX * (1 + 1e-9)
    assert interval_seconds(0) == INTERVAL_SECONDS_MIN


def test_a_file_that_was_removed_is_begun_again(path):
    with opened(path) as snapshots:
        snapshots.add(1.0, b"old")
        path.unlink()
        snapshots.add(2.0, b"new")
        assert (snapshots.first(), snapshots.find(1e9)) == (2.0, Snapshot(2.0, b"new"))
    with opened(path) as snapshots:
        assert snapshots.first() == 2.0
