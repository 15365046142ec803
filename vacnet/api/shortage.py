"""What a target lacks: room for a machine, or workers for its minimum. Fields are never renamed."""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from vacnet.decide.resources import GIB, Resource
from vacnet.quantities import duration, plural, size

HOLDERS_SHOWN = 3


class Minimum(msgspec.Struct, frozen=True, kw_only=True):
    """The workers of a target that always run."""

    workers: int
    """The target's `min_machines_running` setting."""
    missing: int
    """How many of them are missing. Workers that are leaving, or are on silent hosts, count as missing."""

    def __str__(self) -> str:
        missing = f", {self.missing} missing" if self.missing else ""
        return f"a minimum of {plural(self.workers, 'worker')}{missing}"


class Holding(msgspec.Struct, frozen=True, kw_only=True):
    """What the machines of one target have of a resource on this host."""

    target: str
    amount: float
    """In processors, GiB of memory, GB of disk or GPUs."""
    leaving: int
    """Machines that were asked to leave, and are finishing their jobs."""
    staying: int
    """Workers that never give way, because of `min_machines_running`."""
    can_leave: int
    """Other machines that can be asked to leave."""


class Shortage(msgspec.Struct, frozen=True, kw_only=True):
    """What a target lacks for one more machine on this host, and who has it."""

    resource: str
    """`processors`, `memory`, `disk` or `gpus`."""
    holders: tuple[Holding, ...]
    """The targets that have it, the one with the most first. The target itself may be among them."""
    machines_due: float | None
    """How many machines its share of the resource gives it in the space. Null if shares do not apply to the
    resource."""
    has_share: bool
    """Whether it has its share, so that no busy machine has to leave for it."""
    turn_in: float | None
    """If it waits for its turn, the longest time until a machine is asked to leave for it, in seconds."""
    probe_in: float | None = None
    """If its jobs are not counted, the seconds until machines may be asked to leave for its probe."""
    probe_reason: str = ""
    """Why not sooner, in words."""

    @property
    def noun(self) -> str:
        return "GPUs" if self.resource == Resource.GPUS else self.resource

    @property
    def turn(self) -> str:
        """When its turn comes, in words; empty if it does not wait for one."""
        return "" if self.turn_in is None else f"its turn comes within about {duration(self.turn_in)}"

    @property
    def probe(self) -> str:
        """When its next probe is due, in words; empty if it does not wait for that."""
        return "" if self.probe_in is None else f"its next probe is due in {duration(self.probe_in)}"

    def others(self, target: str) -> list[Holding]:
        return [one for one in self.holders if one.target != target]

    def describe_holders(self) -> str:
        return first_few(f"{one.target} ({self._describe(one)})" for one in self.holders)

    def _describe(self, holding: Holding) -> str:
        amounts: dict[str, str] = {
            Resource.PROCESSORS: plural(round(holding.amount), "processor"),
            Resource.GPUS: plural(round(holding.amount), "GPU"),
            Resource.MEMORY: size(holding.amount * GIB),
            Resource.DISK: f"{holding.amount:g} GB",
        }
        parts = (
            amounts.get(self.resource, f"{holding.amount:g}"),
            f"{plural(holding.leaving, 'machine')} leaving" if holding.leaving else "",
            f"{plural(holding.staying, 'worker')} as its minimum" if holding.staying else "",
        )
        return ", ".join(filter(None, parts))


def first_few(parts: Iterable[str]) -> str:
    found = list(parts)
    left = len(found) - HOLDERS_SHOWN
    return ", ".join(found[:HOLDERS_SHOWN]) + (f" and {left} more" if left > 0 else "")
