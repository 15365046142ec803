"""`vacnet logs MACHINE --screen FILE`, and the note that leads to it."""

from __future__ import annotations

import os
import shlex
from pathlib import Path

from vacnet.api.client import Client, ClientError
from vacnet.api.screen import Screen
from vacnet.cli import output
from vacnet.cli.app import FactoryOptions
from vacnet.command_errors import CommandError
from vacnet.config.text import clean
from vacnet.exits import Exit
from vacnet.problems import Problem

TOO_OLD = Problem(
    "screen.too-old", "the factory runs an older release, which cannot show a screen", "upgrade it"
)
_PRIVATE = 0o600
"""A screen may show secrets, as a console log may."""


def save_screen(client: Client, machine: str, file: Path) -> None:
    """Write the picture of a machine's screen to a file, which stays as it is if there is no picture."""
    try:
        picture = client.screen_picture(machine)
    except ClientError as error:
        if error.problem.code != "request.unknown-path":
            raise
        raise ClientError(TOO_OLD, exit_code=Exit.PROTOCOL) from error
    try:
        with open(file, "wb", opener=lambda path, flags: os.open(path, flags, _PRIVATE)) as opened:
            opened.write(picture)
    except OSError as error:
        exit_code = Exit.NO_PERMISSION if isinstance(error, PermissionError) else Exit.FAILED
        text = f"{file} cannot be written ({error.strerror})"
        raise CommandError("screen.unwritable", text, "choose another file", exit_code=exit_code) from error
    output.print_message(f"vacnet: saved the screen of {clean(machine)} as {file}")


def find_screen(client: Client, machine: str) -> Screen | None:
    try:
        return client.screen(machine)
    except ClientError:  # an older factory, or a problem that the request for the log reports
        return None


def screen_note(screen: Screen | None, factory: str | None, options: FactoryOptions) -> str:
    """Return a line that says how to see a machine's screen; empty if it cannot be seen."""
    if screen is None:
        return ""
    command = _save_command(screen.id, factory, options)
    if screen.kept:
        place = screen.kept if factory is None else f"{screen.kept} on {factory}"
        return clean(f"vacnet: its screen at the fault is kept in {place}; to get a copy, run `{command}`")
    return clean(f"vacnet: to see its screen, run `{command}`") if screen.live else ""


def _save_command(machine_id: str, factory: str | None, options: FactoryOptions) -> str:
    """Return a command that reaches the same factory. It has the id, because names are used again."""
    words = ["vacnet", "logs", machine_id, "--screen", f"{machine_id}.png"]
    for flag, value in (("--factory", factory), ("--socket", options.socket), ("--config", options.config)):
        if value is not None:
            words += [flag, str(value)]
    return shlex.join(words)
