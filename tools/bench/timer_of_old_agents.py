"""Stands in for `vacnet/agent/timer.py` when `tools.bench.sites` judges a commit that has none.

Agents of such commits ask for minus infinity to be woken at once, and are not told how late they are woken.
"""

from __future__ import annotations

import math

from vacnet.agent.events import Woke


class Timer:
    """When to wake one agent."""

    due = math.inf

    def move(self, due: float) -> bool:
        """Take the agent's `next_timer` if it is earlier; return whether it is."""
        is_earlier, self.due = due < self.due, min(due, self.due)
        return is_earlier

    def fire(self, _now: float) -> Woke:
        """Stop the timer, and return the event that wakes the agent."""
        self.due = math.inf
        return Woke()
