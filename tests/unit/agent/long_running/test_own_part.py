"""This host's part of the workers that the space gives up."""

import pytest
from msgspec.structs import replace

from tests.unit.agent.long_running.builders import NEW, OLD, cases, reporting
from tests.unit.agent.long_running.site import FIRST, LAST, Site, outdated
from tests.unit.agent.small_space import NOW, make_queue
from vacnet.agent.long_running.census import Group, Size
from vacnet.agent.long_running.own_part import choose, may_give_way, own_cut, own_idle, rows_ahead
from vacnet.agent.long_running.plan import Cut, Why

OCCUPIED = {"reports": {"occupied": 2, "slots_occupied": 2}}


@pytest.mark.parametrize(
    ("factory", "row", "is_ahead"),
    **cases(
        earlier_in_the_order=(FIRST, {}, True),
        later_in_the_order=(LAST, {}, False),
        without_workers=(FIRST, {"count": 0}, False),
        silent=(FIRST, {"factory_row": {"silent_seconds": 1000}}, False),
        doubted=(LAST, {"doubted": True}, True),
        doubted_during_a_rollout=(LAST, {"doubted": True, "rollout": outdated(1)}, False),
        in_reserve=(LAST, {"factory_row": {"overflow_after_seconds": 60}}, True),
    ),
)
def test_hosts_give_up_workers_in_a_fixed_order_after_those_in_reserve_or_in_doubt(factory, row, is_ahead):
    site = Site()
    site.hear(factory, **{"count": 1, **row})
    site.review()
    assert bool(rows_ahead(site.target)) is is_ahead


@pytest.mark.parametrize(
    ("minimum", "ahead", "why", "only_idle", "left"),
    **cases(
        all_of_its_workers=(0, {}, Why.SURPLUS, False, 2),
        but_for_its_part_of_the_minimum=(1, {}, Why.SURPLUS, False, 3),
        its_busy_ones_too=(0, OCCUPIED, Why.SURPLUS, False, 2),
        only_its_idle_ones=(0, OCCUPIED, Why.SURPLUS, True, 4),
        a_minimum_above_its_busy_ones=(5, OCCUPIED, Why.SURPLUS, True, 5),
        for_a_cap=(0, {}, Why.OVER_CAP, False, 2),
        an_old_release_for_a_cap=(0, {"workers": None}, Why.OVER_CAP, False, 5),
        an_old_release_as_surplus=(0, {"workers": None}, Why.SURPLUS, False, 2),
    ),
)
def test_the_host_ahead_takes_its_part_of_a_cut_first(minimum, ahead, why, only_idle, left):
    site = Site(replace(NEW, min_machines_running=minimum))
    site.add(2)
    site.hear(FIRST, 3, **ahead)
    cut = Cut(Group.CURRENT, Size(5, 5), why)
    assert own_cut(site.target, cut, only_idle=only_idle).size == Size(left, left)


def test_during_a_rollout_the_host_ahead_keeps_neither_a_minimum_nor_busy_workers():
    site = Site(replace(NEW, min_machines_running=1))
    site.hear(FIRST, 3, rollout=outdated(2), **OCCUPIED)
    site.review()
    cut = Cut(Group.OUTDATED, Size(5, 5), Why.SURPLUS)
    assert own_cut(site.target, cut, only_idle=True).size == Size(3, 3)


@pytest.mark.parametrize(
    ("slots", "size", "chosen"),
    **cases(
        by_workers=([1, 1, 1], Size(2, 9), [1, 1]),
        by_slots=([2, 2, 2], Size(9, 4), [2, 2]),
        a_large_one_is_passed_over=([4, 1], Size(2, 3), [1]),
        one_without_slots_too=([0, 1], Size(1, 1), [1]),
    ),
)
def test_workers_of_the_group_are_chosen_until_one_more_would_exceed_the_cut(slots, size, chosen):
    site = Site()
    machines = site.add() + [site.add(1, OLD, jobs=one)[0] for one in slots]
    cut = Cut(Group.OUTDATED, size, Why.SURPLUS)
    assert [one.jobs for one in choose(site.target, cut, machines, NOW)] == chosen


def test_only_idle_workers_above_the_minimum_that_could_be_replaced_may_give_way():
    site = Site(replace(NEW, min_machines_running=1))
    site.add(2, activity=reporting(1, is_busy=True))
    site.add(leave_by=NOW)
    site.add(1, OLD)
    site.rollout.irreplaceable = frozenset({Group.OUTDATED})
    idle = site.add()
    assert may_give_way(site.target, NOW) == idle


@pytest.mark.parametrize(
    ("ahead", "taker_there", "own"),
    **cases(
        its_idle_ones=({}, {"processors_possible": 1}, 0),
        but_not_its_busy_ones=(OCCUPIED, {"processors_possible": 1}, 1),
        it_cannot_run_the_taker=({}, {"processors_possible": 0}, 2),
        it_lacks_the_taker=({}, None, 2),
    ),
)
def test_the_host_ahead_gives_way_first_if_it_can_run_the_taker(ahead, taker_there, own):
    site = Site(NEW, make_queue("taker"))
    site.add(3)
    site.hear(FIRST, 3, **ahead)
    if taker_there:
        site.hear(FIRST, target="taker", **taker_there)
    assert len(own_idle(site.target, 2, site["taker"], NOW)) == own
