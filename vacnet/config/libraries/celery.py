"""Celery, and Airflow's workers, which are Celery's with other flags. No application's settings are read."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence

from msgspec.structs import replace

from vacnet.config.command_line import Command, Flags, Syntax, is_script
from vacnet.config.libraries.library import (
    AIRFLOW,
    UNSEEN,
    Library,
    Scheduler,
    Setup,
    Stop,
    Worker,
    has_no_heartbeats,
)
from vacnet.problems import Problem, with_effect

RARE_HEARTBEAT_SECONDS = 10
"""With a longer interval, the first heartbeat that a factory hears may come late in a worker's trial."""

_CELERY = "celery"
_WRAPPED = "a subcommand of another program"

# --- the command ------------------------------------------------------------------------------------

_SYNTAX = Syntax(
    switches="-C/--no-color -q/--quiet --skip-checks -D/--detach -B/--beat -E/--events/--task-events "
    "--discard/--purge --disable-prefetch --without-gossip --without-heartbeat --without-mingle",
    options="-A/--app -b/--broker -c/--concurrency -n/--hostname -P/--pool -Q/--queues",
)
"""Those before and after `worker` together, because Celery 4 takes each in both places."""
_AIRFLOW_SYNTAX = Syntax(
    switches="-D/--daemon -s/--skip-serve-logs -v/--verbose --without-gossip --without-mingle",
    options="-a/--autoscale -c/--concurrency -H/--celery-hostname -q/--queues",
    abbreviates=True,
)
_FROM_VARIABLES = (
    "--concurrency",
    "--disable-prefetch",
    "--pool",
    "--prefetch-multiplier",
    "--task-events",
    "--without-heartbeat",
    "--without-mingle",
)
"""Celery also takes `--some-flag` from the variable `CELERY_WORKER_SOME_FLAG`."""
_OFF = frozenset({"", "0", "false", "f", "no", "n", "off"})
_OWN_NAME = re.compile(r"\$+(\{?(VACNET_MACHINE_NAME|HOSTNAME)\}?|\(hostname\))")

_READ_URL = "CELERY_BROKER_READ_URL"
_FLAG_VARIABLES = ("BROKER_URL", "CELERY_BROKER")
"""The program `celery` takes `--broker` from these, so they beat `CELERY_BROKER_URL`."""
_BROKER_VARIABLE = re.compile(r".*CELERY_*BROKER(_READ)?(_URL)?")
"""Applications often read a variable with their own name in front."""
_AIRFLOW_QUEUE = "AIRFLOW__OPERATORS__DEFAULT_QUEUE"
_AIRFLOW_CONCURRENCY = "AIRFLOW__CELERY__WORKER_CONCURRENCY"


def _read_worker(command: Command) -> Worker | None:
    if found := _find_subcommand(command, "worker"):
        at, rest = found
        if _is_airflow(command, at):
            return _airflow_worker(_AIRFLOW_SYNTAX.parse(rest), command.variables)
        flags = _SYNTAX.parse(command.words[at + 1 :])
        is_wrapped = command.is_subcommand(at) and not flags.has("--app")
        return _celery_worker(flags, command.variables, _WRAPPED if is_wrapped else _CELERY)
    return _guess_by_flags(command)


def _guess_by_flags(command: Command) -> Worker | None:
    """A wrapper or an image's entry point may pass them on to Celery."""
    flags = _SYNTAX.parse(command.words)
    may_be_celery = flags.has("--app") or any(
        _CELERY in word and not is_script(word) for word in command.words
    )
    is_worker = may_be_celery and "worker" in flags.arguments
    if not (is_worker or flags.has("--without-heartbeat") or _is_solo(flags)):
        return None
    has_no_program = command.words[0].startswith("-")
    return Worker(
        is_guess=True,
        may_go_unheard=_may_go_unheard(flags),
        is_silent_while_busy=_is_solo(flags),
        lacks_task_events=has_no_program and not flags.has("--task-events"),
    )


def _find_subcommand(command: Command, name: str) -> tuple[int, Sequence[str]] | None:
    """Return where the program is, and the words after its subcommand."""
    for at in command.places_of(_CELERY):
        rest = _SYNTAX.parse(command.words[at + 1 :], stops_at_argument=True).arguments
        if rest[:1] == (name,):
            return at, rest[1:]
    return None


