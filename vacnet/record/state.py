"""The small tables: texts, members, settings, windows, suspicions, events and decisions.

Each function is a step of the writer's transaction.

Times are saved both on CLOCK_BOOTTIME, with the id of the boot, and as wall-clock time. During the same boot,
the first is exact, even if the wall clock is set. After a reboot, the wall clock says how much time has
passed. The result is limited, so that a clock that was set cannot make a window begin in the future or a
suspicion longer.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import closing
from pathlib import Path
from urllib.parse import quote

import msgspec

from vacnet.api.history import EventState
from vacnet.api.rules import Decision
from vacnet.config.text import is_named
from vacnet.decide.host_failures import Suspicion
from vacnet.gossip.membership import MetMember
from vacnet.gossip.rows import BackoffWindow
from vacnet.paths import exists
from vacnet.problems import Problem

NAME = "factory"
FIRST_NAME = "first name"
EPOCH = "epoch"


def text(connection: sqlite3.Connection, key: str) -> str:
    """Return the text saved under a key; empty if there is none."""
    row = connection.execute("SELECT value FROM facts WHERE key = ?", (key,)).fetchone()
    return row[0] if row else ""


def save_text(connection: sqlite3.Connection, key: str, value: str) -> None:
    """Save a text under a key; an empty one deletes it."""
    connection.execute("DELETE FROM facts WHERE key = ?", (key,))
    if value:
        connection.execute("INSERT INTO facts (key, value) VALUES (?, ?)", (key, value))


def next_epoch(connection: sqlite3.Connection, wall: float) -> int:
    """Save and return the epoch of a new start: higher than the last one, and at least the Unix time.

    With a lower epoch, the whole space would consider this factory's rows outdated. The time keeps it higher
    even if the record is lost.
    """
    epoch = max(int(text(connection, EPOCH) or "0") + 1, int(wall))
    save_text(connection, EPOCH, str(epoch))
    return epoch


def save_epoch(connection: sqlite3.Connection, epoch: int) -> None:
    """Save an epoch that was raised while running, unless a higher one is saved already."""
    save_text(connection, EPOCH, str(max(int(text(connection, EPOCH) or "0"), epoch)))


def save_members(connection: sqlite3.Connection, members: Sequence[MetMember]) -> None:
    """Save the known members in place of the previous ones."""
    connection.execute("DELETE FROM members")
    rows = [(member.name, *member.address) for member in members]
    connection.executemany("INSERT OR REPLACE INTO members (name, host, port) VALUES (?, ?, ?)", rows)


def members(connection: sqlite3.Connection) -> tuple[MetMember, ...]:
    """Return the saved members, ordered by name."""
    rows = connection.execute("SELECT name, host, port FROM members ORDER BY name")
    return tuple(MetMember(name, (host, port)) for name, host, port in rows)


def save_settings(connection: sqlite3.Connection, files: Sequence[tuple[str, bytes]]) -> None:
    """Save valid settings files, in order, in place of the previous ones."""
    connection.execute("DELETE FROM settings")
    rows = [(position, name, body) for position, (name, body) in enumerate(files)]
    connection.executemany("INSERT INTO settings (position, name, body) VALUES (?, ?, ?)", rows)


def last_settings(connection: sqlite3.Connection) -> tuple[tuple[str, bytes], ...]:
    """Return the last valid settings files as `(name, body)`, in order; empty if there are none."""
    return tuple(connection.execute("SELECT name, body FROM settings ORDER BY position"))


# --- windows and suspicions -------------------------------------------------------------------------


class Clocks(msgspec.Struct, frozen=True):
    """The current time on both clocks: `boot` on CLOCK_BOOTTIME, `wall` in Unix seconds."""

    boot_id: str
    boot: float
    wall: float


_WINDOW = "target, number, opener, length_seconds, streak, open, opened_boot, opened_wall, boot_id"
_SUSPICION = "target, count, since_boot, until_boot, failed, tried, rate, kept_boot, kept_wall, boot_id"


def save_window(connection: sqlite3.Connection, target: str, window: BackoffWindow, clocks: Clocks) -> None:
    """Save a target's window in place of the previous one."""
    opened_wall = clocks.wall - window.age(clocks.boot)
    row = (
        *(target, window.number, window.opener, window.length_seconds, window.streak, window.open),
        *(window.opened_at, opened_wall, clocks.boot_id),
    )
    places = ", ".join("?" * len(row))
    connection.execute(f"INSERT OR REPLACE INTO windows ({_WINDOW}) VALUES ({places})", row)  # noqa: S608 (our own)


