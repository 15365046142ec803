"""Handles a full or failing disk: error messages with a remedy, and space that is kept in reserve.

There are two reserves. The first is the file ``ballast``, which is deleted when the disk is full. But if a
machine keeps writing, it uses up that space within milliseconds. The record could then not note that this
machine is being stopped, and so it would never be stopped. Therefore, the database also has free pages that
are really allocated on the disk, and a log that already has its full length. SQLite overwrites both in place,
so the ends of machines can be recorded without a single free block. (This does not work on a copy-on-write
file system, which only has the first reserve.)

SQLite uses free pages before the file grows, and after a checkpoint it writes the log from its start again
(https://www.sqlite.org/fileformat2.html#the_freelist, https://www.sqlite.org/wal.html). The file must only
grow in `fill_pages` and `checkpoint`: a page that is beyond the end of the file, and so only in the log,
would keep the log from starting again.
"""

from __future__ import annotations

import contextlib
import errno
import os
import sqlite3
from collections.abc import Mapping
from pathlib import Path
from types import MappingProxyType

from vacnet.problems import Problem

_DAMAGED_REMEDY = (
    "restart the factory to create a new record (running machines are recovered, but the history is lost)"
)
_LOCKED_REMEDY = (
    "stop the other program using the file (`fuser -v vacnet.db` in the state directory lists that program "
    "and the factory)"
)

REMEDIES: Mapping[int, str] = MappingProxyType(
    {
        sqlite3.SQLITE_FULL: "free some space on the disk",
        sqlite3.SQLITE_IOERR: "check the disk's quotas and free space, and the output of `dmesg`",
        sqlite3.SQLITE_READONLY: (
            "mount the disk read-write (`dmesg` may show why it is read-only), or correct the owner and "
            "mode of the file and its directory"
        ),
        sqlite3.SQLITE_PERM: "correct the owner and mode of the file",
        sqlite3.SQLITE_CANTOPEN: (
            "check the free space on the disk, and the owner and mode of the file and its directory"
        ),
        sqlite3.SQLITE_CORRUPT: _DAMAGED_REMEDY,
        sqlite3.SQLITE_NOTADB: _DAMAGED_REMEDY,
        sqlite3.SQLITE_BUSY: _LOCKED_REMEDY,
        sqlite3.SQLITE_LOCKED: _LOCKED_REMEDY,
        sqlite3.SQLITE_NOMEM: "free some memory on this host",
    }
)
"""What to do about errors of the disk, by SQLite's primary result code (https://www.sqlite.org/rescode.html).
After these, a write is worth another try. Any other code means that the statement is at fault."""

NEEDS_SPACE = frozenset({sqlite3.SQLITE_FULL, sqlite3.SQLITE_IOERR})
"""Errors that more space may fix. An exceeded quota is reported as an I/O error."""

DAMAGED = frozenset({sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB})


def primary_code(error: BaseException) -> int:
    """Return SQLite's primary result code of an error; 0 if it is not from SQLite."""
    return int(getattr(error, "sqlite_errorcode", 0) or 0) & 0xFF


_FILE_REMEDIES: Mapping[int, str] = MappingProxyType(
    {
        errno.ENOSPC: "free some space on the host's disk",
        errno.EDQUOT: "raise the disk quota, or delete files that count towards it",
        errno.EFBIG: (
            "raise the factory's limit on file sizes (LimitFSIZE= in its systemd unit), or use a file system "
            "that allows larger files"
        ),
        **dict.fromkeys(
            (errno.EACCES, errno.EPERM), "check the owner and mode of this path and its parent directories"
        ),
        errno.EROFS: "look for disk errors in `dmesg`, then mount the disk read-write",
        errno.EIO: "check the host's disk (see `dmesg`)",
    }
)


def file_remedy(error: OSError) -> str:
    """Return what to do if a file or directory cannot be written."""
    return _FILE_REMEDIES.get(error.errno or 0, "check this path and the host's disk")


