"""The comparison of the results of new and old workers."""

import pytest

from vacnet.decide.job_results import ROUND_SECONDS, Comparison, Round
from vacnet.gossip.evidence_rows import Attempts

GOOD, BAD = Attempts(begun=50, succeeded=50), Attempts(begun=50, failed=50)


def jobs(succeeded=0, failed=0):
    return Attempts(succeeded + failed, succeeded, failed)


def compared(*rounds):
    comparison = Comparison()
    comparison.add(Attempts(), Attempts(), 0)
    for number, (new, old) in enumerate(rounds):
        comparison.add(new, old, number * ROUND_SECONDS + 1)
        comparison.add(Attempts(), Attempts(), (number + 1) * ROUND_SECONDS)
    return comparison


def is_worse(*rounds):
    return compared(*rounds).is_worse


def test_new_workers_may_suffer_first_and_last_from_an_outage():
    assert not is_worse((GOOD, GOOD), (BAD, GOOD), (BAD, BAD), (BAD, GOOD))


def test_a_third_bad_round_is_no_outage():
    assert is_worse((GOOD, GOOD), (BAD, GOOD), (BAD, GOOD), (BAD, GOOD))


def test_a_version_that_fails_every_job_is_found_although_the_jobs_come_far_apart():
    comparison, fails, succeeds = Comparison(), Attempts(begun=1, failed=1), Attempts(begun=1, succeeded=1)
    for now in range(0, 600, 60):
        comparison.add(fails, Attempts(), now)
        comparison.add(Attempts(), succeeds, now + 30)
    assert comparison.fails_every_job(600, old_are_gone=False)


@pytest.mark.parametrize(
    ("new", "old", "expected"),
    [
        pytest.param(jobs(750, 250), jobs(1000), True, id="a quarter against none"),
        pytest.param(jobs(3, 1), jobs(4), False, id="the same with few jobs"),
        pytest.param(jobs(750, 250), jobs(4), False, id="the same with few old jobs"),
        pytest.param(jobs(9600, 400), jobs(10000), False, id="within the margin of 5%"),
        pytest.param(jobs(9400, 600), jobs(10000), True, id="beyond it"),
        pytest.param(jobs(6600, 3400), jobs(8000, 2000), False, id="within half as many again"),
        pytest.param(jobs(6400, 3600), jobs(8000, 2000), True, id="beyond that"),
        pytest.param(jobs(0, 1000), jobs(200, 800), True, id="all against most"),
        pytest.param(GOOD, BAD, False, id="better"),
    ],
)
def test_a_version_is_worse_if_it_fails_clearly_more_of_enough_jobs(new, old, expected):
    assert is_worse(*[(new, old)] * 3) is expected


@pytest.mark.parametrize(
    ("rounds", "expected"),
    [
        pytest.param([(BAD, GOOD)], True, id="one bad round"),
        pytest.param([(jobs(1, 1), jobs(2))], False, id="one failed job"),
        pytest.param([(BAD, GOOD)] + [(GOOD, GOOD)] * 3, False, id="three rounds ago"),
        pytest.param([(BAD, GOOD)] * 3 + [(GOOD, GOOD)] * 3, True, id="three bad rounds back then"),
    ],
)
def test_a_version_may_be_worse_after_a_recent_bad_round(rounds, expected):
    assert compared(*rounds).may_be_worse is expected


def test_a_round_goes_on_until_it_has_lasted_ten_seconds():
    comparison = Comparison()
    for now in range(30):
        comparison.add(BAD, GOOD, now)
    assert not comparison.is_worse
    comparison.add(BAD, GOOD, 30)
    assert comparison.is_worse


@pytest.mark.parametrize(
    ("rounds", "expected"),
    [
        pytest.param([(GOOD, GOOD)], True, id="together"),
        pytest.param([(GOOD, jobs()), (jobs(), GOOD)], True, id="the new ones first"),
        pytest.param([(jobs(), GOOD), (GOOD, jobs())], False, id="the old ones too early"),
    ],
)
def test_new_jobs_are_compared_only_with_old_ones_of_the_same_time_or_later(rounds, expected):
    assert compared(*rounds).has_baseline is expected


@pytest.mark.parametrize(
    ("attempts", "new_tried", "old_tried"),
    [
        pytest.param(Attempts(begun=5, failed=1), 5, 1, id="jobs that still run"),
        pytest.param(Attempts(begun=1, succeeded=5), 5, 1, id="successes of earlier jobs"),
        pytest.param(Attempts(begun=1, failed=5), 5, 5, id="failures of earlier jobs"),
    ],
)
def test_an_unclear_number_of_jobs_favours_the_new_version(attempts, new_tried, old_tried):
    assert Round(new=attempts).new_tried == new_tried
    assert Round(old=attempts).old_tried == old_tried


@pytest.mark.parametrize(("old", "expected"), [(jobs(1, 2), True), (jobs(2, 2), False), (jobs(2, 1), False)])
def test_the_old_workers_mostly_fail_if_they_did_in_the_last_round(old, expected):
    assert compared((GOOD, GOOD), (GOOD, old)).old_mostly_fail is expected


@pytest.mark.parametrize(
    ("new", "old", "seconds", "old_are_gone", "expected"),
    [
        pytest.param(jobs(0, 10), jobs(3), 30, False, True, id="ten against three"),
        pytest.param(jobs(0, 10), jobs(3), 29, False, False, id="too soon"),
        pytest.param(jobs(0, 9), jobs(3), 30, False, False, id="nine failures"),
        pytest.param(jobs(1, 10), jobs(3), 30, False, False, id="a success"),
        pytest.param(jobs(0, 10), jobs(2), 30, False, False, id="two old successes"),
        pytest.param(jobs(0, 10), jobs(3, 1), 30, False, False, id="an old failure"),
        pytest.param(jobs(0, 10), Attempts(succeeded=3), 30, False, False, id="old jobs from before"),
        pytest.param(jobs(0, 10), jobs(), 30, True, True, id="the old ones are gone"),
    ],
)
def test_ten_failures_without_a_success_are_enough_if_the_old_workers_succeed(
    new, old, seconds, old_are_gone, expected
):
    comparison = Comparison()
    comparison.add(new, old, 0)
    assert comparison.fails_every_job(seconds, old_are_gone=old_are_gone) is expected


def test_old_jobs_that_begin_after_the_failures_may_only_show_the_end_of_an_outage():
    comparison = Comparison()
    comparison.add(jobs(0, 10), jobs(), 0)
    comparison.add(jobs(), jobs(3), 20)
    assert not comparison.fails_every_job(60, old_are_gone=False)