def windows(connection: sqlite3.Connection, clocks: Clocks) -> dict[str, BackoffWindow]:
    """Return the window of each target. Times are on this boot's clock."""
    kept = {}
    rows = connection.execute(f"SELECT {_WINDOW} FROM windows")  # noqa: S608 (our own)
    for target, number, opener, length, streak, is_open, opened_boot, opened_wall, boot_id in rows:
        age = min(max(0.0, clocks.wall - opened_wall), length)
        opened_at = opened_boot if boot_id == clocks.boot_id else clocks.boot - age
        kept[target] = BackoffWindow(number, opener, opened_at, length, streak, open=bool(is_open))
    return kept


def save_suspicion(connection: sqlite3.Connection, target: str, suspicion: Suspicion, clocks: Clocks) -> None:
    """Save a target's suspicion in place of the previous one, or delete it if its count is 0."""
    connection.execute("DELETE FROM suspicions WHERE target = ?", (target,))
    if not suspicion.count:
        return
    row = (
        *(target, suspicion.count, suspicion.since, suspicion.until),
        *(suspicion.failed, suspicion.tried, suspicion.rate, clocks.boot, clocks.wall, clocks.boot_id),
    )
    places = ", ".join("?" * len(row))
    connection.execute(f"INSERT INTO suspicions ({_SUSPICION}) VALUES ({places})", row)  # noqa: S608 (our own)


def suspicions(connection: sqlite3.Connection, clocks: Clocks) -> dict[str, Suspicion]:
    """Return the suspicion of each target that has one. Times are on this boot's clock."""
    kept = {}
    rows = connection.execute(f"SELECT {_SUSPICION} FROM suspicions")  # noqa: S608 (our own)
    for target, count, since, until, failed, tried, rate, boot, wall, boot_id in rows:
        passed = max(0.0, clocks.wall - wall)
        later = 0.0 if boot_id == clocks.boot_id else clocks.boot - passed - boot
        kept[target] = Suspicion(count, since + later, until + later, failed, tried, rate)
    return kept


# --- events and decisions ---------------------------------------------------------------------------
# Both tables are ring buffers, limited by the number and age of their rows. Serials are never reused.

EVENTS_MAX = 20_000
EVENT_SECONDS_MAX = 30 * 86_400.0
DECISIONS_MAX = 4_000
DECISION_SECONDS_MAX = 7 * 86_400.0
PRUNE_EVERY = 64
"""Old rows are deleted after this many new ones, so a table may exceed its limit by this number."""

_json = msgspec.json.Encoder(enc_hook=str)
"""Values that JSON does not support are converted to text, so that no event is lost because of them."""


def add_event(
    connection: sqlite3.Connection, time: float, name: str, fields: Mapping[str, object], *, warning: bool
) -> None:
    """Add an event that happened at `time` (Unix seconds)."""
    row = (time, name, _json.encode(dict(fields)).decode(), warning)
    added = connection.execute("INSERT INTO events (time, name, fields, warning) VALUES (?, ?, ?, ?)", row)
    _prune(connection, "events", added.lastrowid or 0, EVENTS_MAX, time - EVENT_SECONDS_MAX)


def add_decision(connection: sqlite3.Connection, time: float, decision: Decision) -> None:
    """Add a decision made at `time` (Unix seconds)."""
    row = (time, decision.chosen, _json.encode(decision).decode())
    added = connection.execute("INSERT INTO decisions (time, chosen, body) VALUES (?, ?, ?)", row)
    _prune(connection, "decisions", added.lastrowid or 0, DECISIONS_MAX, time - DECISION_SECONDS_MAX)


def events(connection: sqlite3.Connection, after: int | None, limit: int) -> list[EventState]:
    """Return up to `limit` events after a serial, oldest first; with None, the newest `limit`."""
    order = "DESC" if after is None else "ASC"
    select = "SELECT serial, time, name, fields, warning FROM events WHERE serial > ? ORDER BY serial"
    rows = connection.execute(f"{select} {order} LIMIT ?", (after or 0, limit)).fetchall()
    return [
        EventState(
            serial=serial, time=time, name=name, fields=msgspec.json.decode(fields), warning=bool(warning)
        )
        for serial, time, name, fields, warning in (rows[::-1] if after is None else rows)
    ]


def dropped(connection: sqlite3.Connection, since: float) -> int:
    """Return how many datagrams the kernel has dropped since a time (Unix seconds), also in earlier runs."""
    total = "SELECT total(json_extract(fields, '$.datagrams')) FROM events"
    where = "WHERE name = 'gossip.dropped' AND time >= ?"
    return int(connection.execute(f"{total} {where}", (since,)).fetchone()[0])


