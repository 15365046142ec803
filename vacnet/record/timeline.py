"""The tables of the timeline, which are kept beside the snapshots and outlast them.

Rows are deleted in the order in which they were written, never by their time, so that a wrong clock cannot
empty the tables. Older releases ignore them.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable, Iterator
from typing import Literal

import msgspec

TABLES = (
    """CREATE TABLE IF NOT EXISTS means (
        step INTEGER NOT NULL, time INTEGER NOT NULL, body BLOB NOT NULL, UNIQUE (step, time))""",
    """CREATE TABLE IF NOT EXISTS work (
        step INTEGER NOT NULL, time INTEGER NOT NULL, body BLOB NOT NULL, UNIQUE (step, time))""",
    "CREATE TABLE IF NOT EXISTS incidents (kind TEXT NOT NULL, body BLOB NOT NULL)",
    "CREATE TABLE IF NOT EXISTS marks (kind TEXT NOT NULL, body BLOB NOT NULL)",
    "CREATE TABLE IF NOT EXISTS progress (id INTEGER PRIMARY KEY, body BLOB NOT NULL)",
)
MARK_BYTES_MAX = 48 << 10
"""For each kind of mark; about 500 marks."""
INCIDENT_BYTES_MAX = 256 << 10
"""For each kind of incident; about 1,000 warnings."""

_TRIM_STEPS = """
    DELETE FROM {table} WHERE rowid IN (
        SELECT rowid FROM {table} WHERE step = ? ORDER BY rowid DESC LIMIT -1 OFFSET ?)
"""
_TRIM_KINDS = """
    DELETE FROM {table} WHERE rowid IN (
        SELECT id FROM (
            SELECT rowid AS id, sum(length(body)) OVER (ORDER BY rowid DESC) - length(body) AS newer
            FROM {table} WHERE kind = ?)
        WHERE newer > ?)
"""


class Steps(msgspec.Struct, frozen=True):
    """A table with a row for each step in time, in steps of several lengths."""

    connection: sqlite3.Connection
    table: Literal["means", "work"]

    def between(self, step: int, since: float, until: float) -> Iterator[bytes]:
        """Yield the rows of `step` seconds that begin between two times, both included."""
        query = f"SELECT body FROM {self.table} WHERE step = ? AND time BETWEEN ? AND ?"  # noqa: S608 (fixed names)
        return (body for (body,) in self.connection.execute(query, (step, since, until)))

    def put(self, step: int, rows: Iterable[tuple[int, bytes]], keep: int) -> None:
        """Add or replace rows of `step` seconds by their time, and keep the last `keep` of them."""
        put = f"INSERT OR REPLACE INTO {self.table} (step, time, body) VALUES (?, ?, ?)"  # noqa: S608 (fixed names)
        self.connection.executemany(put, ((step, time, body) for time, body in rows))
        self.connection.execute(_TRIM_STEPS.format(table=self.table), (step, keep))


class Kinds(msgspec.Struct, frozen=True):
    """A table that keeps the newest rows of each kind."""

    connection: sqlite3.Connection
    table: Literal["marks", "incidents"]
    bytes_max: int

    def all(self) -> Iterator[bytes]:
        query = f"SELECT body FROM {self.table}"  # noqa: S608 (fixed names)
        return (body for (body,) in self.connection.execute(query))

    def add(self, kind: str, body: bytes) -> None:
        """Add a row, and delete the oldest of its kind if there are too many."""
        add = f"INSERT INTO {self.table} (kind, body) VALUES (?, ?)"  # noqa: S608 (fixed names)
        self.connection.execute(add, (kind, body))
        self.connection.execute(_TRIM_KINDS.format(table=self.table), (kind, self.bytes_max))


class TimelineTables(msgspec.Struct, frozen=True):
    """Reads and writes the tables within one transaction. Bodies are encoded by the caller."""

    connection: sqlite3.Connection

    @property
    def means(self) -> Steps:
        return Steps(self.connection, "means")

    @property
    def work(self) -> Steps:
        return Steps(self.connection, "work")

    @property
    def marks(self) -> Kinds:
        return Kinds(self.connection, "marks", MARK_BYTES_MAX)

    @property
    def incidents(self) -> Kinds:
        return Kinds(self.connection, "incidents", INCIDENT_BYTES_MAX)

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
