"""Digests that tell whether a host's shared files are those of a push, which it may never have received.

`site/push/far/messages.py` defines what a push stores. Only the fields that are needed here are read.
"""

from __future__ import annotations

import grp
import hashlib
import json
import os
import pwd
import stat
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Annotated

import msgspec

from vacnet.host.pushes import CONTENTS, CURRENT, HISTORY, Push
from vacnet.host.shared_files import read_ownership, walk

_Entry = tuple[str, int, str, str, str]
"""Kind, mode, owner, group and content."""
_UNREADABLE = (OSError, ValueError, RecursionError, msgspec.MsgspecError)


class LastVersion(msgspec.Struct, frozen=True):
    """What the last push has brought."""

    tree: Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{64}\Z")]
    has_failed: bool = False


class _History(msgspec.Struct):
    versions: Annotated[list[LastVersion], msgspec.Meta(min_length=1)]


class _Tree(msgspec.Struct):
    paths: dict[str, _Entry]


def last_version(config: Path) -> LastVersion | None:
    """Return None if there was no push, or this user may not read its history."""
    with suppress(*_UNREADABLE):
        return msgspec.convert(json.loads((config / CURRENT / HISTORY).read_bytes()), _History).versions[0]
    return None


def digest_of_pushed(config: Path, version: LastVersion) -> bytes:
    """Return nothing if the copy cannot be read. A short secret could be guessed from the digest."""
    with suppress(*_UNREADABLE):
        stored = json.loads((config / CURRENT / CONTENTS / version.tree).read_bytes())
        return _digest(msgspec.convert(stored, _Tree).paths)
    return b""


def digest_of_present(config: Path, push: Push | None) -> bytes:
    """Return the same for the files that a push from this host would send now. This reads all of them."""
    with suppress(OSError):
        owner = config.stat().st_uid
        own_files, own_folders = (push.own_files, push.own_folders) if push else ((), ())
        ownership = read_ownership(config, own_files, own_folders)
        found = walk(config, lambda path: not ownership.is_shared(path))
        files = ((path, one) for path, one in found if stat.S_ISREG(one.st_mode) or stat.S_ISLNK(one.st_mode))
        return _digest({path: _describe(config / path, status, owner) for path, status in files})
    return b""


def _describe(path: Path, status: os.stat_result, usual_owner: int) -> _Entry:
    user, group = str(status.st_uid), str(status.st_gid)
    with suppress(KeyError):
        user = "" if status.st_uid == usual_owner else pwd.getpwuid(status.st_uid).pw_name
    with suppress(KeyError):
        is_usual = status.st_gid == pwd.getpwuid(usual_owner).pw_gid
        group = "" if is_usual else grp.getgrgid(status.st_gid).gr_name
    mode = stat.S_IMODE(status.st_mode)
    if stat.S_ISLNK(status.st_mode):
        return "link", mode, user, group, os.readlink(path)  # noqa: PTH115 (as written)
    with path.open("rb") as file:
        return "file", mode, user, group, hashlib.file_digest(file, "sha256").hexdigest()


def _digest(paths: Mapping[str, _Entry]) -> bytes:
    files = sorted((path, entry) for path, entry in paths.items() if entry[0] != "directory")
    return hashlib.sha256(json.dumps(files).encode()).digest()
