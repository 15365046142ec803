"""Workers on silent hosts count for a minute, and faulty ones until their grace is over."""

import pytest
from msgspec.structs import replace

from tests.unit.agent.long_running.builders import NEW, cases
from tests.unit.agent.small_space import make_status
from vacnet.agent.long_running.lost import LostWorkers, Uncounted


def follow(silent_by_time, **options):
    target = replace(NEW, **{"min_machines_running": 2, **options})
    workers = LostWorkers()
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
        the_first_of_two_within_a_minute=({0: 1, 40: 2, 60: 2}, 1),
        another_host_that_comes_and_goes=({0: 1, 30: 2, 35: 1, 60: 1}, 0),
        a_host_that_falls_silent_again=({0: 1, 60: 1, 70: 0, 80: 1}, 1),
    ),
)
def test_silent_workers_count_towards_the_minimum_for_a_minute(silent_by_time, expected):
    assert follow(silent_by_time).expected_back == expected


SILENT = {"machines_silent": 3, "processors_silent": 6, "work_silent": 12.0}
FAULTY = {"machines_lost": 2, "processors_lost": 8, "work_lost": 4.0}


@pytest.mark.parametrize(
    ("silent_by_time", "sums", "expected"),
    **cases(
        a_silent_host_within_a_minute=({0: 3, 59: 3}, SILENT, Uncounted()),
        a_silent_host_after_a_minute=({0: 3, 60: 3}, SILENT, Uncounted(3, 6, 3, 12.0)),
        only_the_first_of_two_hosts=({0: 1, 60: 1, 70: 3}, SILENT, Uncounted(1, 2, 1, 4.0)),
        only_one_faulty_worker_leaves_the_caps=({0: 0}, FAULTY, Uncounted(1, 4, 2, 4.0)),
        both_kinds=({0: 3, 60: 3}, SILENT | FAULTY, Uncounted(4, 10, 5, 16.0)),
    ),
)
def test_lost_workers_are_left_out_of_the_sums(silent_by_time, sums, expected):
    assert follow(silent_by_time, min_machines_running=0).uncounted(make_status(NEW, **sums)) == expected
