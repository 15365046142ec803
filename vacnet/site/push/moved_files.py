"""Finds the private file of a host that a checkout has under another path, so that it stays private."""

from __future__ import annotations

import stat
from collections import defaultdict
from collections.abc import Iterable, Mapping
from pathlib import PurePath

from msgspec.structs import replace

from vacnet.host.shared_files import lineage
from vacnet.site.push.far.messages import Entry

OWNER_ONLY = 0o700
OWNER_AND_GROUP = 0o750


def is_private(entry: Entry) -> bool:
    return not entry.mode & stat.S_IROTH


def possibly_exposed(
    differing: Mapping[str, Entry | None], wanted: Mapping[str, Entry]
) -> tuple[list[str], list[str]]:
    """Return the private files that a push removes without a trace, and the readable files that it adds.

    A file that was both renamed and edited cannot be recognized, so it would be in both lists.
    """
    added = {path: wanted[path] for path, old in differing.items() if old is None and path in wanted}
    readable = [path for path, new in added.items() if new.kind == "file" and not _is_hidden(path, wanted)]
    contents = {entry.content for entry in wanted.values()}
    names = {PurePath(path).name for path in added}
    removed = {path: old for path, old in differing.items() if old and path not in wanted}
    everything = {**wanted, **removed}
    lost = [
        path
        for path, old in removed.items()
        if old.kind == "file" and _is_hidden(path, everything)
        if old.content not in contents and PurePath(path).name not in names
    ]
    return (lost, readable) if lost and readable else ([], [])


def _is_hidden(file: str, paths: Mapping[str, Entry]) -> bool:
    folders = (paths[one] for one in lineage(file) if one in paths and paths[one].kind == "directory")
    return is_private(paths[file]) or any(not folder.mode & stat.S_IXOTH for folder in folders)


class MovedFiles:
    """Recognizes a file by its contents, or by its name if the push removes it from its old place."""

    def __init__(self, present: Mapping[str, Entry], removed: Iterable[str]) -> None:
        self._present = present
        files = (entry for entry in present.values() if entry.kind == "file")
        self._private = {one.content: one for one in files if is_private(one)}
        self._by_content: defaultdict[str, list[str]] = defaultdict(list)
        self._by_name: defaultdict[str, list[str]] = defaultdict(list)
        for path in removed:
            if present[path].kind == "file":
                self._by_content[present[path].content].append(path)
                self._by_name[PurePath(path).name].append(path)

    def private_origin(self, path: str, new: Entry, *, is_empty: bool) -> Entry | None:
        """Return the owner and mode for a new file, if it was private under another path."""
        content = "" if is_empty else new.content  # empty files are no copies of each other
        origins = self._by_content.get(content) or self._by_name.get(PurePath(path).name, [])
        moved = (self._without_directories(one, path) for one in origins)
        found = {replace(one, content="") for one in moved if is_private(one)}
        if len(found) > 1:  # it is unclear whose file it is
            return replace(new, mode=new.mode & OWNER_ONLY)
        return found.pop() if found else self._private.get(content)

    def _without_directories(self, old_path: str, new_path: str) -> Entry:
        """Return a file that keeps out the same users as the directories did that it leaves."""
        file = self._present[old_path]
        still_above = set(lineage(new_path))
        left = (self._present.get(one) for one in lineage(old_path) if one not in still_above)
        for folder in left:
            if folder and folder.kind == "directory" and not folder.mode & stat.S_IXOTH:
                owner = file.owner if is_private(file) else folder.owner
                has_group = folder.mode & stat.S_IXGRP and (
                    file.group == folder.group or not is_private(file)
                )
                mode = file.mode & (OWNER_AND_GROUP if has_group else OWNER_ONLY)
                file = replace(file, mode=mode, owner=owner, group=folder.group)
        return file
