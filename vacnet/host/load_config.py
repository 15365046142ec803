"""Reads the settings, key and peers files for commands, just as the factory reads them.

`settings.py` finds the files, so that `vacnet config check` and the daemon cannot disagree.
"""

from __future__ import annotations

import os
import shlex
from collections.abc import Sequence
from difflib import get_close_matches
from pathlib import Path

import msgspec

from vacnet.command_errors import CommandError, list_names
from vacnet.config.file_problems import FileProblem
from vacnet.config.key_file import Key, read_keys
from vacnet.config.peers_file import Peer, read_peers
from vacnet.config.settings import read_settings
from vacnet.config.site import Settings
from vacnet.config.toml import SourceFile
from vacnet.exits import Exit
from vacnet.host.settings import (
    CONFIG_DIRECTORY,
    Places,
    RunOptions,
    empty_files,
    find,
    host_defaults,
    load_keys,
    load_peers,
    read_files,
)
from vacnet.paths import exists, is_dir
from vacnet.problems import Problem

PEERS_NAME = "peers.toml"
SOCKET_NAME = "control.sock"


class LoadedConfig(msgspec.Struct, frozen=True, kw_only=True):
    """The contents of a factory's files, and all problems in them."""

    places: Places
    files: tuple[str, ...]
    settings: Settings | None
    """None if a factory would refuse the settings."""
    draft: Settings | None = None
    """The settings as far as they could be read."""
    keys: tuple[Key, ...] = ()
    peers: tuple[Peer, ...] = ()
    problems: tuple[FileProblem, ...] = ()


def load_config(config: Path | None) -> LoadedConfig:
    """Read the settings at a path (None: /etc/vacnet) with the key and peers files that they name."""
    places = find(RunOptions(config=config or CONFIG_DIRECTORY))
    files, missing = read_files(places.settings_files())
    reading = read_settings(files, host_defaults(places))
    settings, draft = (None, None) if missing else (reading.settings, reading.settings or reading.draft)
    problems = missing or (*reading.problems, *empty_files(files))
    keys: tuple[Key, ...] = ()
    peers: tuple[Peer, ...] = ()
    if draft is not None:
        invalid = set() if settings else {problem.key for problem in problems}
        # A file is read only if the setting that names it is valid.
        keys, key_problems = load_keys(draft) if "space.key_file" not in invalid else ((), ())
        peers, peer_problems = load_peers(draft) if "space.peers_file" not in invalid else ((), ())
        problems = (*problems, *key_problems, *map(_soften, peer_problems))
    return LoadedConfig(
        places=places,
        files=tuple(file.name for file in files),
        settings=settings,
        draft=draft,
        keys=keys if settings else (),
        peers=peers if settings else (),
        problems=problems,
    )


def _soften(problem: FileProblem) -> FileProblem:
    """Make it a warning that the peers file is missing, or that only the factory may read it."""
    is_warning = problem.code in {"peers.no-file", "file.no-permission"}
    return msgspec.structs.replace(problem, fatal=False) if is_warning else problem


def read_peers_file(path: Path) -> tuple[tuple[Peer, ...], tuple[FileProblem, ...]]:
    """Return the peers in a file, and the problems in it; none if the file does not exist."""
    return read_peers(SourceFile(str(path), path.read_bytes())) if exists(path) else ((), ())


def default_settings(places: Places) -> Settings | None:
    """Return the settings of a factory whose files are empty."""
    return read_settings([SourceFile("built-in", b"")], host_defaults(places)).draft


def join_problems(problems: Sequence[FileProblem]) -> Problem:
    """Put several problems on one line, with the code of the first."""
    return Problem(problems[0].code, "; ".join(map(str, problems)))


def existing_config(config: Path | None) -> LoadedConfig:
    """Read the settings, or raise CommandError if there are none."""
    loaded = load_config(config)
    if not loaded.files:
        raise CommandError(join_problems(loaded.problems), exit_code=Exit.NO_INPUT)
    return loaded


