"""Counting workers by group."""

import pytest

from tests.unit.agent.small_space import make_row, make_status
from vacnet.agent.long_running.census import Census, Size, census_of_host, census_of_space
from vacnet.decide.rollout import Replacement
from vacnet.gossip.rows import Rollout
from vacnet.gossip.worker_rows import Workers

COUNTS = {"outdated": 3, "outdated_serving": 2, "slots_outdated": 4, "on_trial": 1, "slots_on_trial": 2}
ROLLING_OUT = Census(current=Size(3, 6), on_trial=Size(1, 2), outdated=Size(2, 4), processors=6, leaving=1)
AT_REST = Census(current=Size(6, 12), processors=6, leaving=1)


@pytest.mark.parametrize(("size", "is_any"), [(Size(1, 1), True), (Size(0, 1), False), (Size(1, 0), False)])
def test_a_size_is_used_up_with_its_workers_or_its_slots(size, is_any):
    assert bool(size) is is_any


def test_a_size_does_not_fall_below_nothing():
    assert Size(3, 3) - Size(1, 4) == Size(2, 0)


@pytest.mark.parametrize(("slots", "workers"), [(0, 0), (4, 2), (5, 3)])
def test_slots_are_rounded_up_to_whole_workers(slots, workers):
    assert AT_REST.workers_for(slots) == workers


@pytest.mark.parametrize(("is_rolling_out", "expected"), [(True, ROLLING_OUT), (False, AT_REST)])
def test_a_hosts_workers_have_groups_only_during_a_rollout(is_rolling_out, expected):
    row = make_row(machines_running=7, jobs_unproven=12, workers=Workers(6, 6), rollout=Rollout(**COUNTS))
    assert census_of_host(row, is_rolling_out=is_rolling_out) == expected


@pytest.mark.parametrize(
    ("sums", "expected"),
    [(Replacement(**COUNTS), ROLLING_OUT), (Replacement(on_trial=1, slots_on_trial=2), AT_REST)],
)
def test_the_spaces_workers_have_groups_only_during_a_rollout(sums, expected):
    status = make_status(machines_running=7, jobs_unproven=12, workers=6, worker_processors=6)
    assert census_of_space(status, sums) == expected
