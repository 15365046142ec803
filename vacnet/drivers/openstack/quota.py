"""Flavors, the project's quota, and how much of it is left for this factory.

A machine counts with its own processors for shares and accounting, but with its flavor's for the quota. So
the factory offers the processors that its machines have, and those that further machines could get.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress

import msgspec

from vacnet.config.model import Target
from vacnet.config.sections import GIB, MIB, OpenStackSettings
from vacnet.drivers.openstack.cloud import COMPUTE, SECTION, Cloud
from vacnet.machines.driver import UnavailableError
from vacnet.problems import Problem
from vacnet.quantities import plural, size

GB = 1_000_000_000
USED_UP = "openstack.quota"


class Amount(msgspec.Struct, frozen=True):
    """What a quota counts."""

    cores: float = 0
    servers: float = 0
    memory_mib: float = 0

    def __add__(self, other: Amount) -> Amount:
        return Amount(*(mine + its for mine, its in zip(self.parts, other.parts, strict=True)))

    def beyond(self, other: Amount) -> Amount:
        """Return how much more than `other` this is, or 0 where it is less."""
        return Amount(*(max(0, mine - its) for mine, its in zip(self.parts, other.parts, strict=True)))

    @property
    def parts(self) -> tuple[float, float, float]:
        return self.cores, self.servers, self.memory_mib


class Flavor(msgspec.Struct, frozen=True):
    """A size of servers."""

    id: str
    name: str
    vcpus: int
    ram: int
    """MiB."""
    disk: int
    """GiB of the root disk."""
    ephemeral: int = msgspec.field(default=0, name="OS-FLV-EXT-DATA:ephemeral")
    """GiB of the scratch disk."""

    @property
    def amount(self) -> Amount:
        return Amount(self.vcpus, 1, self.ram)


class Needs(msgspec.Struct, frozen=True):
    """What a flavor must have."""

    processors: int
    memory_bytes: int
    disk_bytes: int
    root_bytes: int = 1
    """Of the disk, for the image. Nova refuses flavors without a root disk, unless there is a volume."""

    @classmethod
    def of(cls, target: Target, processors: int) -> Needs:
        memory_bytes = processors * target.memory_bytes_per_processor
        return cls(processors, memory_bytes, processors * target.disk_gb_per_processor * GB)

    def __str__(self) -> str:
        disk_bytes = max(self.disk_bytes, self.root_bytes)
        disk = f"{size(disk_bytes)} of disk" if disk_bytes > GIB else "a disk"
        return f"{plural(self.processors, 'processor')}, {size(self.memory_bytes)} of memory and {disk}"


async def list_flavors(cloud: Cloud, names: Sequence[str]) -> list[Flavor]:
    """Return the flavors with these names, or all, the smallest first; raises like `Cloud.send`."""
    flavors = await cloud.list(COMPUTE, "/flavors/detail", Flavor)
    allowed = (flavor for flavor in flavors if not names or flavor.name in names)
    return sorted(allowed, key=lambda one: (one.vcpus, one.ram, one.disk + one.ephemeral, one.name))


def choose_flavor(flavors: Iterable[Flavor], needs: Needs, settings: OpenStackSettings) -> Flavor:
    """Return the first flavor that fits, or raise `UnavailableError`."""
    for flavor in flavors:
        has_root = flavor.disk * GIB >= needs.root_bytes
        has_disk = settings.volume_gb or (
            has_root and (flavor.disk + flavor.ephemeral) * GIB >= needs.disk_bytes
        )
        if has_disk and flavor.vcpus >= needs.processors and flavor.ram * MIB >= needs.memory_bytes:
            return flavor
    which = f"none of the flavors in {SECTION}" if settings.flavors else "no flavor of the project"
    remedy = (
        "compare `openstack flavor list` with the target's processors, memory_per_processor and "
        f"disk_gb_per_processor; for flavors without a disk, set volume_gb in {SECTION}"
    )
    raise UnavailableError("openstack.no-flavor", f"{which} has {needs}", remedy)


class Quota(msgspec.Struct, frozen=True):
    """The project's limits, and what all its servers use of them."""

    limit: Amount
    used: Amount