def decision_at(connection: sqlite3.Connection, time: float) -> tuple[float, Decision] | None:
    """Return the last decision made until `time`, with its own time (Unix seconds); None if there is none."""
    row = connection.execute(
        "SELECT time, body FROM decisions WHERE time <= ? ORDER BY serial DESC LIMIT 1", (time,)
    ).fetchone()
    return (row[0], msgspec.json.decode(row[1], type=Decision)) if row else None


def _prune(connection: sqlite3.Connection, table: str, serial: int, rows_max: int, oldest: float) -> None:
    if serial % PRUNE_EVERY == 0:
        connection.execute(f"DELETE FROM {table} WHERE serial <= ? OR time < ?", (serial - rows_max, oldest))  # noqa: S608 (our own)


# --- targets that are gone --------------------------------------------------------------------------

FORGET_SECONDS = 30 * 86_400.0
"""Targets are kept this long after they were last used, because a pipe may leave one out for a while."""
_LAST_SEEN = """
    SELECT target FROM (
        SELECT target, opened_wall AS seen FROM windows
        UNION ALL SELECT target, kept_wall FROM suspicions
        UNION ALL SELECT target, last_wall FROM counts
        UNION ALL SELECT target, :wall FROM machines WHERE state <> 'ended')
    GROUP BY target HAVING max(seen) < :wall - :seconds
"""


def forget_targets(connection: sqlite3.Connection, offered: Collection[str], wall: float) -> None:
    """Delete targets that are not offered and were not used for long, because pipes keep adding new ones."""
    rows = connection.execute(_LAST_SEEN, {"wall": wall, "seconds": FORGET_SECONDS}).fetchall()
    gone = [row for row in rows if row[0] not in offered]
    for table in ("windows", "suspicions", "counts"):
        connection.executemany(f"DELETE FROM {table} WHERE target = ?", gone)  # noqa: S608 (our own)


# --- the factory's name -----------------------------------------------------------------------------


def claim_name(connection: sqlite3.Connection, name: str) -> None:
    """Save the factory's name, and keep the first one forever: engines know the factory's machines by it."""
    first = text(connection, FIRST_NAME) or text(connection, NAME) or name
    save_text(connection, FIRST_NAME, first)
    save_text(connection, NAME, name)


def owner(connection: sqlite3.Connection) -> str:
    """Return the name by which engines know the factory's machines; empty if it has none yet."""
    return text(connection, FIRST_NAME) or text(connection, NAME)


def saved_name(path: Path) -> str:
    """Return the name of the factory that the database at `path` belongs to; empty if it cannot be read."""
    return _peek(path, lambda connection: text(connection, NAME))


def saved_owner(path: Path) -> str:
    """Return the `owner` of the database at `path`; empty if it cannot be read."""
    return _peek(path, owner)


def _peek(path: Path, read: Callable[[sqlite3.Connection], str]) -> str:
    """Read a text without opening the record.

    The state directory is not changed. A database without a log is opened as immutable, or SQLite would
    create files next to it (SQLite, "Write-Ahead Logging", section "Read-Only Databases").
    """
    mode = "mode=ro" if exists(path.with_name(f"{path.name}-wal")) else "mode=ro&immutable=1"
    try:
        with closing(sqlite3.connect(f"file:{quote(str(path))}?{mode}", uri=True)) as connection:
            return read(connection)
    except (OSError, sqlite3.Error):
        return ""


def name_problem(kept: str, factory: str, path: Path) -> Problem | None:
    """Check whether `factory` can use the database at `path`, which has the name `kept`.

    It can if the names are equal, or if `kept` is empty or a placeholder such as `localhost`.
    """
    if kept == factory or not (kept and is_named(kept)):
        return None
    return Problem(
        "record.name-mismatch",
        f"the state directory {path.parent} belongs to the factory {kept!r}, but this factory is named "
        f"{factory!r} (the host's name, unless [factory] name is set)",
        f'to continue as {kept!r}, with its machines and its place in the space, set name = "{kept}" in '
        f"[factory]. To start as {factory!r} instead, move the directory aside, but only once {kept!r} has "
        "no machines running on this host",
    )


def name_mismatch(path: Path, factory: str) -> Problem | None:
    """Check whether `factory` can use the database at `path`, without opening the record."""
    return name_problem(saved_name(path), factory, path)
