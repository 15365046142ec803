"""What holds in every simulation."""

import pytest

from vacnet.agent.readiness import STALL_SECONDS
from vacnet.simulate.node import Node


@pytest.fixture(autouse=True)
def no_false_stall(monkeypatch):
    """A simulated clock is never late, so an agent that is woken late has asked for a time in the past."""
    wake = Node.wake

    def checked(node, agent, due):
        if agent is node.agent and due == node.timer.due:
            assert node.now - due <= STALL_SECONDS, f"{node.name} asked at {node.now} to be woken at {due}"
        wake(node, agent, due)

    monkeypatch.setattr(Node, "wake", checked)