class _Limits(msgspec.Struct):
    absolute: Mapping[str, int]


class _Answer(msgspec.Struct):
    limits: _Limits


async def read_quota(cloud: Cloud) -> Quota:
    """Ask Nova for the quota; raises like `Cloud.send`."""
    found = (await cloud.get(COMPUTE, "/limits", _Answer)).limits.absolute
    limits = (found.get(f"maxTotal{name}", -1) for name in ("Cores", "Instances", "RAMSize"))
    used = (found.get(f"total{name}Used", 0) for name in ("Cores", "Instances", "RAM"))
    return Quota(Amount(*(math.inf if limit < 0 else limit for limit in limits)), Amount(*used))


class Room(msgspec.Struct, frozen=True):
    """What is left for further servers of this factory."""

    limit: Amount
    others: Amount
    """What is used by servers that are not this factory's."""
    own: Amount
    processors_max: int
    """The setting."""

    def count(self, flavor: Flavor) -> int:
        """Return how many more servers of a flavor fit."""
        return int(min(left / max(1, needed) for left, needed, _ in self._limits(flavor)))

    def rank(self, flavors: Iterable[Flavor]) -> list[Flavor]:
        """Put first the flavors of which most fit: one of few cores may use up the quota of memory."""
        return sorted(flavors, key=self.count, reverse=True)

    def why_full(self, flavor: Flavor) -> Problem | None:
        """Return why no server of a flavor fits, or None if one does."""
        for left, needed, limit in self._limits(flavor):
            if left < needed:
                state = f"has too little left for flavor {flavor.name}" if left else "is used up"
                return Problem(USED_UP, f"{limit} {state}")
        return None

    def _limits(self, flavor: Flavor) -> Iterable[tuple[float, float, str]]:
        """Yield for each limit what is left, what the flavor needs, and the limit's name."""
        setting = f"the limit of {plural(self.processors_max, 'processor')} in {SECTION}"
        yield max(0, self.processors_max - self.own.cores), flavor.vcpus, setting
        left = self.limit.beyond(self.others + self.own)
        for limit, free, needed, unit in zip(
            self.limit.parts, left.parts, flavor.amount.parts, ("core", "server", ""), strict=True
        ):
            if limit < math.inf:
                amount = plural(int(limit), unit) if unit else f"{size(int(limit) * MIB)} of memory"
                yield free, needed, f"the project's quota of {amount}"


class Offer(msgspec.Struct, frozen=True):
    """What the factory can offer to targets."""

    processors: int = 0
    """Those of its machines, and those that further ones could get."""
    processors_max: Mapping[str, int] = {}
    """For each target, the most that one further machine should get: more would leave cores unused."""
    no_room: Mapping[str, str] = {}
    """For each target that can get no further machine now, why not."""
    unfit: Mapping[str, str] = {}
    """For each target that can never get a machine, why not."""
    is_known: bool = True
    """The cloud has told its quota."""


def make_offer(
    room: Room, held: int, flavors: Sequence[Flavor], targets: Iterable[Target], settings: OpenStackSettings
) -> Offer:
    """Work out what fits into `room`; `held` are the processors of the factory's machines."""
    free, largest, no_room, unfit = 0, dict[str, int](), dict[str, str](), dict[str, str]()
    flavors = room.rank(flavors)
    for target in targets:
        try:
            smallest = choose_flavor(flavors, Needs.of(target, target.min_processors), settings)
        except UnavailableError as error:
            unfit[target.name] = str(error.problem)
            continue
        if why := room.why_full(smallest):
            no_room[target.name] = str(why)
            continue
        best_use = 0.0
        with suppress(UnavailableError):  # no flavor is large enough for more
            for processors in range(target.min_processors, target.max_processors + 1):
                flavor = choose_flavor(flavors, Needs.of(target, processors), settings)
                if not (count := room.count(flavor)):
                    break
                free = max(free, count * processors)
                if (use := processors / flavor.vcpus) >= best_use:
                    best_use, largest[target.name] = use, processors
    return Offer(held + free, largest, no_room, unfit)
