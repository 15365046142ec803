"""What each target has and is due, and whether it must give a machine to another target.

After none of these moves could giver and taker swap roles, so two targets never push each other out.
"""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from collections.abc import Mapping
from functools import cached_property

import msgspec
from msgspec.structs import replace

from vacnet.agent.capacity import Capacity, ScheduledTarget
from vacnet.agent.own_machine import OwnMachine
from vacnet.decide import placement, resources
from vacnet.decide.backoff import WindowState
from vacnet.decide.placement import Resources
from vacnet.decide.resources import Resource
from vacnet.decide.rule_version import Rules
from vacnet.decide.shares import fair_shares
from vacnet.decide.tickets import NO_CAP
from vacnet.decide.time_slices import Party, Round, round_of

DIGITS = 6
ROUNDING = 1e-6
"""Amounts that agree in so many decimal places are equal: shares are floats, and machines are whole."""


class Standing(msgspec.Struct):
    """One target across the space, in the amount of one resource x weight."""

    has: float
    """Without machines that were asked to leave."""
    fair: float
    """Its fair share: no more than it has work for, and with a part of what others leave."""
    own: float
    """Its part by shares alone, among the targets that have work."""
    plain: float
    """Its fair share if shares had no memory. No machine is asked to leave to give it more than that."""
    size: float
    """That of its smallest machine on this host."""

    @property
    def surplus(self) -> float:
        return self.has - self.fair

    @property
    def fullness(self) -> float:
        """What it has, as a multiple of its fair share."""
        return self.has / max(self.fair, ROUNDING)

    @property
    def machines_due(self) -> float:
        return self.fair / self.size

    @property
    def machines_short(self) -> int:
        """How many whole machines it lacks."""
        return int((min(self.fair, self.plain) - self.has) / self.size + ROUNDING)

    def can_spare(self, work: float) -> bool:
        """Return whether it keeps its whole fair share without so much."""
        return self.surplus + ROUNDING >= work

    def is_beyond_own(self, work: float, taker: Standing) -> bool:
        """Return whether `work` is beyond its own part, and one more machine is within that of `taker`."""
        return self.has - work + ROUNDING >= self.own and taker.has + taker.size <= taker.own + ROUNDING

    def rounds_down(self, work: float, taker: Standing) -> bool:
        """Return whether it should fall below its share by giving up `work`, so that `taker` gets a machine.

        It does if `taker` is still as far below its own share afterwards, or has no machine at all.
        """
        left = self.has - work
        is_fairer = left - self.fair + ROUNDING >= min(0.0, taker.surplus + taker.size)
        is_the_first = taker.has <= ROUNDING and left >= self.fair / 2
        return left > ROUNDING and ((self.surplus > ROUNDING and is_fairer) or is_the_first)


