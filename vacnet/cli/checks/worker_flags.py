"""Has a queue's library look for flags that the target's worker lacks or would reject. Nothing is run."""

from __future__ import annotations

import re
import shutil
from collections.abc import Iterator
from pathlib import Path

from vacnet.cli.checks.airflow_logs import check_task_logs
from vacnet.config.libraries.library import AIRFLOW, NO_LIBRARY, Setup
from vacnet.config.libraries.recognise import commands_of, find_workers
from vacnet.config.model import Target
from vacnet.config.queue import Queue
from vacnet.drivers.host import host_mounts
from vacnet.machines.environment import SYSTEM_PATH, Launch
from vacnet.paths import is_file
from vacnet.problems import Problem


def check_flags(target: Target, queue: Queue, launch: Launch) -> Iterator[Problem]:
    """Yield advice for the target's command. This reads files, and so may block."""
    if queue.library is NO_LIBRARY:
        return
    filled = queue.expanded(launch.variables)
    setup = _setup(target, queue, filled, launch)
    yield from dict.fromkeys(queue.library.check(setup))  # several workers may get the same advice
    if any(worker.program == AIRFLOW for worker in setup.workers):
        yield from check_task_logs(target, launch)
    if not setup.is_on_rabbitmq:
        yield from _check_prefix(filled, launch)


def _setup(target: Target, queue: Queue, filled: Queue, launch: Launch) -> Setup:
    found = find_workers(commands_of(target, launch.variables))
    workers = tuple(worker for kind, worker in found if kind is queue.kind and not worker.is_guess)
    is_one_each = target.jobs_per_processor in {0, 1}
    return Setup(
        workers=workers,
        variables=launch.variables,
        written_names=queue.names(),
        names=filled.names(),
        is_on_rabbitmq=filled.is_on_rabbitmq,
        is_long_running=target.is_long_running,
        is_process=not target.traits.has_image,
        concurrency="${VACNET_PROCESSORS}" if is_one_each else str(target.slots_each),
        version=installed_version(queue.library.python_package, target, launch) if workers else None,
    )


def _check_prefix(queue: Queue, launch: Launch) -> Iterator[Problem]:
    name = queue.library.key_variables.get("prefix", "")
    if launch.variables.get(name, "") not in {"", queue.prefix or queue.library.usual_prefix}:
        text = f"the worker takes the prefix of its keys from {name}, but `queue` counts under another"
        yield Problem("queue.other-prefix", text, f'set prefix = "${{{name}}}" in `queue`')


def installed_version(package: str, target: Target, launch: Launch) -> tuple[int, int, int] | None:
    """Return the version in the virtual environment that the program belongs to, if it belongs to one."""
    if not package or target.traits.has_image:
        return None
    name = launch.command[0]
    path = name if "/" in name else shutil.which(name, path=launch.variables.get("PATH", SYSTEM_PATH))
    program = Path(launch.directory, path or "")
    moved = (one.inside for one in host_mounts(target) if Path(one.inside) != one.source)
    if not (path and program.is_absolute()) or any(map(program.is_relative_to, moved)):
        return None
    root = program.parent.parent
    if not (re.fullmatch(rf"{package}|python[\d.]*", program.name) and is_file(root / "pyvenv.cfg")):
        return None
    installed = [one.name for one in root.glob(f"lib/python*/site-packages/{package}-*.dist-info")]
    found = re.match(rf"{package}-(\d+)\.(\d+)\.?(\d*)", installed[0]) if len(installed) == 1 else None
    return (int(found[1]), int(found[2]), int(found[3] or 0)) if found else None
