"""Finds commands that schedule periodic tasks. Exactly one of them should run, also while no job waits.

`rq worker --with-scheduler` is none of them: its jobs are counted when they are due, which starts a worker.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from vacnet.cli.checks.places import at_target
from vacnet.config.file_problems import FileProblem
from vacnet.config.model import Target
from vacnet.config.site import Settings
from vacnet.problems import Problem

_SCHEDULERS = (
    r"celery( (-A|--app|-b|--broker|--workdir|--config) \S+| -\S+)*(?<!-A)(?<!--app) beat",
    r"rqscheduler|rq cron|rqcron|taskiq scheduler|airflow scheduler|periodiq",
)
_WORKERS = {
    r"celery( .*)? worker( .*)? (-[ED]*B[ED]*|--beat)": "remove -B (--beat) and run `celery beat`",
    r"(huey_consumer(\.py)?|run_huey)(?!.* (-n|--no-periodic)(?![\w-]))": (
        "add --no-periodic and, if you have periodic tasks, run one consumer without it"
    ),
}
"""Workers with a scheduler inside, and how to take it out."""
_EXACTLY_ONE = "min_machines_running = 1 and max_machines_running = 1"


def check_schedulers(settings: Settings) -> Iterator[FileProblem]:
    for target in settings.targets:
        if target.target_share > 0 and (problem := _check(target, " ".join(target.command_line))):
            yield at_target(target, "command", problem)


def _check(target: Target, line: str) -> Problem | None:
    separate = next((advice for pattern, advice in _WORKERS.items() if _runs(pattern, line)), "")
    if not (separate or any(_runs(pattern, line) for pattern in _SCHEDULERS)):
        return None
    remedy = f"set {_EXACTLY_ONE}"
    if separate:
        remedy += f"; to allow more workers, instead {separate} in a target of its own with those settings"
    if not target.min_machines_running:
        text = "this command schedules periodic tasks, but they are not scheduled while no worker runs"
        return Problem("scheduler.no-minimum", text, remedy)
    has_lock = "redbeat" in line.lower()
    if target.max_machines_running != 1 and not has_lock:
        text = "this command schedules periodic tasks, so each task runs twice while two workers run"
        return Problem("scheduler.several", text, remedy)
    return None


def _runs(pattern: str, line: str) -> bool:
    return bool(re.search(rf"(?:^|[\s/;&])(?:{pattern})(?![^\s;&])", line))
