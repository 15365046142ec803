"""Asks a target's queue how many jobs wait, by running its `work_command`."""

from __future__ import annotations

from vacnet.agent.queue import TIMEOUT_SECONDS
from vacnet.fetch.commands import CommandRunner, program_of, quote_output
from vacnet.machines.driver import UnavailableError

WAITING_MAX = 999_999_999
"""A larger answer counts as this, which fits into a target's row."""
ANSWER = "one whole number, the jobs that wait"


class JobCounter:
    """Runs the `work_command` of one target."""

    def __init__(self) -> None:
        self._runner = CommandRunner("queue", ANSWER, prints_secrets=False)

    async def count(self, line: str) -> int:
        """Return how many jobs wait.

        Raises:
            UnavailableError: the command fails, or prints anything but one whole number.
        """
        try:
            return _parse_count(await self._runner.run(line, TIMEOUT_SECONDS), line)
        except UnavailableError as error:
            subject = f"no answer from work_command {program_of(line)}"
            raise UnavailableError(error.problem.about(subject)) from None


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
