"""Whether one worker is idle, busy or stuck."""

import math

import pytest

from vacnet.agent.workers.activity import Activity, Waiting
from vacnet.agent.workers.news import WorkerChecked, WorkerReport
from vacnet.api.workers import WorkerState

NO_JOBS = Waiting(since=math.inf, until=0, held_seconds=0)


def report(running=0, done=0, **fields):
    return WorkerReport(uuid="a", running=running, done=done, **fields)


IDLE = report()
BUSY = report(1)
SILENT = report(is_silent=True)
PAUSED = report(is_paused=True)


def after(*reports, jobs_since=math.inf, held_seconds=0):
    """Each report comes with its time. The queue is polled at the same times."""
    activity = Activity()
    for now, one in reports:
        activity.read(one, Waiting(jobs_since, now, held_seconds), now)
    return activity


@pytest.mark.parametrize(
    ("last", "state"),
    [
        (None, None),
        (IDLE, WorkerState.IDLE),
        (BUSY, WorkerState.BUSY),
        (SILENT, WorkerState.SILENT),
        (PAUSED, WorkerState.PAUSED),
    ],
)
def test_while_no_job_waits_the_state_is_what_the_worker_says(last, state):
    assert after((0, last), (1000, last)).state is state


@pytest.mark.parametrize(
    ("reports", "jobs_since", "is_overdue"),
    [
        pytest.param([(0, IDLE), (119, IDLE)], 0, False, id="not yet two minutes"),
        pytest.param([(0, IDLE), (120, IDLE)], 0, True, id="idle for two minutes"),
        pytest.param([(0, IDLE), (200, IDLE)], 100, False, id="the jobs came later"),
        pytest.param([(100, IDLE), (200, IDLE)], 0, False, id="the worker came later"),
        pytest.param([(0, BUSY), (200, BUSY)], 0, False, id="a long job"),
        pytest.param([(0, IDLE), (200, report(done=1))], 0, False, id="a short job in between"),
        pytest.param([(0, report(done=None)), (200, report(done=None))], 0, False, id="counts no jobs"),
        pytest.param([(0, PAUSED), (200, PAUSED)], 0, False, id="paused"),
        pytest.param([(0, IDLE), (200, None)], 0, False, id="cannot be read"),
        pytest.param([(0, IDLE), (200, SILENT)], 0, False, id="has just fallen silent"),
        pytest.param([(0, SILENT), (200, IDLE)], 0, False, id="has just come back"),
        pytest.param(
            [(0, report(1, is_silent=True)), (200, report(1, is_silent=True))], 0, True, id="silent"
        ),
    ],
)
def test_a_worker_is_overdue_if_it_begins_nothing_while_jobs_wait(reports, jobs_since, is_overdue):
    assert after(*reports, jobs_since=jobs_since).is_overdue is is_overdue


@pytest.mark.parametrize(
    ("held_seconds", "state"), [(89, WorkerState.STUCK), (90, WorkerState.BLOCKED)], ids=["briefly", "long"]
)
def test_an_overdue_worker_may_wait_for_a_message_that_was_held_long(held_seconds, state):
    assert after((0, IDLE), (200, IDLE), jobs_since=0, held_seconds=held_seconds).state is state


def test_a_fault_lasts_from_when_it_was_first_seen_until_the_worker_recovers():
    stuck = [(0, IDLE), (200, IDLE), (300, IDLE)]
    assert after(*stuck, jobs_since=0).faulty_since == 200
    assert after(*stuck, (302, BUSY), jobs_since=0).faulty_since == math.inf


@pytest.mark.parametrize(
    ("verdict", "is_faulty"),
    [
        pytest.param(WorkerChecked("a", is_healthy=False), True, id="fails"),
        pytest.param(
            WorkerChecked("a", is_healthy=False, by_image=True), False, id="fails its image's check"
        ),
        pytest.param(WorkerChecked("a", is_healthy=True), False, id="passes"),
        pytest.param(WorkerChecked("a", is_healthy=None), False, id="no verdict yet"),
    ],
)
def test_only_the_admins_own_check_makes_a_worker_faulty(verdict, is_faulty):
    activity = Activity()
    activity.check(verdict, 0)
    assert activity.is_faulty is is_faulty


