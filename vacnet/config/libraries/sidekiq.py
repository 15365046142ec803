"""Sidekiq. Its own settings file is not read."""

from __future__ import annotations

from collections.abc import Iterator

from vacnet.config.command_line import Command, Syntax
from vacnet.config.libraries.library import UNSEEN, Library, Setup, Worker
from vacnet.problems import Problem, with_effect

_SYNTAX = Syntax(
    switches="-v/--verbose -d/--daemon", options="-q/--queue -c/--concurrency -t/--timeout", abbreviates=True
)
_ABORTS_JOBS = Problem(
    "compose.changed",
    "Sidekiq aborts its jobs 25 seconds after it is asked to exit, unless its settings allow more",
    "add -t with the seconds that your longest job takes",
)


def _read_worker(command: Command) -> Worker | None:
    words = command.after("sidekiq")
    if words is None:
        return None
    flags = _SYNTAX.parse(words)
    return Worker(
        url=command.variables.get(command.variables.get("REDIS_PROVIDER", "REDIS_URL"), ""),
        names=tuple(queue.partition(",")[0] for queue in flags.values("--queue")),  # without the weight
        concurrency=flags.value("--concurrency"),
        import_notes=() if flags.has("--timeout") else (_ABORTS_JOBS,),
    )


def _check(setup: Setup) -> Iterator[Problem]:
    variables = setup.variables
    if setup.is_long_running and variables.get("DYNO") not in {None, variables.get("VACNET_MACHINE_NAME")}:
        text = "Sidekiq reports the variable DYNO instead of its host name"
        yield with_effect(Problem("queue.hidden-host-name", text, "remove that variable"), UNSEEN)


LIBRARY = Library(
    title="Sidekiq",
    usual_name="default",
    lone_login_is_password=True,  # since version 7
    has_reports=True,
    may_schedule_unseen=True,
    read_worker=_read_worker,
    check=_check,
)
