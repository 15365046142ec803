"""The tables of the record, and their migrations.

The version of the database is SQLite's `user_version`. Each migration is committed together with its version,
so a kill cannot leave a half-migrated database. A database of a later version is refused.
"""

from __future__ import annotations

import sqlite3

from vacnet.record.rows import RecordError

APPLICATION_ID = 0x7661636E
"""`vacn` in ASCII."""

_FIRST: tuple[str, ...] = (
    "CREATE TABLE facts (key TEXT PRIMARY KEY, value TEXT NOT NULL) WITHOUT ROWID",
    """CREATE TABLE machines (
        serial INTEGER PRIMARY KEY,
        id TEXT NOT NULL UNIQUE, uuid TEXT NOT NULL UNIQUE, name TEXT NOT NULL, number INTEGER NOT NULL,
        target TEXT NOT NULL, model TEXT NOT NULL, kind TEXT NOT NULL, processors INTEGER NOT NULL,
        memory_bytes INTEGER NOT NULL, disk_bytes INTEGER NOT NULL, accounting_fqan TEXT NOT NULL,
        benchmark_name TEXT NOT NULL, benchmark_per_processor REAL NOT NULL, created_wall REAL NOT NULL,
        created_boot REAL NOT NULL, boot_id TEXT NOT NULL, deadline_boot REAL NOT NULL,
        deadline_wall REAL NOT NULL, ticket_number INTEGER NOT NULL, window_number INTEGER NOT NULL,
        window_opener TEXT NOT NULL, spec BLOB NOT NULL, reference TEXT NOT NULL, state TEXT NOT NULL,
        started_wall REAL, started_boot REAL, proved_boot REAL, stop_reason TEXT NOT NULL, ended_wall REAL,
        cpu_seconds REAL NOT NULL, memory_peak_bytes INTEGER NOT NULL, outcome_kind TEXT NOT NULL,
        outcome_blame TEXT NOT NULL, message_code INTEGER NOT NULL, message_text TEXT NOT NULL,
        by_vacnet INTEGER NOT NULL, exit_code INTEGER)""",
    "CREATE INDEX machines_by_name ON machines (name)",
    "CREATE INDEX machines_unfinished ON machines (serial) WHERE state <> 'ended'",
    "CREATE INDEX machines_by_end ON machines (ended_wall) WHERE state = 'ended'",
    "CREATE INDEX machines_by_window ON machines (target, window_number, window_opener)",
    """CREATE TABLE accounting (
        id TEXT PRIMARY KEY, uuid TEXT NOT NULL, name TEXT NOT NULL, target TEXT NOT NULL,
        accounting_fqan TEXT NOT NULL, processors INTEGER NOT NULL, memory_bytes INTEGER NOT NULL,
        benchmark_name TEXT NOT NULL, benchmark_per_processor REAL NOT NULL, started_wall REAL NOT NULL,
        ended_wall REAL NOT NULL, wall_seconds REAL NOT NULL, cpu_seconds REAL NOT NULL,
        memory_peak_bytes INTEGER NOT NULL, outcome_kind TEXT NOT NULL, message_code INTEGER NOT NULL)""",
    "CREATE INDEX accounting_by_end ON accounting (ended_wall)",
    """CREATE TABLE windows (
        target TEXT PRIMARY KEY, number INTEGER NOT NULL, opener TEXT NOT NULL, length_seconds REAL NOT NULL,
        streak INTEGER NOT NULL, open INTEGER NOT NULL, opened_boot REAL NOT NULL, opened_wall REAL NOT NULL,
        boot_id TEXT NOT NULL) WITHOUT ROWID""",
    """CREATE TABLE members (
        name TEXT PRIMARY KEY, host TEXT NOT NULL, port INTEGER NOT NULL) WITHOUT ROWID""",
    "CREATE TABLE settings (position INTEGER PRIMARY KEY, name TEXT NOT NULL, body BLOB NOT NULL)",
    """CREATE TABLE events (
        serial INTEGER PRIMARY KEY AUTOINCREMENT, time REAL NOT NULL, name TEXT NOT NULL,
        fields TEXT NOT NULL, warning INTEGER NOT NULL)""",
    """CREATE TABLE decisions (
        serial INTEGER PRIMARY KEY AUTOINCREMENT, time REAL NOT NULL, chosen TEXT NOT NULL,
        body TEXT NOT NULL)""",
    "CREATE TABLE reserve (id INTEGER PRIMARY KEY, room BLOB NOT NULL)",
)

_SECOND: tuple[str, ...] = (
    """CREATE TABLE suspicions (
        target TEXT PRIMARY KEY, count INTEGER NOT NULL, since_boot REAL NOT NULL, until_boot REAL NOT NULL,
        failed REAL NOT NULL, tried REAL NOT NULL, rate REAL NOT NULL, kept_boot REAL NOT NULL,
        kept_wall REAL NOT NULL, boot_id TEXT NOT NULL) WITHOUT ROWID""",
)

