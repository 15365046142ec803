"""Opens, checks and restores the database file of the record.

If the file itself is damaged, unreadable or another program's, it is set aside and a new database is created.
A full or failing disk is an error instead, so that a good database is never set aside because of the disk.

With WAL and synchronous=FULL, committed data survive a power loss
(https://www.sqlite.org/pragma.html#pragma_synchronous).
"""

from __future__ import annotations

import contextlib
import os
import sqlite3
from pathlib import Path

from vacnet.paths import exists
from vacnet.problems import Problem
from vacnet.record.disk_full import (
    CHECKPOINT_PAGES,
    DAMAGED,
    PAGE_BYTES,
    RESERVE_PAGES_BYTES,
    ReserveFile,
    disk_problem,
    primary_code,
)
from vacnet.record.rows import RecordError
from vacnet.record.schema import APPLICATION_ID, migrate

STATE_DIRECTORY_MODE = 0o711
"""Machines that run as another user need access to their own directory, but nobody else may list it."""
SET_ASIDE_MAX = 3
BUSY_SECONDS = 5.0

_PRAGMAS = (
    f"page_size = {PAGE_BYTES}",  # only affects a new database
    "journal_mode = WAL",
    "synchronous = FULL",
    f"wal_autocheckpoint = {CHECKPOINT_PAGES}",
    f"journal_size_limit = {4 * RESERVE_PAGES_BYTES}",
    "cache_size = -1024",  # in KiB; small, because the host's memory is for machines
    "temp_store = MEMORY",
)


class _UnusableError(Exception):
    """The file itself is at fault, not the disk."""


def open_database(path: Path, reserve: ReserveFile, wall: float) -> tuple[sqlite3.Connection, Problem | None]:
    """Open the database, or create it.

    Args:
        path: the database file.
        reserve: deleted if the disk is full.
        wall: the time in Unix seconds, for the name of a file that is set aside.

    Returns:
        The connection, and why an unusable database was set aside; None if it was not.

    Raises:
        RecordError: the disk is at fault, or a later version of vacnet wrote the file.
    """
    try:
        return _open_or_rebuild(path, wall)
    except RecordError:
        if not reserve.is_complete():
            raise
        reserve.delete()
        return _open_or_rebuild(path, wall)


def _open_or_rebuild(path: Path, wall: float) -> tuple[sqlite3.Connection, Problem | None]:
    try:
        return _open(path), None
    except _UnusableError as error:
        aside = _set_aside(path, wall)
        return _open(path), Problem(
            "record.rebuilt",
            f"the record {path} could not be used ({error}), so it was moved to {aside} and a new record was "
            "created; running machines are recovered, but the history is lost",
        )


def _open(path: Path) -> sqlite3.Connection:
    """Open, check and migrate a database.

    Raises:
        _UnusableError: the file itself is at fault.
        RecordError: the disk is at fault, or a later version of vacnet wrote the file.
    """
    try:
        _make_private(path)
        connection = sqlite3.connect(
            path, timeout=BUSY_SECONDS, isolation_level=None, check_same_thread=False
        )
    except (OSError, sqlite3.Error) as error:
        raise _classify_failure(path, error) from error
    try:
        _prepare(connection, path)
    except sqlite3.Error as error:
        connection.close()
        raise _classify_failure(path, error) from error
    except BaseException:
        connection.close()
        raise
    return connection


def _prepare(connection: sqlite3.Connection, path: Path) -> None:
    for pragma in _PRAGMAS:
        connection.execute(f"PRAGMA {pragma}").fetchall()
    if damage := _find_damage(connection, path):
        raise _UnusableError(damage)
    is_ours = connection.execute("PRAGMA application_id").fetchone()[0] == APPLICATION_ID
    if not is_ours and connection.execute("SELECT 1 FROM sqlite_master").fetchone():
        raise _UnusableError("it is another program's database")
    migrate(connection)


def _make_private(path: Path) -> None:
    """Set mode 0600 before SQLite writes to the file. SQLite gives its log and index the same mode."""
    descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        os.fchmod(descriptor, 0o600)
    finally:
        os.close(descriptor)


