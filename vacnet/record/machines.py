"""The machines, and how many were started and have ended.

Each function is a step of the writer's transaction. It may run again after a rollback, so it must only touch
the database. A machine that has ended can neither be changed nor end again. So if the factory crashes before
it reports an end, the outcome is not counted twice.

The queries of a starting or running factory must not read all machines; `test_long_past` checks this.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable, Mapping

import msgspec

from vacnet.api.history import TallyState
from vacnet.record.accounting import account
from vacnet.record.rows import (
    ENDED,
    Column,
    Count,
    Finish,
    LastEnd,
    MachineRecord,
    NamedMachine,
    RecordError,
    rows_as,
)
from vacnet.record.schema import TALLIED
from vacnet.record.state import save_text, text

FIRST_OF_WINDOW = 128
"""Twice the number of tickets, because a ticket is reused if its machine ends without a verdict."""
LAST_OF_WINDOW = 256
"""The number of ends without work that a factory remembers for a target."""

_FIELDS = MachineRecord.__struct_fields__
_IMMUTABLE = frozenset({"id", "uuid"})

# All names inserted into these statements are fields of our own structs.
_SELECT = f"SELECT {', '.join(_FIELDS)} FROM machines"  # noqa: S608
_INSERT = f"INSERT INTO machines ({', '.join(_FIELDS)}) VALUES ({', '.join(f':{name}' for name in _FIELDS)})"  # noqa: S608
_FINISHED = (
    *("ended_wall", "ended_boot", "outcome_kind", "outcome_blame", "message_code", "message_text"),
    *("by_vacnet", "cpu_seconds", "memory_peak_bytes", "exit_code"),
)
_FINISH = f"""
    UPDATE machines SET state = '{ENDED}', {", ".join(f"{name} = :{name}" for name in _FINISHED)},
        started_wall = COALESCE(started_wall, :started_wall),
        started_boot = COALESCE(started_boot, :started_boot)
    WHERE id = :id AND state <> '{ENDED}'
"""  # noqa: S608
# --- changes ----------------------------------------------------------------------------------------


def create(connection: sqlite3.Connection, row: MachineRecord) -> None:
    """Add a machine. Adding it again does nothing.

    Raises:
        RecordError: another machine has this id or uuid.
    """
    try:
        connection.execute(_INSERT, msgspec.structs.asdict(row))
    except sqlite3.IntegrityError as error:
        same = "SELECT 1 FROM machines WHERE id = ? AND uuid = ?"
        if connection.execute(same, (row.id, row.uuid)).fetchone() is not None:
            return
        raise RecordError(
            "record.duplicate-machine",
            f"machine {row.id} (uuid {row.uuid}) cannot be created: its id or uuid is already in the record",
        ) from error


def check_columns(columns: Mapping[str, Column]) -> None:
    """Check that `change` may set these columns.

    Raises:
        ValueError: a column does not exist, is a key, or would end the machine.
    """
    invalid = sorted(name for name in columns if name not in _FIELDS or name in _IMMUTABLE)
    if invalid:
        raise ValueError(f"these machine columns do not exist or cannot be changed: {', '.join(invalid)}")
    if not columns:
        raise ValueError("no column to change was given")
    if columns.get("state") == ENDED:
        raise ValueError(
            f"only finish_machine can set the state {ENDED!r}, because it also records the outcome"
        )


def change(connection: sqlite3.Connection, machine_id: str, columns: Mapping[str, Column]) -> bool:
    """Set columns of a machine that has not ended; return False if there is none with this id."""
    if columns.get("started_wall") is not None:
        _count_start(connection, machine_id, columns["started_wall"])
    assignments = ", ".join(f"{name} = :{name}" for name in columns)
    cursor = connection.execute(
        f"UPDATE machines SET {assignments} WHERE id = :id AND state <> '{ENDED}'",  # noqa: S608 (checked names)
        {**columns, "id": machine_id},
    )
    return cursor.rowcount > 0


def finish(connection: sqlite3.Connection, machine_id: str, finish: Finish) -> bool:
    """Write a machine's end, outcome and accounting; return False if it is unknown or had already ended."""
    values = {**msgspec.structs.asdict(finish), "id": machine_id}
    if finish.started_wall is not None:
        _count_start(connection, machine_id, finish.started_wall)
    if connection.execute(_FINISH, values).rowcount == 0:
        return False
    what, outcome = (COUNTED_AS_ENDED, finish.outcome_kind) if finish.made else (NOT_MADE, "")
    connection.execute(
        _COUNT, {"what": what, "id": machine_id, "outcome": outcome, "wall": finish.ended_wall}
    )
    account(connection, values)
    return True


