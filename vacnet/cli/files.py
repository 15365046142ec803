"""Reads and edits the settings, key and peers files for commands, just as the factory reads them.

`vacnet.factory.settings` finds the files, so that `vacnet config check` and the
daemon cannot disagree. An edit replaces the whole file or leaves it unchanged, and
never loses a change that somebody else makes at the same time.
"""

from __future__ import annotations

import errno
import fcntl
import os
import shlex
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from difflib import get_close_matches
from pathlib import Path

import msgspec

import vacnet
from vacnet.cli.errors import CommandError, list_names, suggest
from vacnet.config.key_file import Key, read_keys
from vacnet.config.model import FileProblem, Settings
from vacnet.config.peers_file import Peer, read_peers
from vacnet.config.settings import read_settings
from vacnet.config.text import decode_text
from vacnet.config.toml import SourceFile
from vacnet.exits import Exit
from vacnet.factory.settings import (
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
from vacnet.problems import Problem

PEERS_NAME = "peers.toml"
SOCKET_NAME = "control.sock"

# --- what a factory would read ----------------------------------------------------------------------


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
    return read_peers(SourceFile(str(path), path.read_bytes())) if path.exists() else ((), ())


def default_settings(places: Places) -> Settings | None:
    """Return the settings of a factory whose files are empty."""
    return read_settings([SourceFile("built-in", b"")], host_defaults(places)).draft


def join_problems(problems: Sequence[FileProblem]) -> Problem:
    """Put several problems on one line, with the code of the first."""
    return Problem(problems[0].code, "; ".join(map(str, problems)))


def _existing_config(config: Path | None) -> LoadedConfig:
    """Read the settings, or raise CommandError if there are none."""
    loaded = load_config(config)
    if not loaded.files:
        raise CommandError(join_problems(loaded.problems), exit_code=Exit.NO_INPUT)
    return loaded


def peers_file(config: Path | None) -> Path:
    """Return the peers file that the settings name or, if they have errors, the default one next to them."""
    loaded = _existing_config(config)
    if loaded.settings is not None:
        return Path(loaded.settings.space.peers_file)
    place = loaded.places.config
    return (place if place.is_dir() else place.parent) / PEERS_NAME


def key_file(config: Path | None) -> Path:
    """Return the key file that the settings name; raise CommandError if they have errors."""
    loaded = _existing_config(config)
    if loaded.settings is None:
        raise CommandError(
            "keys.location-unknown",
            f"the settings at {loaded.places.config} have errors, so the location of the key file is unknown",
            f"run `vacnet config check --config {shell_path(loaded.places.config)}`, or name the key file "
            "with --file",
            exit_code=Exit.BAD_SETTINGS,
        )
    return Path(loaded.settings.space.key_file)


def control_socket(config: Path | None) -> Path | None:
    """Return the control socket of the factory with these settings; None: the default socket of this host.

    Settings with errors are used as far as they can be read, because their factory
    may still be running with the old ones.
    """
    loaded = _existing_config(config)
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
    if not path.parent.exists():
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


# --- new and changed files --------------------------------------------------------------------------

MODE_READABLE = 0o644
MODE_SECRET = 0o600
KEEP_BYTES = "surrogateescape"
"""An error handler that keeps bytes that are not UTF-8, for example in comments, unchanged in an edit."""
ATTEMPTS = 10
"""How many times to try an edit. No person saves a file that quickly, so a program must be changing it."""


def write_new(path: Path, text: str, mode: int = MODE_READABLE) -> None:
    """Write a new file, and create its directory; raise FileExistsError if the file exists."""
    _make_directory(path.parent)
    with _temporary(path, text) as (temporary, descriptor):
        os.fchmod(descriptor, mode)
        if path.is_dir():
            raise IsADirectoryError(errno.EISDIR, os.strerror(errno.EISDIR), str(path))
        os.link(temporary, path)


def edit(
    path: Path, change: Callable[[str], str], missing: Callable[[], str], mode: int = MODE_READABLE
) -> bool:
    """Change the text of a file, and return whether it is different afterwards.

    A lock keeps other commands from editing the file at the same time. Text editors
    do not take the lock, so if one saves the file meanwhile, the change is made again
    on the new text.

    Args:
        path: The file; if it is a link, the file that it points to is replaced.
        change: Takes the old text and returns the new one; may be called several times.
        missing: Returns the text to start from if the file does not exist.
        mode: The mode of a new file; an existing one keeps its mode and owner.

    Raises:
        CommandError: another program keeps changing the file.
        OSError: the file cannot be read or written.
    """
    real = path.resolve()
    _make_directory(real.parent)
    with _locked(real):
        for _ in range(ATTEMPTS):
            before = _stat(real)
            old = decode_text(real.read_bytes(), KEEP_BYTES).replace("\r\n", "\n") if before else missing()
            new = change(old)
            if new == old:
                return False
            if _replace(real, new, before, mode):
                return True
    raise CommandError(
        "file.keeps-changing",
        f"{path} could not be edited, because another program kept changing it",
        "try again",
    )


def _make_directory(path: Path) -> None:
    try:
        path.mkdir(parents=True, exist_ok=True)
    except FileExistsError as error:  # there is a file with this name
        raise NotADirectoryError(error.errno, error.strerror, str(path)) from error


@contextmanager
def _locked(path: Path) -> Iterator[None]:
    """Keep other commands from editing files in this directory, with a lock file that only we can open."""
    lock = path.with_name(".vacnet-edit")
    while True:
        try:
            descriptor = os.open(lock, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, MODE_SECRET)
        except OSError as error:
            error.filename = str(path)  # the user does not know the lock file
            raise
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX)
            if os.fstat(descriptor).st_nlink:  # otherwise another command has just removed it
                try:
                    yield
                finally:
                    lock.unlink()
                return
        finally:
            os.close(descriptor)


