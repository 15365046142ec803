"""Finds the files in `conf.d` and `files` that settings refer to.

Hosts may run releases with options that this one does not know, and commands name files too. So every word of
every value counts as a path. A word that only looks like one does no harm, unless a file has that name.
The far end of a push runs this module too, so it imports only the standard library and msgspec.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path

import msgspec

_SEPARATORS = re.compile(r"""[\s:=,;'"<>|&()]+""")
_SECRET_OPTIONS = re.compile(r"environment_file|user_data_files|user_data_file_.*")


class References(msgspec.Struct, frozen=True):
    """Paths relative to the settings directory. They need not exist."""

    paths: set[str] = set()
    secret: set[str] = set()
    """Those that usually hold passwords, and that only the factory reads."""


def find_references(settings: Iterable[Mapping[str, object]], config: Path) -> References:
    """Return what some parsed settings files refer to, on a host whose settings directory is `config`."""
    sections = [one for file in settings for one in _sections(file)]
    every_folder = {folder for name, section in sections for folder in _folders(name, section, config)}
    every_mount = [(name, pair) for name, section in sections for pair in _mounts(section)]
    found = References()
    for name, section in sections:
        # An option outside a target, as in [defaults], applies to the folder of each.
        folders = {
            str(config),
            f"{config}/conf.d",
            *(_folders(name, section, config) if name else every_folder),
        }
        mounts = {pair for owner, pair in every_mount if not name or owner in {"", name}}
        for option, value in section.items():
            words = {word for text in _texts(value) for word in (text, *_SEPARATORS.split(text))}
            seen = {_absolute(folder, word) for folder in folders for word in words if word}
            paths = {inside(config, "/", one) for path in seen for one in _on_host(path, mounts)} - {""}
            found.paths.update(paths)
            found.secret.update(paths if _SECRET_OPTIONS.fullmatch(option) else ())
    return found


def inside(config: Path, folder: str, name: str) -> str:
    """Return the path of a name in a folder, relative to `config`; empty if it is outside."""
    path = _absolute(folder, name)
    return path.removeprefix(f"{config}/") if path.startswith(f"{config}/") else ""


def _absolute(folder: str, name: str) -> str:
    return os.path.normpath("/" + os.path.join(folder, name).lstrip("/"))  # noqa: PTH118 (paths are text here)


def _mounts(section: Mapping[str, object]) -> Iterator[tuple[str, str]]:
    """Yield each directory of the host that workers see at another path, with that path."""
    parts = (mount.split(":") for mount in _texts(section.get("mounts")))
    return ((source, _absolute("/", more[0])) for source, *more in parts if more)


def _on_host(path: str, mounts: Iterable[tuple[str, str]]) -> Iterator[str]:
    """Yield a path, and what it is on the host if a worker uses it."""
    yield path
    yield from (source + path.removeprefix(point) for source, point in mounts if path.startswith(f"{point}/"))


def _sections(file: Mapping[str, object]) -> Iterator[tuple[str, Mapping[str, object]]]:
    """Yield each target and pipe with its name, and the other tables without one."""
    for key, table in file.items():
        if isinstance(table, dict) and key in {"targets", "pipes"}:
            yield from ((name, one) for name, one in table.items() if isinstance(one, dict))
        elif isinstance(table, dict):
            yield "", table


def _folders(name: str, section: Mapping[str, object], config: Path) -> list[str]:
    given = (section.get(option) for option in ("files_directory", "working_directory"))
    return [f"{config}/files/{name}", *(one for one in given if isinstance(one, str))]


def _texts(value: object) -> Iterator[str]:
    if isinstance(value, str):
        yield value
    elif isinstance(value, dict | list):
        for inner in value.values() if isinstance(value, dict) else value:
            yield from _texts(inner)
