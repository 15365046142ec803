"""Chooses the flavors of machines, and works out what the factory can offer to its targets.

A machine counts with its own processors for shares and accounting, but with its flavor's for the quota. So
the factory offers the processors that its machines have, and those that further machines could get.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Self

import msgspec
from msgspec.structs import replace

from vacnet.config.model import Target
from vacnet.config.sections import MIB, OpenStackSettings
from vacnet.drivers.openstack.flavors import Flavor, Needs, fitting
from vacnet.drivers.openstack.quota import Amount, Room
from vacnet.drivers.openstack.shortages import Choice, Shortages
from vacnet.machines.driver import UnavailableError
from vacnet.problems import Problem
from vacnet.quantities import plural

USE_MIN = 0.75
"""If machines use less of their servers' cores, the site is told."""
NEAR_MISS = 0.9
"""A flavor with this part of the memory that a target asks for would probably do."""
NEARLY_FITS = "openstack.memory-nearly-fits"


class Offer(msgspec.Struct, frozen=True):
    """What the factory can offer to targets."""

    processors: int = 0
    """Those of its machines, and those that further ones could get."""
    processors_max: Mapping[str, int] = {}
    """For each target, the most that one further machine should get: more would leave cores unused."""
    no_room: Mapping[str, Problem] = {}
    """For each target that can get no further machine now, why not."""
    unfit: Mapping[str, Problem] = {}
    """For each target that can never get a machine, why not."""
    is_known: bool = True
    """The cloud has told its quota."""
    given_up: int = 0
    """Servers that the cloud is still building, although their machines are over."""
    idle_cores: tuple[Problem, ...] = ()
    """For targets whose servers are too large by a slip."""
    refused_images: tuple[Problem, ...] = ()
    """For targets whose pipe may not use their image."""


class Chooser:
    """Chooses among a project's flavors, for the room that is left at one moment."""

    def __init__(
        self, flavors: Sequence[Flavor], room: Room, shortages: Shortages, settings: OpenStackSettings
    ) -> None:
        self._room = room
        self._shortages = shortages
        self._settings = settings
        self._counts = {flavor.id: room.count(flavor.amount) for flavor in flavors}
        # First those of which most fit: one of few cores may use up the quota of memory.
        self._flavors = sorted(flavors, key=self.count, reverse=True)
        self._chosen: dict[Needs, Choice] = {}

    @classmethod
    def for_empty_project(cls, flavors: Sequence[Flavor], limit: Amount, settings: OpenStackSettings) -> Self:
        return cls(flavors, Room(limit, Amount(), Amount(), settings.processors), Shortages(), settings)

    def count(self, flavor: Flavor) -> int:
        """Return how many more servers of a flavor fit."""
        return self._counts[flavor.id]

    def choose(self, needs: Needs) -> Choice:
        """Return the flavor and zone for a machine, or raise `UnavailableError` if no flavor is large enough.

        The flavor exceeds the room only if all do.
        """
        if needs not in self._chosen:
            flavors = fitting(self._flavors, needs, self._settings)
            with_room = list(filter(self.count, flavors))
            self._chosen[needs] = self._shortages.choose(with_room or flavors[:1], self._settings)
        return self._chosen[needs]

    def why_full(self, flavor: Flavor) -> Problem | None:
        return self._room.why_full(flavor.amount, flavor.name)

    def sizes(self, target: Target) -> Mapping[int, Flavor]:
        """Return the flavors that a target could get now, by the most processors of a machine in each."""
        found = dict[int, Flavor]()
        least = target.min_processors
        with suppress(UnavailableError):  # no flavor is large enough for more
            while least <= target.max_processors:
                flavor = self.choose(Needs.of(target, least)).flavor
                if not self.count(flavor):
                    break
                larger = range(min(target.max_processors, flavor.vcpus), least - 1, -1)
                most = next(one for one in larger if Needs.of(target, one).are_met_by(flavor, self._settings))
                found[most] = flavor
                least = most + 1
        return found

    def why_idle(self, target: Target) -> Problem | None:
        """Return why cores of a target's servers would be idle, or None. GPUs come with cores to spare."""
        sizes = self.sizes(target)
        if not sizes or target.gpus or _use(sizes, processors := _best_size(sizes)) >= USE_MIN:
            return None
        flavor = sizes[processors]
        needs = Needs.of(target, processors)
        text = (
            f"a machine of {target.name} has {plural(processors, 'processor')}, but uses {flavor.vcpus} "
            f"cores of the quota (flavor {flavor.name})"
        )
        smaller = self.choose(replace(needs, memory_bytes=int(needs.memory_bytes * NEAR_MISS))).flavor
        if smaller.vcpus < flavor.vcpus:
            text += f", because {smaller.name} has only {smaller.ram} MiB of memory"
            remedy = f'set memory_per_processor = "{smaller.ram // processors} MiB" for it, or in [factory]'
            return Problem(NEARLY_FITS, text, remedy)
        most = min(flavor.vcpus, flavor.ram * MIB // target.memory_bytes_per_processor)
        remedy = f"set max_processors = {most} if its work can use them, or " if most > processors else ""
        return Problem("openstack.idle-cores", text, f"{remedy}compare its size with `openstack flavor list`")


def _use(sizes: Mapping[int, Flavor], processors: int) -> float:
    return processors / sizes[processors].vcpus


def _best_size(sizes: Mapping[int, Flavor]) -> int:
    """Return the largest of the sizes that leave the least of their flavor unused."""
    return max(sizes, key=lambda processors: (_use(sizes, processors), processors))


def make_offer(chooser: Chooser, held: int, targets: Sequence[Target]) -> Offer:
    """Work out what there is room for; `held` are the processors of the factory's machines."""
    free = 0
    largest = dict[str, int]()
    no_room = dict[str, Problem]()
    unfit = dict[str, Problem]()
    for target in targets:
        try:
            smallest = chooser.choose(Needs.of(target, target.min_processors)).flavor
        except UnavailableError as error:
            unfit[target.name] = error.problem
            continue
        if why := chooser.why_full(smallest):
            no_room[target.name] = why
            continue
        sizes = chooser.sizes(target)
        free = max(free, *(chooser.count(one) * processors for processors, one in sizes.items()))
        largest[target.name] = _best_size(sizes)
    return Offer(held + free, largest, no_room, unfit)
