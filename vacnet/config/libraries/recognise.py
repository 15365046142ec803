"""Finds the libraries' workers in a command line."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from vacnet.config.command_line import Command, find_commands
from vacnet.config.libraries.kinds import LIBRARIES, QueueKind
from vacnet.config.libraries.library import Library, Worker, has_no_heartbeats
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


def may_drop_held_jobs(target: Target) -> bool:
    """Return whether its queue shows jobs that RabbitMQ may take back from a worker that is leaving."""
    if not (target.queue and target.queue.management_url) or has_no_heartbeats(target.queue.url):
        return False
    return any(library.may_drop_held_jobs for library in _libraries_of(target))


def needs_safe_moment(target: Target) -> bool:
    return any(library.needs_safe_moment for library in _libraries_of(target))


def _libraries_of(target: Target) -> list[Library]:
    """Return the libraries that its command and its `queue` show."""
    in_command = [LIBRARIES[kind] for kind, _ in find_workers(commands_of(target))]
    return [target.queue.library, *in_command] if target.queue else in_command
