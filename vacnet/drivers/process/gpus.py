"""Gives GPUs to processes and Apptainer containers, which open the device files as their own user."""

from __future__ import annotations

import os
import shlex
from collections.abc import Sequence

from vacnet.drivers.gpus import Gpus, find_gpus
from vacnet.drivers.process.access import may_use
from vacnet.drivers.process.layer import Layer
from vacnet.drivers.process.plan import User
from vacnet.machines.driver import UnavailableError


def usable_gpus(numbers: Sequence[int], user: User | None) -> Gpus:
    """Return the host's GPUs with these numbers, after checking that the machines' user can open them.

    Raises:
        UnavailableError: it cannot, so a program would fail or quietly use the CPU.
    """
    own = find_gpus().only(numbers)
    own.check_files()
    for file in own.files:
        if not may_use(user, file, os.R_OK | os.W_OK):
            raise UnavailableError(
                "gpus.no-permission",
                f"the machines' user has no permission to open {file}",
                f"add that user to the group that `ls -l {shlex.quote(str(file))}` shows, and restart the "
                "factory",
            )
    return own


def gpu_access(numbers: Sequence[int], user: User | None, *, sandboxed: bool) -> tuple[Layer, dict[str, str]]:
    """Return what the sandbox of a process needs for its GPUs, and the variables that select them.

    Raises:
        UnavailableError: it cannot get them.
    """
    if not numbers:
        return Layer(), {}
    own = usable_gpus(numbers, user)
    if not sandboxed:
        return Layer(), own.variables(numbers)
    binds = [word for file in own.files for word in ("--dev-bind", str(file), str(file))]
    return Layer(arguments=binds), own.variables(range(len(numbers)))
