"""What `.push` in a settings directory has, and the basic operations on it.

.push/current               a link to the tree of the last push
.push/NAME/                 a tree: that one, an older one, or one that is being staged
    push.json               the record of its push
    conf.d/, files/         its files, while it is not in force
    vacnet.toml, ...        links, which make it a complete settings directory
    .push/history.json
    .push/contents/DIGEST   a copy of each file that this push or an undo needs
"""

from __future__ import annotations

import ctypes
import fcntl
import os
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from vacnet.host.pushes import CONTENTS, CURRENT, HISTORY, PUSH_DIRECTORY, Push, read_push
from vacnet.problems import ProblemError
from vacnet.site.push.far.messages import History, Tree, decode

ORDER = f"{PUSH_DIRECTORY}/order.json"
BUILT_FROM = f"{PUSH_DIRECTORY}/built-from"
RETIRED = f"{PUSH_DIRECTORY}/retired"
PREVIEW = f"{PUSH_DIRECTORY}/preview"
KEEP = f"{PUSH_DIRECTORY}/keep"
PASS_THROUGH = 0o711
"""Machines run as other users, and reach their files through these directories during a switch."""
LOCK_SECONDS = 30.0
SYNCS_MAX = 100


@contextmanager
def locked(config: Path) -> Iterator[None]:
    """Keep other pushes out of a settings directory. The lock ends with the process, however that ends."""
    directory = os.open(config, os.O_RDONLY | os.O_DIRECTORY)
    end = time.monotonic() + LOCK_SECONDS
    try:
        while not _try_lock(directory):
            if time.monotonic() > end:
                raise ProblemError("push.busy", f"another push is in progress in {config}", "try again")
            time.sleep(0.02)
        yield
    finally:
        os.close(directory)


def _try_lock(directory: int) -> bool:
    with suppress(BlockingIOError):
        fcntl.flock(directory, fcntl.LOCK_EX | fcntl.LOCK_NB)
        return True
    return False


def current_tree(config: Path) -> Path | None:
    link = config / CURRENT
    return link.parent / link.readlink().name if link.is_symlink() else None


def last_push(config: Path) -> tuple[Push, History, Tree] | None:
    """Return the record of the last push; None if there was none."""
    if not os.path.lexists(config / CURRENT / HISTORY):
        return None
    with suppress(ValueError, FileNotFoundError):
        history = decode((config / CURRENT / HISTORY).read_bytes(), History)
        tree = decode((config / CURRENT / CONTENTS / history.tree).read_bytes(), Tree)
        if push := read_push(config):
            return push, history, tree
    text = f"the record of the last push in {config / CURRENT} is damaged"
    raise ProblemError(
        "push.damaged",
        text,
        "remove that link; the next push then counts as this host's first, and cannot be undone from here",
    )


def write_file(path: Path, data: bytes, mode: int = 0o600) -> None:
    """Write a file through to the disk."""
    with open(path, "wb", opener=lambda name, flags: os.open(name, flags | os.O_NOFOLLOW, 0o600)) as file:
        file.write(data)
        file.flush()
        os.fchmod(file.fileno(), mode)
        os.fsync(file.fileno())


def sync(*paths: Path) -> None:
    """Write files, or the names in directories, through to their disk. For many, sync the file system."""
    is_many = len(paths) > SYNCS_MAX
    for path in paths[:1] if is_many else paths:
        descriptor = os.open(path, os.O_RDONLY)
        try:
            if not is_many:
                os.fsync(descriptor)
            elif ctypes.CDLL(None, use_errno=True).syncfs(descriptor):
                raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), str(path))
        finally:
            os.close(descriptor)


def make_directory(path: Path, mode: int) -> None:
    """Create a directory if it is missing, with a mode that does not depend on the umask."""
    with suppress(FileExistsError):
        path.mkdir(0o700)
    path.chmod(mode)
