"""Finds and reads a factory's files: settings, keys and peers.

No path is fixed, so several factories can run on one host. The state directory is the first of these:

- the command-line option
- `state_directory` in the settings, even if they have errors, because machines must be adopted nevertheless
- `$STATE_DIRECTORY`
- /var/lib/vacnet for root, or the user's directory by the XDG base directory specification

If the option or the settings name a state directory, the control socket and the override file are there too.
Otherwise they are in `$RUNTIME_DIRECTORY`, /run/vacnet or the user's runtime directory.

Commands import this module too, so it must load quickly.
"""

from __future__ import annotations

import errno
import os
import re
import tomllib
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from shlex import quote
from typing import Literal

import msgspec

from vacnet.config.file_problems import FileProblem, Place
from vacnet.config.key_file import Key, read_keys
from vacnet.config.peers_file import Peer, read_peers
from vacnet.config.sections import AUTO, FactorySettings
from vacnet.config.settings import HostDefaults, ParsedSettings, read_settings
from vacnet.config.show import bracketed, waiting_for_restart
from vacnet.config.site import Settings
from vacnet.config.text import decode_text, is_named
from vacnet.config.toml import FILE_BYTES_MAX, SourceFile
from vacnet.decide.placement import GB, Resources
from vacnet.fetch.files import NOT_REGULAR, open_regular
from vacnet.paths import exists, is_dir
from vacnet.problems import Problem

CONFIG_DIRECTORY = Path("/etc/vacnet")
MAIN_FILE = "vacnet.toml"
MORE_FILES = "conf.d"
OVERRIDE_FILE = "override.toml"
UNLIMITED = 1 << 62

NO_KEY = Problem(
    "keys.none",
    "this factory has no member key, so it cannot start new machines or reach other factories",
    "run `vacnet config check` to see how to fix this",
)
NO_SETTINGS = Problem(
    "settings.missing",
    "no settings were found",
    "create them with `vacnet config init`, or use --config to specify where they are",
)

_STATE_LINE = re.compile(r"""^[ \t]*state_directory[ \t]*=[ \t]*["']([^"'\n]+)["']""", re.MULTILINE)


class RunOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The command-line options of `vacnet run`."""

    config: Path = CONFIG_DIRECTORY
    """A directory with `vacnet.toml` and `conf.d/*.toml`, or a single file."""
    state_directory: Path | None = None
    log: Literal["people", "json"] = "people"
    check: bool = False
    """Only check the settings, and start nothing."""
    at_shutdown: bool = False
    """Run only if the host is shutting down, and only until its machines have ended."""


class Places(msgspec.Struct, frozen=True):
    """The paths of one factory's files."""

    config: Path
    state_directory: Path
    runtime_directory: Path

    def settings_files(self) -> tuple[Path, ...]:
        """Return the settings files, lowest precedence first; the override only if it exists."""
        override = self.runtime_directory / OVERRIDE_FILE
        return (*_config_files(self.config), *((override,) if exists(override) else ()))


def find(options: RunOptions) -> Places:
    """Return where the files of a factory with these options are."""
    named = options.state_directory or _state_in_settings(_config_files(options.config))
    if named is not None:
        return Places(options.config, named.absolute(), named.absolute())
    state = os.environ.get("STATE_DIRECTORY", "").partition(":")[0]
    runtime = os.environ.get("RUNTIME_DIRECTORY", "").partition(":")[0]
    usual = ("/var/lib/vacnet", "/run/vacnet") if os.geteuid() == 0 else _user_directories()
    return Places(options.config, Path(state or usual[0]), Path(runtime or usual[1]))


def nearest_existing(path: Path) -> Path:
    """Return `path` if it exists, otherwise its closest ancestor that does."""
    return next(each for each in (path, *path.parents) if exists(each))


def overrides_in_force(settings: Settings) -> Iterator[Problem]:
    """Yield a warning if an override file is in force, with what will end it."""
    for name in settings.sources if settings.override_active else ():
        if name.endswith(f"/{OVERRIDE_FILE}"):
            end = "the next reboot" if name.startswith("/run/vacnet/") else "you remove the file"
            yield Problem("settings.override", f"{name} is in effect until {end}")


def _config_files(config: Path) -> tuple[Path, ...]:
    if not is_dir(config):
        return (config,)
    return (config / MAIN_FILE, *sorted((config / MORE_FILES).glob("*.toml")))


def _state_in_settings(files: Sequence[Path]) -> Path | None:
    found = None
    for path in files:
        with suppress(OSError, ValueError):
            value = _state_in(decode_text(_read_limited(path)))
            found = Path(value) if isinstance(value, str) and value else found
    return found


