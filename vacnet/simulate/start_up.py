"""What a simulated machine does before it first asks for a job: how long that takes, and with which load.

A guest boots, the pilot starts, fills the host's cache if that is cold, and runs a benchmark.
"""

from __future__ import annotations

import math
from random import Random
from typing import NamedTuple

import msgspec

from vacnet.simulate.cpu import CACHE_LOAD, START_UP_SECONDS
from vacnet.simulate.site import HOUR_SECONDS, Payload

SPREAD = 0.1
"""By this part, a step may be shorter or longer than the scenario says."""
COLD_AFTER_SECONDS = 2 * HOUR_SECONDS
"""A cache is cold again if no pilot has started on its host for so long."""


class Step(NamedTuple):
    """A time with a constant load."""

    seconds: float
    load: float


class Steps(NamedTuple):
    """The steps of one machine in their order. Most machines have only `pilot` and `rest_of_boot`."""

    guest: Step
    pilot: Step
    rest_of_boot: Step
    cache: Step
    benchmark: Step

    @property
    def extra_seconds(self) -> float:
        """Return what they add to `boot_seconds`."""
        return self.guest.seconds + self.cache.seconds + self.benchmark.seconds


class Cache(msgspec.Struct):
    """The files of one target on one host. Pilots that start while it is being filled wait for that too."""

    used_at: float = -math.inf
    filled_at: float = -math.inf

    def use(self, at: float, seconds_to_fill: float) -> float:
        """Return how long a pilot waits that needs it at this time."""
        if at > self.used_at + COLD_AFTER_SECONDS:
            self.filled_at = at + seconds_to_fill
        self.used_at = at
        return max(0.0, self.filled_at - at) if seconds_to_fill else 0.0


class StartUp:
    """Draws the steps for the machines of one target."""

    def __init__(self, payload: Payload, seed: str) -> None:
        """Begin with a cold cache on every host."""
        self._payload = payload
        self._rng = Random(f"{seed} start-up")
        self._caches: dict[str, Cache] = {}

    def draw(self, factory: str, speed: float, processors: int, boot_seconds: float, now: float) -> Steps:
        """Return the steps of a new machine; `speed` is 1 on the fastest hosts."""
        payload = self._payload
        guest_seconds = self._about(payload.guest_boot_seconds) / speed
        pilot_seconds = min(boot_seconds, self._about(START_UP_SECONDS) / speed)
        cache = self._caches.setdefault(factory, Cache())
        cache_seconds = cache.use(now + guest_seconds + boot_seconds, self._about(payload.cold_cache_seconds))
        return Steps(
            guest=Step(guest_seconds, processors),
            pilot=Step(pilot_seconds, 1.0),
            rest_of_boot=Step(boot_seconds - pilot_seconds, 0.0),
            cache=Step(cache_seconds, CACHE_LOAD),
            benchmark=Step(self._about(payload.benchmark_seconds) / speed, processors),
        )

    def _about(self, seconds: float) -> float:
        return seconds * self._rng.uniform(1 - SPREAD, 1 + SPREAD)
