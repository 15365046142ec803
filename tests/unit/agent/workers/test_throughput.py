"""How many jobs have ended lately."""

import math

import pytest

from vacnet.agent.workers.throughput import Ended, Rates, RecentCount, Throughput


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
        made.add(Ended.of_counters(done, failed), now)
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
    rates = throughput(*counts, is_new=is_new).rates(now)
    assert rates.done == per_minute
    assert rates.failed == per_minute


def test_new_workers_do_not_lengthen_a_count_that_has_begun():
    counts = throughput((0, 0, 0), (30, 5, 0))
    counts.begin()
    assert counts.rates(30).done == 10


def test_failures_are_unknown_without_a_counter_for_them():
    assert throughput((0, 5, None), is_new=True).rates(0) == Rates(done=5)


def test_losing_track_forgets_the_minute_but_not_the_totals_and_the_hour():
    counts = throughput((0, 5, 2), is_new=True)
    counts.lose_track()
    assert counts.rates(1) == Rates()
    counts.add(Ended.of_counters(4, 1), 10)
    assert counts.rates(20) == Rates(done=0, succeeded=0, failed=0, failed_in_hour=3)
    assert counts.done_total == 9
    assert counts.failed_total == 3


@pytest.mark.parametrize(("now", "expected"), [(0, 60), (60, 3600)])
def test_the_rates_change_after_a_minute_and_after_an_hour(now, expected):
    assert throughput((0, 1, 1), is_new=True).next_change(now) == expected


def heard(*news):
    """Each has its time, and attempts of Celery."""
    made = Throughput()
    made.begin()
    for now, ended in news:
        made.add(ended, now)
    return made


def test_a_retry_has_neither_succeeded_nor_failed():
    counts = heard((0, Ended(done=3, succeeded=1, retried=2, tells_failures=True)))
    assert counts.rates(0) == Rates(done=3, succeeded=1, failed=0, failed_in_hour=0)


def test_unheard_jobs_are_divided_like_the_sample_and_rare_failures_are_not_rounded_away():
    sample = Ended(done=16, succeeded=14, failed=2, tells_failures=True)
    counts = heard((0, sample), *((now, Ended(done=1, unjudged=1)) for now in range(1, 17)))
    assert counts.rates(17) == Rates(done=32, succeeded=28, failed=4, failed_in_hour=4, is_estimated=True)
    assert counts.estimated_total == 16
    assert counts.unjudged_total == 0


def test_results_become_unknown_when_the_last_sample_is_two_minutes_old_and_known_with_the_next():
    sample = Ended(done=10, succeeded=10, tells_failures=True)
    counts = heard((0, sample), (120, Ended(done=5, unjudged=5)))
    assert counts.rates(120) == Rates(done=5)
    assert counts.unjudged_total == 5
    counts.add(sample, 121)
    assert counts.rates(121).failed == 0


def test_nothing_is_estimated_from_a_few_results():
    counts = heard((0, Ended(done=1, failed=1, tells_failures=True)), (1, Ended(done=50, unjudged=50)))
    assert counts.failed_total == 1
