"""Finds the commands of `vacnet exec` that are running on this host, so that a drain can wait for them.

Each describes itself in its lock file (see `one_off/place.py`). The kernel releases the lock when its holder
dies, so nothing here depends on a factory, and a command that was killed no longer counts.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

import msgspec

from vacnet.api.answers import ExecCommand
from vacnet.drivers.process.processes import try_lock

FOLDER = "exec"
LOCK = ".lock"


def running_commands(state: Path) -> tuple[ExecCommand, ...]:
    """Return the commands that use this state directory, the oldest first."""
    found = filter(None, map(_read, (state / FOLDER).glob(f"*{LOCK}")))
    return tuple(sorted(found, key=lambda one: one.since))


def _read(file: Path) -> ExecCommand | None:
    with suppress(OSError, msgspec.DecodeError), file.open("rb") as opened:
        # A new file is empty until it is locked, so our trial never keeps its command from locking it.
        command = msgspec.json.decode(opened.read(), type=ExecCommand)
        return None if try_lock(opened.fileno(), shared=True) else command
    return None
