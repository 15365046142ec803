"""`--wait` of `vacnet target restart` and `vacnet config push`: follows the replacement of machines."""

from __future__ import annotations

import time

from vacnet.api.client import Client, ClientError
from vacnet.api.rollouts import SpaceRollout
from vacnet.cli import output
from vacnet.cli.errors import CommandError
from vacnet.console import rollouts
from vacnet.exits import Exit


def wait_for_rollout(client: Client, target: str = "", timeout: float | None = None) -> SpaceRollout:
    """Wait until the space has replaced its outdated machines; print each change on stderr.

    Args:
        client: Connects to any factory of the space, which may restart during the wait.
        target: The target to follow; empty: all.
        timeout: How many seconds to wait; None: no limit.

    Raises:
        CommandError: the replacing has stopped, leaves out some machines, or is not over in time.
    """
    began, printed = time.monotonic(), ""
    with output.WaitingLine("waiting"):
        for answer in output.poll(lambda: client.rollout(target, time.monotonic() - began), timeout):
            if isinstance(answer, ClientError):
                status = f"{answer}; trying again"
            elif problem := rollouts.failure(answer):
                raise CommandError(problem)
            elif answer.is_over:
                return answer
            else:
                status = rollouts.progress(answer)
            if status != printed:
                output.print_message(status)
            printed = status
    text = f"machines are still being replaced after {timeout:g} s: {printed}"
    remedy = f"it goes on, and `vacnet why {target or 'TARGET'}` says what it waits for"
    raise CommandError("rollout.timeout", text, remedy, exit_code=Exit.TOO_SLOW)
