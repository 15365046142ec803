"""Describes files as `Entry`, in the same way on all hosts."""

from __future__ import annotations

import grp
import hashlib
import os
import pwd
import re
import stat
from collections.abc import Callable
from contextlib import suppress
from functools import cache
from pathlib import Path

from msgspec.structs import replace

from vacnet.host.shared_files import FOLDERS
from vacnet.problems import ProblemError
from vacnet.site.push.far.messages import PATHS_MAX, Entry, Tree


class Accounts:
    """Translates between the numbers and the names of users, or of groups."""

    def __init__(
        self, kind: str, usual: int, to_name: Callable[[int], str], to_number: Callable[[str], int]
    ) -> None:
        """`usual` is the number whose name is empty."""
        self._kind = kind
        self._usual = usual
        self._to_name = to_name
        self._to_number = to_number
        self.name = cache(self._name)
        self.number = cache(self._number)

    def _name(self, number: int) -> str:
        with suppress(KeyError):
            return "" if number == self._usual else self._to_name(number)
        return str(number)

    def _number(self, name: str) -> int:
        with suppress(KeyError, ValueError):
            return int(name) if name.isdecimal() else self._to_number(name) if name else self._usual
        text = f"some files belong to the {self._kind} {name}, which does not exist on this host"
        raise ProblemError(
            "push.no-owner", text, f"create the {self._kind}, or change the ownership of the files"
        )

    def name_here(self, name: str) -> str:
        """Return the name that this host would give to what another host has named."""
        with suppress(ProblemError):
            return self.name(self.number(name))
        return name


class Entries:
    """Describes the files of one settings directory."""

    def __init__(self, config: Path) -> None:
        self._config = config
        status = config.stat()
        group = status.st_gid
        with suppress(KeyError):
            group = pwd.getpwuid(status.st_uid).pw_gid
        self.users = Accounts(
            "user",
            status.st_uid,
            lambda uid: pwd.getpwuid(uid).pw_name,
            lambda name: pwd.getpwnam(name).pw_uid,
        )
        self.groups = Accounts(
            "group", group, lambda gid: grp.getgrgid(gid).gr_name, lambda name: grp.getgrnam(name).gr_gid
        )
        self._digests: dict[tuple[int, ...], str] = {}

    def describe(self, path: str, status: os.stat_result) -> Entry:
        """Return the entry of a file for which `can_share` is true."""
        owner = self.users.name(status.st_uid)
        group = self.groups.name(status.st_gid)
        mode = stat.S_IMODE(status.st_mode)
        if stat.S_ISDIR(status.st_mode):
            return Entry("directory", mode, owner, group)
        if stat.S_ISLNK(status.st_mode):
            return Entry("link", mode, owner, group, os.readlink(self._config / path))  # noqa: PTH115 (as written)
        version = status.st_dev, status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns
        if version not in self._digests:
            self._digests[version] = file_digest(self._config / path)
        return Entry("file", mode, owner, group, self._digests[version])

    def here(self, entry: Entry | None) -> Entry | None:
        """Return an entry of another host as `describe` would, once this host has that file."""
        if entry is None:
            return None
        if not entry.owner and not entry.group:
            return entry
        return replace(
            entry, owner=self.users.name_here(entry.owner), group=self.groups.name_here(entry.group)
        )

    def give(self, path: Path, owner: str = "", group: str = "") -> None:
        """Give a file to a user and a group; by default, to the owner of the settings."""
        status = path.lstat()
        wanted = (self.users.number(owner), self.groups.number(group))
        if (status.st_uid, status.st_gid) != wanted:
            os.chown(path, *wanted, follow_symlinks=False)


def can_share(status: os.stat_result) -> bool:
    """Return False for sockets, pipes and devices."""
    return stat.S_IFMT(status.st_mode) in {stat.S_IFREG, stat.S_IFDIR, stat.S_IFLNK}


def file_digest(path: Path) -> str:
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


def check_tree(tree: Tree) -> None:
    """Raise ProblemError unless each path lies in a directory of the tree, so that none leads out of it."""
    if len(tree.paths) > PATHS_MAX:
        text = f"the directories conf.d and files contain more than {PATHS_MAX} files"
        raise ProblemError("push.too-many", text, "keep large applications in an image, or elsewhere")
    for path, entry in tree.paths.items():
        above, _, name = path.rpartition("/")
        directory = entry if path in FOLDERS else tree.paths.get(above)
        is_inside = directory is not None and directory.kind == "directory" and name not in {"", ".", ".."}
        has_content = entry.kind != "file" or re.fullmatch(r"[0-9a-f]{64}", entry.content)
        if not (is_inside and has_content) or "\0" in path + entry.content:
            raise ProblemError("push.bad-path", f"{path!r} is not a file in the directory conf.d or files")
