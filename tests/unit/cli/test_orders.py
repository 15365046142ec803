"""Waiting for a drain."""

import pytest
from msgspec.structs import replace

from tests import wording
from tests.unit.cli.states import DRAIN
from vacnet.api.answers import ExecCommand
from vacnet.api.client import Client
from vacnet.cli.hosts.drain import wait_until_drained
from vacnet.command_errors import CommandError
from vacnet.exits import Exit

UNKNOWN = replace(DRAIN, draining=True, left=(), unknown="docker: connection refused")


class _Answering(Client):
    """A factory that always answers the same."""

    def __init__(self, state):
        super().__init__()
        self._state = state

    def drain_state(self):
        return self._state


@pytest.mark.parametrize(
    ("state", "hinted"),
    [
        (replace(DRAIN, draining=True, left=("a",), unknown="", now=False), True),
        (replace(DRAIN, draining=True, left=("a",), unknown="", now=True), False),
        (UNKNOWN, False),
    ],
    ids=["machines are left", "they are ended already", "an engine is away"],
)
def test_drain_now_is_suggested_only_if_it_would_stop_machines(state, *, hinted):
    with pytest.raises(CommandError) as failed:
        wait_until_drained(_Answering(state), 0.0, "")
    assert failed.value.exit_code == Exit.TOO_SLOW
    assert ("--now --reason TEXT" in failed.value.problem.remedy) is hinted


def test_a_wait_for_a_command_of_exec_times_out_and_says_how_to_stop_it():
    command = ExecCommand(target="shop", program="python", pid=4711, since=DRAIN.time)
    state = replace(DRAIN, draining=True, left=(), unknown="", now=True, commands=(command,))
    with pytest.raises(CommandError) as failed:
        wait_until_drained(_Answering(state), 0.0, "")
    assert failed.value.exit_code == Exit.TOO_SLOW
    wording.check(failed.value.problem.remedy)