def _is_airflow(command: Command, at: int) -> bool:
    """The entry point of Airflow's image puts `airflow` in front of `celery worker`."""
    if command.after("airflow celery worker") is not None:
        return True
    has_variables = any(name.startswith("AIRFLOW__") for name in command.variables)
    is_its_image = bool(command.image) and (AIRFLOW in command.image or has_variables)
    return is_its_image and command.words[at : at + 2] == (_CELERY, "worker")


def _celery_worker(flags: Flags, variables: Mapping[str, str], program: str) -> Worker:
    flags = replace(flags, given={**_flags_from(variables), **flags.given})
    urls = _brokers(flags.value("--broker"), variables, _FLAG_VARIABLES)
    return Worker(
        parsed=flags,
        program=program,
        url=next(iter(urls), ""),
        is_url_in_doubt=len(urls) > 1,
        names=_split(flags.value("--queues")),
        concurrency=flags.value("--concurrency"),
        may_go_unheard=_may_go_unheard(flags),
        is_silent_while_busy=_is_solo(flags),
        lacks_task_events=not flags.has("--task-events"),
    )


def _flags_from(variables: Mapping[str, str]) -> dict[str, list[str]]:
    values = {
        flag: variables.get(f"CELERY_WORKER_{flag.removeprefix('--').replace('-', '_').upper()}", "")
        for flag in _FROM_VARIABLES
    }
    return {flag: [value] for flag, value in values.items() if value.lower() not in _OFF}


def _airflow_worker(flags: Flags, variables: Mapping[str, str]) -> Worker:
    urls = _brokers("", variables, ())
    names = flags.value("--queues").removeprefix("=")  # argparse takes `-q=NAME` too
    return Worker(
        parsed=flags,
        program=AIRFLOW,
        url=next(iter(urls), ""),
        is_url_in_doubt=len(urls) > 1,
        names=_split(names or variables.get(_AIRFLOW_QUEUE, "default")),
        are_names_in_doubt=not names,  # airflow.cfg may have another default
        concurrency=flags.value("--concurrency") or variables.get(_AIRFLOW_CONCURRENCY, "16"),
        may_go_unheard=_may_go_unheard(flags),
    )


def _guess_worker(variables: Mapping[str, str]) -> Worker | None:
    if not any(value and _BROKER_VARIABLE.fullmatch(name) for name, value in variables.items()):
        return None
    if variables.get("AIRFLOW__CELERY__BROKER_URL"):
        return _airflow_worker(Flags(), variables)
    return _celery_worker(Flags(), variables, _WRAPPED)


def _brokers(flag: str, variables: Mapping[str, str], flag_variables: Sequence[str]) -> list[str]:
    """Return the different addresses that a worker may use, in the order in which Celery prefers them."""
    others = (*flag_variables, "CELERY_BROKER_URL", *filter(_BROKER_VARIABLE.fullmatch, variables))
    urls = [variables.get(_READ_URL), *([flag] if flag else map(variables.get, others))]
    return list(dict.fromkeys(filter(None, urls)))


def _split(names: str) -> tuple[str, ...]:
    return tuple(filter(None, names.split(",")))


def _node_name(flags: Flags) -> str:
    return flags.value("--hostname") or flags.value("--celery-hostname")


def _shows_host_name(name: str) -> bool:
    """Return whether Celery puts the host name into a node name. One without `@` is the host's part."""
    return name.rpartition("@")[2] in {"", "%h", "%n", "%n.%d"}


def _is_solo(flags: Flags) -> bool:
    """This pool runs tasks in the thread that sends the heartbeats."""
    return flags.value("--pool") == "solo"


def _may_go_unheard(flags: Flags) -> bool:
    name = _node_name(flags)
    interval = re.match(r"[0-9]{1,9}", flags.value("--heartbeat-interval"))
    return (
        flags.has("--without-heartbeat")
        or not (_shows_host_name(name) or _OWN_NAME.fullmatch(name.rpartition("@")[2]))
        or _is_solo(flags)  # its first task may be long
        or bool(interval and int(interval[0]) > RARE_HEARTBEAT_SECONDS)
    )


def _read_scheduler(command: Command) -> Scheduler | None:
    worker = _read_worker(command)
    is_in_worker = worker is not None and worker.parsed.has("--beat")
    if not (is_in_worker or _find_subcommand(command, "beat")):
        return None
    return Scheduler(
        how_to_separate="remove -B (--beat) and run `celery beat`" if is_in_worker else "",
        has_lock=any("redbeat" in word.lower() for word in command.words),
    )


