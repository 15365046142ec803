"""Events and decisions: what happened, and why.

Both tables are ring buffers, limited by the number and age of their rows. Serials are never reused.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Mapping

import msgspec

from vacnet.agent.events import Decision
from vacnet.view.types import EventState

CUT_EVERY = 64
"""Old rows are deleted once for so many new ones, so a table may exceed its limit by this number."""
DAY_SECONDS = 86_400.0


class Ring(msgspec.Struct, frozen=True):
    """A table and its limits."""

    table: str
    rows_max: int
    seconds_max: float


EVENTS = Ring("events", 20_000, 30 * DAY_SECONDS)
DECISIONS = Ring("decisions", 4_000, 7 * DAY_SECONDS)

_json = msgspec.json.Encoder(enc_hook=str)
"""Values that JSON does not support are converted to text, so that no event is lost because of them."""


def add_event(
    connection: sqlite3.Connection, time: float, name: str, fields: Mapping[str, object], *, warning: bool
) -> None:
    """Add an event that happened at `time` (Unix seconds)."""
    row = (time, name, _json.encode(dict(fields)).decode(), warning)
    added = connection.execute("INSERT INTO events (time, name, fields, warning) VALUES (?, ?, ?, ?)", row)
    _cut(connection, EVENTS, added.lastrowid or 0, time)


def add_decision(connection: sqlite3.Connection, time: float, decision: Decision) -> None:
    """Add a decision made at `time` (Unix seconds)."""
    row = (time, decision.chosen, _json.encode(decision).decode())
    added = connection.execute("INSERT INTO decisions (time, chosen, body) VALUES (?, ?, ?)", row)
    _cut(connection, DECISIONS, added.lastrowid or 0, time)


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


def _cut(connection: sqlite3.Connection, ring: Ring, serial: int, time: float) -> None:
    if serial % CUT_EVERY == 0:
        connection.execute(
            f"DELETE FROM {ring.table} WHERE serial <= ? OR time < ?",  # noqa: S608 (a constant of this file)
            (serial - ring.rows_max, time - ring.seconds_max),
        )
