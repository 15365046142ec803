"""This host's part of the machines that the space gives up.

Hosts go in a fixed order, so that together they give up no more than is planned.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from vacnet.agent.capacity import ScheduledTarget
from vacnet.agent.long_running.census import Size, census_of_host
from vacnet.agent.long_running.plan import Cut, Why
from vacnet.agent.own_machine import OwnMachine
from vacnet.decide import tickets
from vacnet.decide.host_order import Fitness
from vacnet.gossip.rows import TargetRow


def rows_ahead(target: ScheduledTarget) -> list[TargetRow]:
    """Return the rows of the hosts that go before this one: those in reserve first, and fit ones last."""
    space = target.space

    def place(factory: str, *, is_fit: bool) -> tuple[float, bool, int]:
        # A rollout's own failures change the fitness of hosts, and two would then go at once.
        return -space.tier_of(factory), is_fit or space.replacement.is_active, tickets.lot(factory)

    own = place(target.claim.factory, is_fit=target.local.fitness is Fitness.FIT)
    others = (one for one in space.others() if one.live and one.row.jobs_unproven)
    return [one.row for one in others if place(one.factory, is_fit=not one.row.doubted) < own]


def own_cut(target: ScheduledTarget, cut: Cut) -> Cut:
    """Return what the hosts ahead leave of a cut."""
    size = cut.size
    for row in rows_ahead(target):
        if cut.why is not Why.OVER_CAP or row.workers:  # releases before 0.34 keep workers above a cap
            size -= census_of_host(row, is_rolling_out=target.space.replacement.is_active).of(cut.group)
    return Cut(cut.group, size, cut.why)


def choose(
    target: ScheduledTarget, cut: Cut, machines: Iterable[OwnMachine], now: float
) -> Iterator[OwnMachine]:
    """Yield the first of this host's machines that a cut covers."""
    left = cut.size
    for machine in machines:
        if left and 0 < machine.jobs <= left.slots and target.rollout.group_of(machine, now) is cut.group:
            left -= Size(1, machine.jobs)
            yield machine
