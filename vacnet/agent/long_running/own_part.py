"""This host's part of the machines that the space gives up.

Hosts go in a fixed order, so that together they give up no more than is planned. Each host works out
from the rows what those ahead of it will give up, and takes the rest. That needs no message, but assumes
that all have the same rows.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator

from vacnet.agent.capacity import ScheduledTarget
from vacnet.agent.long_running.census import Size, census_of_host
from vacnet.agent.long_running.minimum import minimum_by_host, own_minimum
from vacnet.agent.long_running.plan import Cut, Why
from vacnet.agent.own_machine import OwnMachine
from vacnet.decide import tickets
from vacnet.decide.host_order import Fitness
from vacnet.decide.target_status import TargetReport, workers_of
from vacnet.gossip.rows import TargetRow


def rows_ahead(target: ScheduledTarget) -> list[TargetRow]:
    return [one.row for one in _reports_ahead(target)]


def _reports_ahead(target: ScheduledTarget) -> list[TargetReport]:
    """Return those of the hosts that go before this one: those in reserve first, and fit ones last."""
    space = target.space

    def place(factory: str, *, is_fit: bool) -> tuple[float, bool, int]:
        # A rollout's own failures change the fitness of hosts, and two would then go at once.
        return -space.tier_of(factory), is_fit or space.replacement.is_active, tickets.lot(factory)

    own = place(target.claim.factory, is_fit=target.local.fitness is Fitness.FIT)
    others = (one for one in space.others() if one.live and one.row.jobs_unproven)
    return [one for one in others if place(one.factory, is_fit=not one.row.doubted) < own]


def own_cut(target: ScheduledTarget, cut: Cut, *, only_idle: bool = False) -> Cut:
    """Return what the hosts ahead leave of a cut. With `only_idle`, they keep their occupied workers."""
    size = cut.size
    is_rolling_out = target.space.replacement.is_active
    kept = Counter[str]() if is_rolling_out else minimum_by_host(target)
    for report in _reports_ahead(target):
        if cut.why is not Why.OVER_CAP or report.row.workers:  # releases before 0.34 keep those above a cap
            there = census_of_host(report.row, is_rolling_out=is_rolling_out).of(cut.group)
            count = kept[report.factory]
            workers = workers_of(report.row)
            stay = Size(count, count * there.slots // max(1, there.workers))
            if only_idle and not is_rolling_out and workers.occupied > count:
                stay = Size(workers.occupied, workers.slots_occupied)
            size -= there - stay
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


def may_give_way(target: ScheduledTarget, now: float) -> list[OwnMachine]:
    """Return this host's workers that are above the minimum, could be replaced, and seem to be idle."""
    kept = {one.uuid for one in own_minimum(target)}
    workers = (one for one in target.local.unfinished() if one.is_serving and one.uuid not in kept)
    return [one for one in workers if target.rollout.is_replaceable(one, now) and not one.activity.is_busy]


def own_idle(target: ScheduledTarget, idle: int, taker: ScheduledTarget, now: float) -> list[OwnMachine]:
    """Return this host's part of so many `idle` workers. Only hosts that can run the `taker` count."""
    kept = minimum_by_host(target)
    takers = taker.space.totals.reports
    for report in _reports_ahead(target):
        if report.factory in takers and takers[report.factory].row.processors_possible:
            workers = workers_of(report.row)
            idle -= workers.count - max(kept[report.factory], workers.occupied)
    return may_give_way(target, now)[: max(0, idle)]
