"""Snapshots of the space, so that people can see how it looked at an earlier time.

The snapshots may be lost, so they have their own file: it is not synced, and is replaced if it is damaged.
The oldest are deleted when it is full.
"""

from __future__ import annotations

import sqlite3
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import msgspec

from vacnet.record.database_file import file_identity
from vacnet.record.timeline import TABLES, TimelineTables

BYTES_MAX = 128 << 20
"""For three factories and three targets, a snapshot has 4 kB. One every 10 s for three days makes 104 MB."""
RETENTION_SECONDS = 3 * 86_400.0
INTERVAL_SECONDS_MIN = 10.0
BUSY_SECONDS = 5.0

_TABLE = """
    CREATE TABLE IF NOT EXISTS pictures (
        serial INTEGER PRIMARY KEY AUTOINCREMENT, time REAL NOT NULL, body BLOB NOT NULL)
"""
_AT = "SELECT serial FROM pictures WHERE time <= ? ORDER BY time DESC, serial DESC LIMIT 1"
_AFTER = "SELECT max(serial) FROM (SELECT serial FROM pictures WHERE serial > ? ORDER BY serial LIMIT ?)"
_BEFORE = (
    "SELECT min(serial) FROM (SELECT serial FROM pictures WHERE serial < ? ORDER BY serial DESC LIMIT ?)"
)


class Snapshot(msgspec.Struct, frozen=True):
    """The state of the space at one time."""

    time: float
    """When it was taken, in Unix seconds."""
    body: bytes
    """Encoded by the caller."""


def interval_seconds(size_bytes: int) -> float:
    """Return the time between snapshots of this size, so that there is room for three days."""
    return max(INTERVAL_SECONDS_MIN, size_bytes * RETENTION_SECONDS / BYTES_MAX)


class SnapshotLog:
    """The file of snapshots. Its methods block for a moment, so do not call them in the event loop."""

    def __init__(self, path: Path) -> None:
        """Open the file, or create it.

        Raises:
            sqlite3.Error, OSError: the disk is at fault.
        """
        self._lock = threading.Lock()
        self._path = path
        try:
            self._open()
        except sqlite3.OperationalError:
            raise
        except sqlite3.DatabaseError:  # the file is damaged
            self._replace()

    def _replace(self) -> None:
        for suffix in ("", "-wal", "-shm", "-journal"):
            self._path.with_name(self._path.name + suffix).unlink(missing_ok=True)
        self._open()

    def _open(self) -> None:
        self._connection, self._bytes = _open(self._path)
        self._file = file_identity(self._path)

    def close(self) -> None:
        with self._lock:
            self._connection.close()

    def add(self, time: float, body: bytes) -> None:
        """Add a snapshot taken at `time` (Unix seconds), and delete the oldest ones if the file is full.

        Raises:
            sqlite3.Error: the disk is full or at fault; earlier snapshots are kept.
        """
        oldest = "SELECT serial, length(body) FROM pictures ORDER BY serial LIMIT 1"
        with self._lock:
            if file_identity(self._path) != self._file:  # it was removed, but SQLite would keep using it
                self._connection.close()
                self._open()
            with self._connection as connection:
                total = self._bytes + len(body)
                while total > BYTES_MAX and (row := connection.execute(oldest).fetchone()):
                    connection.execute("DELETE FROM pictures WHERE serial = ?", (row[0],))
                    total -= row[1]
                connection.execute("INSERT INTO pictures (time, body) VALUES (?, ?)", (time, body))
            self._bytes = total  # only after it was written

    @contextmanager
    def timeline(self) -> Iterator[TimelineTables]:
        """Return the timeline's tables for one transaction. A file that proves damaged is replaced."""
        with self._lock:
            try:
                with self._connection as connection:
                    yield TimelineTables(connection)
            except sqlite3.DatabaseError as error:
                if type(error) is sqlite3.DatabaseError:  # its subclasses have other causes
                    self._connection.close()
                    self._file = None  # `add` opens it again if this fails
                    self._replace()
                raise

    def find(self, at: float, step: int = 0) -> Snapshot | None:
        """Return the last snapshot at or before `at`; None if there is none.

        Args:
            at: Unix seconds.
            step: move this many snapshots forward or, if negative, back; at most to the last or first one.
        """
        with self._lock:
            row = self._connection.execute(_AT, (at,)).fetchone()
            serial = row[0] if row else 0
            if step:
                stepped = self._connection.execute(_AFTER if step > 0 else _BEFORE, (serial, abs(step)))
                serial = stepped.fetchone()[0] or serial
            one = "SELECT time, body FROM pictures WHERE serial = ?"
            found = self._connection.execute(one, (serial,)).fetchone()
        return Snapshot(*found) if found else None

    def first(self) -> float | None:
        """Return the time of the oldest snapshot in Unix seconds; None if there is none."""
        with self._lock:
            (time,) = self._connection.execute("SELECT min(time) FROM pictures").fetchone()
        return time if time is None else float(time)


def _open(path: Path) -> tuple[sqlite3.Connection, int]:
    """Open the file and add up the bytes of its snapshots, which also detects damaged pages."""
    path.touch(0o600)
    connection = sqlite3.connect(path, timeout=BUSY_SECONDS, check_same_thread=False)
    try:
        for pragma in ("journal_mode = WAL", "synchronous = OFF", "cache_size = -256"):
            connection.execute(f"PRAGMA {pragma}")
        with connection:
            for table in (_TABLE, *TABLES):
                connection.execute(table)
            connection.execute("CREATE INDEX IF NOT EXISTS pictures_by_time ON pictures (time)")
        (total,) = connection.execute("SELECT total(length(body)) FROM pictures").fetchone()
    except sqlite3.Error:
        with suppress(sqlite3.Error):
            connection.close()
        raise
    return connection, int(total)
