"""Looks for flags that a worker lacks or would reject. Nothing is run.

Only a command that plainly is Celery's, Airflow's or RQ's gets advice: other programs have other flags.
"""

from __future__ import annotations

import re
import shutil
from collections.abc import Iterator
from pathlib import Path

import msgspec

from vacnet.agent.workers.flags import flag_value, shows_host_name
from vacnet.cli.checks.airflow_logs import check_task_logs
from vacnet.config.model import Model, Target
from vacnet.config.queue import Queue, QueueKind
from vacnet.drivers.host import host_mounts
from vacnet.host.checks import with_effect
from vacnet.machines.environment import SYSTEM_PATH, Launch
from vacnet.paths import is_file
from vacnet.problems import Problem

_PROGRAM = r"(?:^|/|[;&]\s*|(?:\benv|\bexec|\brun| -m| -\w*c|=\S*) )"
"""What precedes the name of a program, but not a subcommand such as in `flask rq worker`."""
_DISABLE_PREFETCH_SINCE = (5, 6)
_ACKS_LATE = (
    "add --prefetch-multiplier 1 and, if your tasks can safely run twice and take less than {}, "
    "set task_acks_late = True in your application"
)
_ON_OLD_CELERY = _ACKS_LATE.format("Celery's visibility_timeout (an hour)")
_ON_RABBITMQ = _ACKS_LATE.format("RabbitMQ's consumer_timeout (30 minutes)")
UNSEEN = "vacnet cannot tell whether the workers are busy, idle or stuck"
_MINGLES = "waits a second for other workers when it starts"


def check_flags(target: Target, queue: Queue, launch: Launch) -> Iterator[Problem]:
    """Yield advice for the target's command. This reads files, and so may block."""
    line = " ".join(target.command_line)
    if queue.kind is QueueKind.RQ:
        yield from _check_rq(line)
    elif queue.kind is QueueKind.SIDEKIQ and target.is_long_running:
        yield from _check_sidekiq(launch)
    elif queue.kind is QueueKind.CELERY and (found := re.search(r"\bcelery( .*?)?? worker(?!\S)(.*)", line)):
        worker = _Worker(target, queue, launch, flags=found[2])
        is_process = target.machine_model is Model.PROCESS
        if _is_airflow(target, launch, line):
            yield from worker.check_airflow()
        elif re.search(r" (-A|--app)", found[0]) or (is_process and re.search(rf"{_PROGRAM}celery ", line)):
            yield from worker.check_celery(_celery_version(target, launch) if is_process else None)
        else:
            yield from worker.check_names("-Q")


def _check_rq(line: str) -> Iterator[Problem]:
    if re.search(rf"({_PROGRAM}rq |\brq)worker(?!\S)(?!.* (--with-scheduler|-s)\b)", line):
        text = "delayed jobs and retries are counted when they are due, but this worker never starts them"
        yield Problem("queue.rq-scheduler", text, "add --with-scheduler")


def _check_sidekiq(launch: Launch) -> Iterator[Problem]:
    if launch.variables.get("DYNO") not in {None, launch.variables["VACNET_MACHINE_NAME"]}:
        text = "Sidekiq reports the variable DYNO instead of its host name"
        yield with_effect(Problem("queue.hidden-host-name", text, "remove that variable"), UNSEEN)


def _is_airflow(target: Target, launch: Launch, line: str) -> bool:
    """The entry point of Airflow's image puts `airflow` in front of the command."""
    if target.root_image and line.startswith("celery worker"):
        return "airflow" in target.root_image or any(
            name.startswith("AIRFLOW__") for name in launch.variables
        )
    return "airflow celery worker" in line


def _celery_version(target: Target, launch: Launch) -> tuple[int, int] | None:
    """Return the version in the virtual environment that the program belongs to, if it belongs to one."""
    name = launch.command[0]
    path = name if "/" in name else shutil.which(name, path=launch.variables.get("PATH", SYSTEM_PATH))
    program = Path(launch.directory, path or "")
    moved = (one.inside for one in host_mounts(target) if Path(one.inside) != one.source)
    if not (path and program.is_absolute()) or any(map(program.is_relative_to, moved)):
        return None
    root = program.parent.parent
    if not (re.fullmatch(r"celery|python[\d.]*", program.name) and is_file(root / "pyvenv.cfg")):
        return None
    installed = [one.name for one in root.glob("lib/python*/site-packages/celery-*.dist-info")]
    found = re.match(r"celery-(\d+)\.(\d+)", installed[0]) if len(installed) == 1 else None
    return (int(found[1]), int(found[2])) if found else None


