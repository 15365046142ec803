"""Shows how the output of the worker ends that has stopped a rollout."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing, suppress

from vacnet.api.answers import Route
from vacnet.api.client import Client, ClientError
from vacnet.api.rollouts import TargetRollout
from vacnet.cli import output
from vacnet.console.model import clean

LINES = 15
LINE_CHARACTERS = 300
Reach = Callable[[Route], Client]
"""Returns a client of another host."""


def print_last_lines(client: Client, target: TargetRollout, reach: Reach | None = None) -> None:
    """Output may hold secrets, so it is never gossiped. Another host is asked with the user's ssh login."""
    if not (machine := target.problem_machine):
        return
    with suppress(ClientError):  # the message names the command that shows it
        lines = (
            _tail(client, target.problem_on, machine, reach or _by_ssh).decode(errors="replace").splitlines()
        )
        name = f"{clean(target.name)}'s new worker on {clean(target.problem_on)}"
        output.print_message(f"the output of {name} ends with:" if lines else f"{name} has printed nothing")
        for line in lines:
            output.print_message(f"  | {clean(line[:LINE_CHARACTERS])}")


def _tail(client: Client, factory: str, machine: str, reach: Reach) -> bytes:
    if (route := client.route(factory)).itself:
        return client.log_tail(machine, LINES)
    with closing(reach(route)) as other:
        return other.log_tail(machine, LINES)


def _by_ssh(route: Route) -> Client:
    from vacnet.site.ssh.client import SshClient  # late: most waits stay on this host

    return SshClient(route, output.ANSWER_SECONDS, ("logs",), may_prompt=False)
