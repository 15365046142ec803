"""How many workers seem idle, and how long a new one takes to start up."""

import pytest
from msgspec.structs import replace

from tests.unit.agent.long_running.builders import NEW, cases
from tests.unit.agent.small_space import make_status
from vacnet.agent.long_running.idle import Idle, StartUp
from vacnet.agent.long_running.load import Reading
from vacnet.decide.target_status import QueueAnswer


def reading(at=0.0, waiting=0, held=0, *, has_moved=False, is_exact=True, is_creating=False):
    answer = QueueAnswer(at, at, waiting, held, has_moved)
    return Reading(answer, slots=4, held=held, is_exact=is_exact, is_creating=is_creating)


def idle_after(answer, set_aside=0):
    idle = Idle()
    idle.read(NEW, answer, needed=0, set_aside=set_aside)
    return idle


LARGE = replace(NEW, jobs_per_processor=4)


@pytest.mark.parametrize(
    ("idle", "target", "reports", "expected"),
    **cases(
        no_answer=(Idle(), NEW, {}, 0),
        no_job=(idle_after(reading()), NEW, {}, 4),
        a_job_waits=(idle_after(reading(waiting=1)), NEW, {}, 0),
        it_is_set_aside=(idle_after(reading(waiting=1), set_aside=1), NEW, {}, 4),
        three_jobs_run=(idle_after(reading(held=3)), NEW, {"workers_reporting": 4}, 1),
        dead_workers_have_left_jobs_behind=(
            idle_after(reading(held=12, is_exact=False)),
            NEW,
            {"workers_reporting": 4, "jobs_running": 2},
            2,
        ),
        a_minimum=(idle_after(reading(held=1)), replace(NEW, min_machines_running=3), {}, 1),
        large_workers_without_reports=(idle_after(reading(held=9)), LARGE, {"workers_reporting": 3}, 0),
        two_of_them_have_all_jobs=(
            idle_after(reading(held=7)),
            LARGE,
            {"workers_reporting": 4, "workers_occupied": 2},
            2,
        ),
        their_jobs_are_short=(idle_after(reading(held=7)), LARGE, {"workers_reporting": 4}, 3),
    ),
)
def test_workers_are_idle_if_no_job_waits_and_they_cannot_be_holding_one(idle, target, reports, expected):
    assert idle.count(make_status(target, workers=4, **reports)) == expected


@pytest.mark.parametrize(
    ("idle", "expected"),
    **cases(
        no_answer=(Idle(), False),
        running_jobs_are_counted=(idle_after(reading(has_moved=True)), True),
        nothing_moves=(idle_after(reading(is_exact=False)), True),
        uncounted_jobs_move=(idle_after(reading(is_exact=False, has_moved=True)), False),
    ),
)
def test_idleness_is_sure_unless_jobs_may_run_unseen(idle, expected):
    assert idle.is_sure is expected


@pytest.mark.parametrize(
    ("waiting_before", "at", "needed", "expected"),
    **cases(
        slots_lack_soon=(0, 59, 5, True),
        slots_lack_after_idle_seconds=(0, 60, 5, False),
        the_others_are_enough=(0, 10, 4, False),
        it_left_while_jobs_waited=(1, 10, 5, False),
    ),
)
def test_a_target_is_wary_if_jobs_wait_because_an_idle_worker_has_left(waiting_before, at, needed, expected):
    idle = idle_after(reading(waiting=waiting_before))
    idle.note_loss(0.0)
    idle.read(NEW, reading(at, waiting=1), needed, 0)
    assert idle.is_wary is expected


@pytest.mark.parametrize(
    ("answer", "expected"),
    **cases(
        no_job_for_a_while=(reading(69), True),
        no_job_for_idle_seconds=(reading(70), False),
        a_job_runs=(reading(500, held=1), True),
        a_job_has_come_and_gone=(reading(500, has_moved=True), True),
    ),
)
def test_a_target_stays_wary_while_jobs_keep_coming(answer, expected):
    idle = Idle(is_wary=True)
    idle.read(NEW, reading(10, waiting=1), 0, 0)
    idle.read(NEW, answer, 0, 0)
    assert idle.is_wary is expected


@pytest.mark.parametrize(
    ("before", "after", "waiting", "expected"),
    **cases(
        the_first_worker=(0, 1, 1, True),
        no_job_waits=(0, 1, 0, False),
        a_second_worker=(1, 2, 1, False),
        no_worker=(0, 0, 1, False),
    ),
)
def test_only_the_start_of_a_first_worker_for_waiting_jobs_is_timed(before, after, waiting, expected):
    start_up = StartUp()
    start_up.note_workers(before, after, waiting, now=0.0)
    assert start_up.is_first is expected


@pytest.mark.parametrize(
    ("earlier", "taken_at", "is_exact", "seconds"),
    **cases(
        between_two_polls=(reading(10), 20, True, 15),
        without_the_pull_of_its_image=(reading(10, is_creating=True), 20, True, 5),
        a_poll_from_before_its_start=(reading(-10), 20, True, 10),
        ten_minutes_at_most=(reading(1000), 1010, True, 600),
        a_bare_count_may_have_hidden_jobs=(reading(100), 110, False, 30),
    ),
)
def test_the_start_up_lasts_until_the_first_job_is_taken(earlier, taken_at, is_exact, seconds):
    start_up = StartUp()
    start_up.note_workers(0, 1, waiting=1, now=0.0)
    start_up.read(NEW, earlier, taken_at=-100.0)
    start_up.read(NEW, reading(taken_at, is_exact=is_exact), taken_at)
    assert start_up.seconds == seconds
    assert not start_up.is_first