def peers_file(config: Path | None) -> Path:
    """Return the peers file that the settings name or, if they have errors, the default one next to them."""
    loaded = existing_config(config)
    if loaded.settings is not None:
        return Path(loaded.settings.space.peers_file)
    place = loaded.places.config
    return (place if is_dir(place) else place.parent) / PEERS_NAME


def key_file(config: Path | None) -> Path:
    """Return the key file that the settings name; raise CommandError if they have errors."""
    loaded = existing_config(config)
    if loaded.settings is None:
        raise CommandError(
            "keys.location-unknown",
            f"the settings at {loaded.places.config} have errors, so the location of the key file is unknown",
            f"run `vacnet config check --config {shell_path(loaded.places.config)}`, or specify the key file "
            "with --file",
            exit_code=Exit.BAD_SETTINGS,
        )
    return Path(loaded.settings.space.key_file)


def control_socket(config: Path | None) -> Path | None:
    """Return the control socket of the factory with these settings; None: the default socket of this host.

    Settings with errors are used as far as they can be read, because their factory
    may still be running with the old ones.
    """
    loaded = existing_config(config)
    if loaded.settings is not None and "control.socket" in loaded.settings.places:
        return Path(loaded.settings.control.socket)
    places = loaded.places
    own = places.runtime_directory == places.state_directory
    return places.runtime_directory / SOCKET_NAME if own else None


COPY_KEY_HINT = "copy the key file, usually /etc/vacnet/space.key, from a host in the space"
NO_KEY_HINT = f"{COPY_KEY_HINT}, or create a new key with `vacnet key new FILE`"


def read_key_file(path: Path, remedy: str = NO_KEY_HINT) -> bytes:
    """Return the contents of a key file; if it does not exist, raise CommandError with `remedy`."""
    try:
        return path.read_bytes()
    except FileNotFoundError as error:
        raise CommandError(missing_file(str(path), remedy), exit_code=Exit.NO_INPUT) from error


def read_named_keys(path: Path) -> tuple[Key, ...]:
    """Return the keys in a file that the user named; raise CommandError if there are none."""
    keys, problems = read_keys(SourceFile(str(path), read_key_file(path, COPY_KEY_HINT)), for_factory=False)
    if not keys:
        problem = join_problems(problems) if problems else Problem("keys.empty", f"{path} contains no key")
        raise CommandError(problem, exit_code=Exit.BAD_SETTINGS)
    return keys


def shell_path(path: Path | str) -> str:
    """Quote a path for the shell, for commands that people copy."""
    return shlex.quote(str(path))


def or_sudo(remedy: str) -> str:
    """Return what to do if permission is missing: use sudo, except as root, or follow `remedy`."""
    return f"use sudo, or {remedy}" if os.geteuid() else remedy


def missing_file(name: str, remedy: str = "") -> Problem:
    """Explain that a file is missing.

    It suggests a file with a similar name, otherwise the remedy, otherwise other files in the directory.
    """
    path = Path(name)
    if path.is_symlink():  # to a missing file, or to itself
        text = f"{name} is a broken symbolic link to {path.readlink()}"
        return Problem("file.broken-link", text, "fix the link")
    if not exists(path.parent):
        return Problem("file.no-directory", f"{name}: {path.parent} does not exist", "check the path")
    try:
        names = sorted(entry.name for entry in path.parent.iterdir())
    except OSError:
        names = []
    stems = {Path(each).stem: each for each in names}  # a common suffix would make all names similar
    if near := get_close_matches(path.stem, stems, n=1):
        remedy = f"did you mean {path.parent / stems[near[0]]}?"
    if remedy:
        return Problem("file.missing", f"{name}: no such file", remedy)
    others = list_names([each for each in names if path.suffix and each.endswith(path.suffix)])
    return Problem("file.missing", f"{name}: no such file in {path.parent.resolve()}", others)
