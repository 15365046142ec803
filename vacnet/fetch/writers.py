"""Finds out whether somebody else can change or replace a file that decides what the factory runs.

That is anybody who owns or can write to the file or a directory on the way to it, also through a link.
Sources: path_resolution(7), acl(5), and the kernel's `posix_acl_xattr.h`.
"""

from __future__ import annotations

import errno
import grp
import os
import pwd
import shutil
import stat
import struct
from collections.abc import Collection, Iterator
from contextlib import suppress
from itertools import islice
from pathlib import Path
from shlex import quote

from vacnet.paths import is_file
from vacnet.problems import Problem

LINKS_MAX = 40
"""Linux follows as many in one path."""
FIRST_LINE_BYTES = 256
"""Linux reads as much of a script to find its interpreter."""

_ACL_ENTRY = struct.Struct("<HHI")
"""Kind, permissions and id; the entries follow a version of four bytes."""
_ACL_USER = 0x02
_ACL_OWNING_GROUP = 0x04
_ACL_GROUP = 0x08
_ACL_WRITE = 0x02


def check_program(path: Path) -> Problem | None:
    """Return `program.open` if others can change or replace a program or, for a script, its interpreter.

    Raises:
        OSError: one of them does not exist, or is out of reach.
    """
    programs = [path]
    for program in programs:  # an interpreter may be a script too
        if problem := check_writers(program, "program.open", {0, os.geteuid()}):
            return problem
        programs += [one for one in _interpreters(program) if one not in programs]
    return None


def check_writers(path: Path, code: str, trusted: Collection[int]) -> Problem | None:
    """Return a problem if a user who is not `trusted` can change or replace a file or directory.

    Raises:
        OSError: it does not exist, or is out of reach.
    """
    steps = list(_steps(path))
    for step, status in steps:
        name = quote(str(step))
        is_link = stat.S_ISLNK(status.st_mode)
        if is_link and not step.parent.stat().st_mode & stat.S_ISVTX:  # then owning it gives no right
            continue
        if status.st_uid not in trusted:
            text = f"{step} belongs to {_user(status.st_uid)}, who could run anything as the factory's user"
            flag = " --no-dereference" if is_link else ""
            return Problem(code, text, f"run `chown{flag} root {name}`")
        # The sticky bit keeps others from replacing what is in a directory, but not from adding to it.
        is_sticky = stat.S_ISDIR(status.st_mode) and status.st_mode & stat.S_ISVTX and step != steps[-1][0]
        is_null = stat.S_ISCHR(status.st_mode)  # a link to /dev/null disables a file
        if is_link or is_sticky or is_null:
            continue
        if who := _writer(step, status, trusted):
            text = f"{who} can write to {step}, and so could run anything as the factory's user"
            return Problem(code, text, f"run `chmod go-w {name}`")  # which also limits an ACL
    return None


def _steps(path: Path) -> Iterator[tuple[Path, os.stat_result]]:
    """Yield each directory and link that the kernel passes on its way to a file, and then the file."""
    here = Path("/")
    ahead = list(path.absolute().parts)
    links = 0
    while ahead:
        name = ahead.pop(0)
        step = here.parent if name == ".." else here / name
        status = step.lstat()
        yield step, status
        if not stat.S_ISLNK(status.st_mode):
            here = step
        elif (links := links + 1) > LINKS_MAX:
            raise OSError(errno.ELOOP, os.strerror(errno.ELOOP))
        else:
            ahead[:0] = step.readlink().parts or ["."]


def _writer(path: Path, status: os.stat_result, trusted: Collection[int]) -> str:
    """Name somebody who is not trusted and can write to a file; empty if there is nobody."""
    if status.st_mode & stat.S_IWOTH:
        return "every user"
    if not status.st_mode & stat.S_IWGRP:  # with an ACL, this bit is the limit of all its entries
        return ""
    for kind, permissions, number in _acl(path) or [(_ACL_OWNING_GROUP, _ACL_WRITE, 0)]:
        if not permissions & _ACL_WRITE:
            continue
        if kind == _ACL_USER and number not in trusted:
            return f"{_user(number)} (by an ACL)"
        if kind == _ACL_GROUP and not _is_private(number, trusted):
            return f"{_group(number)} (by an ACL)"
        if kind == _ACL_OWNING_GROUP and not _is_private(status.st_gid, trusted):
            return _group(status.st_gid)
    return ""


def _acl(path: Path) -> list[tuple[int, int, int]]:
    try:
        return list(_ACL_ENTRY.iter_unpack(os.getxattr(path, "system.posix_acl_access")[4:]))
    except OSError as error:
        if error.errno in {errno.ENODATA, errno.EOPNOTSUPP}:
            return []
        raise


def _is_private(gid: int, trusted: Collection[int]) -> bool:
    """Return whether a group is a trusted user's own, with nobody else in it.

    Many systems give each user such a group, and let it write to the user's new files.
    """
    try:
        group = grp.getgrgid(gid)
        members = [pwd.getpwnam(name) for name in (group.gr_name, *group.gr_mem)]
    except KeyError:
        return False
    if members[0].pw_gid != gid or any(user.pw_uid not in trusted for user in members):
        return False
    return all(user.pw_uid in trusted for user in pwd.getpwall() if user.pw_gid == gid)


def first_line(path: Path) -> bytes:
    """Return as much of a program's first line as Linux reads; empty if it may not be read."""
    if not (is_file(path) and os.access(path, os.R_OK)):
        return b""
    with path.open("rb") as file:
        return file.readline(FIRST_LINE_BYTES).partition(b"\0")[0]


def _interpreters(path: Path) -> list[Path]:
    """Return the program that a script's first line names and, if that is `env`, the one that it finds."""
    line = first_line(path)
    words = os.fsdecode(line[2:]).split() if line.startswith(b"#!") else []
    found = words[:1]
    if found and Path(found[0]).name == "env":
        found += islice(filter(None, map(shutil.which, words[1:])), 1)
    return list(map(Path, found))


def _user(uid: int) -> str:
    with suppress(KeyError):
        return f"user {pwd.getpwuid(uid).pw_name}"
    return f"user {uid}"


def _group(gid: int) -> str:
    with suppress(KeyError):
        return f"group {grp.getgrgid(gid).gr_name}"
    return f"group {gid}"
