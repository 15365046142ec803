"""The tables of the timeline, which are kept beside the snapshots and outlast them.

Rows are deleted in the order in which they were written, never by their time, so that a wrong clock cannot
empty the tables. Older releases ignore them.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable, Iterator

import msgspec

TABLES = (
    """CREATE TABLE IF NOT EXISTS means (
        step INTEGER NOT NULL, time INTEGER NOT NULL, body BLOB NOT NULL, UNIQUE (step, time))""",
    "CREATE TABLE IF NOT EXISTS marks (kind TEXT NOT NULL, body BLOB NOT NULL)",
    "CREATE TABLE IF NOT EXISTS progress (id INTEGER PRIMARY KEY, body BLOB NOT NULL)",
)
MARK_BYTES_MAX = 48 << 10
"""For each kind of mark; about 500 marks."""

_TRIM_MEANS = """
    DELETE FROM means WHERE rowid IN (
        SELECT rowid FROM means WHERE step = ? ORDER BY rowid DESC LIMIT -1 OFFSET ?)
"""
_TRIM_MARKS = """
    DELETE FROM marks WHERE rowid IN (
        SELECT id FROM (
            SELECT rowid AS id, sum(length(body)) OVER (ORDER BY rowid DESC) - length(body) AS newer
            FROM marks WHERE kind = ?)
        WHERE newer > ?)
"""


class TimelineTables(msgspec.Struct, frozen=True):
    """Reads and writes the tables within one transaction. Bodies are encoded by the caller."""

    connection: sqlite3.Connection

    def means(self, step: int, since: float, until: float) -> Iterator[bytes]:
        """Yield the means of `step` seconds that begin between two times, both included."""
        query = "SELECT body FROM means WHERE step = ? AND time BETWEEN ? AND ?"
        return (body for (body,) in self.connection.execute(query, (step, since, until)))

    def put_means(self, step: int, rows: Iterable[tuple[int, bytes]], keep: int) -> None:
        """Add or replace means of `step` seconds by their time, and keep the last `keep` of them."""
        put = "INSERT OR REPLACE INTO means (step, time, body) VALUES (?, ?, ?)"
        self.connection.executemany(put, ((step, time, body) for time, body in rows))
        self.connection.execute(_TRIM_MEANS, (step, keep))

    def marks(self) -> Iterator[bytes]:
        return (body for (body,) in self.connection.execute("SELECT body FROM marks"))

    def add_mark(self, kind: str, body: bytes) -> None:
        """Add a mark, and delete the oldest of its kind if there are too many."""
        self.connection.execute("INSERT INTO marks (kind, body) VALUES (?, ?)", (kind, body))
        self.connection.execute(_TRIM_MARKS, (kind, MARK_BYTES_MAX))

    def progress(self) -> Iterator[bytes]:
        """Yield what `set_progress` stored last, if anything."""
        return (body for (body,) in self.connection.execute("SELECT body FROM progress"))

    def set_progress(self, body: bytes) -> None:
        self.connection.execute("INSERT OR REPLACE INTO progress (id, body) VALUES (0, ?)", (body,))

    def last_serial(self) -> int:
        """Return the serial of the newest snapshot; 0 if there is none."""
        return int(self.connection.execute("SELECT max(serial) FROM pictures").fetchone()[0] or 0)

    def snapshot_from(self, serial: int) -> tuple[int, float, bytes] | None:
        """Return serial, time and body of the first snapshot that has at least this serial."""
        query = "SELECT serial, time, body FROM pictures WHERE serial >= ? ORDER BY serial LIMIT 1"
        row: tuple[int, float, bytes] | None = self.connection.execute(query, (serial,)).fetchone()
        return row
