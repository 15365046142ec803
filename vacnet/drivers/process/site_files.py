"""Lets a sandbox keep seeing the site's `files` as they were at its start. All functions may block.

A push renames `files`, and a mount on a directory moves with it. So the sandbox gets a settings directory
of its own, in which the host's directories are mounted. Single files are links to the host's directory,
which appears as `.host`, because a mount would hide that a certificate is renewed.
"""

from __future__ import annotations

import os
from collections.abc import Collection
from itertools import islice
from pathlib import Path

import msgspec

from vacnet.drivers.file_copies import Copies, copy_files, copying, named_paths
from vacnet.drivers.process.layer import Layer
from vacnet.drivers.process.ordinary import HOST, link_for
from vacnet.drivers.process.program import MachineView
from vacnet.drivers.process.sandbox import mode_allows
from vacnet.machines.spec import Spec

ENTRIES_MAX = 200
"""Each directory takes a mount, and each mount slows down a start."""


class KeptFiles(msgspec.Struct, frozen=True):
    """What a sandbox needs to keep its files."""

    layer: Layer = Layer()
    copies: Copies = {}
    settings_directory: str = ""
    """Where `layer` mounts."""


NOTHING_KEPT = KeptFiles()


async def keep_files(spec: Spec, view: MachineView, site_files: str) -> KeptFiles:
    """Make the machine's copies, and return how to mount them and the rest."""
    if not (view.sandboxed and site_files):
        return NOTHING_KEPT
    return await copying(spec, lambda: _keep(spec, view, site_files))


def _keep(spec: Spec, view: MachineView, site_files: str) -> KeptFiles:
    config = Path(site_files).parent.resolve()
    files = config / Path(site_files).name
    if not _can_cover(view, config, files):
        return KeptFiles(copies=copy_files(spec, site_files))
    names = (spec.target.files_directory, *named_paths(spec.target))
    named = {Path(os.path.realpath(name)) for name in names if f"{name}/".startswith(f"{site_files}/")}
    seen = [path for path in named if path.is_relative_to(files) and _can_mount_on(view, path, config)]
    copies = copy_files(spec, site_files, seen)
    shown = [path for path in seen if path in copies and copies.keys().isdisjoint(path.parents)]
    # With a mount point of its own, a copy also stays if its original is renamed or removed.
    inner = (_mirror(files, shown) if shown else []) or ["--ro-bind-try", str(files), str(files)]
    arguments = ["--tmpfs", str(config), *_mirror(config, [files]), *inner]
    arguments += (word for path in shown for word in ("--ro-bind", str(copies[path]), str(path)))
    return KeptFiles(Layer(arguments=[*arguments, "--remount-ro", str(config)]), copies, str(config))


def _can_cover(view: MachineView, config: Path, files: Path) -> bool:
    """Return whether a machine sees `files`, and covering the directory above it neither shows nor hides."""
    is_hidden = any(config.is_relative_to(one) or one.is_relative_to(config) for one in view.hidden)
    if is_hidden or config.parent == Path("/"):  # other layers replace files in /etc
        return False
    return (
        all(mode_allows(view.user, folder, os.R_OK | os.X_OK) for folder in config.parents)
        and mode_allows(view.user, config, os.X_OK)
        and os.path.isdir(files)  # noqa: PTH112 (it never raises)
        and not files.is_symlink()
        and _entries(config) is not None
    )


def _can_mount_on(view: MachineView, path: Path, config: Path) -> bool:
    between = (folder for folder in path.parents if config in folder.parents)
    return all(mode_allows(view.user, folder, os.R_OK | os.X_OK) for folder in between)


def _entries(folder: Path) -> list[Path] | None:
    """Return None if there are too many, or if they cannot be listed."""
    try:
        entries = list(islice(folder.iterdir(), ENTRIES_MAX + 1))
    except OSError:
        return None
    return entries if len(entries) <= ENTRIES_MAX else None


def _mirror(folder: Path, without: Collection[Path]) -> list[str]:
    """Return the arguments that fill a new directory with what the host's has; none if it cannot be."""
    if folder in without or (entries := _entries(folder)) is None:
        return []
    arguments = ["--dir", str(folder), "--ro-bind", str(folder), str(folder / HOST)]
    for entry in (one for one in entries if one not in without and one.name != HOST):
        is_mounted = not entry.is_symlink() and os.path.isdir(entry)  # noqa: PTH112 (it never raises)
        arguments += ["--ro-bind-try", str(entry)] if is_mounted else ["--symlink", link_for(entry)]
        arguments.append(str(entry))
    return arguments