# --- advice -----------------------------------------------------------------------------------------

_DISABLE_PREFETCH_SINCE = (5, 6)
_ACKS_LATE = (
    "add --prefetch-multiplier 1 and, if your tasks can safely run twice and take less than {}, "
    "set task_acks_late = True in your application"
)
_ON_OLD_CELERY = _ACKS_LATE.format("Celery's visibility_timeout (an hour)")
_ON_RABBITMQ = _ACKS_LATE.format("RabbitMQ's consumer_timeout (30 minutes)")
_HEARTBEATS_AT_EXIT_SINCE = (5, 6, 1)
_POOLS_WITHOUT_THEM = ("solo", "threads")
_MINGLES = "waits a second for other workers when it starts"


def _check(setup: Setup) -> Iterator[Problem]:
    """Only a command that plainly is Celery's or Airflow's gets advice: other programs have other flags."""
    for worker in setup.workers:
        if worker.program == AIRFLOW:
            yield from _check_airflow(worker.parsed, setup)
        # An image's entry point may take `celery` for a subcommand of its own.
        elif worker.program == _CELERY and (setup.is_process or worker.parsed.has("--app")):
            yield from _check_celery(worker.parsed, setup)
    if setup.workers and all(one.parsed.has("--queues") for one in setup.workers):
        served = ",".join(dict.fromkeys(name for one in setup.workers for name in one.names))
        if "$" not in f"{served}{setup.written_names}" and set(_split(served)) != set(setup.names):
            yield _other_names(served, setup)


def _check_celery(flags: Flags, setup: Setup) -> Iterator[Problem]:
    version = setup.version
    is_written = flags.has("--disable-prefetch") and not flags.value("--disable-prefetch")  # not a variable
    if version and version < _DISABLE_PREFETCH_SINCE and is_written:
        text = f"Celery {version[0]}.{version[1]} does not start with --disable-prefetch"
        yield Problem("queue.rejected-flag", text, "remove that flag, or upgrade to Celery 5.6 or newer")
    advice = {}
    if not flags.has("--without-mingle"):
        advice[_MINGLES] = "add --without-mingle"
    if not (flags.has("--concurrency", "--autoscale") or _is_solo(flags)):
        advice["may start a process for each CPU of the host"] = f"add --concurrency {setup.concurrency}"
    if remedy := _prefetch_advice(flags, setup):
        advice["prefetches tasks that other workers could start"] = remedy
    yield from _advise("Celery", advice)
    yield from _check_reports(flags, setup, name_flag="-n")


def _check_airflow(flags: Flags, setup: Setup) -> Iterator[Problem]:
    """Airflow itself sets a prefetch multiplier of 1 and `task_acks_late`."""
    for flag in filter(flags.has, ("--disable-prefetch", "--prefetch-multiplier")):
        yield Problem("queue.rejected-flag", f"Airflow does not start with {flag}", "remove that flag")
    advice = {} if flags.has("--without-mingle") else {_MINGLES: "add --without-mingle"}
    variables = (_AIRFLOW_CONCURRENCY, "AIRFLOW__CELERY__WORKER_AUTOSCALE")
    if not (flags.has("--concurrency", "--autoscale") or any(map(setup.variables.get, variables))):
        advice["runs 16 tasks at once"] = f"add --concurrency {setup.concurrency}"
    yield from _advise("Airflow", advice)
    yield from _check_reports(flags, setup, name_flag="-H")
    if flags.has("--queues"):
        return
    if default := setup.variables.get(_AIRFLOW_QUEUE):
        if setup.names != (default,):
            yield _other_names(f"${{{_AIRFLOW_QUEUE}}}", setup)
    elif setup.written_names == (_CELERY,):  # any other name may well be the one in airflow.cfg
        yield _other_names("default", setup)


def _check_reports(flags: Flags, setup: Setup, name_flag: str) -> Iterator[Problem]:
    """Yield what keeps a factory from hearing the worker."""
    if not setup.is_long_running or setup.is_on_rabbitmq:
        return
    name = _node_name(flags)
    if flags.has("--without-heartbeat"):
        text = "with --without-heartbeat the worker does not report what it does"
        yield with_effect(Problem("queue.no-heartbeat", text, "remove that flag"), UNSEEN)
    elif "$" not in name and not _shows_host_name(name):  # a variable may well be the machine's name
        text = f"the worker's name {name} does not say which machine it runs in"
        remedy = f"use {name_flag} {name.partition('@')[0] or 'celery'}@%h"
        yield with_effect(Problem("queue.hidden-host-name", text, remedy), UNSEEN)
    elif _is_solo(flags):
        text = "with the pool solo the worker is silent during a task, so it looks the same as a frozen one"
        remedy = "use --pool threads --concurrency 1, unless your tasks need the main thread"
        yield Problem("queue.solo-pool", text, remedy)


