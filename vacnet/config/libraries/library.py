"""What the module of a queue library declares."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping

import msgspec

from vacnet.config.command_line import Command, Flags
from vacnet.problems import Problem

UNSEEN = "vacnet cannot tell whether the workers are busy, idle or stuck"
"""The effect of a problem that hides the reports of workers."""
AIRFLOW = "airflow"
"""The `program` of a worker whose logs `config check` also looks at."""
SHUTDOWN_SECONDS = 1800
"""systemd's default `JobTimeoutSec` of a reboot and a power-off, after which it forces them."""


class Worker(msgspec.Struct, frozen=True, kw_only=True):
    """What a command and its variables say about the worker that they start. Empty fields are not known.

    The import from Compose, `config check` and the factory all go by this.
    """

    parsed: Flags = Flags()
    """Its flags, for the library's own `check`."""
    program: str = ""
    """The same, where several programs run the library's workers."""
    is_guess: bool = False
    """Whether the command only has flags like the library's, and may run any program."""
    url: str = ""
    """Its broker. This may be secret."""
    is_url_in_doubt: bool = False
    """Whether it may use another broker. The import then keeps a worker running, so that no job is missed."""
    names: tuple[str, ...] = ()
    """The queues that it serves."""
    are_names_in_doubt: bool = False
    """The same for `names`."""
    concurrency: str = ""
    """How many jobs it runs at once."""
    may_go_unheard: bool = False
    """Whether a factory may never get its reports, although it is sound."""
    is_silent_while_busy: bool = False
    lacks_task_events: bool = False
    """Whether a flag is missing without which its failed jobs go unnoticed."""
    stop_seconds: float | None = None
    """How long after its stop signal it aborts its jobs, if a flag says so."""
    grace_needed: int = 0
    """It loses its jobs if it is killed sooner than so many seconds after its stop signal."""
    mistakes: tuple[Problem, ...] = ()
    """What is wrong with the command in any target, even in one without `queue`."""
    import_notes: tuple[Problem, ...] = ()
    """What did no harm in Compose, but may where workers come and go."""


class Scheduler(msgspec.Struct, frozen=True):
    """A command that schedules periodic tasks, so that exactly one copy of it must run."""

    how_to_separate: str = ""
    """If it is also a worker, how to take the scheduler out."""
    has_lock: bool = False
    """Whether further copies wait for the first, and so do no harm."""


class Setup(msgspec.Struct, frozen=True, kw_only=True):
    """What `config check` knows about a target whose `queue` has the library's kind."""

    workers: tuple[Worker, ...]
    """The library's workers in its command as it is written. There are none if it runs a script file."""
    variables: Mapping[str, str]
    """Their values may be secret, so messages quote none."""
    written_names: tuple[str, ...]
    names: tuple[str, ...]
    """The queues that are counted: as they are written, and with the variables filled in."""
    is_on_rabbitmq: bool
    is_long_running: bool
    is_process: bool
    concurrency: str
    """How many jobs the target expects a worker to run at once, as one would write it in the command."""
    version: tuple[int, int, int] | None
    """Of `python_package`, if the command runs it from a virtual environment of this host."""


class Stop(msgspec.Struct, frozen=True, kw_only=True):
    """What `config check` knows about the stop of a target whose command or `queue` shows the library."""

    workers: tuple[Worker, ...]
    variables: Mapping[str, str]
    version: tuple[int, int, int] | None
    """These three are as in `Setup`."""
    grace_seconds: int
    is_long_running: bool
    rabbitmq_url: str
    """The `url` of its `queue`, if that is on RabbitMQ. This may be secret."""
    has_management: bool


class Library(msgspec.Struct, frozen=True, kw_only=True):
    """The traits of a library, and how to read its commands. The defaults suit a plain one on Redis."""

    title: str
    """Its name in messages."""

    # Its `queue`.
    usual_name: str = ""
    """The queue that an application has unless it names another; empty if it must name one."""
    usual_prefix: str = ""
    """What its keys in Redis begin with, without the colon, unless `prefix` is set."""
    keys: tuple[str, ...] = ("name", "prefix")
    """The fields of `Queue` that it reads, besides those of its brokers."""
    key_variables: Mapping[str, str] = {}
    """For such a key, the variable from which its workers take the same value."""
    ssl_options_enable_tls: bool = False
    """Whether `redis://` with an option such as `ssl_cert_reqs` means `rediss://`."""
    lone_login_is_password: bool = False
    """Whether `redis://WORD@HOST` has a password, and not a user."""
    notes_job_times: bool = False
    """Whether its jobs say when they were submitted. Its module in `brokers/` then has `ages`."""
    prefetches: bool = False
    """Whether workers fetch jobs before they can begin them."""

    # On RabbitMQ.
    runs_on_rabbitmq: bool = False
    delay_queue_suffix: str = ""
    """What the name of a queue's twin for delayed jobs ends with, if it has one."""
    holds_delayed_jobs: bool = False
    """Whether workers fetch jobs before they are due, and hold them until then."""

    # Its workers.
    hides_running_jobs: bool = False
    """Whether workers may run jobs that the broker has forgotten."""
    has_reports: bool = False
    """Whether workers on Redis say what they do. Its module in `brokers/` then has `reports`."""
    reports_done_jobs: bool = False
    """Whether each worker's reports count the jobs that it has ended."""
    may_miss_signal: bool = False
    """Whether a worker that begins further jobs after its stop signal has missed it, and is not just slow."""
    is_silent_while_leaving: bool = False
    """Whether a worker sends no reports while it finishes its last jobs."""
    never_resumes: bool = False
    """Whether a worker that was told to take no more jobs can only be restarted."""
    may_drop_held_jobs: bool = False
    """Whether RabbitMQ may take back the jobs of a worker that is leaving, although it still runs them."""
    needs_safe_moment: bool = False
    """Whether a stop signal at the wrong moment loses a job. `drivers.process.safe_moment` then times it."""
    may_schedule_unseen: bool = False
    """Whether many applications schedule periodic jobs in their workers, which no command shows."""
    code_variables: tuple[str, ...] = ()
    """The variables that choose what code its programs run."""
    python_package: str = ""
    """The package whose version `check` wants to know."""

    # Its commands.
    read_worker: Callable[[Command], Worker | None] = lambda _command: None
    """The one parser of its worker's command; returns None for any other command."""
    guess_worker: Callable[[Mapping[str, str]], Worker | None] = lambda _variables: None
    """Returns a worker if these variables show that an unknown command uses this library."""
    read_scheduler: Callable[[Command], Scheduler | None] = lambda _command: None
    check: Callable[[Setup], Iterable[Problem]] = lambda _setup: ()
    """Yields the advice of `config check` on a target's command."""
    check_stop: Callable[[Stop], Iterable[Problem]] = lambda _stop: ()
    """Yields the ways in which a stop of its worker would lose, abort or repeat a job."""


NO_LIBRARY = Library(title="")
"""For the kinds of queues that any program can fill."""


def has_no_heartbeats(url: str) -> bool:
    """Return whether all of a URL's alternatives turn RabbitMQ's heartbeats off."""
    return all(re.search(r"[?&]heartbeat=0(&|$)", one) for one in url.split(";"))
