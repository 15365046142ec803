"""Compares a host's files with a tree, and with the last push that the host got."""

from __future__ import annotations

import hashlib
import os
import re
import stat
from pathlib import Path

from msgspec.structs import replace

from vacnet.host.pushes import Push
from vacnet.host.shared_files import (
    FOLDERS,
    SETTINGS_BYTES_MAX,
    Ownership,
    is_ignored,
    lineage,
    own_settings,
    read_ownership,
    walk,
)
from vacnet.problems import Problem
from vacnet.site.push.far.entries import Entries, can_share, check_tree
from vacnet.site.push.far.layout import last_push
from vacnet.site.push.far.messages import Compare, Entry, History, Survey, Tree, digest_of
from vacnet.site.push.far.switch import interrupted, why_not_replaceable
from vacnet.site.push.references import find_references

SETTINGS_FILE = re.compile(r"conf\.d/[^/]*\.toml")
_NO_CONTENT = (hashlib.sha256().hexdigest(), os.devnull)


def is_empty_settings(path: str, entry: Entry | None) -> bool:
    """Return whether an entry is a settings file that sets nothing, and so is as good as none."""
    return entry is not None and entry.content in _NO_CONTENT and bool(SETTINGS_FILE.fullmatch(path))


def _ownership(config: Path, push: Push | None) -> Ownership:
    return read_ownership(config, push.own_files, push.own_folders) if push else read_ownership(config)


def shared_tree(config: Path, entries: Entries) -> Tree:
    """Return what a push from this host would send."""
    push, _, last = last_push(config) or (None, None, Tree({}))
    ownership = replace(_ownership(config, push), pushed=frozenset(last.paths))
    found = walk(config, lambda path: not ownership.is_shared(path))
    paths = {path: entries.describe(path, status) for path, status in found if can_share(status)}
    tree = Tree(paths, tuple(sorted(ownership.shared_folders)), tuple(sorted(ownership.own_files)))
    check_tree(tree)
    return tree


class Comparison:
    """A host's files at one moment, and what a switch to a tree would do to them."""

    def __init__(self, config: Path, entries: Entries, wanted: Compare) -> None:
        check_tree(wanted.tree)
        self.config = config
        self._entries = entries
        tree = wanted.tree
        last = last_push(config)
        self.push: Push | None = last[0] if last else None
        self.history: History | None = last[1] if last else None
        self._last = last[2] if last else Tree({})
        self.ownership = ownership = self._ownership_with(tree)
        self.wanted = {path: entry for path, entry in tree.paths.items() if ownership.is_shared(path)}
        gone = {*self._last.paths, *wanted.discarded}.difference(FOLDERS, tree.paths)
        managed = {*self.wanted, *filter(ownership.is_shared, gone)}
        # Python compiles its files again, and must not find those of another version.
        self.found = dict(walk(config, lambda path: path.endswith("/__pycache__")))
        self.now = {
            path: entries.describe(path, status)
            for path, status in self.found.items()
            if path in managed and can_share(status)
        }
        self.carried = {path: status for path, status in self.found.items() if path not in self.now}
        """What stays as it is: the host's own files, and all that no push has brought."""
        for path in {above for one in self.carried for above in lineage(one)} & (
            self.now.keys() - self.wanted
        ):
            self.carried[path] = self.found[path]
            del self.now[path]
        self.differing = {
            path: self.now.get(path)
            for path in sorted(managed)
            if self.now.get(path) != entries.here(self.wanted.get(path))
        }
        self.folders = sorted({path.partition("/")[0] for path in self.differing})
        """Which of `conf.d` and `files` a switch replaces."""

    def _ownership_with(self, tree: Tree) -> Ownership:
        """A folder that the site no longer shares stays, if a target of this host uses it."""
        here = _ownership(self.config, self.push)
        left = here.own_folders.difference(tree.paths)
        brought = (path for path in self._last.paths if not left or left.isdisjoint(lineage(path)))
        return replace(
            here,
            own_files=here.own_files.union(tree.own_files),
            shared_folders=frozenset(tree.shared_folders),
            pushed=frozenset((*tree.paths, *brought)),
        )

    def seen(self) -> str:
        files = {path: entry for path, entry in self.now.items() if entry.kind != "directory"}
        return digest_of((self.push.id if self.push else "", files))

    def inodes(self) -> str:
        """Return a digest that changes when a tree that was built from these files is out of date."""
        return digest_of([(path, one.st_ino, one.st_mode, one.st_uid) for path, one in self.found.items()])

    def unshared(self) -> tuple[str, ...]:
        """Return what a push from this host would add to the tree."""
        shareable = (path for path, status in self.carried.items() if can_share(status))
        return tuple(sorted(filter(self.ownership.is_shared, shareable)))

    def survey(self) -> Survey:
        own = {path for path in self.carried if self.ownership.is_own(path) and not is_ignored(path)}
        return Survey(
            push=self.push,
            history=self.history,
            seen=self.seen(),
            differing=self.differing,
            settings={
                path: (self.config / path).read_bytes() for path in self.differing if self._is_text(path)
            },
            edited=tuple(filter(self._is_edited, self.differing)),
            unshared=tuple(path for path in self.unshared() if not stat.S_ISDIR(self.found[path].st_mode)),
            own=tuple(sorted(path for path in own if path.rpartition("/")[0] not in own)),
            is_interrupted=bool(interrupted(self.config)),
            obstacle=self.obstacle(),
            referred=self._referred(),
        )

    def _referred(self) -> tuple[str, ...]:
        if not (removed := self.now.keys() - self.wanted):
            return ()
        # The host's [defaults] apply to the folders of the shared targets too.
        targets: dict[str, object] = {one.removeprefix("files/"): {} for one in self.ownership.shared_folders}
        found = find_references([*own_settings(self.config), {"targets": targets}], self.config)
        return tuple(sorted(found.paths & removed))

    def _is_text(self, path: str) -> bool:
        status = self.found.get(path) if SETTINGS_FILE.fullmatch(path) else None
        return status is not None and stat.S_ISREG(status.st_mode) and status.st_size <= SETTINGS_BYTES_MAX

    def _is_edited(self, path: str) -> bool:
        """Before a host's first push, only the host that pushes can tell."""
        now = self.now.get(path)
        pushed = self._entries.here(self._last.paths.get(path))
        is_new_directory = pushed is None and now is not None and now.kind == "directory"
        was_left_out = now is None and is_empty_settings(path, pushed)
        return self.push is not None and now != pushed and not is_new_directory and not was_left_out

    def obstacle(self) -> Problem | None:
        for path in self.carried:
            wanted = self.wanted.get(path) or self.wanted.get(path.rpartition("/")[0])
            if wanted and (path in self.wanted or wanted.kind != "directory"):
                text = f"{self.config / path} exists only on that host, and conflicts with the new files"
                return Problem("push.in-the-way", text, "move or remove it")
        return next(filter(None, (why_not_replaceable(self.config, one) for one in self.folders)), None)

    def record(self, push: Push) -> Push:
        """Return a push with what must stay this host's own, even when no settings name it any more."""
        files, folders = (
            tuple(sorted(one for one in paths if os.path.lexists(self.config / one)))
            for paths in (self.ownership.own_files, filter(self.ownership.is_own, self.ownership.own_folders))
        )
        return replace(push, own_files=files, own_folders=folders)
