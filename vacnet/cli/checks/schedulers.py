"""Checks that exactly one worker schedules periodic tasks, also while no job waits."""

from __future__ import annotations

from collections.abc import Iterator

from vacnet.cli.checks.places import at_target
from vacnet.config.file_problems import FileProblem
from vacnet.config.model import Target
from vacnet.config.schedulers import how_to_separate, is_scheduler
from vacnet.config.site import Settings
from vacnet.problems import Problem

_EXACTLY_ONE = "min_machines_running = 1 and max_machines_running = 1"


def check_schedulers(settings: Settings) -> Iterator[FileProblem]:
    for target in settings.targets:
        if target.target_share > 0 and (problem := _check(target, " ".join(target.command_line))):
            yield at_target(target, "command", problem)


def _check(target: Target, line: str) -> Problem | None:
    if not is_scheduler(line):
        return None
    remedy = f"set {_EXACTLY_ONE}"
    if separate := how_to_separate(line):
        remedy += f"; to allow more workers, instead {separate} in a target of its own with those settings"
    if not target.min_machines_running:
        text = "this command schedules periodic tasks, but they are not scheduled while no worker runs"
        return Problem("scheduler.no-minimum", text, remedy)
    has_lock = "redbeat" in line.lower() or "airflow scheduler" in line
    if target.max_machines_running != 1 and not has_lock:
        text = "this command schedules periodic tasks, so each task runs twice while two workers run"
        return Problem("scheduler.several", text, remedy)
    return None
