"""`--wait` of `vacnet target restart` and `vacnet config push`: follows the replacement of machines."""

from __future__ import annotations

import time
from collections.abc import Callable

from vacnet.api.client import Client, ClientError, poll
from vacnet.api.rollouts import SpaceRollout, TargetRollout
from vacnet.cli import output
from vacnet.cli.last_lines import Reach, print_last_lines
from vacnet.command_errors import CommandError
from vacnet.console import rollouts
from vacnet.console.status_line import WaitingLine
from vacnet.exits import Exit
from vacnet.problems import Problem

FIRST_LINE_SECONDS = 10.0
"""Until then, hosts are still noticing the change, and the number of outdated machines grows."""
LINE_SECONDS = 60.0
"""The shortest time between two lines of progress. A terminal also has a status line."""
SILENT_SECONDS = 600.0
"""A factory that does not answer for so long is not merely restarting with its host."""


class RolloutError(CommandError):
    """The replacing has stopped, or leaves out some machines."""

    def __init__(self, problem: Problem, target: TargetRollout | None) -> None:
        """`target` is the one whose rollout has stopped."""
        super().__init__(problem)
        self.target = target


def wait_for_rollout(
    client: Client,
    target: str = "",
    timeout: float | None = None,
    *,
    check: Callable[[], None] = lambda: None,
    reach: Reach | None = None,
) -> SpaceRollout:
    """Wait until the space has replaced its outdated machines; print the progress on stderr.

    Args:
        client: Connects to any factory of the space, which may restart during the wait.
        target: The target to follow; empty: all.
        timeout: How many seconds to wait; None: no limit.
        check: Called after each answer; it raises an error if the wait has become pointless.
        reach: How to get a worker's last lines from another host; None: with the user's plain ssh login.

    Raises:
        CommandError: the replacing has stopped, leaves out some machines, or is not over in time.
    """
    began = time.monotonic()
    status = ""
    printed = ""
    failing = ""
    print_at = began + FIRST_LINE_SECONDS
    answered_at = began
    with WaitingLine("waiting") as show:
        for answer in poll(lambda: client.rollout(target, time.monotonic() - began), timeout):
            check()
            if not isinstance(answer, ClientError):
                answered_at = time.monotonic()
            elif time.monotonic() > answered_at + SILENT_SECONDS:
                raise answer
            if isinstance(answer, ClientError):
                status = f"{answer}; trying again"
            elif problem := rollouts.failure(answer):
                if stopped := next((one for one in answer.targets if one.problem), None):
                    print_last_lines(client, stopped, reach)
                raise RolloutError(problem, stopped)
            elif answer.is_over:
                return answer
            else:
                status = rollouts.progress(answer)
                failing = next((one.name for one in answer.targets if one.waits_for == "failed-jobs"), "")
            show(status)
            if status != printed and time.monotonic() >= print_at:
                output.print_message(status)
                printed = status
                print_at = time.monotonic() + LINE_SECONDS
    text = f"workers are still being replaced after {timeout:g} s: {status}"
    remedy = f"the rollout continues, and `vacnet why {target or 'TARGET'}` shows what it is waiting for"
    if failing:
        remedy = rollouts.advice_for_failed_jobs(failing)
    raise CommandError("rollout.timeout", text, remedy, exit_code=Exit.TOO_SLOW)
