"""What this host offers to a target's processes. Finding out starts a sandbox, so all checks share it."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path

from vacnet.config.model import Target
from vacnet.config.sections import ProcessSettings
from vacnet.config.site import Settings
from vacnet.drivers.process import prepare
from vacnet.machines.driver import UnavailableError
from vacnet.paths import exists
from vacnet.problems import Problem

_found: dict[ProcessSettings, tuple[Settings, prepare.Capabilities | Problem]] = {}
"""An answer holds only for one reading of the settings, because the host may be repaired before the next."""


def capabilities_or_problem(settings: Settings, target: Target) -> prepare.Capabilities | Problem:
    """Return what the host offers with a target's user and sandbox, or what an admin has to fix first."""
    process = target.process_settings(settings.process)
    if process not in _found or _found[process][0] is not settings:
        try:
            offer = asyncio.run(prepare.find_capabilities(process, Path(settings.state_directory)))
            _found[process] = settings, offer
        except UnavailableError as error:
            _found[process] = settings, error.problem
    return _found[process][1]


def capabilities_for(settings: Settings, target: Target) -> prepare.Capabilities | None:
    """Return None if there is a problem, which other checks report with the setting that is wrong."""
    found = capabilities_or_problem(settings, target)
    return None if isinstance(found, Problem) else found


def is_other_users_factory(settings: Settings) -> bool:
    """Whether the factory runs as another user, whose permissions cannot be tried from here."""
    state = Path(settings.state_directory)
    try:
        return exists(state) and state.stat().st_uid != os.geteuid()
    except PermissionError:
        return True


def check_user(name: str, *, is_own: bool = False) -> Problem | None:
    """Return why machines cannot run as a user; `is_own` if a target names that user itself."""
    try:
        prepare.find_user(name)
        if is_own:
            prepare.check_own_user(name)
    except UnavailableError as error:
        return error.problem
    return None
