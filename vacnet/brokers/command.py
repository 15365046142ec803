"""Asks a target's queue by running its `work_command`."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Collection
from functools import partial

from vacnet.agent.queues.asking import TIMEOUT_SECONDS
from vacnet.brokers.counts import Count, parse_number
from vacnet.brokers.work_variables import read_work_variables
from vacnet.config.model import Target
from vacnet.drivers.base import HangSafeReader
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
        self._files = HangSafeReader(TIMEOUT_SECONDS)

    async def count(self, target: Target) -> Count:
        """Return what the command says.

        Raises:
            UnavailableError: the command lacks a variable, fails, or prints anything but one or two numbers.
        """
        line = target.work_command
        try:
            async with self._lock:
                variables = await self._read_variables(target)
                output = await self._runner.run(line, TIMEOUT_SECONDS, variables, secrets=variables.values())
                return self._parse(output.strip(), line, variables.values())
        except UnavailableError as error:
            subject = f"no job count from work_command {program_of(line)}"
            raise UnavailableError(error.problem.about(subject)) from None

    async def _read_variables(self, target: Target) -> dict[str, str]:
        if not target.work_variables:  # then a broken environment file must not stop the counting
            return {}
        return await self._files.run("environment_file", partial(read_work_variables, target))

    def _parse(self, output: bytes, line: str, secrets: Collection[str]) -> Count:
        match [parse_number(word) for word in _SEPARATOR.split(output.decode(errors="replace"), maxsplit=1)]:
            case [int(waiting)]:
                return Count(waiting)
            case [int(waiting), int(running)]:
                return Count(waiting, running)
        printed = f"`{quote_output(output, line, secrets)}`" if output else "nothing"
        if breaks := output.count(b"\n"):
            printed = f"{breaks + 1} lines, the last one {printed}"
        text = f"the command printed {printed}{self._runner.last_error}"
        raise UnavailableError("queue.no-number", text, f"it must print only {ANSWER}")
