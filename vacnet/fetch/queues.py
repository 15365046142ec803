"""Asks a target's queue how many jobs wait, by running its `work_command`."""

from __future__ import annotations

import asyncio
from functools import partial
from pathlib import Path

from vacnet.agent.queue import TIMEOUT_SECONDS
from vacnet.fetch.commands import CommandRunner, check_writers, program_of, quote_output
from vacnet.machines.driver import UnavailableError
from vacnet.problems import Problem
from vacnet.tasks import in_own_thread

WAITING_MAX = 999_999_999
"""A larger answer counts as this, which fits into a target's row."""
CHECK_SECONDS = 5.0
ANSWER = "one whole number, the jobs that wait"


class JobCounter:
    """Runs the `work_command` of one target."""

    def __init__(self) -> None:
        self._runner = CommandRunner("queue", ANSWER, prints_secrets=False)
        self._check: asyncio.Future[Problem | None] | None = None

    async def count(self, line: str) -> int:
        """Return how many jobs wait.

        Raises:
            UnavailableError: the command fails, or prints anything but one whole number.
        """
        try:
            await self._check_program(Path(program_of(line)))
            return _parse_count(await self._runner.run(line, TIMEOUT_SECONDS), line)
        except UnavailableError as error:
            subject = f"no answer from work_command {program_of(line)}"
            raise UnavailableError(error.problem.about(subject)) from None

    async def _check_program(self, path: Path) -> None:
        """Refuse a program that others can change. On a file system that hangs, only one thread waits."""
        if self._check is None or self._check.done():
            self._check = in_own_thread(partial(check_writers, path), "work_command")
        await asyncio.wait([self._check], timeout=CHECK_SECONDS)
        if not self._check.done():
            raise UnavailableError(
                "queue.unreadable", "its file system does not respond", "move it to a local disk"
            )
        if problem := self._check.result():
            raise UnavailableError(problem)


def _parse_count(output: bytes, line: str) -> int:
    output = output.strip()
    if output.isdigit():
        digits = output.lstrip(b"0") or b"0"
        return WAITING_MAX if len(digits) > len(str(WAITING_MAX)) else int(digits)
    printed = f"`{quote_output(output, line)}`" if output else "nothing"
    if breaks := output.count(b"\n"):
        printed = f"{breaks + 1} lines, the last one {printed}"
    raise UnavailableError(
        "queue.no-number", f"the command printed {printed}", f"it must print only {ANSWER}"
    )
