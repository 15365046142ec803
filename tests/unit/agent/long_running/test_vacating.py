"""Which outdated machines have to go so that a replacement fits."""

import pytest
from msgspec.structs import replace

from tests.unit.agent.long_running.builders import NEW, OLD, cases
from tests.unit.agent.long_running.site import Site
from tests.unit.agent.small_space import NOW
from vacnet.agent.constraints import StartCheck
from vacnet.agent.long_running.vacating import groups_to_vacate, lacks_only_room


def check_of(site):
    return StartCheck(site.target, site.capacity, NOW)


@pytest.mark.parametrize(
    ("workers", "options", "holds", "expected"),
    **cases(
        there_is_room=(3, {}, {}, False),
        the_host_is_full=(4, {}, {}, True),
        a_cap_is_reached=(2, {"max_machines_running": 2}, {}, True),
        the_target_is_held_too=(4, {}, {"t": "repair"}, False),
    ),
)
def test_vacating_helps_only_against_a_lack_of_room_or_a_cap(workers, options, holds, expected):
    site = Site(replace(NEW, **options), processors=4)
    site.add(workers, OLD)
    site.set_facts(holds=holds)
    assert lacks_only_room(check_of(site)) is expected


@pytest.mark.parametrize(("spares_allowed", "expected"), [(0, True), (1, False)])
def test_a_spare_lacks_room_if_its_share_has_none(spares_allowed, expected):
    site = Site()
    site.set_status("t", demand=replace(site.target.demand, spare_wanted=1))
    site.space.spares_allowed = spares_allowed
    assert lacks_only_room(check_of(site)) is expected


def site_of(sizes, new_size, processors, **options):
    site = Site(
        replace(NEW, min_processors=new_size, max_processors=new_size, **options), processors=processors
    )
    return site, [site.add(1, OLD, processors=size)[0] for size in sizes]


def groups(site, machines):
    return [[one.processors for one in group] for group in groups_to_vacate(check_of(site), machines)]


@pytest.mark.parametrize(
    ("sizes", "new_size", "processors", "options", "expected"),
    **cases(
        one_for_one=([1, 1], 1, 2, {}, [[1], [1]]),
        two_for_one=([1, 1, 1], 2, 3, {}, [[1, 1]]),
        with_a_free_processor=([1, 1, 1], 2, 4, {}, [[1], [1, 1]]),
        one_that_is_large_enough=([1, 2], 2, 3, {}, [[2]]),
        the_largest_first=([1, 1, 2], 3, 4, {}, [[2, 1]]),
        too_large=([1, 1], 3, 2, {}, []),
        under_a_cap_on_processors=([1, 1, 1], 2, 8, {"max_processors_running": 3}, [[1, 1]]),
    ),
)
def test_as_few_machines_as_possible_go_for_each_replacement(sizes, new_size, processors, options, expected):
    assert groups(*site_of(sizes, new_size, processors, **options)) == expected


def test_room_that_is_being_vacated_counts_for_its_own_replacement():
    site, (first, *others) = site_of([3, 1, 1], new_size=2, processors=5)
    site.rollout.vacate([first])
    assert groups(site, others) == [[1]]
