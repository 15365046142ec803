"""What each target has and is due, and whether it must give a machine to another target.

After none of these moves could giver and taker swap roles, so two targets never push each other out.
"""

from __future__ import annotations

import math
from collections.abc import Mapping

import msgspec
from msgspec.structs import replace

from vacnet.agent.capacity import Capacity, ScheduledTarget
from vacnet.decide import placement
from vacnet.decide.backoff import WindowState
from vacnet.decide.shares import fair_shares

ROUNDING = 1e-6


class Standing(msgspec.Struct):
    """One target across the space, in processors x weight."""

    has: float
    """Without machines that were asked to leave."""
    fair: float
    """Its fair share: no more than it has work for, and with a part of what others leave."""
    own: float
    """Its part by shares alone, among the targets that have work."""
    plain: float = math.inf
    """Its fair share if shares had no memory. No machine is asked to leave to give it more than that."""

    @property
    def surplus(self) -> float:
        return self.has - self.fair

    def machines_short(self, size: float) -> int:
        """Return how many whole machines of a size it lacks."""
        return int((min(self.fair, self.plain) - self.has) / size + ROUNDING)

    def can_spare(self, work: float) -> bool:
        """Return whether it keeps its whole fair share without so much."""
        return self.surplus + ROUNDING >= work

    def is_beyond_own(self, work: float, taker: Standing, taken: float) -> bool:
        """Return whether `work` is beyond its own part, and `taken` more is within that of `taker`."""
        return self.has - work + ROUNDING >= self.own and taker.has + taken <= taker.own + ROUNDING

    def rounds_down(self, work: float, taker: Standing, taken: float) -> bool:
        """Return whether it should fall below its share by giving up `work`, so that `taker` gets `taken`.

        It does if `taker` is still as far below its own share afterwards, or has no machine at all.
        """
        left = self.has - work
        is_fairer = left - self.fair + ROUNDING >= min(0.0, taker.surplus + taken)
        is_the_first = taker.has <= ROUNDING and left >= self.fair / 2
        return left > ROUNDING and ((self.surplus > ROUNDING and is_fairer) or is_the_first)


def standings(targets: Mapping[str, ScheduledTarget], capacity: float, weight: float) -> dict[str, Standing]:
    """Return how each target stands; `capacity` is that of the space, and `weight` that of this host."""
    contenders, demands = [], {}
    for name, target in targets.items():
        status = target.space.status
        contenders.append(target.contender(-status.work_leaving))
        running = contenders[-1].running
        wanted = running + _more_machines(target) * target.definition.min_processors * weight
        demands[name] = max(running, min(wanted, status.work_possible))
    fair = fair_shares(contenders, demands, capacity)
    as_set = [replace(one, share=targets[one.target].definition.target_share) for one in contenders]
    plain = fair if as_set == contenders else fair_shares(as_set, demands, capacity)
    shares = sum(one.share for one in contenders if demands[one.target]) or 1.0
    return {
        one.target: Standing(one.running, fair[one.target], capacity * one.share / shares, plain[one.target])
        for one in contenders
    }


def announce_possible(target: ScheduledTarget, capacity: Capacity) -> None:
    """Put into this factory's row how much it could give to a target, which limits its fair share."""
    possible = capacity.processors_possible(target)
    if possible != target.local.processors_possible:
        target.local.processors_possible = possible
        target.space.mark_changed()


def _more_machines(target: ScheduledTarget) -> float:
    """Return how many more machines a target has shown work for."""
    status = target.space.status
    if not target.may_have_work:
        return 0
    if status.state is WindowState.PROBING:
        return int((status.window.is_woken or bool(status.demand.waiting)) and not status.taken)
    return min(
        placement.allowed_by_limits(status), status.demand.wanted if status.demand.is_known else math.inf
    )