def disk_problem(error: sqlite3.Error | OSError) -> Problem:
    """Describe an error from reading or writing a file or database, with its remedy."""
    if isinstance(error, OSError):
        code = "disk.full" if error.errno == errno.ENOSPC else "disk.error"
        return Problem(code, str(error.strerror), file_remedy(error))
    result = primary_code(error)
    code = (
        "record.damaged"
        if result in DAMAGED
        else "disk.full"
        if result == sqlite3.SQLITE_FULL
        else "disk.error"
    )
    return Problem(code, str(error), REMEDIES.get(result, "please report this as a bug in vacnet"))


def free_bytes(directory: Path) -> int:
    """Return the space that this process can still use on a directory's disk; 0 if it is unknown."""
    try:
        status = os.statvfs(directory)
    except OSError:
        return 0
    return status.f_bavail * status.f_frsize


# --- the reserve file -------------------------------------------------------------------------------

RESERVE_FILE_BYTES = 4 << 20
"""Several times what SQLite's log has between checkpoints: room for the ends of thousands of machines."""
FREE_SPACE_FACTOR = 4
"""A reserve is only restored if this many times its size is free; otherwise it would not last."""
NEARLY_FULL = Problem("disk.nearly-full", "the disk is nearly full", "free some space on it")


class ReserveFile:
    """A file that only takes up space, and is deleted when the disk is full."""

    def __init__(self, path: Path) -> None:
        self.path = path

    def is_complete(self) -> bool:
        """Return whether the file exists with its full size."""
        try:
            return self.path.stat().st_size >= RESERVE_FILE_BYTES
        except OSError:
            return False

    def create(self) -> Problem | None:
        """Create the file if it does not exist; return the problem if that fails."""
        if self.is_complete():
            return None
        if free_bytes(self.path.parent) < FREE_SPACE_FACTOR * RESERVE_FILE_BYTES:
            return NEARLY_FULL
        try:
            descriptor = os.open(self.path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
            try:
                os.posix_fallocate(descriptor, 0, RESERVE_FILE_BYTES)  # real blocks, not a hole
            finally:
                os.close(descriptor)
        except OSError as error:
            self.delete()
            return disk_problem(error).about(f"the reserve file {self.path} cannot be created")
        return None

    def delete(self) -> None:
        with contextlib.suppress(OSError):  # the disk may be read-only
            self.path.unlink()


# --- the reserve within the database ----------------------------------------------------------------

PAGE_BYTES = 4096
CHECKPOINT_PAGES = 256
"""After this many pages, SQLite copies the log to the database file, so the log stays near 1 MiB."""

RESERVE_PAGES_BYTES = (CHECKPOINT_PAGES + 64) * PAGE_BYTES
"""Size of the reserve: more than the log has between two checkpoints."""

LOW_PAGES = 128
"""The reserve is restored below this: enough for the ends of several hundred machines."""


def is_low(connection: sqlite3.Connection) -> bool:
    """Return whether the database has too few free pages."""
    return int(connection.execute("PRAGMA freelist_count").fetchone()[0]) < LOW_PAGES


def fill_pages(connection: sqlite3.Connection) -> None:
    """Write a row with the size of the reserve, which also makes the log that long."""
    connection.execute(
        "INSERT OR REPLACE INTO reserve (id, room) VALUES (1, zeroblob(?))", (RESERVE_PAGES_BYTES,)
    )


def checkpoint(connection: sqlite3.Connection) -> None:
    """Copy the log to the database file, which allocates the blocks on the disk.

    Raises:
        sqlite3.Error: the disk has no space for it.
    """
    connection.execute("PRAGMA wal_checkpoint(PASSIVE)").fetchall()


def free_pages(connection: sqlite3.Connection) -> None:
    """Delete the row, so that its pages become free."""
    connection.execute("DELETE FROM reserve")