def forget(connection: sqlite3.Connection, machine_id: str) -> bool:
    """Delete a machine that has ended, but not its accounting; return False if there is none with this id."""
    cursor = connection.execute(f"DELETE FROM machines WHERE id = ? AND state = '{ENDED}'", (machine_id,))  # noqa: S608 (a constant)
    return cursor.rowcount > 0


# --- single machines --------------------------------------------------------------------------------


def _select(connection: sqlite3.Connection, where: str, *values: Column) -> list[MachineRecord]:
    return rows_as(MachineRecord, connection.execute(f"{_SELECT} {where}", values))


def select(connection: sqlite3.Connection, *, unfinished: bool) -> list[MachineRecord]:
    """Return all machines that have not been forgotten, or only the unfinished ones, in order of creation."""
    where = f"WHERE state <> '{ENDED}'" if unfinished else ""
    return _select(connection, f"{where} ORDER BY serial")


def find(connection: sqlite3.Connection, id_or_name_or_uuid: str) -> MachineRecord | None:
    """Return the machine with this id or uuid, or the latest one of this name, with or without domain."""
    key = id_or_name_or_uuid
    found = _select(connection, "WHERE id = ? OR uuid = ?", key, key)
    found = found or _select(connection, "WHERE name = ? ORDER BY serial DESC LIMIT 1", key)
    with_domain = "WHERE name > ? AND name < ? ORDER BY serial DESC LIMIT 1"  # "/" follows "."
    found = found or _select(connection, with_domain, f"{key}.", f"{key}/")
    return found[0] if found else None


def recent(connection: sqlite3.Connection, limit: int) -> list[MachineRecord]:
    """Return the machines that ended last, newest first. Their specs are left out to save memory."""
    select_recent = _SELECT.replace("spec", "x'' AS spec")
    where = f"WHERE state = '{ENDED}' ORDER BY ended_wall DESC, serial DESC LIMIT ?"
    return rows_as(MachineRecord, connection.execute(f"{select_recent} {where}", (limit,)))


def newest_id(connection: sqlite3.Connection) -> str:
    """Return the id of the newest machine, even if it was forgotten. Ids begin with the time of creation."""
    both = "SELECT max(id) AS id FROM machines UNION ALL SELECT max(id) FROM accounting"
    (newest,) = connection.execute(f"SELECT max(id) FROM ({both})").fetchone()  # noqa: S608 (a constant)
    return newest or ""


def machines_in_window(
    connection: sqlite3.Connection, target: str, number: int, opener: str
) -> list[MachineRecord]:
    """Return the machines that were started in one window of a target and have ended, oldest first.

    If there are too many, only the first ones, which had the tickets, and the last ones are returned.
    """
    where = (
        f"WHERE target = ? AND window_number = ? AND window_opener = ? AND state = '{ENDED}' "
        "ORDER BY serial {} LIMIT ?"
    )
    window = (target, number, opener)
    first = _select(connection, where.format("ASC"), *window, FIRST_OF_WINDOW)
    last = _select(connection, where.format("DESC"), *window, LAST_OF_WINDOW)
    known = {row.id for row in first}
    return first + [row for row in reversed(last) if row.id not in known]


def ended_after(
    connection: sqlite3.Connection, wall: float, serial: int, limit: int
) -> list[tuple[float, int, str]]:
    """Return end, serial and id of the machines that ended after a given one, oldest first."""
    after = "ended_wall >= :wall AND (ended_wall > :wall OR serial > :serial)"
    rows = connection.execute(
        f"SELECT ended_wall, serial, id FROM machines WHERE state = '{ENDED}' AND {after} "  # noqa: S608 (constants)
        "ORDER BY ended_wall, serial LIMIT :limit",
        {"wall": wall, "serial": serial, "limit": limit},
    )
    return rows.fetchall()


def accounted(connection: sqlite3.Connection, machine_id: str) -> bool:
    """Return whether a machine ran and has ended, even if it was forgotten."""
    return connection.execute("SELECT 1 FROM accounting WHERE id = ?", (machine_id,)).fetchone() is not None


# --- machines whose logs are read -------------------------------------------------------------------
# An empty target means all.

_NAMED = f"SELECT {', '.join(NamedMachine.__struct_fields__)} FROM machines"  # noqa: S608 (our own names)
_LAST_STARTED = """SELECT coalesce(max(serial), 0) FROM (
    SELECT serial FROM machines WHERE serial > 0 AND started_wall IS NOT NULL ORDER BY serial DESC LIMIT 1)"""