@pytest.mark.parametrize(
    ("last", "running"), [(None, None), (report(2), 2), (report(2, is_silent=True), None)]
)
def test_only_a_fresh_report_says_how_many_jobs_run(last, running):
    assert after((0, last)).running == running


@pytest.mark.parametrize(
    ("first", "has_reported", "has_worked"),
    [(None, False, False), (IDLE, True, False), (BUSY, True, True), (report(done=1), True, True)],
)
def test_a_report_and_a_job_are_remembered(first, has_reported, has_worked):
    activity = after((0, first), (2, None))
    assert activity.has_reported is has_reported
    assert activity.has_worked is has_worked


@pytest.mark.parametrize(
    ("reports", "since"),
    [
        pytest.param([(0, IDLE)], math.inf, id="one report says nothing of short jobs"),
        pytest.param([(0, IDLE), (2, IDLE), (4, IDLE)], 2, id="idle"),
        pytest.param([(0, IDLE), (2, IDLE), (4, report(done=1))], math.inf, id="a short job"),
        pytest.param([(0, IDLE), (2, IDLE), (4, BUSY)], math.inf, id="a job runs"),
        pytest.param([(0, IDLE), (2, IDLE), (4, None)], math.inf, id="cannot be read"),
    ],
)
def test_a_worker_is_quiet_while_its_reports_show_no_job(reports, since):
    assert after(*reports).quiet_since == since


@pytest.mark.parametrize(
    ("reports", "is_busy"),
    [
        pytest.param([(0, IDLE)], False, id="idle"),
        pytest.param([(0, BUSY)], True, id="a job runs"),
        pytest.param([(0, SILENT)], True, id="silent"),
        pytest.param([(0, BUSY), (59, None)], True, id="briefly unread"),
        pytest.param([(0, BUSY), (60, None)], False, id="unread for a minute"),
    ],
)
def test_a_worker_is_busy_while_it_may_have_a_job(reports, is_busy):
    assert after(*reports).is_busy is is_busy


def test_after_forgetting_a_missing_report_frees_the_worker_at_once():
    activity = after((0, IDLE), (20, BUSY))
    activity.forget()
    activity.read(None, NO_JOBS, 22)
    assert activity.is_free


@pytest.mark.parametrize(("seconds", "is_occupied"), [(14, False), (15, True)])
def test_a_worker_is_occupied_once_it_was_not_seen_idle_for_a_while(seconds, is_occupied):
    assert after((0, IDLE), (seconds, BUSY)).is_occupied is is_occupied


@pytest.mark.parametrize(
    ("reports", "is_free", "was_freed"),
    [
        pytest.param([(2, IDLE)], True, False, id="always idle"),
        pytest.param([(2, BUSY)], False, False, id="busy"),
        pytest.param([(2, BUSY), (4, BUSY)], False, False, id="still busy"),
        pytest.param([(2, BUSY), (4, IDLE)], True, True, id="after a short job"),
        pytest.param([(20, BUSY), (22, IDLE), (26, IDLE)], False, False, id="others may not know yet"),
        pytest.param([(20, BUSY), (22, IDLE), (27, IDLE)], True, True, id="they have heard"),
    ],
)
def test_a_worker_is_free_once_other_hosts_know_that_it_has_no_job(reports, is_free, was_freed):
    activity = after((0, IDLE), *reports)
    assert activity.is_free is is_free
    assert activity.was_freed is was_freed


def test_faulty_workers_have_the_least_value_and_busy_ones_the_most():
    stuck = after((0, IDLE), (200, IDLE), jobs_since=0)
    assert stuck.value < after((0, SILENT)).value < after((0, IDLE)).value < after((0, BUSY)).value
