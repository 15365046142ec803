"""How many jobs have ended lately."""

import math

import pytest

from vacnet.agent.workers.throughput import RecentCount, Throughput


def counted(*events):
    count = RecentCount(60)
    for now, number in events:
        count.add(number, now)
    return count


@pytest.mark.parametrize(
    ("events", "now", "expected"),
    [
        pytest.param([(0, 1), (30, 2)], 59, 3, id="all are recent"),
        pytest.param([(0, 1), (30, 2)], 60, 2, id="the first is a period old"),
        pytest.param([(0, 1), (0.5, 2)], 60, 0, id="close ones expire together"),
        pytest.param([(0, 1), (1, 2)], 60, 2, id="those a step apart do not"),
        pytest.param([(0, 1), (100, 2)], 100, 2, id="after a pause"),
    ],
)
def test_only_recent_events_count(events, now, expected):
    assert counted(*events).at(now) == expected


@pytest.mark.parametrize(("now", "expected"), [(30, 60), (60, 90), (90, math.inf)])
def test_the_count_changes_when_its_oldest_event_expires(now, expected):
    assert counted((0, 1), (10, 0), (30, 1)).next_change(now) == expected


def throughput(*counts, is_new=False):
    """Each count has its time, the jobs that have ended, and those of them that have failed."""
    made = Throughput()
    if is_new:
        made.begin()
    for now, done, failed in counts:
        made.add(done, failed, now)
    return made


@pytest.mark.parametrize(
    ("counts", "is_new", "now", "per_minute"),
    [
        pytest.param([], True, 100, None, id="no counter"),
        pytest.param([(0, 0, 0), (9, 5, 5)], False, 9, None, id="counted too briefly"),
        pytest.param([(0, 0, 0), (10, 5, 5)], False, 10, 30, id="scaled up to a minute"),
        pytest.param([(0, 0, 0), (100, 5, 5)], False, 100, 5, id="the last minute"),
        pytest.param([(0, 99, 99), (30, 5, 5)], False, 30, 10, id="earlier jobs belong to no minute"),
        pytest.param([(0, 99, 99), (0, 99, 99), (30, 5, 5)], False, 30, 10, id="nor do another worker's"),
        pytest.param([(0, 5, 5)], True, 0, 5, id="new workers have missed none"),
    ],
)
def test_the_rate_is_that_of_the_time_in_which_no_job_was_missed(counts, is_new, now, per_minute):
    done, failed, _ = throughput(*counts, is_new=is_new).rates(now)
    assert done == per_minute
    assert failed == per_minute


def test_new_workers_do_not_lengthen_a_count_that_has_begun():
    counts = throughput((0, 0, 0), (30, 5, 0))
    counts.begin()
    assert counts.rates(30)[0] == 10


def test_failures_are_unknown_without_a_counter_for_them():
    assert throughput((0, 5, None), is_new=True).rates(0) == (5, None, None)


def test_losing_track_forgets_the_minute_but_not_the_totals_and_the_hour():
    counts = throughput((0, 5, 2), is_new=True)
    counts.lose_track()
    assert counts.rates(1) == (None, None, None)
    counts.add(4, 1, 10)
    assert counts.rates(20) == (0, 0, 3)
    assert counts.done_total == 9
    assert counts.failed_total == 3


@pytest.mark.parametrize(("now", "expected"), [(0, 60), (60, 3600)])
def test_the_rates_change_after_a_minute_and_after_an_hour(now, expected):
    assert throughput((0, 1, 1), is_new=True).next_change(now) == expected
