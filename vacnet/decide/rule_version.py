"""What each version of the rules adds. A space follows the newest one that all its live factories have."""

from __future__ import annotations

import msgspec

from vacnet.decide import tickets

SIZE_VERSION = 2
WORKERS_VERSION = 3
DEMAND_VERSION = 4
MEMORY_VERSION = 5
RESOURCES_VERSION = 6
EVIDENCE_VERSION = 7


class Rules(msgspec.Struct, frozen=True):
    """One version of the rules."""

    version: int

    @property
    def by_size(self) -> bool:
        """Whether starts and growth depend on the size of hosts and of the space."""
        return self.version >= SIZE_VERSION

    @property
    def knows_workers(self) -> bool:
        """Whether queues are asked and processors are taken back."""
        return self.version >= WORKERS_VERSION

    @property
    def knows_demand(self) -> bool:
        """Whether counted jobs are served by demand, and in the order of hosts."""
        return self.version >= DEMAND_VERSION

    @property
    def remembers_shares(self) -> bool:
        return self.version >= MEMORY_VERSION

    @property
    def shares_resources(self) -> bool:
        """Whether shares apply to all resources, idle workers give way, and busy ones take turns."""
        return self.version >= RESOURCES_VERSION

    @property
    def weighs_evidence(self) -> bool:
        """Whether targets without a count grow by evidence of work, and in smaller steps."""
        return self.version >= EVIDENCE_VERSION

    def choice_seconds(self, processors: int) -> float:
        """Return how long a factory with this many processors pauses between two choices."""
        return tickets.choice_seconds(processors) if self.by_size else tickets.DRAW_SECONDS


FIRST_RULES = Rules(1)
