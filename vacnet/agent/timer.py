"""The timer between an agent and its clock. The daemon and the simulation both wake agents through it."""

from __future__ import annotations

import math

import msgspec

from vacnet.agent.events import Woke


class Timer(msgspec.Struct):
    """When to wake one agent, in the agent's monotonic seconds."""

    due: float = math.inf
    """Infinity for never."""

    def move(self, due: float) -> bool:
        """Take the agent's `next_timer`; return whether the clock has to be set anew.

        Raises:
            ValueError: it is no time. The agent would be told of an endless stall, or never be woken.
        """
        if due == self.due:
            return False
        if not due > -math.inf:
            raise ValueError(f"the agent asked to be woken at {due}")
        self.due = due
        return True

    def fire(self, now: float) -> Woke:
        """Stop the timer, and return the event that wakes the agent and tells it how late that is."""
        late = max(0.0, now - self.due)
        self.due = math.inf
        return Woke(late)
