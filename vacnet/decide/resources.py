"""What machines need of a host, and which of it runs out.

Shares apply to the resource that a waiting target lacks. Where one resource runs out, that is Dominant
Resource Fairness (Ghodsi and others, 2011). It needs no totals of the space, which would mean little where
hosts differ.
"""

from __future__ import annotations

import enum
from collections.abc import Sequence

from vacnet.config.model import Target
from vacnet.decide.placement import GB, Resources

GIB = 1 << 30
DIGITS = 9
"""Parts that are equal to so many digits are a tie, which the processors win."""


class Resource(enum.StrEnum):
    """Amounts are in processors, GiB of memory, GB of disk and GPUs."""

    PROCESSORS = "processors"
    MEMORY = "memory"
    DISK = "disk"
    GPUS = "gpus"

    def used_by(self, target: Target, processors: float) -> float:
        """Return how much of it one machine of this size uses."""
        match self:
            case Resource.PROCESSORS:
                return processors
            case Resource.MEMORY:
                return processors * target.memory_bytes_per_processor / GIB
            case Resource.DISK:
                return processors * target.disk_gb_per_processor
            case Resource.GPUS:
                return target.gpus

    def amount_in(self, room: Resources) -> float:
        match self:
            case Resource.PROCESSORS:
                return room.processors
            case Resource.MEMORY:
                return room.memory_bytes / GIB
            case Resource.DISK:
                return room.disk_bytes / GB
            case Resource.GPUS:
                return room.gpus


def lacking(target: Target, free: Resources) -> list[Resource]:
    """Return the resources of which too little is free for the target's smallest machine."""
    needs = {one: one.used_by(target, target.min_processors) for one in Resource}
    lacks = {one: 0 < need > one.amount_in(free) for one, need in needs.items()}
    lacks[Resource.GPUS] = 0 < target.gpus > free.different_gpus
    return [one for one, is_lacking in lacks.items() if is_lacking]


def held_by(target: Target, scarce: Resource) -> Resource:
    """Return with what a target is in the way: with its processors if it needs none of what is scarce."""
    return scarce if scarce.used_by(target, 1) else Resource.PROCESSORS


def per_processor(resource: Resource, target: Target, size: float = 0.0) -> float:
    """Return how much each processor of a machine comes with; without a `size`, of the smallest."""
    processors = min(max(size, target.min_processors), target.max_processors)
    return resource.used_by(target, processors) / processors


def runs_out_first(whole: Resources, targets: Sequence[Target]) -> Resource:
    """Return what limits these targets on a host if processors go by shares. All of them must need it."""

    def part_used(resource: Resource) -> float:
        rates = [per_processor(resource, one) for one in targets]
        total = sum(rate * one.target_share for rate, one in zip(rates, targets, strict=True))
        return round(total / resource.amount_in(whole), DIGITS) if all(rates) else 0.0

    return max((one for one in Resource if one.amount_in(whole) > 0), key=part_used)
