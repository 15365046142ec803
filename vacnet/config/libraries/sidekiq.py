"""Sidekiq. Its own settings file is not read."""

from __future__ import annotations

from collections.abc import Iterator

from vacnet.config.command_line import Command, Syntax
from vacnet.config.libraries.library import SHUTDOWN_SECONDS, UNSEEN, Library, Setup, Stop, Worker
from vacnet.problems import Problem, with_effect

_SYNTAX = Syntax(
    switches="-v/--verbose -d/--daemon", options="-q/--queue -c/--concurrency -t/--timeout", abbreviates=True
)
_USUAL_TIMEOUT = 25
_REQUEUE_SECONDS = 5
"""Only when its timeout has run out does Sidekiq put unfinished jobs back. It gets this long to do so."""
_TIMEOUT_MAX = SHUTDOWN_SECONDS - _REQUEUE_SECONDS
_ABORTS_JOBS = Problem(
    "compose.changed",
    "Sidekiq aborts its jobs 25 seconds after it is asked to exit, unless its settings allow more",
    f"add -t with the seconds that your longest job takes, at most {_TIMEOUT_MAX}, and remove any "
    "grace_seconds, which then follows -t",
)


def _read_worker(command: Command) -> Worker | None:
    words = command.after("sidekiq")
    if words is None:
        return None
    flags = _SYNTAX.parse(words)
    timeout = command.number_in(flags.value("--timeout")) if flags.has("--timeout") else _USUAL_TIMEOUT
    return Worker(
        url=command.variables.get(command.variables.get("REDIS_PROVIDER", "REDIS_URL"), ""),
        names=tuple(queue.partition(",")[0] for queue in flags.values("--queue")),  # without the weight
        concurrency=flags.value("--concurrency"),
        grace_needed=0 if timeout is None else timeout + _REQUEUE_SECONDS,
        import_notes=() if flags.has("--timeout") else (_ABORTS_JOBS,),
    )


def _check(setup: Setup) -> Iterator[Problem]:
    variables = setup.variables
    if setup.is_long_running and variables.get("DYNO") not in {None, variables.get("VACNET_MACHINE_NAME")}:
        text = "Sidekiq reports the variable DYNO instead of its host name"
        yield with_effect(Problem("queue.hidden-host-name", text, "remove that variable"), UNSEEN)


def _check_stop(stop: Stop) -> Iterator[Problem]:
    needed = max((worker.grace_needed for worker in stop.workers), default=0)
    if needed <= stop.grace_seconds:
        return
    text = (
        f"Sidekiq puts unfinished jobs back only after its timeout (-t) of {needed - _REQUEUE_SECONDS} s, "
        f"so they are lost if a shutdown or `drain --now` kills it after grace_seconds ({stop.grace_seconds})"
    )
    remedy = f"set grace_seconds = {needed}, or lower -t"
    if needed > SHUTDOWN_SECONDS:
        remedy = f"lower -t to {_TIMEOUT_MAX} or less, and remove any grace_seconds, which then follows -t"
    yield Problem("worker.grace-too-short", text, remedy)


LIBRARY = Library(
    title="Sidekiq",
    notes_job_times=True,
    usual_name="default",
    lone_login_is_password=True,  # since version 7
    has_reports=True,
    never_resumes=True,
    may_schedule_unseen=True,
    read_worker=_read_worker,
    check=_check,
    check_stop=_check_stop,
)
