"""A new version's jobs are compared with the last ones of the old version."""

from itertools import cycle, islice

import pytest

from tests.unit.agent.long_running.builders import cases, jobs
from vacnet.decide.job_record import Doubt, JobRecord, is_measure

GOOD, BAD = jobs(1), jobs(failed=1)
EVERY_FOURTH = [GOOD, GOOD, GOOD, BAD]
EVERY_OTHER = [GOOD, BAD]
EVERY_TENTH = [BAD, *[GOOD] * 9]
SPOTLESS = jobs(200)


def times(pattern, count):
    return list(islice(cycle(pattern), count))


def doubt_after(readings, record=SPOTLESS, pause=1.0):
    doubt = Doubt()
    for number, new in enumerate(readings):
        doubt.add(new, record, number * pause)
        if new.failed:
            doubt.judge(record)
    return doubt


def record_of(readings):
    record = JobRecord()
    for one in readings:
        record.add(one)
    return record.results


@pytest.mark.parametrize(
    ("readings", "expected"),
    **cases(
        none=([jobs()], jobs()),
        few=([GOOD, BAD, jobs(3)], jobs(4, 1)),
        older_ones_are_forgotten=([jobs(failed=50), *[GOOD] * 200], jobs(200)),
        a_steady_rate=(times(EVERY_TENTH, 200), jobs(180, 20)),
        trouble_has_just_begun=([*[GOOD] * 180, *times(EVERY_FOURTH, 20)], jobs(15, 5)),
    ),
)
def test_a_record_has_the_last_jobs(readings, expected):
    assert record_of(readings) == expected


@pytest.mark.parametrize(
    ("record", "expected"), [(jobs(19), False), (jobs(20), True), (jobs(10, 10), True), (jobs(10, 11), False)]
)
def test_a_record_is_no_measure_if_it_is_short_or_most_jobs_failed(record, expected):
    assert is_measure(record) is expected


@pytest.mark.parametrize(
    ("before", "record", "successes"),
    **cases(
        no_failure=([], SPOTLESS, 20),
        one_failure=([BAD], SPOTLESS, 27),
        one_that_is_usual=([BAD], jobs(160, 40), 23),
        an_outage=([BAD] * 500, SPOTLESS, 34),
        a_bad_hour=(times(EVERY_OTHER, 3600), SPOTLESS, 40),
    ),
)
def test_enough_successes_end_the_doubt(before, record, successes):
    assert not doubt_after([*before, *[GOOD] * (successes - 1)], record).is_over
    cleared = doubt_after([*before, *[GOOD] * successes], record)
    assert (cleared.is_over, cleared.is_worse) == (True, False)


@pytest.mark.parametrize(
    ("readings", "record", "expected"),
    **cases(
        every_fourth_job=(times(EVERY_FOURTH, 90), SPOTLESS, True),
        for_only_a_minute=(times(EVERY_FOURTH, 60), SPOTLESS, False),
        against_a_short_record=(times(EVERY_FOURTH, 90), jobs(23), True),
        against_a_short_one_with_a_failure=(times(EVERY_FOURTH, 900), jobs(39, 1), False),
        against_too_short_a_record=(times(EVERY_OTHER, 900), jobs(19), False),
        as_the_old_version_did=(times(EVERY_FOURTH, 900), jobs(150, 50), False),
        five_times_as_many=(times(EVERY_FOURTH, 200), jobs(190, 10), True),
        nine_of_ten=(times([GOOD, *[BAD] * 9], 300), SPOTLESS, True),
        a_long_outage=([GOOD, *[BAD] * 300, GOOD, BAD], SPOTLESS, False),
        every_job_for_over_five_minutes=([GOOD, *[BAD] * 301], SPOTLESS, True),
        outages_that_return=(times([*[BAD] * 20, *[GOOD] * 50], 900), SPOTLESS, False),
        a_minute_of_trouble_among_usual_failures=(
            [*times(EVERY_TENTH, 20), *[jobs(5, 5)] * 60, *times(EVERY_TENTH, 20)],
            jobs(180, 20),
            False,
        ),
        a_burst_and_a_little_bad_luck=(
            [*[jobs(5, 5)] * 30, *times([BAD, *[GOOD] * 6], 140)],
            jobs(190, 10),
            False,
        ),
        a_burst_and_three_strays=([*[jobs(1, 1)] * 30, *[GOOD] * 35, BAD, BAD, GOOD, BAD], SPOTLESS, False),
        both_ends_of_an_outage=(
            [*[GOOD] * 10, jobs(9, 20), *[jobs(failed=30)] * 200, jobs(9, 20), *[GOOD] * 10, BAD],
            SPOTLESS,
            False,
        ),
    ),
)
def test_a_version_is_worse_only_if_its_failures_go_on(readings, record, expected):
    assert doubt_after(readings, record).is_worse is expected


@pytest.mark.parametrize(("count", "expected"), [(9, False), (10, True)])
def test_rare_jobs_need_ten_failures_in_a_row(count, expected):
    assert doubt_after([GOOD, *[BAD] * count], pause=60).is_worse is expected


@pytest.mark.parametrize(("count", "expected"), [(24, False), (32, True)])
def test_rare_jobs_need_five_failures_beside_the_worst_stretch(count, expected):
    assert doubt_after(times(EVERY_FOURTH, count), pause=60).is_worse is expected
