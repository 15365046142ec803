"""The boot time is learned from the counts of a queue."""

import math

import pytest

from vacnet.decide.boot_time import BootTime, _skellam

PERIOD = 5


def learn(boot_time, since, counts):
    """Give it a count for each period, after one at `since`; return the jobs that it thinks were taken."""
    times = range(since, since + PERIOD * len(counts), PERIOD)
    steps = zip(times, counts, times[1:], counts[1:], strict=False)
    return sum(boot_time.learn(*step) for step in steps)


def one_job(boot_time, since, boot_seconds):
    boot_time.note_start(1, since)
    return learn(boot_time, since, [1] * math.ceil(boot_seconds / PERIOD) + [0])


@pytest.mark.parametrize("boot_seconds", [2, 22, 182])
def test_three_jobs_are_enough_to_learn_it(boot_seconds):
    boot_time = BootTime()
    assert [one_job(boot_time, since, boot_seconds) for since in (0, 1000, 2000)] == [1, 1, 1]
    assert boot_time.earliest_seconds <= boot_seconds <= boot_time.latest_seconds


@pytest.mark.parametrize("boot_seconds", [27, 182])
def test_after_a_quiet_hour_two_jobs_correct_or_confirm_it(boot_seconds):
    boot_time = BootTime()
    for since in range(0, 10_000, 1000):
        one_job(boot_time, since, 182)
    boot_time.note_start(2, 13_000)
    learn(boot_time, 13_000, [2] * math.ceil(boot_seconds / PERIOD) + [0])
    assert boot_time.earliest_seconds <= boot_seconds <= boot_time.latest_seconds


def test_a_burst_whose_count_stands_still_is_taken_to_be_booting_however_quick_machines_were():
    boot_time = BootTime()
    for since in range(0, 2000, 100):
        one_job(boot_time, since, 2)
    boot_time.learn(2995, 0, 3000, 200)
    boot_time.note_start(200, 3000)
    assert learn(boot_time, 3000, [200] * 13) == 0
    assert boot_time.latest_seconds > 60


@pytest.mark.parametrize("change", [-30, -2, 0, 1, 30])
@pytest.mark.parametrize(("coming", "going"), [(0.02, 0.02), (1.5, 2.5), (3, 3), (40, 12)])
def test_the_chance_of_a_change_is_that_of_two_poisson_counts(change, coming, going):
    def poisson(count, mean):
        return math.exp(count * math.log(mean) - mean - math.lgamma(count + 1))

    exact = sum(poisson(gone + change, coming) * poisson(gone, going) for gone in range(max(0, -change), 200))
    assert _skellam(change, coming, going) == pytest.approx(exact, rel=0.05)