_NOT_OVER = f"""serial IN (
    SELECT serial FROM machines WHERE serial > ({_LAST_STARTED})
    UNION ALL SELECT serial FROM machines WHERE state <> '{ENDED}'
    UNION ALL SELECT serial FROM machines WHERE state = '{ENDED}' AND ended_wall >= ?)"""  # noqa: S608


def machines_since(
    connection: sqlite3.Connection, target: str, wall: float
) -> tuple[int, list[NamedMachine]]:
    """Like `machines_after`, and also return all machines that had not ended before a time."""
    return _named(connection, target, _NOT_OVER, wall)


def machines_after(
    connection: sqlite3.Connection, target: str, serial: int
) -> tuple[int, list[NamedMachine]]:
    """Return the serial for the next call, and the machines after this serial, oldest first.

    A machine that never starts may be forgotten, and its serial used again. So machines are returned again
    until they or later ones have started.
    """
    return _named(connection, target, "serial > ?", serial)


def named_machines(connection: sqlite3.Connection, ids: Iterable[str]) -> list[NamedMachine]:
    """Return those of these machines that have not been forgotten."""
    return [row for one in ids for row in _named(connection, "", "id = ?", one)[1]]


def _named(
    connection: sqlite3.Connection, target: str, where: str, value: Column
) -> tuple[int, list[NamedMachine]]:
    (serial,) = connection.execute(_LAST_STARTED).fetchone()
    rows = connection.execute(
        f"{_NAMED} WHERE {where} AND ? IN ('', target) ORDER BY serial", (value, target)
    )
    return serial, rows_as(NamedMachine, rows)


# --- counts since the record began ------------------------------------------------------------------
# A count is incremented in the same transaction as the start or end that it counts, and never decreases.

STARTED = "started"
COUNTED_AS_ENDED = "ended"
NOT_MADE = "not-made"

_COUNT = """
    INSERT INTO counts (what, target, outcome, count, last_wall)
    SELECT :what, target, :outcome, 1, :wall FROM machines WHERE id = :id
    ON CONFLICT (what, target, outcome) DO UPDATE SET count = count + 1, last_wall = :wall
"""
_COUNT_START = _COUNT.replace(":id", f":id AND started_wall IS NULL AND state <> '{ENDED}'")


def _count_start(connection: sqlite3.Connection, machine_id: str, started_wall: Column) -> None:
    """Count the start of a machine, unless it has one already. Call this before the start is written."""
    values = {"what": STARTED, "id": machine_id, "outcome": "", "wall": started_wall}
    connection.execute(_COUNT_START, values)


def counts(connection: sqlite3.Connection) -> list[Count]:
    """Return how many machines have been started, have ended or could not be made since the record began."""
    return rows_as(Count, connection.execute("SELECT what, target, outcome, count, last_wall FROM counts"))


def targets(connection: sqlite3.Connection) -> list[str]:
    """Return the targets that have had a machine that ended."""
    rows = connection.execute("SELECT DISTINCT target FROM counts WHERE what = ?", (COUNTED_AS_ENDED,))
    return [target for (target,) in rows]


# The newest machines are found by the index of windows, because window numbers rise. The last end may be that
# of an older machine, or of one that was forgotten: this one is found by the time in the target's count.
_LAST_ENDS = f"""
    SELECT * FROM (
        SELECT target, outcome_kind, message_code, ended_wall FROM machines
        WHERE target = :target AND state = '{ENDED}'
            AND (started_wall IS NOT NULL OR outcome_kind <> 'neutral')
        ORDER BY window_number DESC, window_opener DESC, serial DESC LIMIT :limit)
    UNION SELECT * FROM (
        SELECT c.target, c.outcome, coalesce(
            (SELECT m.message_code FROM machines m
                WHERE m.state = '{ENDED}' AND m.ended_wall = c.last_wall AND m.target = c.target),
            (SELECT a.message_code FROM accounting a WHERE a.ended_wall = c.last_wall AND a.target = c.target)
        ) AS code, c.last_wall FROM counts c
        WHERE c.what = '{COUNTED_AS_ENDED}' AND c.target = :target AND code IS NOT NULL)
    ORDER BY ended_wall DESC LIMIT :limit
"""  # noqa: S608 (constants)


def last_ends(connection: sqlite3.Connection, limit: int) -> list[LastEnd]:
    """Return about the last `limit` ends of each target, oldest first, without machines never made."""
    found = [
        end
        for target in targets(connection)
        for end in rows_as(LastEnd, connection.execute(_LAST_ENDS, {"target": target, "limit": limit}))
    ]
    return sorted(found, key=lambda end: end.ended_wall)


