"""Lets ssh run in a sandbox although the host's settings for it include other files. All functions may block.

ssh refuses an included file unless that belongs to root or to its user, and a sandbox shows root as `nobody`.
So the machine's user gets copies. On Enterprise Linux, one included file includes another.

Sources: ssh_config(5).
"""

from __future__ import annotations

import glob
import os
import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from vacnet.drivers.host import permits
from vacnet.drivers.process import processes
from vacnet.drivers.process.layer import Layer, replaced_file
from vacnet.drivers.process.plan import User
from vacnet.paths import is_file

SSH_CONFIG = "/etc/ssh/ssh_config"
_INCLUDE = re.compile(rb"^[ \t]*include[ \t=]+([^#\n]+)", re.MULTILINE | re.IGNORECASE)


def ssh_layer(directory: Path, user: User | None) -> Layer:
    """Return the layer with copies for the machine of `directory`."""
    copies = dict[Path, bytes]()
    unsearched = [processes.read(SSH_CONFIG) or b""]
    while unsearched:
        for path in _included_by(unsearched.pop()):
            with suppress(OSError):  # ssh cannot read it either
                if path not in copies and is_file(path) and _may_read(user, path):
                    copies[path] = path.read_bytes()
                    unsearched.append(copies[path])
    return sum((replaced_file(directory, path, content) for path, content in copies.items()), Layer())


def _included_by(settings: bytes) -> Iterator[Path]:
    for patterns in _INCLUDE.findall(settings):
        for pattern in os.fsdecode(patterns).replace('"', "").split():
            for name in glob.glob(pattern if pattern.startswith("/") else f"/etc/ssh/{pattern}"):  # noqa: PTH207 (an absolute pattern)
                yield Path(os.path.realpath(name))


def _may_read(user: User | None, path: Path) -> bool:
    """Return False if a copy could show the user more than the host does."""
    if user is None:
        return True
    groups = (user["gid"], *user["groups"])
    wanted = {path: os.R_OK} | dict.fromkeys(path.parents, os.X_OK)
    return all(permits(part.stat(), user["uid"], groups, access) for part, access in wanted.items())
