"""Checks that the logs of Airflow's tasks outlive their worker. `airflow.cfg` is not read."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from vacnet.config.model import Target
from vacnet.config.mounts import parse_mount
from vacnet.drivers.process.access import may_use
from vacnet.drivers.process.prepare import choose_user
from vacnet.host.settings import nearest_existing
from vacnet.machines.driver import UnavailableError
from vacnet.machines.environment import Launch
from vacnet.problems import Problem

_FOLDER = "AIRFLOW__LOGGING__BASE_LOG_FOLDER"
_REMOTE = "AIRFLOW__LOGGING__REMOTE_LOGGING"
_SKIP = "--skip-serve-logs"
"""Whether a directory is shared cannot be seen from here, so this flag is taken to say that it is."""


def check_task_logs(target: Target, launch: Launch) -> Iterator[Problem]:
    """Yield what loses the logs, or keeps tasks from writing them. This reads files, and so may block."""
    folder = _folder_on_host(target, launch)
    if folder and not target.traits.has_image and not _may_write(target, folder):
        text = "the workers' user may not write to Airflow's log directory, so tasks cannot run"
        yield Problem("queue.airflow-logs-unwritable", text, "make process_user the owner of that directory")
    if launch.variables.get(_REMOTE, "").lower() in {"true", "t", "1"}:
        return
    steps = [] if folder else [f"set the variable {_FOLDER} to a writable directory in `mounts`"]
    if not any(_SKIP in word for word in target.command_line):
        steps.append(f"add {_SKIP}")
    if steps:
        text = "Airflow can show a task's log after its worker has exited only if the log is shared"
        remedy = (
            f"share the log directory with Airflow's API server, and {' and '.join(steps)}; "
            f"if you use remote logging, set the variable {_REMOTE}=True instead"
        )
        yield Problem("queue.airflow-logs", text, remedy)


def _folder_on_host(target: Target, launch: Launch) -> Path | None:
    """Return where the logs are kept, if they are. Airflow's image has its own `AIRFLOW_HOME`."""
    home = launch.variables.get("AIRFLOW_HOME") or ("/opt/airflow" if target.root_image else "~/airflow")
    folder = Path(launch.variables.get(_FOLDER) or f"{home}/logs")
    if target.traits.uses_sandbox and target.sandbox == "none":
        return folder if folder.is_absolute() else None
    around = (one for one in map(parse_mount, target.mounts) if folder.is_relative_to(one.inside))
    mount = max(around, key=lambda one: len(one.inside), default=None)
    return Path(mount.source, folder.relative_to(mount.inside)) if mount and not mount.read_only else None


def _may_write(target: Target, folder: Path) -> bool:
    with suppress(UnavailableError, OSError):  # other checks report the user and the mounts
        return may_use(choose_user(target.process_user), nearest_existing(folder), os.W_OK | os.X_OK)
    return True
