"""Dramatiq, also as Django's `rundramatiq`. Only the application's code knows its broker."""

from __future__ import annotations

from collections.abc import Iterator

from vacnet.config.command_line import Command, Syntax
from vacnet.config.libraries.library import Library, Stop, Worker
from vacnet.problems import Problem

_SYNTAX = Syntax(
    switches="-v/--verbose --skip-logging --use-spawn --watch-use-polling",
    lists="-Q/--queues",
    abbreviates=True,
)
_TIMEOUT = "--worker-shutdown-timeout"
_USUAL_SECONDS = 600
"""Of that flag, and of the `time_limit` of a job."""
_A_DAY = f"{_TIMEOUT} 86400000 (a day, in milliseconds)"
_ABORTS_JOBS = Problem(
    "compose.changed",
    "Dramatiq aborts its jobs ten minutes after it is asked to exit, and they then start again",
    f"if a job may take longer, add {_A_DAY}",
)


def _read_worker(command: Command) -> Worker | None:
    arguments = command.after("dramatiq", "dramatiq-gevent", "rundramatiq")
    if arguments is None:
        return None
    flags = _SYNTAX.parse(arguments)
    milliseconds = command.number_in(flags.value(_TIMEOUT))
    return Worker(
        parsed=flags,
        names=tuple(flags.values("--queues")),
        stop_seconds=None if milliseconds is None else milliseconds / 1000,
        import_notes=() if flags.has(_TIMEOUT) else (_ABORTS_JOBS,),
    )


def _check_stop(stop: Stop) -> Iterator[Problem]:
    """A kill loses no job, so the timeout may exceed `grace_seconds`."""
    looks_idle = stop.rabbitmq_url and not stop.has_management
    for worker in stop.workers if stop.is_long_running else ():
        if worker.stop_seconds is not None and worker.stop_seconds < _USUAL_SECONDS:
            text = (
                f"Dramatiq aborts its jobs {worker.stop_seconds:g} s after it is asked to exit, which may "
                "happen whenever the number of workers falls"
            )
            yield Problem("worker.aborts-jobs", text, f"use {_A_DAY}")
        elif looks_idle and not worker.parsed.has(_TIMEOUT):
            text = (
                "without management_url a busy worker looks idle and is asked to exit, and Dramatiq aborts "
                "its jobs ten minutes later, so a longer job starts again and again"
            )
            yield Problem("worker.aborts-jobs", text, f"add {_A_DAY}")


LIBRARY = Library(
    title="Dramatiq",
    notes_job_times=True,
    prefetches=True,
    usual_name="default",
    usual_prefix="dramatiq",
    runs_on_rabbitmq=True,
    delay_queue_suffix=".DQ",
    holds_delayed_jobs=True,
    read_worker=_read_worker,
    check_stop=_check_stop,
)
