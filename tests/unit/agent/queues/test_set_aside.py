"""Which counted jobs are set aside, when they are tried again, and when they are released."""

import pytest

from tests.unit.agent.small_space import (
    NOW,
    OPEN,
    PROBING,
    QUEUE,
    answered,
    make_machine,
    make_queue,
    make_status,
)
from vacnet.agent.queues.set_aside import Retries, SetAside, has_found_work


def status_at(later, waiting, window=OPEN, target=QUEUE, **fields):
    return make_status(target, window, **answered(waiting, NOW + later), **fields)


def judge(counts, *, tried=100, set_aside=None, born=0, during=None, **fields):
    """Judge a machine that was created `born` seconds after the first of these answers, one a second."""
    set_aside = set_aside or SetAside()
    for second, waiting in enumerate(counts):
        status = status_at(second, waiting, **({"jobs_unproven": 1} if during is None else during), **fields)
        set_aside.read_answer(status, tried, NOW + second)
    has_missed = set_aside.judge(make_machine(age=-born), status, NOW + len(counts))
    assert has_missed is (set_aside.jobs > 0)
    return set_aside


@pytest.mark.parametrize(
    ("counts", "given", "jobs"),
    [
        pytest.param([30, 30], {}, 30, id="the count stays"),
        pytest.param([30, 35], {}, 30, id="new jobs were not missed"),
        pytest.param([30, 30], {"tried": 8}, 8, id="only those that had machines"),
        pytest.param([30, 30], {"tried": 1, "window": PROBING}, 30, id="all after a back-off"),
        pytest.param([30, 29], {}, 0, id="alone, and the count fell: it took a job"),
        pytest.param([30, 0, 30], {}, 30, id="alone: it held the jobs and gave them back"),
        pytest.param([30, 29], {"machines_running": 1}, 29, id="a rival took one"),
        pytest.param([30, 29], {"proof_at": NOW + 1}, 29, id="a rival took one and has ended"),
        pytest.param([30, 29], {"proof_at": NOW - 1}, 0, id="earlier work makes no rival"),
        pytest.param([30, 0, 30], {"machines_running": 1}, 0, id="it lost a race"),
        pytest.param([0, 30, 30], {"machines_running": 1, "born": 1}, 30, id="empty only before its life"),
    ],
)
def test_a_machine_without_work_sets_aside_the_jobs_that_stayed_in_the_count(counts, given, jobs):
    assert judge(counts, **given).jobs == jobs


def test_a_further_miss_releases_no_jobs():
    assert judge([30, 30], tried=1, set_aside=SetAside(jobs=8)).jobs == 8


@pytest.mark.parametrize(
    ("during", "jobs"),
    [
        pytest.param({"jobs_unproven": 1}, 20, id="a machine for jobs"),
        pytest.param({"taken": 1}, 20, id="a probe"),
        pytest.param({}, 30, id="no machine"),
    ],
)
def test_earlier_counts_are_kept_only_while_a_machine_may_be_judged_by_them(during, jobs):
    assert judge([20, 30], during=during).jobs == jobs


@pytest.mark.parametrize(
    ("counts", "fields", "jobs"),
    [
        pytest.param([30, 40], {}, 30, id="no fall"),
        pytest.param([28], {}, 24, id="three for each job that leaves"),
        pytest.param([28, 30, 28], {}, 24, id="each job once"),
        pytest.param([10], {}, 0, id="all"),
        pytest.param([0, 0, 0], {}, 30, id="empty for two lives of a machine"),
        pytest.param([0, 0, 0, 0], {}, 0, id="empty for longer"),
        pytest.param([0, 0, 30, 0], {}, 30, id="not empty all the time"),
        pytest.param([0], {"proof_at": NOW}, 0, id="empty after work"),
        pytest.param([0], {"proof_at": NOW - 1}, 30, id="that work came before the miss"),
    ],
)
def test_jobs_are_released_when_the_count_falls(counts, fields, jobs):
    set_aside = SetAside()
    set_aside.begin(30, NOW)
    for second, waiting in enumerate(counts):
        set_aside.read_answer(status_at(second, waiting, nowork_life_seconds=1, **fields), 0, NOW + second)
    assert set_aside.jobs == jobs


# --- retries ----------------------------------------------------------------------------------------------


def make_retries():
    """Return the retries of 100 jobs that were set aside `NOW`."""
    retries = Retries()
    retries.note(status_at(0, 100, jobs_set_aside=100))
    return retries


def review(retries, later, *, missed=0, **fields):
    status = status_at(later, 100, **{"jobs_set_aside": 100, **fields})
    retries.note(status)
    return retries.review(status, NOW + missed)


@pytest.mark.parametrize(
    ("missed", "due"),
    [
        pytest.param(0, 0, id="the first at once"),
        pytest.param(-10, -10, id="also if the miss came before the answer"),
        pytest.param(30, 60, id="after as long as they have been set aside"),
        pytest.param(1000, 1080, id="at most backoff_max_seconds"),
    ],
)
def test_jobs_that_are_set_aside_are_tried_again(missed, due):
    for later, is_due in ((due - 1, False), (due, True)):
        retries = make_retries()
        retries.review(status_at(later, 100, jobs_set_aside=100), NOW + missed)
        assert retries.is_due is is_due


@pytest.mark.parametrize(
    ("waiting", "set_aside", "is_due"),
    [
        pytest.param(1, 1, False, id="no change"),
        pytest.param(0, 1, True, id="the queue was empty"),
        pytest.param(1, 0, True, id="all were released"),
    ],
)
def test_the_pause_before_a_retry_begins_again_after(waiting, set_aside, is_due):
    retries = make_retries()
    target = make_queue(backoff_max_seconds=3600)
    retries.note(status_at(1000, waiting, jobs_set_aside=set_aside))
    retries.note(status_at(1300, 1, jobs_set_aside=1))
    retries.review(status_at(1600, 1, target=target, jobs_set_aside=1), NOW + 1400)
    assert retries.is_due is is_due


@pytest.mark.parametrize(
    ("later", "fields", "released"),
    [
        pytest.param(11, {"proof_at": NOW + 5}, 3, id="work, and no miss for two periods"),
        pytest.param(10, {"proof_at": NOW + 5}, 0, id="a miss may yet be reported"),
        pytest.param(11, {"proof_at": NOW + 5, "nowork_life_seconds": 5}, 0, id="a miss takes longer"),
        pytest.param(11, {"proof_at": NOW - 5}, 0, id="no work since the miss"),
        pytest.param(11, {"proof_at": NOW + 5, "window": PROBING}, 0, id="a probe is needed"),
    ],
)
def test_jobs_are_released_while_machines_find_work(later, fields, released):
    assert review(make_retries(), later, **fields) == released


def test_more_and_more_jobs_are_released_with_pauses_between():
    retries = make_retries()
    released = [review(retries, later, proof_at=NOW + later) for later in (20, 25, 40, 60, 80, 100)]
    assert released == [3, 0, 9, 27, 81, 100]


def test_a_miss_makes_the_next_release_small_again():
    retries = make_retries()
    review(retries, 20, proof_at=NOW + 20)
    assert review(retries, 80, missed=30, proof_at=NOW + 80) == 3


@pytest.mark.parametrize(("proof_at", "has_found"), [(None, False), (NOW - 1, False), (NOW, True)])
def test_work_is_found_by_a_proof_at_or_after_a_time(proof_at, has_found):
    assert has_found_work(make_status(proof_at=proof_at), NOW) is has_found