_THIRD: tuple[str, ...] = (
    """CREATE TABLE counts (
        what TEXT NOT NULL, target TEXT NOT NULL, outcome TEXT NOT NULL, count INTEGER NOT NULL,
        last_wall REAL NOT NULL, PRIMARY KEY (what, target, outcome)) WITHOUT ROWID""",
    # Count the machines from before there were counts. Each is in one of the tables or in both.
    """INSERT INTO counts SELECT 'ended', target, outcome_kind, count(*), max(ended_wall) FROM (
        SELECT target, outcome_kind, ended_wall FROM machines WHERE state = 'ended'
        UNION ALL SELECT target, outcome_kind, ended_wall FROM accounting a
        WHERE NOT EXISTS (SELECT 1 FROM machines m WHERE m.id = a.id)) GROUP BY target, outcome_kind""",
    """INSERT INTO counts SELECT 'started', target, '', count(*), max(started_wall) FROM (
        SELECT id, target, started_wall FROM machines WHERE started_wall IS NOT NULL
        UNION ALL SELECT id, target, started_wall FROM accounting a
        WHERE NOT EXISTS (SELECT 1 FROM machines m WHERE m.id = a.id AND m.started_wall IS NOT NULL))
        GROUP BY target""",
)

_FOURTH: tuple[str, ...] = ("ALTER TABLE machines ADD COLUMN ended_boot REAL",)

MIGRATIONS: tuple[tuple[str, ...], ...] = (_FIRST, _SECOND, _THIRD, _FOURTH)
"""`MIGRATIONS[n]` migrates a database from version n to n + 1. Never edit one that has been released."""

TALLIED = "tallied"
"""Key of a text: all ends since this hour (Unix seconds) are in `tallies`. Without it, all ends are."""

_HOUR_AND_TARGET = "CAST(new.ended_wall / 3600 AS INTEGER) * 3600, new.target"
ADDITIVE_SCHEMA: tuple[str, ...] = (
    """CREATE TABLE IF NOT EXISTS tallies (
        hour INTEGER NOT NULL, target TEXT NOT NULL, kind TEXT NOT NULL, outcome TEXT NOT NULL,
        code INTEGER NOT NULL, ended INTEGER NOT NULL, ran INTEGER NOT NULL, lived_seconds REAL NOT NULL,
        last REAL NOT NULL, words TEXT NOT NULL,
        PRIMARY KEY (hour, target, kind, outcome, code)) WITHOUT ROWID""",
    f"""CREATE TRIGGER IF NOT EXISTS tally_end AFTER UPDATE OF state ON machines
        WHEN new.state = 'ended' AND old.state <> 'ended' BEGIN
        INSERT INTO tallies VALUES ({_HOUR_AND_TARGET}, new.kind, new.outcome_kind, new.message_code,
            1, 0, 0.0, new.ended_wall, new.message_text)
        ON CONFLICT (hour, target, kind, outcome, code) DO UPDATE SET ended = ended + 1,
            words = CASE WHEN excluded.last >= last THEN excluded.words ELSE words END,
            last = max(last, excluded.last);
        END""",  # noqa: S608 (a constant)
    f"""CREATE TRIGGER IF NOT EXISTS tally_life AFTER INSERT ON accounting BEGIN
        UPDATE tallies SET ran = ran + 1, lived_seconds = lived_seconds + new.wall_seconds
        WHERE (hour, target, outcome, code) = ({_HOUR_AND_TARGET}, new.outcome_kind, new.message_code)
            AND kind = (SELECT kind FROM machines WHERE id = new.id);
        END""",  # noqa: S608 (a constant)
    # There may be many older ends, so `machines.count_hour` counts them later, one hour at a time.
    f"""INSERT INTO facts SELECT '{TALLIED}', CAST(max(last) / 3600 + 1 AS INTEGER) * 3600 FROM (
        SELECT * FROM (SELECT ended_wall AS last FROM machines WHERE state = 'ended' ORDER BY 1 DESC LIMIT 1)
        UNION ALL SELECT * FROM (SELECT ended_wall FROM accounting ORDER BY 1 DESC LIMIT 1))
        HAVING max(last) IS NOT NULL""",  # noqa: S608 (a constant)
)
"""A table and triggers that older versions of vacnet ignore, so they need no new version. The triggers also
count the ends that an older version writes."""


def migrate(connection: sqlite3.Connection) -> None:
    """Migrate a database to the latest version, with one transaction for each version.

    Raises:
        RecordError: a later version of vacnet wrote the database.
        sqlite3.Error: a migration cannot be written; the database stays at the version before it.
    """
    (found,) = connection.execute("PRAGMA user_version").fetchone()
    if found > len(MIGRATIONS):
        path = connection.execute("PRAGMA database_list").fetchone()[2]
        raise RecordError(
            "record.too-new",
            f"a newer version of vacnet wrote the record {path}",
            "reinstall that version, or move this file aside to start a new record: running machines are "
            "recovered, but the history is lost",
        )
    for version, statements in enumerate(MIGRATIONS[found:], start=found + 1):
        pragmas = (f"PRAGMA application_id = {APPLICATION_ID}", f"PRAGMA user_version = {version}")
        _transact(connection, (*statements, *pragmas))
    if connection.execute("SELECT 1 FROM sqlite_master WHERE name = 'tallies'").fetchone() is None:
        _transact(connection, ADDITIVE_SCHEMA)


def _transact(connection: sqlite3.Connection, statements: tuple[str, ...]) -> None:
    with connection:  # commits, or rolls back after an error
        connection.execute("BEGIN IMMEDIATE")
        for statement in statements:
            connection.execute(statement)
