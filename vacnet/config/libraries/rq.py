"""RQ, also under Django (`rqworker`) and Flask (`flask rq worker`).

No flag hides a worker: it reports its host name and its process ID whatever its `--name` is.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from vacnet.config.command_line import Command, Flags, Syntax
from vacnet.config.libraries.library import Library, Scheduler, Setup, Worker
from vacnet.problems import Problem

_WORKER = "rq worker"
_POOL = "rq worker-pool"
_WRAPPED = "a subcommand of another program"
_SWITCHES = "-b/--burst -v/--verbose -q/--quiet"
_DJANGO_SWITCHES = "--force-color --no-color --skip-checks --traceback"
_WORKER_SYNTAX = Syntax(
    switches=f"{_SWITCHES} -s/--with-scheduler -d/--disable-default-exception-handler "
    f"--disable-job-desc-logging {_DJANGO_SWITCHES}",
    options="-u/--url -n/--name -ds/--dequeue-strategy",
)
_POOL_SYNTAX = Syntax(switches=_SWITCHES, options="-u/--url -n/--num-workers")
_FIXED_NAME = Problem(
    "queue.fixed-name",
    "RQ refuses a second worker with the same --name, so no other worker or replacement can start beside it",
    "remove that flag, or use --name ${VACNET_MACHINE_NAME}",
)


def _read_worker(command: Command) -> Worker | None:
    if (words := command.after(_POOL)) is not None:
        return _worker(command, _POOL, _POOL_SYNTAX.parse(words))
    if (words := command.after(_WORKER, "rqworker")) is None:
        return None
    is_wrapped = not command.places_of("rqworker") and all(
        map(command.is_subcommand, command.places_of("rq"))
    )
    return _worker(command, _WRAPPED if is_wrapped else _WORKER, _WORKER_SYNTAX.parse(words))


def _worker(command: Command, program: str, flags: Flags) -> Worker:
    name = flags.value("--name")
    may_differ = "$" in name or "`" in name  # the shell fills these in for each worker
    return Worker(
        parsed=flags,
        program=program,
        url=flags.value("--url") or command.variables.get("RQ_REDIS_URL", ""),
        names=flags.arguments,
        # Such a class may keep its jobs under other keys.
        are_names_in_doubt=flags.has("--queue-class") or "RQ_QUEUE_CLASS" in command.variables,
        concurrency=flags.value("--num-workers"),
        mistakes=(_FIXED_NAME,) if name and not may_differ else (),
    )


def _read_scheduler(command: Command) -> Scheduler | None:
    """`--with-scheduler` makes none: its jobs are counted when they are due, which starts a worker."""
    return None if command.after("rqscheduler", "rq cron", "rqcron") is None else Scheduler()


def _check(setup: Setup) -> Iterator[Problem]:
    """A worker's scheduler looks only after the queues of that worker."""
    workers = [one for one in setup.workers if one.program == _WORKER]
    if _names(workers) - _names(one for one in workers if one.parsed.has("--with-scheduler")):
        text = "delayed jobs and retries are counted when they are due, but this worker never starts them"
        yield Problem("queue.rq-scheduler", text, "add --with-scheduler")


def _names(workers: Iterable[Worker]) -> set[str]:
    return {name for worker in workers for name in worker.names or (LIBRARY.usual_name,)}


LIBRARY = Library(
    title="RQ",
    notes_job_times=True,
    usual_name="default",
    usual_prefix="rq",
    key_variables={"prefix": "RQ_KEY_PREFIX"},
    has_reports=True,
    reports_done_jobs=True,
    may_miss_signal=True,
    needs_safe_moment=True,
    read_worker=_read_worker,
    read_scheduler=_read_scheduler,
    check=_check,
)
