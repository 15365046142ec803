"""The exit codes of all commands. This module imports little, because `vacnet --help` needs it."""

from __future__ import annotations

import enum
from typing import Self


class Exit(enum.IntEnum):
    """An exit code, taken from sysexits.h where it has a suitable one."""

    meaning: str

    def __new__(cls, code: int, meaning: str) -> Self:
        """Create a member with a `meaning`."""
        made = int.__new__(cls, code)
        made._value_ = code
        made.meaning = meaning
        return made

    OK = 0, "done"
    FAILED = 1, "the command or a check failed; the output says why"
    WRONG_USE = 2, "incorrect usage"
    NO_INPUT = 66, "no such file, machine, target, factory, peer or key"
    NO_DAEMON = 69, "no factory on the control socket, or packages for --web are missing"
    SOFTWARE = 70, "internal error in the factory; see its log"
    TOO_SLOW = 75, "no response in time, or --timeout was reached"
    PROTOCOL = 76, "the factory and this command have incompatible versions"
    NO_PERMISSION = 77, "no permission to use a file or the control socket"
    BAD_SETTINGS = 78, "errors in the settings, the key or peers file, a pipe or a scenario"
    INTERRUPTED = 130, "interrupted by Ctrl-C"
    CLOSED_PIPE = 141, "the program reading the output closed the pipe"
