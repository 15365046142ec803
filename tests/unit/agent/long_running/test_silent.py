"""Workers on silent hosts count for a minute, and then give way to the minimum."""

import pytest
from msgspec.structs import replace

from tests.unit.agent.long_running.builders import NEW, cases
from tests.unit.agent.small_space import make_status
from vacnet.agent.long_running.silent import SilentWorkers


def follow(silent_by_time, **options):
    target = replace(NEW, **{"min_machines_running": 2, **options})
    workers = SilentWorkers()
    for now, silent in silent_by_time.items():
        workers.follow(make_status(target, machines_silent=silent), now)
    return workers


@pytest.mark.parametrize(
    ("silent_by_time", "expected"),
    **cases(
        within_a_minute=({0: 1, 59: 1}, 1),
        after_a_minute=({0: 1, 30: 1, 60: 1}, 0),
        more_than_the_minimum=({0: 5}, 2),
        a_second_host=({0: 1, 60: 1, 70: 2}, 1),
        a_host_that_falls_silent_again=({0: 1, 60: 1, 70: 0, 80: 1}, 1),
    ),
)
def test_silent_workers_count_towards_the_minimum_for_a_minute(silent_by_time, expected):
    assert follow(silent_by_time).expected_back == expected


@pytest.mark.parametrize(
    ("options", "lost"),
    **cases(
        no_cap=({}, 0),
        a_cap_with_room_for_all=({"max_machines_running": 9}, 0),
        a_cap_with_room_for_one_more=({"max_machines_running": 3}, 2),
        a_cap_below_the_minimum=({"max_machines_running": 1}, 3),
        a_cap_on_processors=({"max_processors_running": 6, "max_processors": 2}, 1),
        the_lower_of_two_caps=({"max_processors_running": 9, "max_machines_running": 2}, 3),
        no_minimum=({"max_machines_running": 3, "min_machines_running": 0}, 0),
    ),
)
def test_only_as_many_cease_to_count_towards_a_cap_as_the_minimum_needs(options, lost):
    assert follow({0: 3, 60: 3}, **options).lost == lost
