"""Checks that a worker's jobs survive the way in which vacnet stops it, with or without `queue`."""

from __future__ import annotations

from collections.abc import Iterator

from vacnet.cli.checks.worker_flags import installed_version
from vacnet.config.libraries.kinds import LIBRARIES
from vacnet.config.libraries.library import Stop
from vacnet.config.libraries.recognise import commands_of, find_workers
from vacnet.config.model import Target
from vacnet.config.values import RefusedError
from vacnet.drivers.base import HangSafeReader
from vacnet.machines.environment import Launch, read_launch
from vacnet.problems import Problem, ProblemError


async def check_stopping(target: Target) -> list[Problem]:
    try:
        return await HangSafeReader().run(
            f"{target.name}'s files", lambda: list(dict.fromkeys(_check(target, read_launch(target))))
        )
    except (ProblemError, RefusedError, OSError):  # other checks report the variables, program and address
        return []


def _check(target: Target, launch: Launch) -> Iterator[Problem]:
    found = find_workers(commands_of(target, launch.variables))
    queue = target.queue.expanded(launch.variables) if target.queue else None
    for kind, library in LIBRARIES.items():
        workers = tuple(worker for its_kind, worker in found if its_kind is kind and not worker.is_guess)
        if workers or (queue and queue.kind is kind):
            stop = Stop(
                workers=workers,
                variables=launch.variables,
                grace_seconds=target.grace_seconds,
                is_long_running=target.is_long_running,
                rabbitmq_url=queue.url if queue and queue.is_on_rabbitmq else "",
                has_management=bool(queue and queue.management_url),
                version=installed_version(library.python_package, target, launch) if workers else None,
            )
            yield from library.check_stop(stop)
