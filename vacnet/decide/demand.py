"""Demand: what is known about a target's waiting jobs, and how many machines they call for."""

from __future__ import annotations

import enum

import msgspec


class DemandKind(enum.Enum):
    """Where a target's demand comes from, which decides how its machines are started."""

    UNKNOWN = enum.auto()
    """No answer of a queue counts. Machines look for work, on tickets or within the allowance."""
    VERSION_3 = enum.auto()
    """Jobs are counted, but the space has factories without an order of hosts. Hosts race for each job."""
    COUNTED = enum.auto()
    """Jobs are counted, and their machines are dealt out in the order of hosts."""
    SPARE = enum.auto()
    """Every job has a machine. Missing spare machines are dealt out as if jobs waited for them."""
    LONG_RUNNING = enum.auto()
    """The number of long-running workers follows the load. They are dealt out in the order of hosts."""
    UNANSWERED = enum.auto()
    """Their queue cannot be asked. None leaves, and one is started if there is none."""
    FIXED = enum.auto()
    """They have no queue. As many run as `min_machines_running` says."""


class Demand(msgspec.Struct, frozen=True, gc=False):
    """The demand of one target across the space. All numbers are 0 while it is unknown."""

    kind: DemandKind = DemandKind.UNKNOWN
    waiting: int = 0
    """The jobs that the queue has counted."""
    unserved: int = 0
    """The jobs that need a machine, if machines are dealt out."""
    wanted: int = 0
    """How many more machines of the smallest size are needed."""
    spare: int = 0
    """Machines that wait ready, or boot, beyond those for the waiting jobs."""
    spare_wanted: int = 0
    """How many more of those `spare_machines` asks for; 0 while jobs need machines."""
    idle: int = 0
    """Long-running workers above the minimum that seem to have no job, while none waits."""
    surely_idle: int = 0
    """The same, but 0 if they may well be busy, or were missed the last time that they gave way."""
    for_minimum: int = 0
    """How many of the wanted machines `min_machines_running` needs."""
    lost: int = 0
    processors_lost: int = 0
    """Lost workers that no longer count towards the caps, and their processors."""
    set_aside: int = 0
    """Waiting jobs that long-running workers do not take."""
    stands_still: bool = False
    """Whether such workers have failed to take a job since the count last fell."""

    @property
    def is_known(self) -> bool:
        return self.kind is not DemandKind.UNKNOWN

    @property
    def has_count(self) -> bool:
        return self.kind not in {DemandKind.UNKNOWN, DemandKind.UNANSWERED, DemandKind.FIXED}

    @property
    def is_empty(self) -> bool:
        """Whether the queue says that no job waits."""
        return self.has_count and not self.waiting

    @property
    def is_dealt(self) -> bool:
        """Whether machines are dealt out in the order of hosts."""
        return self.kind is not DemandKind.UNKNOWN and self.kind is not DemandKind.VERSION_3

    @property
    def is_for_spares(self) -> bool:
        return self.kind is DemandKind.SPARE