def _classify_failure(path: Path, error: sqlite3.Error | OSError) -> Exception:
    """Return an `_UnusableError` if the file itself is at fault, or a `RecordError` if the disk is."""
    if primary_code(error) in DAMAGED:
        return _UnusableError(str(error))
    try:
        with path.open("rb") as file:
            while file.read(1 << 20):
                pass
    except FileNotFoundError:
        pass
    except PermissionError as denied:  # the file may be fine
        error = denied
    except OSError as unreadable:
        return _UnusableError(f"it cannot be read: {unreadable.strerror}")
    return RecordError(disk_problem(error).about(f"{path} cannot be opened"))


def _set_aside(path: Path, wall: float) -> Path:
    """Rename a database and its log, so that SQLite's tools can still be tried on it. Only a few are kept."""
    aside = path.with_name(f"{path.name}.corrupt-{wall:.0f}")
    for suffix in ("", "-wal", "-shm"):
        old = path.with_name(path.name + suffix)
        if exists(old):
            old.rename(aside.with_name(aside.name + suffix))
    kept = sorted(path.parent.glob(f"{path.name}.corrupt-*[0-9]"), key=lambda found: found.stat().st_mtime)
    for old in kept[:-SET_ASIDE_MAX]:
        for suffix in ("", "-wal", "-shm"):
            old.with_name(old.name + suffix).unlink(missing_ok=True)
    return aside


def file_identity(path: Path) -> tuple[int, int] | None:
    """Return device and inode of the file at a path; None if there is none."""
    try:
        status = path.stat()
    except FileNotFoundError:
        return None
    return status.st_dev, status.st_ino


def restore_file(connection: sqlite3.Connection, path: Path, wall: float) -> sqlite3.Connection:
    """Write an open database to `path` again, close it, and return a connection to the new file.

    This is for a file that was removed, or that is hidden because another file system was mounted over it. A
    file that is at `path` now is set aside.

    Raises:
        OSError: the directory cannot be written; `connection` is still open.
        sqlite3.Error: the disk cannot be written; `connection` is still open.
        RecordError: the new file cannot be opened.
    """
    path.parent.mkdir(mode=STATE_DIRECTORY_MODE, exist_ok=True)
    draft = path.with_name(f"{path.name}.draft")
    draft.unlink(missing_ok=True)
    _make_private(draft)
    with contextlib.closing(sqlite3.connect(draft)) as copy:
        connection.backup(copy)
        copy.execute("PRAGMA journal_mode = DELETE").fetchall()  # puts everything into this one file
    connection.close()  # must come first, because it deletes the log at this path
    _set_aside(path, wall)
    draft.rename(path)
    return _open(path)


# --- damage -----------------------------------------------------------------------------------------
# A long history must not slow down the start. A small file is checked completely. In a large one, only the
# tables that do not grow with the history are checked. Damage in the others is noticed when they are used; a
# marker file next to the database then makes the next start check everything.

FULL_CHECK_PAGES_MAX = 8192
"""32 MiB, the machines of a week on most hosts. Checking them takes a tenth of a second."""
_SMALL_TABLES = (
    "SELECT name FROM sqlite_master WHERE type = 'table' AND name NOT IN ('machines', 'accounting')"
)


def _find_damage(connection: sqlite3.Connection, path: Path) -> str:
    """Return SQLite's description of the damage to a database; empty if none was found."""
    (pages,) = connection.execute("PRAGMA page_count").fetchone()
    check_all = pages <= FULL_CHECK_PAGES_MAX or exists(_damage_marker(path))
    parts = ["1"] if check_all else [name for (name,) in connection.execute(_SMALL_TABLES)]
    for part in parts:
        (found,) = connection.execute(f"PRAGMA quick_check({part})").fetchone()
        if found != "ok":
            return str(found)
    _damage_marker(path).unlink(missing_ok=True)
    return ""


def mark_if_damaged(path: Path, error: BaseException) -> None:
    """If this error means damage, make the next start check the whole database."""
    if primary_code(error) in DAMAGED:
        with contextlib.suppress(OSError):  # the writer reports a disk that cannot be written
            _damage_marker(path).touch(mode=0o600)


def _damage_marker(path: Path) -> Path:
    return path.with_name(f"{path.name}.damaged")
