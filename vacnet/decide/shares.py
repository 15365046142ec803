"""Shares: which of the targets that could start a machine now gets to.

The target is picked at random; the further it is below its share, the better its chance. If factories always
picked the one furthest below, they would all pick the same one, because their rows are a moment old
(Mitzenmacher 2000, Dahlin 2000).

What is due to a target is its share of all processors that are in use or can be filled within
`KNOWN_SECONDS`. If all free processors counted, a space that fills up would correct early imbalances only at
the end; if fewer counted, factories would all pick the same target.

In a full space nothing is free, but many machines may end at once. A factory then assumes that other hosts
see what it sees: the target whose machine has just ended here is also losing machines there.

Unlike in Vac 3, a group's due is the sum of its members' shares, and their processors are summed before
dividing.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from random import Random
from types import MappingProxyType

import msgspec

KNOWN_SECONDS = 2.0
"""How long it takes until all factories know what one has started."""
USUAL_SECONDS = 20.0
"""Machines that keep ending at one rate for this long are no surge."""
NONE_ENDING: Mapping[str, float] = MappingProxyType({})


class Contender(msgspec.Struct, frozen=True):
    """A target that could start here now."""

    target: str
    group: str
    share: float
    running: float
    """What its running and starting machines and claims use across the space, in processors x weight."""


class Deficit(msgspec.Struct, frozen=True):
    """How far a target is below its due, in processors x weight: its lot's weight."""

    target: str
    group: str
    share: float
    due: float
    running: float
    weight: float
    ending: float = 0.0
    """What is taken to end on other hosts at this moment, because one of its machines has ended here."""


class Choice(msgspec.Struct, frozen=True):
    """One draw among targets that could start: everything needed to repeat it by hand."""

    lots: tuple[Deficit, ...]
    running: float
    """Processors x weight of the contenders' machines across the space."""
    free: float
    """The same for what will soon be free."""
    mark: float
    """The number drawn, 0 to 1. The lots lie end to end in order, each as long as its weight."""
    chosen: str


def free_soon(processors: int, size: int, choice_seconds: float) -> int:
    """Return how many of its free processors a factory can fill before the others know.

    Args:
        processors: Free processors of the factory.
        size: Processors of a machine.
        choice_seconds: The pause of that factory between two choices.
    """
    return max(0, min(processors, round(KNOWN_SECONDS / choice_seconds) * size))


class Turnover(msgspec.Struct):
    """What the machines of a target that ended on other hosts had used, in processors x weight.

    Two sums fade at different speeds. At a steady rate each is that rate times its time, so the slow one
    predicts the quick one. What the quick one has beyond that is a surge.
    """

    _recent: float = 0.0
    _usual: float = 0.0
    """Sums that fade over `KNOWN_SECONDS` and over `USUAL_SECONDS`."""
    _at: float = -math.inf

    def add(self, work: float, now: float) -> None:
        recent, usual = self._faded(now)
        self._recent = recent + work
        self._usual = usual + work
        self._at = now

    def surge(self, now: float) -> float:
        """Return how much more than usual has ended in the last `KNOWN_SECONDS`."""
        recent, usual = self._faded(now)
        return max(0.0, recent - usual * KNOWN_SECONDS / USUAL_SECONDS)

    def _faded(self, now: float) -> tuple[float, float]:
        age = now - self._at
        return self._recent * math.exp(-age / KNOWN_SECONDS), self._usual * math.exp(-age / USUAL_SECONDS)


def deficits(
    contenders: Sequence[Contender], running: float, free: float, ending: Mapping[str, float] = NONE_ENDING
) -> tuple[Deficit, ...]:
    """Return how far each contender is below its due. Shares are renormalised over the contenders.

    Args:
        contenders: Targets that could start a machine now.
        running: What the contenders' machines use across the space, in processors x weight.
        free: What can soon be filled across the space, this factory included, in processors x weight.
        ending: By target, what is taken to end on other hosts at this moment, in processors x weight.
    """
    total = sum(c.share for c in contenders)
    dues = {c.target: c.share / total * (running + free) if total else 0.0 for c in contenders}
    wanted = {target: due + ending.get(target, 0.0) for target, due in dues.items()}
    groups = _groups(contenders)
    group_weights = {name: _group_deficit(members, wanted) for name, members in groups.items()}
    if not any(group_weights.values()):
        group_weights = {name: sum(c.share for c in members) for name, members in groups.items()}
    return tuple(
        Deficit(
            target=c.target,
            group=c.group,
            share=c.share,
            due=dues[c.target],
            running=c.running,
            weight=group_weights[c.group] * _part(c, groups[c.group], wanted),
            ending=ending.get(c.target, 0.0),
        )
        for c in contenders
    )