def _stat(path: Path) -> os.stat_result | None:
    return path.stat() if path.exists() else None


def _replace(path: Path, text: str, before: os.stat_result | None, mode: int) -> bool:
    """Replace a file, and return True; if it has changed since `before`, leave it and return False."""
    with _temporary(path, text) as (temporary, descriptor):
        os.fchmod(descriptor, before.st_mode & 0o7777 if before else mode)
        if before and os.geteuid() == 0:
            os.fchown(descriptor, before.st_uid, before.st_gid)
        if _version(_stat(path)) != _version(before):
            return False
        temporary.replace(path)
        return True


def _version(state: os.stat_result | None) -> tuple[int, int, int] | None:
    return (state.st_ino, state.st_mtime_ns, state.st_size) if state else None


@contextmanager
def _temporary(path: Path, text: str) -> Iterator[tuple[Path, int]]:
    """Write the text to a temporary file next to `path`; afterwards remove it, unless it was renamed."""
    try:
        descriptor, name = tempfile.mkstemp(prefix=f".{path.name}.", dir=path.parent)
    except OSError as error:
        error.filename = str(path)  # the user does not know the temporary name
        raise
    temporary = Path(name)
    try:
        with os.fdopen(descriptor, "wb") as file:
            file.write(text.encode(errors=KEEP_BYTES))
            file.flush()
            os.fsync(descriptor)
            yield temporary, descriptor
    finally:
        temporary.unlink(missing_ok=True)


# --- files that come with vacnet: in `conf/` of a checkout, or inside the installed package -------------

_PACKAGE = Path(vacnet.__file__).parent
FOLDER = (_PACKAGE if (_PACKAGE / "conf").is_dir() else _PACKAGE.parent) / "conf"
PARTS = {
    "vacnet.service": "the systemd unit",
    "vacnet-cloud.service": "the systemd unit of a factory for an OpenStack project",
    "vacnet.toml": "example settings, with each line explained",
    "peers.toml": "an example peer list",
    "pipe.schema.json": "a JSON Schema for pipes",
    "ansible": "an Ansible playbook that sets up and upgrades all hosts",
    "alerts": "Prometheus alert rules and a Grafana dashboard",
    "examples": "example targets with their payloads",
    "scenarios": "example sites for `vacnet simulate`",
}
"""The files and directories that come with vacnet, with a description of each."""
SCENARIOS = "scenarios"


def files(name: str = "", /, *, directory: Path | None = None) -> None:
    """List, print or copy the files that come with vacnet: systemd unit, alert rules, examples.

    Example: vacnet files vacnet.service >/etc/systemd/system/vacnet.service

    Example: vacnet files --directory /tmp/vacnet

    Args:
        name: Print this file, such as `vacnet.service` or `examples/batch/worker`.
        directory: Write the file, or without NAME all files, into this directory; existing ones are kept.
    """
    known = _list_files()
    chosen = [_find(name, known)] if name else known
    if directory is not None:
        for each in chosen:
            print(f"{_write(each, directory)} {directory / each}")
    elif name:
        print((FOLDER / chosen[0]).read_text(encoding="utf-8"), end="")
    else:
        for part, meaning in PARTS.items():
            print(f"{part}: {meaning}")
            print("".join(f"  {each}\n" for each in known if each.startswith(f"{part}/")), end="")


def _list_files() -> list[str]:
    """Return the paths of all files below `FOLDER`, in the order of `PARTS`; pip adds compiled ones."""
    paths = (path for part in PARTS for path in [FOLDER / part, *sorted((FOLDER / part).rglob("*"))])
    return [str(path.relative_to(FOLDER)) for path in paths if path.is_file() and path.suffix != ".pyc"]


def _find(name: str, known: list[str]) -> str:
    """Return the path of a file that is given by its path or only by its name."""
    found = [each for each in known if name == Path(each).name]
    if name in known or len(found) == 1:
        return name if name in known else found[0]
    if inside := [each for each in known if each.startswith(f"{name.rstrip('/')}/")]:
        remedy = f"name one of its files, such as {inside[0]} (`vacnet files` lists them)"
        problem = Problem("bundled.directory", f"{name} is a directory", remedy)
    elif found:
        remedy = f"choose one of {', '.join(found)}"
        problem = Problem("bundled.ambiguous", f"several files are named {name!r}", remedy)
    else:
        remedy = suggest(name, [Path(each).name for each in known]) or "run `vacnet files` for a list"
        problem = Problem("bundled.unknown", f"no file named {name!r} comes with vacnet", remedy)
    raise CommandError(problem, exit_code=Exit.NO_INPUT)


def _write(name: str, directory: Path) -> str:
    source = FOLDER / name
    mode = MODE_READABLE | (source.stat().st_mode & 0o111)
    try:
        write_new(directory / name, source.read_text(encoding="utf-8"), mode)
    except FileExistsError:
        return "kept"
    return "wrote"


def read_scenario_file(scenario: Path) -> SourceFile:
    """Read a scenario from a file or, if it does not exist, one that comes with vacnet, such as `shares`."""
    bundled = FOLDER / SCENARIOS / f"{scenario}.toml"
    path = bundled if bundled.is_file() and not scenario.exists() else scenario
    if path.name == str(path) and not path.suffix and not os.path.lexists(path):
        known = sorted(each.stem for each in bundled.parent.glob("*.toml"))
        text = f"{scenario}: no such file, and vacnet has no such scenario"
        raise CommandError("scenario.unknown", text, suggest(str(scenario), known), exit_code=Exit.NO_INPUT)
    return SourceFile(str(scenario), path.read_bytes())
