"""Replaces `conf.d` and `files` together, so that a reader sees one whole tree at any moment.

No system call replaces two directories. So each is first exchanged for a link through `.push/current`, which
changes nothing for a reader. One rename then points `current` at the new tree, and the links are exchanged
for the new directories. If that is interrupted, the links serve as well as directories until `finish` runs.
"""

from __future__ import annotations

import ctypes
import errno
import os
import re
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from vacnet.host.pushes import CURRENT, PUSH_DIRECTORY, RECORD
from vacnet.host.shared_files import FOLDERS
from vacnet.problems import Problem, ProblemError
from vacnet.site.push.far.layout import PASS_THROUGH, make_directory, sync

_AT_FDCWD = -100
_RENAME_EXCHANGE = 2
_CANNOT_EXCHANGE = {errno.EINVAL, errno.ENOSYS, errno.EXDEV, errno.EOPNOTSUPP}


def switch(config: Path, old: Path, new: Path, folders: Sequence[str]) -> None:
    """Put the tree `new` in force, and move the `folders` that it replaces into the current tree, `old`."""
    link_settings(config, old)
    try:
        for folder in folders:
            (config / folder).mkdir(exist_ok=True)
            exchange(old / folder, config / folder)
        sync(old, config)
        make_current(new)
    finally:
        finish(config)


def make_current(tree: Path) -> None:
    link = tree / PUSH_DIRECTORY / "next"
    link.unlink(missing_ok=True)
    link.symlink_to(tree.name)
    link.rename(tree.parent.parent / CURRENT)
    sync(tree.parent)


def interrupted(config: Path) -> list[str]:
    """Return the folders that a switch has left as links."""
    return [folder for folder in FOLDERS if _points_to(config / folder, f"{CURRENT}/{folder}")]


def finish(config: Path) -> None:
    """Make the folders real directories again, on whichever side of the rename a switch has ended."""
    for folder in interrupted(config):
        exchange(config / CURRENT / folder, config / folder)
        sync(config)


def link_settings(config: Path, tree: Path) -> None:
    """Give a tree a link to everything in the settings directory that it does not have itself.

    It can then be checked as a settings directory, and relative links in it lead where they will later. The
    link for a folder is the one that `switch` exchanges, so it has to work in both places: a reader may have
    read it in one when it moves to the other.
    """
    make_directory(tree / CURRENT, PASS_THROUGH)
    others = set(os.listdir(config)) - {PUSH_DIRECTORY, RECORD, *FOLDERS}  # noqa: PTH208 (names only)
    links = {name: f"../../{name}" for name in others}
    for folder in FOLDERS:
        links |= {folder: f"{CURRENT}/{folder}", f"{CURRENT}/{folder}": f"../../../../{folder}"}
    for name, target in links.items():
        with suppress(FileExistsError):
            (tree / name).symlink_to(target)


def exchange(one: Path, other: Path) -> None:
    """Swap two names in one step."""
    rename = getattr(ctypes.CDLL(None, use_errno=True), "renameat2", None)
    if rename and not rename(_AT_FDCWD, os.fsencode(one), _AT_FDCWD, os.fsencode(other), _RENAME_EXCHANGE):
        return
    code = ctypes.get_errno() if rename else errno.ENOSYS
    if code not in _CANNOT_EXCHANGE:
        raise OSError(code, os.strerror(code), str(other))
    text = f"the file system of {other} cannot replace a directory in one step ({os.strerror(code)})"
    raise ProblemError(
        "push.no-exchange", text, "keep the settings on a local file system, such as ext4 or XFS"
    )


def why_not_replaceable(config: Path, folder: str) -> Problem | None:
    """Return why a switch would do harm: it would cut a link, or take a mount with it."""
    path = config / folder
    if path.is_symlink() and folder not in interrupted(config):
        text = f"{path} is a link to {path.readlink()}, and a push writes only in the settings directory"
        return Problem("push.link", text, "replace the link with a directory")
    real = path.resolve()
    if mount := next((point for point in _mount_points() if point.is_relative_to(real)), None):
        text = f"{mount} is a mount point, so {path} cannot be replaced"
        return Problem("push.mount", text, "mount it elsewhere")
    return None


def _mount_points() -> list[Path]:
    points = (line.split()[4] for line in Path("/proc/self/mountinfo").read_bytes().splitlines())
    plain = (re.sub(rb"\\([0-7]{3})", lambda code: bytes([int(code[1], 8)]), point) for point in points)
    return [Path(os.fsdecode(point)) for point in plain]


def _points_to(link: Path, target: str) -> bool:
    return link.is_symlink() and link.readlink() == Path(target)
