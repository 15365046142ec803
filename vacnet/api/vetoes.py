"""The reasons for a whole host to start nothing. Each is declared here, and nowhere else.

A *veto* stops all targets. What stops only some is a *constraint*: see `agent/constraints.py`.

The daemon raises a veto by putting a `Problem` into `HostFacts.vetoes` (`factory/host.py`). Those that follow
from the agent's own state are raised in `agent/readiness.py`, and explained in `view/vetoes.py`. The veto's
row in `VETOES` then decides the rest:

| where | what happens | fields |
| --- | --- | --- |
| `vacnet why` | names the rule, with the problem's words | `remedy`, `verdict` |
| health, metrics, events | report a condition that is named after the rule | `condition`, `is_logged` |
| peers | get `Flags.VETO`, which all releases know, and the condition | `note`, `flag` |
| workers | other hosts start the new ones, and take over a minimum | `is_passing`, `why_workers_leave` |
"""

from __future__ import annotations

import enum
from collections.abc import Mapping

import msgspec

from vacnet.api.status import ConditionKind, Status
from vacnet.gossip.rows import Flags


class Veto(enum.StrEnum):
    """The rule that `vacnet why` names: `host.` and the name of its condition. The names are promised."""

    DRAINING = "host.draining"
    SETTINGS = "host.settings"
    CONFLICT = "host.conflict"
    DEADLINE = "host.deadline"
    CRASHES = "host.crashes"
    HEALTH = "host.health"
    SETTLING = "host.settling"
    OVERLOAD = "host.overload"
    MEMORY = "host.memory"
    DISK = "host.disk"

    @property
    def condition_name(self) -> str:
        """Its name in `vacnet health`, if it has a condition of its own."""
        return self.value.removeprefix("host.")


class VetoKind(msgspec.Struct, frozen=True, kw_only=True):
    """What a veto means for the admin, for other hosts and for this host's workers."""

    condition: ConditionKind | None
    """None only if the code that raises the veto also reports it, under another condition."""
    note: str
    """What other hosts show beside this one. Observers get it too, so it is a fixed phrase."""
    remedy: str = ""
    """What helps, unless the problem says so itself."""
    verdict: str = ""
    """What happens next, if there is more to say than that no machines start."""
    flag: Flags = Flags.NONE
    """Sent besides `Flags.VETO`. Older releases would not know a new flag, so a new veto has none."""
    is_logged: bool = True
    """Whether its condition logs `veto.began` and `veto.ended`. If not, it has events of its own."""
    is_passing: bool = False
    """Whether it usually ends within minutes. Otherwise the host is unfit (`agent/fitness.py`)."""
    why_workers_leave: str = ""
    """If set, long-running workers and spare machines are asked to leave at once, with this reason."""


VETOES: Mapping[Veto, VetoKind] = {
    Veto.DRAINING: VetoKind(
        condition=ConditionKind(
            Status.WARNING, "the factory is draining because of `vacnet drain`, the settings or a downtime"
        ),
        note="",  # the admin's own reason is sent
        remedy="unless this is a downtime, run `vacnet undrain` or remove `draining = true` from [factory]",
        flag=Flags.DRAINING,
        is_logged=False,
        why_workers_leave="its host is drained",
    ),
    Veto.SETTINGS: VetoKind(
        condition=None,  # `restricted`, which has a field of its own in the answer of `/v1/health`
        note="its settings have an error",
        remedy="run `vacnet config check`",
    ),
    Veto.CONFLICT: VetoKind(
        condition=ConditionKind(
            Status.CRITICAL, "another running factory has the same name, so no machines will start"
        ),
        note="another running factory has its name",
        flag=Flags.CONFLICT,
        is_logged=False,
    ),
    Veto.DEADLINE: VetoKind(
        condition=ConditionKind(Status.WARNING, "`shutdown_time` has passed, so no machines will start"),
        note="its shutdown_time has passed",
    ),
    Veto.CRASHES: VetoKind(
        condition=None,  # `crashes`, which lasts longer than the veto
        note="it keeps crashing",
        remedy="fix the cause, then run `systemctl restart vacnet`",
    ),
    Veto.HEALTH: VetoKind(
        condition=None,  # `health-command`, which the checks of targets raise too
        note="its health_command fails",
        why_workers_leave="health_command fails",
    ),
    Veto.SETTLING: VetoKind(
        condition=ConditionKind(
            Status.OK,
            "the factory has just started or recovered from a stall; it is listening to other factories "
            "before starting machines",
        ),
        note="",  # the flag says it all
        verdict="machines start when this factory has heard from the other factories",
        flag=Flags.SETTLING,
        is_logged=False,
        is_passing=True,
    ),
    Veto.OVERLOAD: VetoKind(
        condition=ConditionKind(
            Status.WARNING,
            "the load per processor is above `overload_per_processor`, so no machines will start",
        ),
        note="its load is too high (overload_per_processor)",
        remedy="wait for the load to drop (hung disks raise the load), or raise overload_per_processor in "
        "[factory]",
        is_passing=True,
    ),
    Veto.MEMORY: VetoKind(
        condition=ConditionKind(
            Status.WARNING, "free memory is below `memory_free_min`, so no machines will start"
        ),
        note="too little memory is free (memory_free_min)",
        remedy="find out what is using the memory, or lower memory_free_min in [factory]",
        is_passing=True,
    ),
    Veto.DISK: VetoKind(
        condition=ConditionKind(
            Status.WARNING,
            "free disk space is below `disk_free_min`, or the disk is nearly out of inodes, so no machines "
            "will start",
        ),
        note="its disk is nearly full or cannot be written (disk_free_min)",
        remedy="on the disk of state_directory (usually /var/lib/vacnet), delete files that are not vacnet's "
        "or stop a machine that fills it; or enlarge the disk, or lower disk_free_min",
    ),
}
"""The most important first: if several are in force, `vacnet why` leads with the first."""
