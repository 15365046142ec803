"""Runs `alert_command` with a message on its standard input."""

from __future__ import annotations

import shlex
from functools import partial

from vacnet.fetch.commands import CHECK_SECONDS, NO_SHELL, CommandRunner, Output, program_of, why_not_runnable
from vacnet.machines.driver import UnavailableError
from vacnet.problems import Problem
from vacnet.tasks import StillRunningError, Tasks, in_own_thread

TIMEOUT_SECONDS = 30.0
_PIPE = shlex.join(("/bin/sh", "-c", 'printf %s "$VACNET_MESSAGE" | "$0" "$@"'))
"""The shell only makes the pipe. It expands nothing in the command or in the message."""


class AlertCommand:
    """The `alert_command` of one factory."""

    def __init__(self, timeout_seconds: float = TIMEOUT_SECONDS) -> None:
        self._timeout_seconds = timeout_seconds
        self._runner = CommandRunner("alert", Output.REMARKS)
        self._checks = Tasks[str, Problem | None]()

    async def send(self, line: str, message: str, factory: str) -> Problem | None:
        """Return why the message was not sent, or None if it was."""
        variables = {
            "VACNET_FACTORY": factory,
            "VACNET_SUBJECT": message.partition("\n")[0],
            "VACNET_MESSAGE": message,
        }
        if refusal := await self._why_refused(line):
            return refusal.about("alert_command")
        try:
            await self._runner.run(f"{_PIPE} {line}", self._timeout_seconds, variables)
        except UnavailableError as error:
            return error.problem.about(f"alert_command {program_of(line)}")
        return None

    async def _why_refused(self, line: str) -> Problem | None:
        check = partial(in_own_thread, partial(why_not_runnable, line), "alert")
        try:
            problem = await self._checks.run(line, check, CHECK_SECONDS)
        except (StillRunningError, RuntimeError):
            text = f"{program_of(line)} cannot be read now"
            return Problem("alert.unreadable", text, "move it to a local disk, or check the process limit")
        return None if problem is None or problem.code == NO_SHELL else problem
