"""Removes trees that are not in force, unless something may still need them."""

from __future__ import annotations

import os
import re
import shutil
import stat
import time
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

from vacnet.host.pushes import CONTENTS, PUSH_DIRECTORY
from vacnet.host.shared_files import walk
from vacnet.site.push.far.layout import KEEP, ORDER, RETIRED, current_tree

ABANDONED_SECONDS = 3600
"""A staged tree that is older belongs to a push that was killed."""
FIRST_MOUNTS = "/proc/1/mountinfo"
_TREE_NAME = re.compile(r"[0-9]+-[0-9a-f]{12}")


def remove_old(config: Path, previous: Path) -> None:
    """Tidy up after a switch. The `previous` tree stays, because a machine may be just starting in it."""
    trees = _trees(config)
    for tree in trees:
        with suppress(OSError):
            remove(tree / CONTENTS)
    unwanted = [tree for tree in trees if tree != previous and not os.path.lexists(tree / KEEP)]
    used = _in_use([tree.name for tree in unwanted]) if unwanted else set()
    for tree in unwanted:
        with suppress(OSError):  # the next push tries again
            if tree.name not in used and not _was_written_to(tree):
                remove(tree)


def remove_abandoned(config: Path) -> None:
    for tree in _trees(config):
        with suppress(OSError):
            is_staged = not os.path.lexists(tree / RETIRED)
            if is_staged and (tree / ORDER).stat().st_mtime < time.time() - ABANDONED_SECONDS:
                remove(tree)


def remove(path: Path) -> None:
    """Remove a directory or a link if it exists, and never what a link points to."""
    if path.is_symlink():
        path.unlink()
    elif os.path.lexists(path):
        if os.geteuid():  # only root may remove files from a directory that is not writable
            for directory, _, _ in os.walk(path):
                Path(directory).chmod(0o700)
        shutil.rmtree(path)


def _trees(config: Path) -> list[Path]:
    current = current_tree(config)
    return [
        one
        for one in (config / PUSH_DIRECTORY).iterdir()
        if _TREE_NAME.fullmatch(one.name) and one != current
    ]


def _in_use(names: Collection[str]) -> set[str]:
    """Return the trees in which a process has its working directory, or from which anything is mounted."""
    if not os.access(FIRST_MOUNTS, os.R_OK):  # /proc hides other users' processes, which may be workers
        return set(names)
    places: set[bytes] = set()
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            places.add(os.fsencode((process / "cwd").readlink()))
        with suppress(OSError):
            places.add((process / "mountinfo").read_bytes())
    return {name for name in names if any(f"/{name}".encode() in place for place in places)}


def _was_written_to(tree: Path) -> bool:
    """Return whether an old tree has the only copy of a newer file, say from a shell left in it."""
    if not os.path.lexists(tree / RETIRED):
        return False
    retired_at = (tree / RETIRED).stat().st_mtime_ns
    return any(
        stat.S_ISREG(status.st_mode) and status.st_nlink == 1 and status.st_mtime_ns > retired_at
        for path, status in walk(tree)
        if not (tree / path.partition("/")[0]).is_symlink()
    )
