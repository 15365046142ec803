"""Recognises commands that schedule periodic tasks: the libraries', and those of some other programs."""

from __future__ import annotations

import re
from collections.abc import Iterable

from vacnet.config.command_line import Command, Syntax
from vacnet.config.libraries.kinds import LIBRARIES
from vacnet.config.libraries.library import Scheduler

_BEAT = rf"(?:(?:{'|'.join(LIBRARIES)}).?|\b)beat\b"
_HUEY = Syntax(switches="-C -f -n/--no-periodic -q -S -v", abbreviates=True)


def find_scheduler(commands: Iterable[Command]) -> Scheduler | None:
    readers = (*(library.read_scheduler for library in LIBRARIES.values()), _read_other)
    return next((found for command in commands for read in readers if (found := read(command))), None)


def is_called_beat(name: str) -> bool:
    """Return whether a service or a start script has a name such as `beat` or `start-celerybeat.sh`."""
    return bool(re.search(_BEAT, name))


def _read_other(command: Command) -> Scheduler | None:
    if command.after("airflow scheduler") is not None:
        return Scheduler(has_lock=True)
    if command.after("taskiq scheduler", "periodiq") is not None:
        return Scheduler()
    words = command.after("huey_consumer", "huey_consumer.py", "run_huey")
    if words is not None and not _HUEY.parse(words).has("--no-periodic"):
        return Scheduler("add --no-periodic and, if you have periodic tasks, run one consumer without it")
    return None
