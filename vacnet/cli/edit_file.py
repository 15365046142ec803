"""Writes and edits files for commands.

An edit replaces the whole file or leaves it unchanged, and never loses a change that somebody else makes at
the same time.
"""

from __future__ import annotations

import errno
import fcntl
import os
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from vacnet.command_errors import CommandError
from vacnet.config.text import decode_text
from vacnet.paths import exists, is_dir

MODE_READABLE = 0o644
MODE_SECRET = 0o600
KEEP_BYTES = "surrogateescape"
"""An error handler that keeps bytes that are not UTF-8, for example in comments, unchanged in an edit."""
ATTEMPTS = 10
"""How many times to try an edit. No person saves a file that quickly, so a program must be changing it."""


def write_new(path: Path, text: str, mode: int = MODE_READABLE) -> None:
    """Write a new file, and create its directory; raise FileExistsError if the file exists."""
    _make_directory(path.parent)
    with _temporary(path, text) as (temporary, descriptor):
        os.fchmod(descriptor, mode)
        if is_dir(path):
            raise IsADirectoryError(errno.EISDIR, os.strerror(errno.EISDIR), str(path))
        os.link(temporary, path)


def write_or_keep(path: Path, text: str, mode: int) -> str:
    """Write a file unless it exists; return `wrote` or `kept`."""
    try:
        write_new(path, text, mode)
    except FileExistsError:
        return "kept"
    return "wrote"


def edit(
    path: Path, change: Callable[[str], str], missing: Callable[[], str], mode: int = MODE_READABLE
) -> bool:
    """Change the text of a file, and return whether it is different afterwards.

    A lock keeps other commands from editing the file at the same time. Text editors
    do not take the lock, so if one saves the file meanwhile, the change is made again
    on the new text.

    Args:
        path: The file; if it is a link, the file that it points to is replaced.
        change: Takes the old text and returns the new one; may be called several times.
        missing: Returns the text to start from if the file does not exist.
        mode: The mode of a new file; an existing one keeps its mode and owner.

    Raises:
        CommandError: another program keeps changing the file.
        OSError: the file cannot be read or written.
    """
    real = path.resolve()
    _make_directory(real.parent)
    with _locked(real):
        for _ in range(ATTEMPTS):
            before = _stat(real)
            old = decode_text(real.read_bytes(), KEEP_BYTES).replace("\r\n", "\n") if before else missing()
            new = change(old)
            if new == old:
                return False
            if _replace(real, new, before, mode):
                return True
    raise CommandError(
        "file.keeps-changing",
        f"{path} could not be edited, because another program kept changing it",
        "try again",
    )


def _make_directory(path: Path) -> None:
    try:
        path.mkdir(parents=True, exist_ok=True)
    except FileExistsError as error:  # there is a file with this name
        raise NotADirectoryError(error.errno, error.strerror, str(path)) from error


@contextmanager
def _locked(path: Path) -> Iterator[None]:
    """Keep other commands from editing files in this directory, with a lock file that only we can open."""
    lock = path.with_name(".vacnet-edit")
    while True:
        try:
            descriptor = os.open(lock, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, MODE_SECRET)
        except OSError as error:
            error.filename = str(path)  # the user does not know the lock file
            raise
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX)
            if os.fstat(descriptor).st_nlink:  # otherwise another command has just removed it
                try:
                    yield
                finally:
                    lock.unlink()
                return
        finally:
            os.close(descriptor)


def _stat(path: Path) -> os.stat_result | None:
    return path.stat() if exists(path) else None


def _replace(path: Path, text: str, before: os.stat_result | None, mode: int) -> bool:
    """Replace a file, and return True; if it has changed since `before`, leave it and return False."""
    with _temporary(path, text) as (temporary, descriptor):
        os.fchmod(descriptor, before.st_mode & 0o7777 if before else mode)
        if before and os.geteuid() == 0:
            os.fchown(descriptor, before.st_uid, before.st_gid)
        if _version(_stat(path)) != _version(before):
            return False
        temporary.replace(path)
        return True


def _version(state: os.stat_result | None) -> tuple[int, int, int] | None:
    return (state.st_ino, state.st_mtime_ns, state.st_size) if state else None


@contextmanager
def _temporary(path: Path, text: str) -> Iterator[tuple[Path, int]]:
    """Write the text to a temporary file next to `path`; afterwards remove it, unless it was renamed."""
    try:
        descriptor, name = tempfile.mkstemp(prefix=f".{path.name}.", dir=path.parent)
    except OSError as error:
        error.filename = str(path)  # the user does not know the temporary name
        raise
    temporary = Path(name)
    try:
        with os.fdopen(descriptor, "wb") as file:
            file.write(text.encode(errors=KEEP_BYTES))
            file.flush()
            os.fsync(descriptor)
            yield temporary, descriptor
    finally:
        temporary.unlink(missing_ok=True)
