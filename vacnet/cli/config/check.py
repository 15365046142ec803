"""`vacnet config check`: names what is wrong in the settings, or missing on this host."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import msgspec

from vacnet.api.client import ClientError
from vacnet.cli.app import DEFAULT_OUTPUT, FactoryOptions, OutputOptions
from vacnet.cli.output import client_for, print_json, print_message
from vacnet.command_errors import CommandError
from vacnet.config.file_problems import FileProblem, Place
from vacnet.config.show import restart_values
from vacnet.config.site import Settings
from vacnet.console.status_line import WaitingLine
from vacnet.exits import Exit
from vacnet.host.load_config import LoadedConfig, load_config
from vacnet.host.settings import needs_restart
from vacnet.problems import Problem
from vacnet.quantities import plural


class SettingsChecked(msgspec.Struct, frozen=True, kw_only=True):
    """The result of `vacnet config check`."""

    schema: int = 1
    good: bool
    """Whether a factory would accept the settings."""
    problems: tuple[FileProblem, ...]
    """The problems in the files, followed by anything that is missing on this host."""
    restart: tuple[str, ...] = ()
    """Edited settings that take effect only when the factory is restarted."""
    notes: tuple[Problem, ...] = ()
    """Notes that are not problems, such as the targets that a factory in reserve does not run."""


def check(*, config: Path | None = None, options: OutputOptions = DEFAULT_OUTPUT) -> int:
    """Check the settings, and report each problem with its file and line.

    The command also warns if something is missing on this host (a user, a file, a
    container engine or an image), if a port is in use, or if a change needs a
    restart. The exit code is 78 if a factory would reject the settings.

    Example: vacnet config check && systemctl reload vacnet

    Args:
        config: Directory that contains vacnet.toml and conf.d/, or a single file; default: /etc/vacnet.
        options: How to print.
    """
    # late: they import the drivers
    from vacnet.cli.checks.reserve import reserve_notes
    from vacnet.cli.checks.settings import host_problems

    loaded = load_config(config)
    with WaitingLine("checking this host"):
        waiting = tuple(_waiting_for_restart(loaded, config))
        on_host = host_problems(loaded)
    refused = {problem.key for problem in on_host if problem.fatal}
    problems = (*loaded.problems, *(edit for edit in waiting if edit.key not in refused), *on_host)
    good = not any(problem.fatal for problem in problems)
    notes = tuple(reserve_notes(loaded.settings)) if loaded.settings else ()
    if options.json:
        restart = tuple(edit.key for edit in waiting)
        print_json(SettingsChecked(good=good, problems=problems, restart=restart, notes=notes))
    else:
        for problem in problems:
            print_message(str(problem) if problem.fatal else f"warning: {problem}")
        if good and loaded.settings:
            print(_summary(loaded, loaded.settings, len(problems)), *notes, sep="\n")
    return Exit.OK if good else Exit.BAD_SETTINGS


def _waiting_for_restart(loaded: LoadedConfig, config: Path | None) -> Iterator[FileProblem]:
    """Yield edits that the running factory, if there is one, will apply only when it is restarted."""
    if loaded.settings is None:
        return
    try:
        running = client_for(FactoryOptions(config=config)).health().held
    except (ClientError, CommandError):
        return
    edited = restart_values(loaded.settings)
    if running.get("state_directory") != edited["state_directory"]:
        return  # another factory is running
    for key, value in running.items():
        if edited.get(key, value) != value:
            place = loaded.settings.places.get(key) or Place(loaded.files[0])
            yield FileProblem.at(place, key, needs_restart("the change"), fatal=False)


def _summary(loaded: LoadedConfig, settings: Settings, warnings: int) -> str:
    cloud = settings.openstack.cloud
    counted = (
        f"cloud {cloud}" if cloud else plural(settings.factory.processors, "processor"),
        plural(len(settings.targets), "target"),
        *([plural(len(settings.pipes), "pipe")] if settings.pipes else []),
        plural(len(loaded.keys), "key"),
        plural(len(loaded.peers), "peer"),
    )
    note = f" ({plural(warnings, 'warning')})" if warnings else ""
    idle = "\nno targets are defined yet; add a [targets.NAME] section, or run `vacnet config example`"
    return (
        f"good{note}: factory {settings.factory.name} in space {settings.space.name}, {', '.join(counted)}\n"
        f"files read: {', '.join(loaded.files)}{'' if settings.targets or settings.pipes else idle}"
    )
