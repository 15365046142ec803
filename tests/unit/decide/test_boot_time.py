"""The boot time is learned from the counts of a queue."""

import math
from itertools import accumulate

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


def trained(boot_seconds):
    boot_time = BootTime()
    for since in range(0, 5000, 1000):
        one_job(boot_time, since, boot_seconds)
    return boot_time


def flow(boot_time, boot_polls, polls, rate=4):
    """Let jobs come at a steady rate, each with a machine that takes it so many polls later.

    Return how many jobs it thinks were taken between the last two answers.
    """
    came = [rate] * polls
    left = [0] * boot_polls + came
    counts = [0, *accumulate(one - other for one, other in zip(came, left, strict=False))]
    for poll in range(polls):
        now = 5000 + PERIOD * (poll + 1)
        taken = boot_time.learn(now - PERIOD, counts[poll], now, counts[poll + 1])
        boot_time.note_start(rate, now)
    return taken


def test_in_a_flow_jobs_are_taken_although_the_count_stands_still():
    assert flow(trained(7), boot_polls=2, polls=6) == pytest.approx(4, abs=1)


def test_in_a_flow_a_late_machine_is_given_up_sooner_than_for_single_jobs():
    single = trained(22)
    flowing = trained(22)
    flow(flowing, boot_polls=5, polls=5)
    assert flowing.latest_seconds / flowing.seconds < single.latest_seconds / single.seconds


def test_nothing_is_taken_from_an_empty_queue():
    boot_time = trained(22)
    known = boot_time.seconds
    boot_time.note_start(50, 5000)
    assert learn(boot_time, 5000, [0] * 20) == 0
    assert boot_time.seconds == known


def test_one_odd_job_does_not_overturn_what_many_have_shown():
    boot_time = trained(182)
    one_job(boot_time, 5000, 27)
    assert boot_time.earliest_seconds <= 182 <= boot_time.latest_seconds


def test_machines_that_were_started_in_vain_make_the_guess_longer():
    boot_time = trained(22)
    short = boot_time.seconds
    for _ in range(3):
        boot_time.note_too_short(short)
    boot_time.learn(5000, 1, 5005, 1)
    assert boot_time.seconds > short


def test_without_evidence_the_shortest_guess_holds():
    boot_time = BootTime()
    learn(boot_time, 0, [3, 3, 3])
    assert boot_time.seconds == 1


def test_starts_that_are_far_apart_are_not_taken_for_one():
    boot_time = BootTime()
    boot_time.note_start(1, 0)
    boot_time.note_start(9, 100)
    learn(boot_time, 100, [10] * 5 + [0])
    assert 20 <= boot_time.seconds <= 25


def test_while_a_job_waits_the_guess_grows_only_as_far_as_it_must():
    boot_time = BootTime()
    boot_time.note_start(1, 0)
    learn(boot_time, 0, [1, 1, 1])
    assert 10 < boot_time.seconds < 20


@pytest.mark.parametrize("change", [-30, -2, 0, 1, 30])
@pytest.mark.parametrize(("coming", "going"), [(0.02, 0.02), (1.5, 2.5), (3, 3), (40, 12)])
def test_the_chance_of_a_change_is_that_of_two_poisson_counts(change, coming, going):
    def poisson(count, mean):
        return math.exp(count * math.log(mean) - mean - math.lgamma(count + 1))

    exact = sum(poisson(gone + change, coming) * poisson(gone, going) for gone in range(max(0, -change), 200))
    assert _skellam(change, coming, going) == pytest.approx(exact, rel=0.05)
