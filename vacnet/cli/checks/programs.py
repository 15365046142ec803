"""Checks the variables, command and directory of a target that runs a program as it is. Nothing is run."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path

from vacnet.cli.checks.engines.table import checks_for
from vacnet.config.model import Target
from vacnet.config.show import SECRET_NAME
from vacnet.config.variables import read_assignments, references
from vacnet.drivers.base import HangSafeReader
from vacnet.drivers.process.prepare import Capabilities
from vacnet.host.checks import check_open_secret
from vacnet.machines.environment import Launch, load_file, read_launch
from vacnet.passwords import has_password, without_password
from vacnet.problems import Problem, ProblemError, with_effect

Found = tuple[str, Problem]
"""An option, which is empty for the target as a whole, and what is wrong with it."""


async def check_program(
    target: Target, host: Capabilities | None, state: Path, more: Callable[[Launch], None] = lambda _: None
) -> list[Found]:
    """Return what would keep a target's program from running here. Only a process has a `host`.

    `more` is a further check, which raises `ProblemError`.
    """

    def check() -> list[Found]:
        more(launch := read_launch(target))
        return list(_check(target, launch, host, state))

    try:
        return await HangSafeReader().run(f"{target.name}'s files", check)
    except ProblemError as error:
        return [("", with_effect(error.problem, "this target's machines will not start here"))]
    except OSError as error:
        text = f"the target's command or working_directory cannot be checked ({error.strerror})"
        return [("", Problem("program.unchecked", text, "run this check as the factory's user"))]


def _check(target: Target, launch: Launch, host: Capabilities | None, state: Path) -> Iterator[Found]:
    if host:
        host.view_of(target).find_command(launch)
    yield from checks_for(target).launch(target, launch, state)
    yield from _check_secrets(target, launch)


def _check_secrets(target: Target, launch: Launch) -> Iterator[Found]:
    """Check who else could read the values that look secret."""
    secrets = {
        name: value
        for name, value in launch.variables.items()
        if value and (SECRET_NAME.search(name) or without_password(value) != value)
    }
    from_files = secrets.keys() - target.environment.keys()
    for file, data in (load_file(target, name) for name in target.environment_files):
        has_secret = any(one.name in from_files for one in read_assignments(data))
        if has_secret and (problem := check_open_secret(file)):
            yield "environment_file", problem
    written = " ".join(target.command_line)
    shown = [f"${{{name}}}" for name in sorted(secrets.keys() & references(written))]
    if not shown and has_password(written):
        shown = ["the password in a URL"]
    for what in shown:
        text = f"{what} becomes a command-line argument, which every user of this host can see with `ps`"
        remedy = "have the program read the value from an environment variable instead"
        yield "command", Problem("program.secret-argument", text, remedy)
