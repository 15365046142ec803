"""Dramatiq, also as Django's `rundramatiq`. Only the application's code knows its broker."""

from __future__ import annotations

from vacnet.config.command_line import Command, Syntax
from vacnet.config.libraries.library import Library, Worker

_SYNTAX = Syntax(
    switches="-v/--verbose --skip-logging --use-spawn --watch-use-polling",
    lists="-Q/--queues",
    abbreviates=True,
)


def _read_worker(command: Command) -> Worker | None:
    arguments = command.after("dramatiq", "dramatiq-gevent", "rundramatiq")
    return None if arguments is None else Worker(names=tuple(_SYNTAX.parse(arguments).values("--queues")))


LIBRARY = Library(
    title="Dramatiq",
    usual_name="default",
    usual_prefix="dramatiq",
    runs_on_rabbitmq=True,
    delay_queue_suffix=".DQ",
    holds_delayed_jobs=True,
    read_worker=_read_worker,
)