def _state_in(text: str) -> object:
    """Return the state directory that a settings file names, even if the file is not valid TOML."""
    try:
        return tomllib.loads(text).get("state_directory")
    except (ValueError, RecursionError):
        found = _STATE_LINE.search(f"\n{text}".partition("\n[")[0])
        return found and found[1]


def _user_directories() -> tuple[str, str]:
    state = os.environ.get("XDG_STATE_HOME") or str(Path.home() / ".local/state")
    runtime = os.environ.get("XDG_RUNTIME_DIR") or f"/run/user/{os.getuid()}"
    return f"{state}/vacnet", f"{runtime}/vacnet" if is_dir(Path(runtime)) else f"{state}/vacnet"


def host_defaults(places: Places) -> HostDefaults:
    """Return the facts about this host on which defaults of the settings depend."""
    config = places.config if is_dir(places.config) else places.config.parent
    return HostDefaults(
        node_name=_host_name(places.state_directory),
        processors=len(os.sched_getaffinity(0)),
        state_directory=str(places.state_directory),
        runtime_directory=str(places.runtime_directory),
        config_directory=str(config.absolute()),
        runs_as_root=os.geteuid() == 0,
    )


def _host_name(state_directory: Path) -> str:
    """Return the host's name, or the previous name of its factory while the host has none.

    A host that gets its name by DHCP has none after a boot until the network is up.
    """
    name = os.uname().nodename
    if is_named(name):
        return name
    from vacnet.record.state import saved_name  # late: no command needs the record on a host with a name
    from vacnet.record.store import DATABASE

    return saved_name(state_directory / DATABASE) or name


def host_was_named(settings: Settings) -> bool:
    """Return whether the factory was started without a host name, and the host has one now."""
    unnamed = "factory.name" not in settings.places and not is_named(settings.factory.name)
    return unnamed and is_named(os.uname().nodename)


def read_files(
    paths: Sequence[Path], if_missing: Problem = NO_SETTINGS
) -> tuple[tuple[SourceFile, ...], tuple[FileProblem, ...]]:
    """Return the files that can be read, and a problem for each that cannot."""
    files: list[SourceFile] = []
    problems: list[FileProblem] = []
    for path in paths:
        try:
            files.append(SourceFile(str(path), _read_limited(path)))
        except OSError as error:
            problem = if_missing if isinstance(error, FileNotFoundError) else _unreadable(error)
            problems.append(FileProblem.at(Place(str(path)), "", problem))
    return tuple(files), tuple(problems)


def _read_limited(path: Path) -> bytes:
    """Return a file's content, cut off just above the size limit, so that a caller sees that it is too large.

    Only regular files are read, because a pipe could block the factory.

    Raises:
        OSError: the file cannot be read, or is not a regular file.
    """
    if is_dir(path):
        raise IsADirectoryError(errno.EISDIR, os.strerror(errno.EISDIR))
    if path.resolve() == Path(os.devnull):  # a link to /dev/null disables a file, as in systemd
        return b""
    with open_regular(path) as file:
        return file.read(FILE_BYTES_MAX + 1)


def _unreadable(error: OSError) -> Problem:
    text = f"this file cannot be read ({error.strerror})"
    if isinstance(error, PermissionError):
        remedy = "run vacnet as root, or make the file readable by the user that runs vacnet"
        return Problem("file.no-permission", text, remedy)
    if error.strerror == NOT_REGULAR:
        return Problem("file.not-regular", text, "replace it with a file, or remove it")
    return Problem("file.unreadable", text, "check its path and the disk it is on")


# --- settings -------------------------------------------------------------------------------------------


class LoadedSettings(msgspec.Struct, frozen=True):
    """The result of reading the settings files, and the files themselves. The record keeps good ones."""

    settings: Settings | None
    problems: tuple[FileProblem, ...]
    files: tuple[SourceFile, ...]

    def to_save(self) -> list[tuple[str, bytes]]:
        """Return the files for the record, without the passwords of queues: that copy starts no machines."""
        queues = [target.queue for target in self.settings.targets if target.queue] if self.settings else []
        if not (secrets := "|".join(re.escape(secret) for queue in queues for secret in queue.secrets())):
            return [(file.name, file.data) for file in self.files]
        # Only where a password stands, because it may be a word such as the name of the target.
        before = rf"""(?::|://)(?=(?:{secrets})@)|[?&]\w+=|(?:token|sentinel_password)\s*=\s*["']"""
        written = re.compile(rf"""({before})(?:{secrets})(?=[@&;"'])""")
        return [(file.name, written.sub(r"\1***", decode_text(file.data)).encode()) for file in self.files]