# --- ends by hour (UTC) -----------------------------------------------------------------------------
# Triggers count each end in the table `tallies` when it is written (see `schema`). Ends from before this
# table existed are counted later, one hour at a time. They are in `machines` until the machine's directory
# expires and, if the machine ran, in `accounting` forever.

HOUR_SECONDS = 3600

_ENDS = f"""
    SELECT m.target AS target, m.kind AS kind, m.outcome_kind AS outcome, m.message_code AS code,
        m.message_text AS words, m.ended_wall AS ended, a.wall_seconds AS lived
    FROM machines m LEFT JOIN accounting a ON a.id = m.id
    WHERE m.state = '{ENDED}' AND m.ended_wall >= :since AND m.ended_wall < :until
    UNION ALL
    SELECT a.target, '', a.outcome_kind, a.message_code, '', a.ended_wall, a.wall_seconds
    FROM accounting a
    WHERE a.ended_wall >= :since AND a.ended_wall < :until
        AND NOT EXISTS (SELECT 1 FROM machines m WHERE m.id = a.id)
"""  # noqa: S608 (a constant)
# `words` is from the newest end: SQLite guarantees this for a bare column next to max()
# (https://www.sqlite.org/lang_select.html#bareagg).
_HOURLY_TOTALS = f"""
    SELECT CAST(ended / 3600 AS INTEGER) * 3600 AS hour, target, kind, outcome, code,
        count(*) AS ended, count(lived) AS ran, total(lived) AS lived_seconds, max(ended) AS last, words
    FROM ({_ENDS}) GROUP BY hour, target, kind, outcome, code
"""  # noqa: S608 (constants of this file)
_TALLIES = f"""
    SELECT hour, target, kind, outcome, code, ended, ran, lived_seconds, last, words
    FROM (SELECT * FROM ({_HOURLY_TOTALS}) UNION ALL SELECT * FROM tallies WHERE hour >= :until)
    ORDER BY hour, target, code
"""  # noqa: S608 (constants of this file)
_NEWEST_BEFORE = f"""
    SELECT max(last) FROM (
        SELECT * FROM (SELECT ended_wall AS last FROM machines
            WHERE state = '{ENDED}' AND ended_wall < :hour ORDER BY ended_wall DESC LIMIT 1)
        UNION ALL SELECT * FROM (SELECT ended_wall FROM accounting
            WHERE ended_wall < :hour ORDER BY ended_wall DESC LIMIT 1))
"""  # noqa: S608 (a constant)
# This uses the index of each table, so that a year of accounting is not read for one number.
_FIRST = """
    SELECT min(first) FROM (
        SELECT * FROM (SELECT created_wall AS first FROM machines ORDER BY serial LIMIT 1)
        UNION ALL SELECT * FROM (SELECT started_wall FROM accounting ORDER BY ended_wall LIMIT 1)
        UNION ALL SELECT * FROM (SELECT time FROM events ORDER BY serial LIMIT 1))
"""


def tallies(connection: sqlite3.Connection, since: float) -> list[TallyState]:
    """Return how many machines ended at `since` (Unix seconds) or later, by hour, target and outcome."""
    until = -(-since // HOUR_SECONDS) * HOUR_SECONDS
    return rows_as(TallyState, connection.execute(_TALLIES, {"since": since, "until": until}))


def uncounted(connection: sqlite3.Connection) -> float:
    """Return the time (Unix seconds) before which ends have not been counted in `tallies`; 0 if all have."""
    return float(text(connection, TALLIED) or "0")


def count_hour(connection: sqlite3.Connection) -> None:
    """Count the ends of the newest hour that is not in `tallies` yet, if there is one."""
    (last,) = connection.execute(_NEWEST_BEFORE, {"hour": uncounted(connection)}).fetchone()
    if last is None:
        save_text(connection, TALLIED, "")
        return
    hour = int(last // HOUR_SECONDS) * HOUR_SECONDS
    connection.execute("DELETE FROM tallies WHERE hour = ?", (hour,))
    connection.execute(f"INSERT INTO tallies {_HOURLY_TOTALS}", {"since": hour, "until": hour + HOUR_SECONDS})
    save_text(connection, TALLIED, str(hour))


def oldest_time(connection: sqlite3.Connection) -> float | None:
    """Return the time (Unix seconds) of the oldest entry in the record; None if it is empty."""
    (first,) = connection.execute(_FIRST).fetchone()
    return first if first is None else float(first)