class Standings(msgspec.Struct, dict=True):
    """How all targets stand at one moment, in each resource that is asked for."""

    targets: Mapping[str, ScheduledTarget]
    capacity: float
    """That of the space, in processors x weight."""
    weight: float
    """That of this host."""
    rules: Rules
    asked: Counter[str] = msgspec.field(default_factory=Counter)
    """By target, the machines that were asked to leave since its status was updated."""
    _asked: list[tuple[str, OwnMachine]] = msgspec.field(default_factory=list)
    _found: dict[Resource, dict[str, Standing]] = msgspec.field(default_factory=dict)
    _rounds: dict[Resource, Round] = msgspec.field(default_factory=dict)

    def of(self, resource: Resource) -> dict[str, Standing]:
        if resource not in self._found:
            found = self._found[resource] = self._work_out(resource)
            for name, machine in self._asked:
                found[name].has -= self.work_of(machine, resource)
        return self._found[resource]

    def work_of(self, machine: OwnMachine, resource: Resource) -> float:
        return resource.used_by(machine.definition, machine.processors) * self.weight

    def note_asked(self, target: ScheduledTarget, machine: OwnMachine) -> None:
        self.asked[target.name] += 1
        self._asked.append((target.name, machine))
        for resource, found in self._found.items():
            found[target.name].has -= self.work_of(machine, resource)

    @cached_property
    def groups(self) -> Mapping[str, list[ScheduledTarget]]:
        groups = defaultdict(list)
        for target in self.targets.values():
            groups[target.group].append(target)
        return groups

    def _work_out(self, resource: Resource) -> dict[str, Standing]:
        """Divide a resource. Of any but processors, the space has as much as machines use now.

        Rows count only processors, so other amounts follow from what the target has for each processor.
        A target demands what it has, plus the machines that it has shown work for, as far as hosts could run
        them. `fair_shares` then divides the capacity among these demands.
        """
        contenders = []
        demands = {}
        sizes = {}
        minimums = {}
        in_use = 0.0
        for name, target in self.targets.items():
            status = target.space.status
            definition = target.definition
            rate = _per_processor(resource, target)
            contender = target.contender(-status.work_leaving)
            contenders.append(replace(contender, running=rate * contender.running))
            sizes[name] = resource.used_by(definition, definition.min_processors) * self.weight
            wanted = rate * contender.running + sizes[name] * min(more_machines(target), NO_CAP)
            demands[name] = max(rate * contender.running, min(wanted, rate * status.work_possible))
            minimums[name] = min(demands[name], definition.min_machines_running * sizes[name])
            in_use += rate * (contender.running + status.work_leaving)
        capacity = self.capacity if resource is Resource.PROCESSORS else in_use
        fair = fair_shares(contenders, demands, capacity, minimums)
        as_set = [replace(one, share=self.targets[one.target].definition.target_share) for one in contenders]
        plain = fair if as_set == contenders else fair_shares(as_set, demands, capacity, minimums)
        shares = sum(one.share for one in contenders if demands[one.target]) or 1.0
        return {
            name: Standing(one.running, fair[name], capacity * one.share / shares, plain[name], sizes[name])
            for name, one in zip(self.targets, contenders, strict=True)
        }

    def scarcest(self, target: ScheduledTarget, free: Resources) -> Resource:
        """Return the resource by whose shares a target gets room here, where so much is `free`.

        Of those that it lacks, that is the one that gives it the fewest machines.
        """
        if not (self.rules.shares_resources and (target.demand.is_known or self._counts_jobs)):
            return Resource.PROCESSORS
        lacked = resources.lacking(target.definition, free)
        if Resource.PROCESSORS in lacked:
            lacked = [one for one in lacked if one is Resource.PROCESSORS or self._is_heavy(target, one)]
        if len(lacked) <= 1:
            return next(iter(lacked), Resource.PROCESSORS)
        return min(lacked, key=lambda one: round(self.of(one)[target.name].machines_due, DIGITS))

    @cached_property
    def _counts_jobs(self) -> bool:
        return any(one.demand.is_known and one.status.processors for one in self.targets.values())

    def _is_heavy(self, target: ScheduledTarget, resource: Resource) -> bool:
        """Return whether a target needs more of a resource for each processor than the machines that run."""
        needed = _per_processor(resource, target) * self._totals[Resource.PROCESSORS]
        return needed > self._totals[resource] + ROUNDING

    def whole(self, resource: Resource) -> float:
        """Return how much the space has of a resource x weight."""
        return self.capacity if resource is Resource.PROCESSORS else self._totals[resource]

    @cached_property
    def _totals(self) -> Mapping[Resource, float]:
        users = [one for one in self.targets.values() if one.status.work]
        return {each: sum(_per_processor(each, one) * one.status.work for one in users) for each in Resource}

    def party(self, target: ScheduledTarget, resource: Resource) -> Party:
        standing = self.of(resource)[target.name]
        part = standing.fair / max(standing.has, standing.size, ROUNDING)
        return Party(part, target.space.source.start_seconds)

    def round_of(self, resource: Resource) -> Round:
        """Return the times of the targets that take turns for a resource."""
        if resource not in self._rounds:
            names = (name for name, one in self.of(resource).items() if 0 < one.fair < one.size - ROUNDING)
            self._rounds[resource] = round_of([self.party(self.targets[name], resource) for name in names])
        return self._rounds[resource]


def _per_processor(resource: Resource, target: ScheduledTarget) -> float:
    status = target.space.status
    size = status.processors / max(1, status.machines_running + status.machines_starting)
    return resources.per_processor(resource, target.definition, size)


def announce_possible(target: ScheduledTarget, capacity: Capacity) -> None:
    """Put into this factory's row how much it could give to a target, which limits its fair share."""
    possible = capacity.processors_possible(target)
    if possible != target.local.processors_possible:
        target.local.processors_possible = possible
        target.space.mark_changed()


def more_machines(target: ScheduledTarget) -> float:
    """Return how many more machines a target has shown work for. A probe that is due counts as one."""
    status = target.space.status
    if not target.may_have_work:
        return 0
    if status.state is WindowState.PROBING:
        is_due = status.window.is_woken or bool(status.demand.waiting) or target.next_probe.is_due
        return int(is_due and not status.taken)
    return min(
        placement.allowed_by_limits(status), status.demand.wanted if status.demand.is_known else math.inf
    )
