"""Finds the libraries' workers in a command line."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from vacnet.config.command_line import Command, find_commands
from vacnet.config.libraries.kinds import LIBRARIES, QueueKind
from vacnet.config.libraries.library import Worker
from vacnet.config.model import Target


def commands_of(target: Target, variables: Mapping[str, str] | None = None) -> list[Command]:
    """Return its commands as they are written. The default variables lack those of `environment_file`."""
    known = target.environment if variables is None else variables
    return find_commands(target.command_line, known, target.root_image)


def find_workers(commands: Iterable[Command]) -> list[tuple[QueueKind, Worker]]:
    """Return the worker of each command that has one."""
    return list(filter(None, map(_read_worker, commands)))


def _read_worker(command: Command) -> tuple[QueueKind, Worker] | None:
    found = [(kind, one) for kind, library in LIBRARIES.items() if (one := library.read_worker(command))]
    return min(found, key=lambda pair: pair[1].is_guess, default=None)


def workers_of(target: Target) -> list[Worker]:
    return [worker for _, worker in find_workers(commands_of(target))]


def explains_no_reports(target: Target) -> bool:
    """Return whether a sound worker of this target may never be heard."""
    return any(worker.may_go_unheard for worker in workers_of(target))


def is_silent_while_busy(target: Target) -> bool:
    return any(worker.is_silent_while_busy for worker in workers_of(target))


def lacks_task_events(target: Target) -> bool:
    return any(worker.lacks_task_events for worker in workers_of(target))