def _prefetch_advice(flags: Flags, setup: Setup) -> str:
    if flags.has("--prefetch-multiplier"):
        return ""
    if setup.is_on_rabbitmq:  # it ignores --disable-prefetch there
        return _ON_RABBITMQ
    if setup.version and setup.version < _DISABLE_PREFETCH_SINCE:
        return _ON_OLD_CELERY
    if flags.has("--disable-prefetch"):
        return ""
    if setup.version:
        return "add --disable-prefetch"
    # Unlike the flag, its variable does not keep an old version from starting.
    return f"set the variable CELERY_WORKER_DISABLE_PREFETCH=1; before Celery 5.6, instead {_ON_OLD_CELERY}"


def _advise(program: str, advice: dict[str, str]) -> Iterator[Problem]:
    """`advice` maps what the program does by default to what changes that."""
    if advice:
        text = f"by default {program} {', and '.join(advice)}"
        yield Problem("queue.celery-flags", text, f"to start tasks sooner, {'; '.join(advice.values())}")


def _other_names(served: str, setup: Setup) -> Problem:
    counted = ",".join(setup.written_names)
    text = f"the worker consumes from {served}, but the `queue` setting counts the tasks in {counted}"
    return Problem("queue.other-names", text, f'set name = "{served}" in `queue`')


def _check_stop(stop: Stop) -> Iterator[Problem]:
    if not stop.is_long_running:
        return
    if stop.variables.get("REMAP_SIGTERM") == "SIGQUIT":
        text = "with REMAP_SIGTERM, Celery aborts its tasks whenever it is asked to exit"
        yield Problem("worker.aborts-jobs", text, "remove that variable")
    for worker in stop.workers or (Worker(),):
        yield from _check_heartbeats(worker, stop)


def _check_heartbeats(worker: Worker, stop: Stop) -> Iterator[Problem]:
    """No command shows `task_acks_late`, but we advise it, and Airflow sets it."""
    url = worker.url or stop.rabbitmq_url
    if not url.startswith(("amqp", "pyamqp")) or has_no_heartbeats(url):
        return
    remedy = "add ?heartbeat=0 to the broker's address, for the worker and in `queue`"
    if (pool := worker.parsed.value("--pool")) in _POOLS_WITHOUT_THEM:
        celery = f"Celery's pool {pool}"
    elif stop.version and stop.version >= _HEARTBEATS_AT_EXIT_SINCE:
        return
    else:
        since = ".".join(map(str, _HEARTBEATS_AT_EXIT_SINCE))
        celery = f"Celery before {since}"
        remedy = f"unless you use Celery {since} or newer, {remedy}"
    text = (
        f"{celery} sends RabbitMQ no heartbeats once it is asked to exit, so with task_acks_late a task that "
        "needs two more minutes runs twice, or again and again"
    )
    yield Problem("worker.repeats-jobs", text, remedy)


LIBRARY = Library(
    title="Celery",
    prefetches=True,
    usual_name="celery",
    keys=("name", "prefix", "sep"),
    key_variables={
        "prefix": "AIRFLOW__CELERY_BROKER_TRANSPORT_OPTIONS__GLOBAL_KEYPREFIX",
        "sep": "AIRFLOW__CELERY_BROKER_TRANSPORT_OPTIONS__SEP",
    },
    ssl_options_enable_tls=True,
    runs_on_rabbitmq=True,
    holds_delayed_jobs=True,
    hides_running_jobs=True,  # unless the application sets `task_acks_late`
    has_reports=True,
    reports_done_jobs=True,
    is_silent_while_leaving=True,
    may_drop_held_jobs=True,
    code_variables=("CELERY_APP", "CELERY_CONFIG_MODULE", "CELERY_LOADER"),
    python_package="celery",
    read_worker=_read_worker,
    guess_worker=_guess_worker,
    read_scheduler=_read_scheduler,
    check=_check,
    check_stop=_check_stop,
)
