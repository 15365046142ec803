"""Remembers for which flavors and zones a cloud had no room, so that the next server gets others."""

from __future__ import annotations

import math
import random
import time
from collections.abc import Sequence

import msgspec

from vacnet.config.sections import OpenStackSettings
from vacnet.drivers.openstack.flavors import Flavor

ANY = "*"
"""Stands for all flavors, or for all zones."""
AVOID_SECONDS = 600.0
"""How long a refused choice is avoided. That doubles each time it is refused again, as if it were retired."""
AVOID_SECONDS_MAX = 4 * 3600.0
CORES_FACTOR, MEMORY_FACTOR = 2, 4
"""How much larger than the best flavor its substitute may be, unless the site names the flavors."""


class Choice(msgspec.Struct, frozen=True):
    """How a server is requested."""

    flavor: Flavor
    zone: str
    """Empty: the cloud chooses."""

    def __str__(self) -> str:
        return f"flavor {self.flavor.name}" + (f" in zone {self.zone}" if self.zone else "")

    @property
    def keys(self) -> tuple[tuple[str, str], ...]:
        return (self.flavor.id, self.zone), (self.flavor.id, ANY), (ANY, self.zone)


class Shortages:
    """The refusals of one cloud."""

    def __init__(self) -> None:
        self._refused: dict[tuple[str, str], tuple[float, float]] = {}
        """By flavor id and zone: when it was last refused, and for how long it is avoided."""

    def note_refusal(self, flavor_id: str, zone: str) -> None:
        """Avoid a flavor in a zone; either may be `ANY`."""
        now = time.monotonic()
        at, seconds = self._refused.get((flavor_id, zone), (now, AVOID_SECONDS))
        is_again = now >= at + seconds  # servers that were requested together count as one
        self._refused[flavor_id, zone] = now, min(2 * seconds, AVOID_SECONDS_MAX) if is_again else seconds

    def note_success(self, choice: Choice) -> None:
        if self.is_avoided(choice):  # so all were, and the whole cloud has room again
            self._refused.clear()
        for key in choice.keys:
            self._refused.pop(key, None)

    def is_avoided(self, choice: Choice) -> bool:
        refusals = (self._refused[key] for key in choice.keys if key in self._refused)
        return any(time.monotonic() < at + seconds for at, seconds in refusals)

    def choose(self, flavors: Sequence[Flavor], settings: OpenStackSettings) -> Choice:
        """Return the first flavor that is not avoided in all zones; else what was refused longest ago."""
        best = flavors[0]
        avoided = list[Choice]()
        for flavor in flavors:
            is_near = flavor.vcpus <= CORES_FACTOR * best.vcpus and flavor.ram <= MEMORY_FACTOR * best.ram
            if is_near or settings.flavors:
                choices = [Choice(flavor, zone) for zone in settings.availability_zones or ("",)]
                if untried := [choice for choice in choices if not self.is_avoided(choice)]:
                    return random.choice(untried)
                avoided += choices
        return min(avoided, key=self._refused_at)

    def _refused_at(self, choice: Choice) -> float:
        return max((self._refused[key][0] for key in choice.keys if key in self._refused), default=-math.inf)
