"""Makes a tree from a directory that is not a host's settings directory, usually a git checkout.

Git records only whether a file is executable, and secrets are kept out of it. So owners, permissions and
missing secrets come from the hosts.
"""

from __future__ import annotations

import os
import stat
import subprocess
import tomllib
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from vacnet.command_errors import CommandError
from vacnet.config.text import clean, decode_text
from vacnet.exits import Exit
from vacnet.host.shared_files import FOLDERS, SETTINGS_BYTES_MAX, lineage, read_ownership, walk
from vacnet.paths import is_dir, is_file
from vacnet.problems import ProblemError
from vacnet.site.push.contents import Contents
from vacnet.site.push.far.compare import SETTINGS_FILE
from vacnet.site.push.far.entries import can_share, check_tree
from vacnet.site.push.far.messages import Entry, Tree
from vacnet.site.push.moved_files import OWNER_ONLY, MovedFiles, is_private
from vacnet.site.push.references import find_references, inside

GIT_SECONDS = 60
_READ = 0o444
_EXECUTE = 0o111


class Checkout:
    """What a directory has in `conf.d` and `files` at one moment."""

    def __init__(self, directory: Path, config: Path, contents: Contents) -> None:
        """Read a directory, for hosts whose settings are in `config`; raise CommandError if it is unfit."""
        if not is_dir(directory / "conf.d"):
            text = f"{directory} has no directory conf.d"
            remedy = "use --from with the directory that contains conf.d and files"
            raise CommandError("push.no-checkout", text, remedy, exit_code=Exit.NO_INPUT)
        self._directory = directory
        self._config = config
        self._ownership = read_ownership(directory, installed_in=config)
        found = dict(walk(directory, lambda path: not self._ownership.is_shared(path)))
        self._hides_all = not (directory.stat().st_mode | found["conf.d"].st_mode) & stat.S_IROTH
        """Whether a strict umask has made everything private, so that permissions do not mark secrets."""
        self._tracked = _tracked_by_git(directory) if self._hides_all else set()
        self._paths = {
            path: self._describe(path, status, contents)
            for path, status in found.items()
            if can_share(status)
        }
        try:
            check_tree(Tree(self._paths))
        except ProblemError as error:
            raise CommandError(error.problem) from error
        files = (directory / path for path in self._paths if SETTINGS_FILE.fullmatch(path))
        self._references = find_references(map(_parse, files), config)

    def _describe(self, path: str, status: os.stat_result, contents: Contents) -> Entry:
        if stat.S_ISLNK(status.st_mode):
            return Entry("link", 0o777, "", "", self._link(path))
        is_directory = stat.S_ISDIR(status.st_mode)
        mode = 0o755 if is_directory or status.st_mode & stat.S_IXUSR else 0o644
        if not status.st_mode & stat.S_IROTH and path not in self._tracked:
            mode &= OWNER_ONLY
        if is_directory:
            return Entry("directory", mode, "", "")
        return Entry("file", mode, "", "", contents.add_file(self._directory / path))

    def _link(self, path: str) -> str:
        link = self._directory / path
        top = self._directory.resolve()
        target, real = os.readlink(link), Path(os.path.realpath(link))  # noqa: PTH115 (as written)
        is_sent = any(real.is_relative_to((top / one).resolve()) for one in FOLDERS)
        if os.path.lexists(real) and (real.is_relative_to(top) if target.startswith("/") else not is_sent):
            text = clean(f"{link} is a link to {target}, which the hosts would not have")
            raise CommandError("push.link", text, "replace it with a copy, or link within conf.d and files")
        return target

    def tree(self, present: Tree) -> Tree:
        """Return the directory's files, with the owners and permissions that they have on a host."""
        kept = self.needed_from(present.paths, Tree(self._paths))
        moved = MovedFiles(present.paths, present.paths.keys() - self._paths.keys() - kept.keys())
        ownership = replace(self._ownership, own_files=self._ownership.own_files.union(present.own_files))
        paths = {}
        for path, new in self._paths.items():
            if not ownership.is_shared(path):
                continue
            old = present.paths.get(path)
            if old and old.kind == new.kind:
                paths[path] = self._in_place_of(old, new)
            else:
                paths[path] = self._new_file(path, new, moved) if new.kind == "file" else new
        return Tree(paths, tuple(sorted(ownership.shared_folders)), tuple(sorted(ownership.own_files)))

    def _new_file(self, path: str, new: Entry, moved: MovedFiles) -> Entry:
        if origin := moved.private_origin(path, new, is_empty=not (self._directory / path).stat().st_size):
            return self._in_place_of(origin, new)
        return replace(new, mode=new.mode & OWNER_ONLY) if path in self._references.secret else new

    def _in_place_of(self, old: Entry, new: Entry) -> Entry:
        mode = old.mode
        if new.kind == "file" and (mode ^ new.mode) & stat.S_IXUSR:
            mode = mode | (mode & _READ) >> 2 if new.mode & stat.S_IXUSR else mode & ~_EXECUTE
        if is_private(new) and not is_private(old) and not self._hides_all:
            mode &= OWNER_ONLY
        return replace(old, mode=mode, content=new.content)

    def needed_from(
        self, present: Mapping[str, Entry], tree: Tree, more: Iterable[str] = ()
    ) -> dict[str, Entry]:
        """Return those of a host's files that the tree lacks, although its settings or links refer to them.

        A directory that the tree has is complete as it is, or no file could ever be deleted from it.
        `more` is what the hosts' own settings refer to.
        """
        needed: dict[str, Entry] = {}
        ahead = {*self._references.paths, *more, *self._link_targets(tree.paths)}
        while ahead := ahead.difference(tree.paths, FOLDERS):
            above = {one for path in ahead for one in lineage(path)}
            links = {path for path in above if path in present and present[path].kind == "link"}
            wanted = (path for path in present if path in links or not ahead.isdisjoint(lineage(path)))
            found = {
                one: present[one]
                for path in wanted
                if tree.has_room(path)
                for one in lineage(path)
                if one in present and one not in tree.paths and one not in needed
            }
            needed |= found
            ahead = set(self._link_targets(found))
        return needed

    def _link_targets(self, paths: Mapping[str, Entry]) -> Iterator[str]:
        for path, entry in paths.items():
            if entry.kind == "link":
                yield inside(self._config, f"{self._config}/{path.rpartition('/')[0]}", entry.content)


def _parse(file: Path) -> dict[str, object]:
    """The hosts check the settings, but what a file refers to must be known before."""
    if not is_file(file) or file.stat().st_size > SETTINGS_BYTES_MAX:
        return {}
    try:
        return tomllib.loads(decode_text(file.read_bytes()))
    except (ValueError, RecursionError) as error:
        text = clean(f"{file} is not valid TOML: {error}")
        raise CommandError(
            "push.bad-settings", text, "nothing was pushed", exit_code=Exit.BAD_SETTINGS
        ) from error


def _tracked_by_git(directory: Path) -> set[str]:
    """Return the files in git and the directories above them; none outside a checkout."""
    command = ("git", "-C", str(directory), "ls-files", "-z", "--", *FOLDERS)
    with suppress(OSError, subprocess.SubprocessError):
        listed = subprocess.run(command, capture_output=True, timeout=GIT_SECONDS, check=True).stdout  # noqa: S603
        return {one for path in os.fsdecode(listed).split("\0") for one in lineage(path)}
    return set()
