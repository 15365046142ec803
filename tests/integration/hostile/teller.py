"""`python -m tests.integration.hostile.teller CONFIG`: a `gossip_trace` that has news again and again.

The change is a row of its own of a target that nobody offers, so that none of it makes anybody do anything
but take it in: what is measured is how long news take, and not what becomes of them.
"""

from __future__ import annotations

import sys

from tests.unit.gossip.net import publish
from tools.bench import gossip_trace
from vacnet.agent.events import Event
from vacnet.gossip.rows import TargetRow, initial_window

EVERY_SECONDS = 0.02
TARGET = "told"


class Teller(gossip_trace.TracingAgent):
    """An agent that has news fifty times a second."""

    _tell_at = 0.0
    _count = 0

    def handle(self, event: Event, now: float) -> None:
        """Take in an event; tell what is due first, so that it leaves with what comes of the event."""
        if now >= self._tell_at:
            self._tell_change(now)
        super().handle(event, now)

    def next_timer(self) -> float:
        """Return when it wants to be woken: for its next change at the latest."""
        return min(self._tell_at, super().next_timer())

    def _tell_change(self, now: float) -> None:
        self._tell_at = now + EVERY_SECONDS
        self._count += 1
        row = TargetRow(target=TARGET, window=initial_window(0.0), gone=True, noworks=self._count)
        publish(self.gossip, row, now, urgent=True)
        self._write("sent", self.settings.factory, self.gossip.table.me.version)


if __name__ == "__main__":
    sys.exit(gossip_trace.main(Teller))