class _Worker(msgspec.Struct, frozen=True):
    """A worker of Celery or Airflow. Messages quote `queue` and `flags`, which are as written."""

    target: Target
    queue: Queue
    launch: Launch
    flags: str

    def check_airflow(self) -> Iterator[Problem]:
        """Airflow itself sets a prefetch multiplier of 1 and `task_acks_late`."""
        for flag in re.findall(r"--disable-prefetch|--prefetch-multiplier", self.flags):
            yield Problem("queue.rejected-flag", f"Airflow does not start with {flag}", "remove that flag")
        advice = {} if self._has("--without-mingle") else {_MINGLES: "add --without-mingle"}
        variables = ("AIRFLOW__CELERY__WORKER_CONCURRENCY", "AIRFLOW__CELERY__WORKER_AUTOSCALE")
        if not self._has(" -[ca]|--concurrency|--autoscale", *variables):
            advice["runs 16 tasks at once"] = self._concurrency_advice()
        yield from _advise("Airflow", advice)
        yield from self._check_reports("-H", "--celery-hostname")
        yield from check_task_logs(self.target, self.launch)
        default = self.launch.variables.get("AIRFLOW__OPERATORS__DEFAULT_QUEUE")
        if self._has(" -q|--queues"):
            yield from self.check_names("-q")
        elif default:
            if self.queue.expanded(self.launch.variables).names() != (default,):
                yield self._other_names("${AIRFLOW__OPERATORS__DEFAULT_QUEUE}")
        elif self.queue.name == ("celery",):  # any other name may well be the one in airflow.cfg
            yield self._other_names("default")

    def check_celery(self, version: tuple[int, int] | None) -> Iterator[Problem]:
        if version and version < _DISABLE_PREFETCH_SINCE and self._has("--disable-prefetch"):
            text = f"Celery {version[0]}.{version[1]} does not start with --disable-prefetch"
            yield Problem("queue.rejected-flag", text, "remove that flag, or upgrade to Celery 5.6 or newer")
        advice = {}
        if not self._has("--without-mingle", "CELERY_WORKER_WITHOUT_MINGLE"):
            advice[_MINGLES] = "add --without-mingle"
        if not self._has(r" -c|--concurrency|--autoscale|\bsolo\b", "CELERY_WORKER_CONCURRENCY"):
            advice["may start a process for each CPU of the host"] = self._concurrency_advice()
        if remedy := self._prefetch_advice(version):
            advice["prefetches tasks that other workers could start"] = remedy
        yield from _advise("Celery", advice)
        yield from self._check_reports("-n", "--hostname")
        yield from self.check_names("-Q")

    def _check_reports(self, short_flag: str, long_flag: str) -> Iterator[Problem]:
        """Yield what keeps a factory from hearing the worker. The flags are those that name it."""
        if not self.target.is_long_running or self.queue.expanded(self.launch.variables).is_on_rabbitmq:
            return
        name = flag_value(self.flags, short_flag, long_flag)
        if self._has("--without-heartbeat"):
            text = "with --without-heartbeat the worker does not report what it does"
            yield with_effect(Problem("queue.no-heartbeat", text, "remove that flag"), UNSEEN)
        elif "$" not in name and not shows_host_name(name):  # a variable may well be the machine's name
            text = f"the worker's name {name} does not say which machine it runs in"
            remedy = f"use {short_flag} {name.partition('@')[0] or 'celery'}@%h"
            yield with_effect(Problem("queue.hidden-host-name", text, remedy), UNSEEN)
        elif self._has(r" (-P ?|--pool[= ])solo\b"):
            text = (
                "with the pool solo the worker is silent during a task, so it looks the same as a frozen one"
            )
            remedy = "use --pool threads --concurrency 1, unless your tasks need the main thread"
            yield Problem("queue.solo-pool", text, remedy)

    def _has(self, flags: str, *variables: str) -> bool:
        return bool(re.search(flags, self.flags)) or any(map(self.launch.variables.get, variables))

    def _concurrency_advice(self) -> str:
        if self.target.jobs_per_processor in {0, 1}:
            return "add --concurrency ${VACNET_PROCESSORS}"
        return f"add --concurrency {self.target.jobs_per_machine(self.target.min_processors)}"

    def _prefetch_advice(self, version: tuple[int, int] | None) -> str:
        if self._has("--prefetch-multiplier", "CELERY_WORKER_PREFETCH_MULTIPLIER"):
            return ""
        if self.queue.expanded(self.launch.variables).is_on_rabbitmq:  # it ignores --disable-prefetch there
            return _ON_RABBITMQ
        if version and version < _DISABLE_PREFETCH_SINCE:
            return _ON_OLD_CELERY
        if self._has("--disable-prefetch", "CELERY_WORKER_DISABLE_PREFETCH"):
            return ""
        if version:
            return "add --disable-prefetch"
        # Unlike the flag, its variable does not keep an old version from starting.
        return (
            f"set the variable CELERY_WORKER_DISABLE_PREFETCH=1; before Celery 5.6, instead {_ON_OLD_CELERY}"
        )

    def check_names(self, short_flag: str) -> Iterator[Problem]:
        served = flag_value(self.flags, short_flag, "--queues")
        if not served or "$" in f"{served}{self.queue.name}":
            return
        if set(served.split(",")) != set(self.queue.names()):
            yield self._other_names(served)

    def _other_names(self, served: str) -> Problem:
        counted = ",".join(self.queue.names())
        text = f"the worker consumes from {served}, but the `queue` setting counts the tasks in {counted}"
        return Problem("queue.other-names", text, f'set name = "{served}" in `queue`')


def _advise(program: str, advice: dict[str, str]) -> Iterator[Problem]:
    """`advice` maps what the program does by default to what changes that."""
    if advice:
        text = f"by default {program} {', and '.join(advice)}"
        yield Problem("queue.celery-flags", text, f"to start tasks sooner, {'; '.join(advice.values())}")
