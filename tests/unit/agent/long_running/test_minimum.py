"""Whose workers make up the minimum, and when one of them moves."""

import pytest
from msgspec.structs import replace

from tests.unit.agent.long_running.builders import cases, reporting
from tests.unit.agent.long_running.site import FIRST, FIXED, LAST, Site
from tests.unit.agent.small_space import HERE, NOW, make_target
from vacnet.agent.demand_source import TakeOver
from vacnet.agent.long_running.minimum import (
    fits_beside_minimums,
    minimum_by_host,
    move_out_of_the_way,
    own_minimum,
    review_take_over,
)
from vacnet.decide.host_order import Fitness
from vacnet.decide.rollout import Replacement

SILENT = {"factory_row": {"silent_seconds": 1000}}
KEPT = replace(FIXED, name="kept", min_machines_running=1)


def site_with(minimum, *others, **settings):
    return Site(replace(FIXED, min_machines_running=minimum), *others, **settings)


@pytest.mark.parametrize(
    ("minimum", "first", "expected"),
    **cases(
        none=(0, {}, {}),
        one=(1, {}, {FIRST: 1}),
        one_on_each_host=(3, {}, {FIRST: 1, HERE: 1, LAST: 1}),
        a_second_round=(4, {}, {FIRST: 2, HERE: 1, LAST: 1}),
        more_than_there_are=(9, {}, {FIRST: 2, HERE: 2, LAST: 2}),
        the_first_is_silent=(1, SILENT, {HERE: 1}),
        its_workers_are_new=(1, {"proven_running": 0}, {HERE: 1}),
        it_is_doubted=(5, {"doubted": True}, {FIRST: 1, HERE: 2, LAST: 2}),
        it_is_doubted_while_a_worker_starts=(1, {"doubted": True, "proven_running": 1}, {FIRST: 1}),
    ),
)
def test_the_minimum_is_dealt_out_along_the_order_of_hosts(minimum, first, expected):
    site = site_with(minimum)
    site.add(2)
    site.hear(FIRST, 2, **first)
    site.hear(LAST, 2)
    assert minimum_by_host(site.target) == expected


@pytest.mark.parametrize(
    ("stays", "other"),
    **cases(
        the_younger=({"age": 100}, {"age": 200}),
        the_one_that_has_started_up=({"age": 100}, {"age": 0}),
        the_busy_one=({"age": 200, "activity": reporting(1, is_busy=True)}, {"age": 100}),
    ),
)
def test_a_host_keeps_its_most_valuable_worker(stays, other):
    site = site_with(1)
    site.add(**other)
    kept = site.add(**stays)
    assert own_minimum(site.target) == kept


def taking_over(site):
    review_take_over(site.target, site.capacity, NOW)
    return site.space.source.takes_over


@pytest.mark.parametrize(
    ("minimum", "here", "first", "expected"),
    **cases(
        a_crowded_host=(2, 0, {"count": 2}, TakeOver.FROM_CROWDED),
        a_host_with_one=(1, 0, {"count": 1}, None),
        this_host_has_one_too=(3, 1, {"count": 2}, None),
        a_doubted_host=(2, 1, {"count": 1, "doubted": True}, TakeOver.FROM_DOUBTED),
        the_minimum_lacks_a_worker=(3, 0, {"count": 2}, None),
        a_worker_is_starting_up=(2, 0, {"count": 2, "proven_running": 1}, None),
        no_minimum=(0, 0, {"count": 0}, None),
    ),
)
def test_a_host_takes_over_from_a_crowded_or_doubted_one(minimum, here, first, expected):
    site = site_with(minimum)
    site.add(here)
    site.hear(FIRST, **first)
    assert taking_over(site) is expected


def test_one_crowded_host_among_others_is_enough_to_take_over():
    site = site_with(3)
    site.hear(FIRST, 2)
    site.hear(LAST, 1)
    assert taking_over(site) is TakeOver.FROM_CROWDED


@pytest.mark.parametrize(
    ("change", "expected"),
    **cases(
        it_is_doubted=(lambda site: setattr(site.local, "fitness", Fitness.UNFIT), False),
        a_worker_failed_lately=(lambda site: setattr(site.local, "error_at", NOW - 5 * 3600), False),
        one_failed_six_hours_ago=(lambda site: setattr(site.local, "error_at", NOW - 6 * 3600), True),
        a_rollout_runs=(lambda site: setattr(site.space, "replacement", Replacement(outdated=1)), False),
        the_target_is_held=(lambda site: site.set_facts(holds={"t": "repair"}), False),
    ),
)
@pytest.mark.parametrize("doubted", [False, True])
def test_only_a_sound_host_takes_over(doubted, change, expected):
    site = site_with(2)
    site.hear(FIRST, 2, doubted=doubted)
    change(site)
    assert review_take_over(site.target, site.capacity, NOW) is expected


@pytest.mark.parametrize(("doubted", "expected"), [(True, TakeOver.FROM_DOUBTED), (False, None)])
def test_a_full_host_takes_over_only_from_a_doubted_one(doubted, expected):
    site = site_with(2, make_target("pilots"), processors=1)
    site.add_machines("pilots", 1)
    site.hear(FIRST, 2, doubted=doubted)
    assert taking_over(site) is expected


def site_with_a_large_target(size=4):
    site = site_with(1, make_target("large", min_processors=size, max_processors=size), processors=4)
    site.add(2)
    return site


@pytest.mark.parametrize(("size", "expected"), [(3, True), (4, False)])
def test_a_machine_fits_beside_minimums_if_all_other_workers_leave(size, expected):
    site = site_with_a_large_target(size)
    assert fits_beside_minimums(site["large"], site.capacity) is expected


@pytest.mark.parametrize(
    ("size", "takes_workers", "takes_large", "moves"),
    **cases(
        another_host_can_take_it=(4, {}, None, True),
        that_host_is_silent=(4, SILENT, None, False),
        no_other_host_can=(4, {"processors_possible": 0}, None, False),
        the_large_one_fits_beside_it=(3, {}, None, False),
        the_large_one_never_fits_here=(5, {}, None, False),
        the_large_one_fits_elsewhere=(4, {}, LAST, False),
    ),
)
def test_a_minimum_moves_if_it_keeps_a_target_off_its_only_host(size, takes_workers, takes_large, moves):
    site = site_with_a_large_target(size)
    site.hear("small", **{"processors_possible": 1, **takes_workers})
    if takes_large:
        site.hear(takes_large, target="large", processors_possible=4)
    move_out_of_the_way(site["large"], site.capacity, NOW)
    assert (site.local.self_check.doubted_until > NOW) is moves


@pytest.mark.parametrize(("other", "moves"), [(LAST, True), (FIRST, False)])
def test_of_several_hosts_whose_minimums_are_in_the_way_only_the_first_moves_its_own(other, moves):
    site = site_with(2, make_target("large", min_processors=4, max_processors=4), processors=4)
    site.add()
    site.hear(other, 1, processors_possible=4)
    site.hear(other, target="large", processors_possible=4)
    move_out_of_the_way(site["large"], site.capacity, NOW)
    assert (site.local.self_check.doubted_until > NOW) is moves


def test_a_target_without_a_minimum_is_not_moved():
    site = site_with(0, make_target("large", min_processors=4, max_processors=4), KEPT, processors=4)
    site.add(1)
    site.add(1, KEPT)
    site.hear(LAST, processors_possible=1)
    move_out_of_the_way(site["large"], site.capacity, NOW)
    assert site.local.self_check.doubted_until < NOW
