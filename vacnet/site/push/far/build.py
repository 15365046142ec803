"""Builds the folders of a new tree, beside those that are in force.

Files that stay the same are hard links to the present ones. Nothing is written through a symbolic link: each
file is created in a directory that was created here.
"""

from __future__ import annotations

import os
import shutil
import stat
from pathlib import Path

from vacnet.host.pushes import CONTENTS
from vacnet.host.shared_files import FOLDERS
from vacnet.site.push.far.compare import Comparison
from vacnet.site.push.far.entries import Entries
from vacnet.site.push.far.layout import sync
from vacnet.site.push.far.messages import Entry
from vacnet.site.push.far.old_trees import remove
from vacnet.site.push.far.switch import link_settings


def build(tree: Path, comparison: Comparison, entries: Entries) -> None:
    """Create the folders that differ, in place of any that were built before."""
    for folder in FOLDERS:
        remove(tree / folder)
    config = comparison.config
    wanted = comparison.wanted
    carried = comparison.carried
    paths = sorted(one for one in {*wanted, *carried} if one.partition("/")[0] in comparison.folders)
    directories = []
    for path in paths:
        entry = wanted.get(path)
        if entry.kind == "directory" if entry else stat.S_ISDIR(carried[path].st_mode):
            (tree / path).mkdir(0o700)
            directories.append(path)
        elif entry and path in comparison.differing:
            _create(tree, path, entry, entries)
        else:
            os.link(config / path, tree / path, follow_symlinks=False)
    for path in reversed(directories):  # last, because their modes may forbid writing
        if (present := comparison.found.get(path)) and stat.S_ISDIR(present.st_mode):
            shutil.copystat(config / path, tree / path)  # with its ACL and its label for SELinux
        _set_owner_and_mode(tree / path, wanted.get(path) or entries.describe(path, carried[path]), entries)
    link_settings(config, tree)
    files = (path for path in comparison.differing if path in wanted and wanted[path].kind == "file")
    sync(tree, *(tree / path for path in (*directories, *files)))


def _create(tree: Path, path: str, entry: Entry, entries: Entries) -> None:
    if entry.kind == "link":
        (tree / path).symlink_to(entry.content)
        entries.give(tree / path, entry.owner, entry.group)
        return
    shutil.copyfile(tree / CONTENTS / entry.content, tree / path)
    _set_owner_and_mode(tree / path, entry, entries)


def _set_owner_and_mode(path: Path, entry: Entry, entries: Entries) -> None:
    entries.give(path, entry.owner, entry.group)  # first, because it clears the setuid bit
    path.chmod(entry.mode)