def read(places: Places) -> LoadedSettings:
    """Read all settings files. If there is any problem, `settings` is None."""
    files, unread = read_files(places.settings_files())
    reading = read_settings(files, host_defaults(places)) if files else ParsedSettings(None, ())
    problems = (*unread, *reading.problems)
    return LoadedSettings(None if problems else reading.settings, problems, files)


def empty_files(files: Sequence[SourceFile], *, fatal: bool = False) -> tuple[FileProblem, ...]:
    """Return a problem for each empty file. It is valid TOML, but also what a copy to a full disk leaves."""
    problem = Problem(
        "file.empty",
        "this file is empty, perhaps because a disk was full",
        "restore it, or remove it if it is not needed",
    )
    return tuple(
        FileProblem.at(Place(file.name), "", problem, fatal=fatal) for file in files if not file.data
    )


def refuse_emptied(found: LoadedSettings, before: Settings) -> LoadedSettings:
    """Refuse what was read if a file that contributed to the settings `before` is now empty."""
    used = {place.file for place in before.places.values()}
    problems = empty_files([file for file in found.files if file.name in used], fatal=True)
    return LoadedSettings(None, (*found.problems, *problems), found.files) if problems else found


def parse_saved(saved: Sequence[tuple[str, bytes]], places: Places) -> Settings | None:
    """Return the settings from the files saved in the record, or None if they are no longer valid."""
    files = [SourceFile(name, data) for name, data in saved]
    return read_settings(files, host_defaults(places)).settings if files else None


def waits_for_restart(running: Settings, edited: Settings) -> Iterator[Problem]:
    """Yield a warning for each change that takes effect only when the factory is restarted."""
    state = running.state_directory
    name = running.factory.name
    for key in waiting_for_restart(running, edited):
        if key == "state_directory":
            yield Problem(
                "restart.state-directory",
                "the change to state_directory takes effect when the factory is restarted",
                "drain this host first, because the new directory has no record of the running machines",
            )
        elif key == "factory.name" and state == edited.state_directory and is_named(name):
            yield Problem(
                "restart.other-name",
                f"the factory cannot restart as {edited.factory.name!r}, because {state} belongs to the "
                f"factory {name!r}",
                f'to keep the old name, set name = "{name}" in [factory]; to use the new one, drain and stop '
                f"the factory, then move {state} aside",
            )
        else:
            yield needs_restart(f"the change to {bracketed(key)}")


def needs_restart(change: str) -> Problem:
    return Problem(
        "restart.needed", f"{change} takes effect when the factory is restarted (machines keep running)"
    )


# --- keys and peers -------------------------------------------------------------------------------------


def load_keys(settings: Settings) -> tuple[tuple[Key, ...], tuple[FileProblem, ...]]:
    """Return the valid keys of the key file, and its problems. After a fatal one, the file is unusable."""
    path = settings.space.key_file
    missing = Problem(
        "keys.no-file",
        "this key file does not exist",
        "copy it from another host in the space (for the first host, create it with `vacnet key new "
        f"{quote(path)}`), or correct [space] key_file",
    )
    files, problems = read_files([Path(path)], missing)
    return read_keys(files[0]) if files else ((), problems)


def load_peers(settings: Settings) -> tuple[tuple[Peer, ...], tuple[FileProblem, ...]]:
    """Return the valid peers of the peers file, and its problems. After a fatal one, the file is unusable.

    A missing file means that there are no peers, because a space may have only one factory. It is an error
    only if the settings name the file.
    """
    path = Path(settings.space.peers_file)
    if "space.peers_file" not in settings.places and not exists(path):
        return (), ()
    missing = Problem(
        "peers.no-file",
        "this peers file does not exist",
        "create it with `vacnet peers add HOST`, or correct [space] peers_file",
    )
    files, problems = read_files([path], missing)
    return read_peers(files[0]) if files else ((), problems)


def factory_resources(factory: FactorySettings) -> Resources:
    """Return what a factory with these settings offers to machines."""
    return Resources(
        processors=factory.processors,
        memory_bytes=offered_memory(factory),
        disk_bytes=factory.processors * factory.disk_gb_per_processor * GB or UNLIMITED,  # 0: no limit
        gpus=factory.gpus,
    ).sharing_gpus(factory.machines_per_gpu)


def offered_memory(factory: FactorySettings, root: Path = Path("/")) -> int:
    """Return the bytes that machines can use in total. The kernel's files are read below `root`."""
    if factory.memory_bytes == AUTO:
        from vacnet.host.memory import automatic_memory, total_memory  # late: few commands need the drivers

        return automatic_memory(factory, total_memory(root))
    return int(factory.memory_bytes or factory.processors * factory.memory_bytes_per_processor)
