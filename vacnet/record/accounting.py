"""The accounting of machines that have ended, and how much of it each accounting service has received."""

from __future__ import annotations

import sqlite3
from collections.abc import Mapping

import msgspec

from vacnet.api.accounting import Batch
from vacnet.api.history import AccountedMachine
from vacnet.record.rows import Column, rows_as
from vacnet.record.state import save_text, text

ACCOUNTED = (
    *("id", "uuid", "name", "target", "accounting_fqan", "processors", "memory_bytes", "benchmark_name"),
    *("benchmark_per_processor", "started_wall", "ended_wall", "wall_seconds", "cpu_seconds"),
    *("memory_peak_bytes", "outcome_kind", "message_code"),
)
"""The columns that accounting needs. They are kept when the machine itself is forgotten."""
_ACCOUNTED = ", ".join(ACCOUNTED)
_WALL_SECONDS = "COALESCE(:wall_seconds, max(0.0, ended_wall - started_wall))"
_ACCOUNT = f"""
    INSERT OR IGNORE INTO accounting ({_ACCOUNTED})
    SELECT {_ACCOUNTED.replace("wall_seconds", _WALL_SECONDS)}
    FROM machines WHERE id = :id AND started_wall IS NOT NULL
"""  # noqa: S608

# Rows are never deleted, so row ids rise with time and are never reused.
_SELECT = """
    SELECT rowid AS serial, uuid, name, target, accounting_fqan, processors, memory_bytes, memory_peak_bytes,
        benchmark_name, benchmark_per_processor, started_wall AS started, ended_wall AS ended, wall_seconds,
        cpu_seconds, outcome_kind AS outcome, message_code AS code
    FROM accounting
"""
_WHERE = "WHERE rowid > :after AND ended_wall >= :since AND ended_wall < :until ORDER BY rowid LIMIT :limit"

# Floats from 2**52 on are whole, so this rounds halves to even, like Python and unlike SQLite's round().
_WHOLE = "({} + 4503599627370496.0 - 4503599627370496.0)".format
_BATCHES = f"""
    SELECT target, accounting_fqan, benchmark_name, benchmark_per_processor, processors,
        CASE WHEN :months THEN strftime('%Y-%m', {_WHOLE("ended_wall")}, 'unixepoch') ELSE '' END AS month,
        count(*) AS machines, sum({_WHOLE("wall_seconds")}) AS wall_seconds,
        sum({_WHOLE("cpu_seconds")}) AS cpu_seconds
    FROM accounting NOT INDEXED
    WHERE rowid >= :start AND rowid < :stop AND ended_wall >= :since AND ended_wall < :until
    GROUP BY 1, 2, 3, 4, 5, 6
"""  # noqa: S608

FAR_FUTURE = float(1 << 40)
"""A time (Unix seconds) after the end of any machine."""


class SpoolState(msgspec.Struct, frozen=True, kw_only=True):
    """How much of the accounting a service has received, and the file that is being written for it."""

    sent: int = 0
    """Serial of the last machine in a finished file."""
    until: int = 0
    """Serial of the last machine in the current file."""
    spool: str = ""
    """The directory to which the current file will be moved."""
    name: str = ""
    """Name of the current file, which is complete but has not been moved yet; empty if there is none."""
    synced: str = ""
    """The day (UTC) when the service was last told how many records it should have."""


def account(connection: sqlite3.Connection, ended: Mapping[str, Column]) -> None:
    """Add a machine that has ended, unless it never ran or was added before."""
    connection.execute(_ACCOUNT, ended)


def accounted_after(
    connection: sqlite3.Connection,
    after: int,
    limit: int,
    since: float = -FAR_FUTURE,
    until: float = FAR_FUTURE,
) -> list[AccountedMachine]:
    """Return machines with a serial above `after` that ended from `since` until `until` (Unix seconds)."""
    bounds = {"after": after, "since": since, "until": until, "limit": limit}
    return rows_as(AccountedMachine, connection.execute(f"{_SELECT} {_WHERE}", bounds))


def serials_between(connection: sqlite3.Connection, since: float, until: float) -> range:
    """Return serials that include all machines that ended from `since` until `until` (Unix seconds)."""
    first, last = connection.execute(
        "SELECT min(rowid), max(rowid) FROM accounting WHERE ended_wall >= ? AND ended_wall < ?",
        (since, until),
    ).fetchone()
    return range(0) if first is None else range(first, last + 1)


def batches(
    connection: sqlite3.Connection, serials: range, since: float, until: float, *, months: bool
) -> list[Batch]:
    """Add up the machines with these serials that ended from `since` until `until` (Unix seconds)."""
    bounds = {"start": serials.start, "stop": serials.stop, "since": since, "until": until, "months": months}
    return rows_as(Batch, connection.execute(_BATCHES, bounds))


def count_accounted(connection: sqlite3.Connection, last: int, since: float, until: float) -> int:
    """Return how many machines up to the serial `last` ended from `since` until `until` (Unix seconds)."""
    (count,) = connection.execute(
        "SELECT count(*) FROM accounting WHERE rowid <= ? AND ended_wall >= ? AND ended_wall < ?",
        (last, since, until),
    ).fetchone()
    return int(count)


def spool_state(connection: sqlite3.Connection, service: str) -> SpoolState:
    """Return how much a service has received; a new one has received nothing."""
    saved = text(connection, f"spool {service}")
    return msgspec.json.decode(saved, type=SpoolState) if saved else SpoolState()


def save_spool_state(connection: sqlite3.Connection, service: str, state: SpoolState) -> None:
    save_text(connection, f"spool {service}", msgspec.json.encode(state).decode())
