"""The counted jobs that this factory's machines were started for, as its row reports them."""

from __future__ import annotations

import msgspec

from vacnet.agent.own_machine import OwnMachine
from vacnet.agent.queues.set_aside import SetAside


class OwnJobs(msgspec.Struct):
    """This factory's part in the demand of one target."""

    served: int = 0
    """Jobs of all machines that were started, less those of machines that will take none."""
    unjudged: list[OwnMachine] = msgspec.field(default_factory=list)
    """Machines that found no work, and wait for the next answer to say why."""
    has_target_error: bool = False
    """Whether the last machine without work ended with an error, and so says nothing about the count."""
    set_aside: SetAside = msgspec.field(default_factory=SetAside)
    unneeded: int = 0
    """How little other targets need this host; see `TargetRow.unneeded`."""

    def take_back(self, machine: OwnMachine) -> None:
        """Let other machines be started for the jobs of this one."""
        self.served -= machine.jobs
        machine.jobs = 0
