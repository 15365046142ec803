"""Checks the commands of all targets, with or without `queue`: for schedulers, and for mistakes."""

from __future__ import annotations

from collections.abc import Iterator

from vacnet.cli.checks.places import at_target
from vacnet.config.file_problems import FileProblem
from vacnet.config.libraries.recognise import commands_of, workers_of
from vacnet.config.libraries.schedulers import find_scheduler
from vacnet.config.model import Target
from vacnet.config.site import Settings
from vacnet.problems import Problem

_EXACTLY_ONE = "min_machines_running = 1 and max_machines_running = 1"


def check_commands(settings: Settings) -> Iterator[FileProblem]:
    for target in settings.targets:
        problems = list(dict.fromkeys(one for worker in workers_of(target) for one in worker.mistakes))
        if target.target_share > 0 and (problem := _check_scheduler(target)):
            problems.append(problem)
        yield from (at_target(target, "command", problem) for problem in problems)


def _check_scheduler(target: Target) -> Problem | None:
    """Exactly one worker must schedule periodic tasks, also while no job waits."""
    scheduler = find_scheduler(commands_of(target))
    if scheduler is None:
        return None
    remedy = f"set {_EXACTLY_ONE}"
    if separate := scheduler.how_to_separate:
        remedy += f"; to allow more workers, instead {separate} in a target of its own with those settings"
    if not target.min_machines_running:
        text = "this command schedules periodic tasks, but they are not scheduled while no worker runs"
        return Problem("scheduler.no-minimum", text, remedy)
    if target.max_machines_running != 1 and not scheduler.has_lock:
        text = "this command schedules periodic tasks, so each task runs twice while two workers run"
        return Problem("scheduler.several", text, remedy)
    return None
