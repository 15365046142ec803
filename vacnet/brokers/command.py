"""Asks a target's queue by running its `work_command`."""

from __future__ import annotations

import asyncio
import re

from vacnet.agent.queues.asking import TIMEOUT_SECONDS
from vacnet.brokers.counts import Count, parse_number
from vacnet.fetch.commands import CommandRunner, Output, program_of, quote_output
from vacnet.machines.driver import UnavailableError

ANSWER = "one line: the number of waiting jobs, and optionally the number of running jobs"
_SEPARATOR = re.compile(r"[ \t|]+")
"""psql and sqlite3 put a bar between columns."""


class JobCounter:
    """Runs the `work_command` of one target, never twice at the same time."""

    def __init__(self) -> None:
        self._runner = CommandRunner("queue", Output.ANSWER, ANSWER)
        self._lock = asyncio.Lock()

    async def count(self, line: str) -> Count:
        """Return what the command says.

        Raises:
            UnavailableError: the command fails, or prints anything but one or two numbers.
        """
        try:
            async with self._lock:
                return self._parse((await self._runner.run(line, TIMEOUT_SECONDS)).strip(), line)
        except UnavailableError as error:
            subject = f"no job count from work_command {program_of(line)}"
            raise UnavailableError(error.problem.about(subject)) from None

    def _parse(self, output: bytes, line: str) -> Count:
        match [parse_number(word) for word in _SEPARATOR.split(output.decode(errors="replace"), maxsplit=1)]:
            case [int(waiting)]:
                return Count(waiting)
            case [int(waiting), int(running)]:
                return Count(waiting, running)
        printed = f"`{quote_output(output, line)}`" if output else "nothing"
        if breaks := output.count(b"\n"):
            printed = f"{breaks + 1} lines, the last one {printed}"
        text = f"the command printed {printed}{self._runner.last_error}"
        raise UnavailableError("queue.no-number", text, f"it must print only {ANSWER}")
