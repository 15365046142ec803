"""Finds the program of a process machine, and explains why it could not run. All functions may block."""

from __future__ import annotations

import os
import shlex
from functools import cached_property
from pathlib import Path

import msgspec

from vacnet.config.model import Target
from vacnet.drivers.host import host_mounts
from vacnet.drivers.process.access import may_use
from vacnet.drivers.process.plan import User
from vacnet.drivers.process.sandbox import HIDDEN
from vacnet.machines.driver import StartFailedError
from vacnet.machines.environment import SYSTEM_PATH, Launch
from vacnet.machines.user_data import PROGRAM_START_BYTES, USER_DATA_COMMAND, parse_interpreter
from vacnet.paths import exists, is_dir, is_file


def find_program(container_command: str, user_data: Path) -> Path:
    """Return the path of the program to execute, after checking it.

    If the interpreter of a script is missing, the kernel only reports "No such file or directory". The checks
    here give clearer errors.

    Raises:
        StartFailedError: the program is missing or cannot be executed. The message says why.
    """
    option = "user_data"
    path = user_data
    if container_command != USER_DATA_COMMAND:
        option = "container_command"
        path = Path(container_command)
        if not path.is_absolute():
            text = f"container_command is {container_command!r}"
            raise StartFailedError(
                "program.relative", text, f"expected {USER_DATA_COMMAND} or an absolute path"
            )
    try:
        with path.open("rb") as file:
            start = file.read(PROGRAM_START_BYTES)
    except OSError as error:
        text = f"{option} {path} cannot be read: {error.strerror}"
        raise StartFailedError("program.unreadable", text) from None
    # Leave out the path of user_data: an admin has to correct the target's file, not this machine's copy.
    shown = f"{option} {path}" if option == "container_command" else option
    if not start.startswith(b"\x7fELF"):
        interpreter = os.fsdecode(parse_interpreter(start))
        if not interpreter or "\0" in interpreter:
            raise StartFailedError(
                "program.no-interpreter",
                f"{shown} does not begin with #! and the absolute path of an interpreter",
                "expected a first line such as #!/bin/sh",
            )
        if not os.access(interpreter, os.X_OK) or not is_file(Path(interpreter)):
            raise StartFailedError(
                "program.interpreter-missing",
                f"{shown} specifies the interpreter {interpreter}, which is not an executable file on this "
                "host",
                "install it or use another in the #! line",
            )
    if option == "container_command" and not os.access(path, os.X_OK):
        remedy = f"run `chmod a+x {shlex.quote(str(path))}`"
        raise StartFailedError(
            "program.not-executable", f"container_command {path} is not executable", remedy
        )
    return path


class MachineView(msgspec.Struct, frozen=True, dict=True):
    """The host's files as a target's processes see them. Methods raise `StartFailedError` or `OSError`."""

    target: Target
    user: User | None
    state_directory: Path
    sandboxed: bool

    @cached_property
    def hidden(self) -> list[Path]:
        """The real paths of the host's directories that a sandbox does not show."""
        return [Path(os.path.realpath(one)) for one in ("/tmp", *HIDDEN, self.state_directory)]  # noqa: S108 (the sandbox has its own)

    def find_command(self, launch: Launch) -> list[str]:
        """Return `command` with the path of its program, after checking it and `working_directory`."""
        if launch.directory:
            self._check_directory(launch.directory)
        if not launch.command:
            return []
        name = launch.command[0]
        written = self.target.command_line[0]
        what = f"the program {written}"
        folders = [""] if "/" in name else launch.variables.get("PATH", SYSTEM_PATH).split(":")
        paths = [one for folder in folders if (one := Path(launch.directory, folder, name)).is_absolute()]
        path = next((one for one in paths if is_file(self._on_host(one))), None)
        if path is None and "/" in name and any(map(self.sees, paths)):
            raise StartFailedError("program.not-a-file", f"{what} is not a file", "name an executable file")
        if path is None and name.startswith("/"):
            raise StartFailedError(
                "program.missing", f"{what} is not on this host", "install it, or correct the command setting"
            )
        if path is None:
            where = "working_directory" if "/" in name else "the machine's PATH"
            raise StartFailedError("program.not-found", f"{what} is not in {where}", "use its absolute path")
        self._check_reach(path, what, is_public=name == written)
        self._check_interpreter(path, what, is_public=name == written)
        return [str(path), *launch.command[1:]]

    def sees(self, path: Path) -> bool:
        """Return True if machines find something at this path."""
        return (
            not self._hidden_by(path) and exists(self._on_host(path)) and not self._hidden_by(path.resolve())
        )

    def _check_directory(self, directory: str) -> None:
        written = self.target.working_directory
        if not is_dir(self._on_host(Path(directory))):
            text = f"working_directory {written} is not a directory on this host"
            raise StartFailedError("program.no-directory", text, "create it, or correct the path")
        self._check_reach(Path(directory), f"working_directory {written}", is_public=directory == written)

    def _check_interpreter(self, program: Path, what: str, *, is_public: bool) -> None:
        with self._on_host(program).open("rb") as file:
            name = os.fsdecode(parse_interpreter(file.read(PROGRAM_START_BYTES)))
        if not name:
            return
        what = f"the interpreter {name} of {what}" if is_public else f"the interpreter of {what}"
        if not is_file(self._on_host(Path(name))):
            remedy = "install it or use another in the #! line"
            raise StartFailedError("program.interpreter-missing", f"{what} is not on this host", remedy)
        self._check_reach(Path(name), what, is_public=is_public)

    def _check_reach(self, path: Path, what: str, *, is_public: bool) -> None:
        """Check that machines see a path and may use it. One that comes from a variable is not named."""
        real = self._on_host(path).resolve()
        for seen in (path, path.resolve()):
            if hidden := self._hidden_by(seen):
                folder = seen if is_dir(seen) else seen.parent
                folder = folder.parent if folder.name == "bin" else folder  # with its libraries
                mount = f'"{folder}"' if is_public else "its directory"
                text = f"{what} is in {hidden}, which the sandbox hides"
                raise StartFailedError("program.hidden", text, f"add {mount} to mounts, or move it to /srv")
        for part in (*reversed(real.parents), real):
            if not may_use(self.user, part, os.X_OK):
                shown = shlex.quote(str(part)) if is_public else "PATH"
                text = f"the machines' user has no permission to use {what}"
                remedy = f"run `chmod a+rx {shown}`, or choose another process_user"
                raise StartFailedError("program.no-permission", text, remedy)

    def _hidden_by(self, path: Path) -> Path | None:
        points = [Path(one.inside) for one in host_mounts(self.target)]
        if not self.sandboxed or any(map(path.is_relative_to, (*points, *map(Path.resolve, points)))):
            return None
        return next(filter(path.is_relative_to, self.hidden), None)

    def _on_host(self, path: Path) -> Path:
        mounts = (one for one in reversed(host_mounts(self.target)) if path.is_relative_to(one.inside))
        return next((one.source / path.relative_to(one.inside) for one in mounts), path)