def draw(
    contenders: Sequence[Contender],
    running: float,
    free: float,
    rng: Random,
    ending: Mapping[str, float] = NONE_ENDING,
) -> Choice:
    """Pick one of the contenders at random, weighted by deficit; `deficits` explains the arguments."""
    lots = deficits(contenders, running, free, ending)
    mark = rng.random()
    return Choice(lots, running, free, mark, choose(lots, mark))


def choose(lots: Sequence[Deficit], mark: float) -> str:
    """Return the target whose lot lies at `mark` (0 to 1) of all lots; empty without a contender."""
    total = sum(lot.weight for lot in lots)
    if total <= 0:
        return lots[0].target if lots else ""
    mark *= total
    for lot in lots:
        mark -= lot.weight
        if mark < 0:
            return lot.target
    return lots[-1].target


def _groups(contenders: Sequence[Contender]) -> Mapping[str, list[Contender]]:
    groups: dict[str, list[Contender]] = {}
    for contender in contenders:
        groups.setdefault(contender.group, []).append(contender)
    return groups


def _group_deficit(members: Sequence[Contender], dues: Mapping[str, float]) -> float:
    return max(0.0, sum(dues[c.target] for c in members) - sum(c.running for c in members))


def _part(contender: Contender, members: Sequence[Contender], dues: Mapping[str, float]) -> float:
    """Return a member's part of its group's chance."""
    weights = [max(0.0, dues[c.target] - c.running) for c in members]
    if not any(weights):
        weights = [c.share for c in members]
    total = sum(weights)
    return weights[members.index(contender)] / total if total else 0.0


def deficit(name: str, contenders: Sequence[Contender], capacity: float) -> float:
    """Return how far a target is below its share, but no more than its group is, in processors x weight.

    Args:
        name: The target's name. A target without a share has no deficit.
        contenders: Targets that may have work, with what their machines use.
        capacity: Processors x weight of all live factories.
    """
    total = sum(one.share for one in contenders)
    if total <= 0 or all(one.target != name for one in contenders):
        return 0.0
    deficits = {one.target: one.share / total * capacity - one.running for one in contenders}
    group = next(one.group for one in contenders if one.target == name)
    of_group = sum(deficits[one.target] for one in contenders if one.group == group)
    return max(0.0, min(deficits[name], of_group))


def fair_shares(
    contenders: Sequence[Contender],
    demands: Mapping[str, float],
    capacity: float,
    minimums: Mapping[str, float] = MappingProxyType({}),
) -> dict[str, float]:
    """Divide `capacity` by shares, but give no target more than it demands, or less than its minimum."""
    shares = _max_min_fair(contenders, demands, capacity)
    if not (raised := {name: least for name in shares if shares[name] < (least := minimums.get(name, 0.0))}):
        return shares
    others = [one for one in contenders if one.target not in raised]
    return raised | fair_shares(others, demands, max(0.0, capacity - sum(raised.values())), minimums)


def _max_min_fair(
    contenders: Sequence[Contender], demands: Mapping[str, float], capacity: float
) -> dict[str, float]:
    """Divide by weighted max-min fairness.

    Targets are served in the order of their demand for each unit of share. Each gets its demand, or its
    share of what is left if that is less. So what a modest target leaves is known before the others' turn.
    """
    shares = {one.target: 0.0 for one in contenders}
    sharing = [one for one in contenders if one.share > 0]
    total = sum(one.share for one in sharing)
    for one in sorted(sharing, key=lambda one: demands[one.target] / one.share):
        shares[one.target] = min(demands[one.target], capacity * one.share / max(total, one.share))
        capacity = capacity - shares[one.target]
        total = total - one.share
    return shares


class Quota(msgspec.Struct, frozen=True, kw_only=True):
    """How many factories may keep room for a target, and what that depends on."""

    target: str
    contenders: tuple[Contender, ...]
    """Targets with a share that are not in back-off, and what their machines use."""
    capacity: float
    """Processors x weight of all live factories."""
    size: float
    """The smallest machine's, in processors x weight."""
    startable: int
    """Machines allowed by the window."""
    left: int
    """Machines still allowed by the target's limits."""
    unused: float = 0.0
    """What counted jobs may have beyond the target's share, because other targets have no work for it."""
    rounds_down: bool = False
    """Whether only whole machines count, as when the target has lately had more than its share."""

    @property
    def deficit(self) -> float:
        """Return how far the target is below its share, in processors x weight."""
        return deficit(self.target, self.contenders, self.capacity) + self.unused

    @property
    def machines_short(self) -> int:
        return (math.floor if self.rounds_down else math.ceil)(self.deficit / self.size)

    @property
    def allowed(self) -> int:
        """Return the deficit in machines, but no more than could start."""
        return max(0, min(self.machines_short, self.startable, self.left))
