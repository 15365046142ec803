"""Reads the settings for `vacnet exec`, and checks that the caller can run a machine of the target here."""

from __future__ import annotations

import os
import pwd
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from vacnet.command_errors import CommandError, UsageError, suggest
from vacnet.config.model import Target
from vacnet.config.pipe import read_pipe
from vacnet.config.site import Settings
from vacnet.exits import Exit
from vacnet.fetch import pipes
from vacnet.fetch.fetcher import Fetcher
from vacnet.fetch.http import parse_url, read_file
from vacnet.host.load_config import join_problems
from vacnet.host.settings import RunOptions, find, read
from vacnet.machines.driver import UnavailableError
from vacnet.paths import exists

_EXIT_CODES = {"settings.missing": Exit.NO_INPUT, "file.no-permission": Exit.NO_PERMISSION}


def load_settings(options: RunOptions) -> Settings:
    """Return the settings that a factory with these options would have, or raise `CommandError`."""
    loaded = read(find(options))
    if loaded.settings is None:
        exit_code = _EXIT_CODES.get(loaded.problems[0].code, Exit.BAD_SETTINGS)
        raise CommandError(join_problems(loaded.problems), exit_code=exit_code)
    _check_user(Path(loaded.settings.state_directory), options.config)
    return loaded.settings


def _check_user(state: Path, config: Path) -> None:
    """Refuse all but the factory's user: the command would run as another user than workers do.

    This includes root, who must not trust the files in another user's state directory.
    """
    if not exists(state) and os.geteuid() == 0:
        return
    path = state if exists(state) else config
    if (owner := path.stat().st_uid) == os.geteuid():
        return
    name = f"'#{owner}'"
    with suppress(KeyError):
        name = pwd.getpwuid(owner).pw_name
    raise CommandError(
        "exec.other-user",
        f"only the factory's user can run a command as a worker, and {path} belongs to {name}",
        f"use `sudo -u {name} vacnet exec`" if owner else "use sudo",
        exit_code=Exit.NO_PERMISSION,
    )


def find_target(settings: Settings, name: str, fetcher: Fetcher) -> Target:
    """Return a target whose workers are processes or containers on this host, or raise `CommandError`."""
    targets = (*settings.targets, *_targets_of_pipes(settings, fetcher))
    target = next((one for one in targets if one.name == name), None)
    if target is None:
        remedy = suggest(name, (one.name for one in targets)) or "`vacnet targets` lists all targets"
        raise CommandError("target.unknown", f"there is no target {name!r}", remedy, exit_code=Exit.NO_INPUT)
    if settings.in_cloud:
        text = f"this factory runs the workers of {name} in a cloud, where vacnet cannot run a command"
        raise UsageError("exec.in-cloud", text, "use a host that runs them itself, or log in to a server")
    if not target.traits.runs_program:
        text = f"the workers of {name} are virtual machines, in which vacnet cannot run a command"
        raise UsageError("exec.virtual-machine", text, "log in to one with ssh")
    return target


def _targets_of_pipes(settings: Settings, fetcher: Fetcher) -> Iterator[Target]:
    """Yield the targets of pipes on this host, and of the factory's copies of other pipes."""
    for source in settings.pipes:
        with suppress(UnavailableError):
            if path := parse_url(source.vacuum_pipe_url).path:
                yield from read_pipe(source, read_file(path, settings.fetch.pipe_bytes_max), settings).targets
            elif copy := fetcher.copy(source.vacuum_pipe_url, kind=pipes.KIND):
                yield from read_pipe(source, copy.body, settings).targets
