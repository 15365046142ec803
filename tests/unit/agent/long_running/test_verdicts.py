"""Which successors count as passed, and which as failed."""

import math

import pytest

from tests.unit.agent.long_running.builders import cases, reporting, worker
from tests.unit.agent.small_space import NOW, make_outcome
from vacnet.agent.long_running.trials import State, Trial
from vacnet.agent.long_running.verdicts import End, Verdicts
from vacnet.agent.own_machine import EndKind

CRASH = 700
EXIT = 200


def counting(**fields):
    """Return the verdicts of a rollout that began long ago."""
    verdicts = Verdicts(**fields)
    verdicts.begin_count(NOW - 1000)
    return verdicts


def end(code=CRASH, state=State.UNPROVEN, *, at=NOW, ran_jobs=False, is_replacing=True, stopped="", **fields):
    """Return the end of a worker whose trial is in this state; None if it has no trial."""
    return End(
        machine=worker(**{"age": 50, **fields}),
        trial=Trial(state=state) if state else None,
        outcome=make_outcome(code, stopped=stopped),
        at=at,
        ran_jobs=ran_jobs,
        is_replacing=is_replacing,
    )


def counted(verdicts):
    return "failure" if verdicts.failed(NOW) else "pass" if verdicts.passed else "nothing"


@pytest.mark.parametrize(
    ("ended", "expected"),
    **cases(
        a_crash_on_trial=(end(), "failure"),
        a_crash_on_trial_with_nothing_to_replace=(end(age=500, is_replacing=False), "failure"),
        a_crash_after_the_pass=(end(CRASH, State.PASSED, age=500), "failure"),
        a_young_crash_after_the_rollout=(end(CRASH, State.PASSED, age=119, is_replacing=False), "failure"),
        a_later_crash_after_the_rollout=(end(CRASH, State.PASSED, age=120, is_replacing=False), "nothing"),
        a_crash_without_a_trial=(end(CRASH, None), "failure"),
        a_crash_outside_a_rollout=(end(CRASH, None, is_replacing=False), "nothing"),
        an_early_exit=(end(EXIT, age=5), "failure"),
        an_exit_with_a_proof=(end(EXIT), "pass"),
        an_exit_under_suspicion=(end(EXIT, State.SUSPECTED), "failure"),
        an_exit_after_only_failed_jobs=(end(EXIT, activity=reporting(failed=1)), "nothing"),
        a_crash_after_only_failed_jobs=(end(activity=reporting(failed=1)), "failure"),
        an_exit_after_the_pass=(end(EXIT, State.PASSED), "nothing"),
        a_spare_that_has_done_its_job=(end(EXIT, age=5, end_kind=EndKind.OK), "pass"),
        asked_to_leave=(end(leave_by=NOW), "nothing"),
        stopped_by_the_admin=(end(stopped="by an admin"), "nothing"),
    ),
)
def test_an_end_counts_if_it_says_something_about_the_version(ended, expected):
    verdicts = counting()
    verdicts.count_end(ended)
    assert counted(verdicts) == expected


@pytest.mark.parametrize(
    ("earlier", "is_outdated", "ran_jobs", "expected"),
    **cases(
        an_outdated_worker_did_so=(end(state=None, ran_jobs=True), True, True, "pass"),
        just_before_the_rollout=(
            end(state=None, ran_jobs=True, at=NOW - 1119, is_replacing=False),
            False,
            True,
            "pass",
        ),
        long_before_the_rollout=(
            end(state=None, ran_jobs=True, at=NOW - 1120, is_replacing=False),
            False,
            True,
            "failure",
        ),
        another_successor_did_so=(end(ran_jobs=True), False, True, "failure"),
        the_outdated_one_ran_no_jobs=(end(state=None), True, True, "failure"),
        the_successor_ran_no_jobs=(end(state=None, ran_jobs=True), True, False, "failure"),
    ),
)
def test_a_crash_after_some_jobs_is_a_pass_if_the_old_workers_exit_likewise(
    earlier, is_outdated, ran_jobs, expected
):
    verdicts = counting()
    verdicts.note_usual_exit(earlier, is_outdated=is_outdated)
    verdicts.count_end(end(ran_jobs=ran_jobs))
    assert counted(verdicts) == expected


@pytest.mark.parametrize(
    ("code", "has_run", "expected"),
    **cases(
        they_crashed=(CRASH, None, "nothing"),
        they_exited=(EXIT, None, "failure"),
        they_were_of_this_untried_revision=(CRASH, False, "failure"),
    ),
)
def test_crashes_do_not_count_on_a_host_whose_machines_failed_before_the_rollout(code, has_run, expected):
    verdicts = counting(has_run=has_run)
    verdicts.count_end(end(code, None, is_replacing=False))
    verdicts.count_end(end())
    assert counted(verdicts) == expected


@pytest.mark.parametrize(
    "change",
    [Verdicts.demand_verdict, lambda verdicts: verdicts.note_work(worker(), NOW, is_replacing=True)],
    ids=["a command waits", "a machine works"],
)
def test_crashes_count_again_on_such_a_host(change):
    verdicts = counting(fails_anyway=True)
    change(verdicts)
    verdicts.count_end(end())
    assert counted(verdicts) == "failure"


@pytest.mark.parametrize(
    ("fails_anyway", "seconds", "failed"), [(False, 19, 1), (False, 20, 0), (True, 0, 0)]
)
def test_a_successor_that_could_not_be_created_has_failed_until_the_next_attempt(
    fails_anyway, seconds, failed
):
    verdicts = counting(fails_anyway=fails_anyway)
    verdicts.count_not_made(NOW + 20)
    assert verdicts.failed(NOW + seconds) == failed


@pytest.mark.parametrize(("age", "passed"), [(1000, 1), (1001, 0)])
def test_a_pass_counts_once_and_only_for_a_machine_from_after_the_start(age, passed):
    verdicts = counting()
    machine = worker(age=age)
    trial = Trial(state=State.PASSED)
    verdicts.count_pass(machine, trial)
    verdicts.count_pass(machine, trial)
    assert verdicts.passed == passed


def test_a_version_has_lasted_two_minutes_after_the_start_of_its_oldest_worker():
    verdicts = counting()
    for started_at in (NOW - 50, NOW - 10):
        verdicts.count_pass(worker(started_at=started_at), Trial(state=State.PASSED))
    assert verdicts.lasts_at == NOW + 70


@pytest.mark.parametrize(
    ("trial", "passed"),
    **cases(
        it_had_passed=(Trial(state=State.PASSED, is_counted=True), 1),
        it_was_on_trial=(Trial(state=State.UNPROVEN), 2),
        it_has_no_trial=(None, 1),
    ),
)
def test_a_crash_takes_away_the_pass_that_the_worker_may_have_had(trial, passed):
    verdicts = counting(passed=2, succeeded={"another"})
    crash = make_outcome(CRASH)
    verdicts.count_end(
        End(machine=worker(), trial=trial, outcome=crash, at=NOW, ran_jobs=False, is_replacing=True)
    )
    assert verdicts.passed == passed
    assert not verdicts.succeeded


@pytest.mark.parametrize(("lasts_at", "expected"), [(NOW + 1, math.inf), (NOW, NOW)])
def test_a_crash_does_not_undo_that_a_version_has_lasted(lasts_at, expected):
    verdicts = counting(lasts_at=lasts_at)
    verdicts.count_end(end())
    assert verdicts.lasts_at == expected


@pytest.mark.parametrize(
    ("lived", "created", "age", "is_replacing", "failed"),
    **cases(
        half_as_old_again=(40, 1, 60, False, 0),
        a_little_younger=(40, 1, 59, False, 1),
        two_minutes_old=(110, 1, 120, False, 0),
        from_before_the_crash=(40, -1, 500, False, 1),
        while_outdated_ones_are_left=(40, 1, 500, True, 1),
    ),
)
def test_a_later_worker_that_outlives_a_crashed_one_clears_the_failures(
    lived, created, age, is_replacing, failed
):
    verdicts = counting()
    verdicts.count_end(end(CRASH, State.PASSED, age=lived))
    verdicts.note_work(worker(age=-created), NOW + created + age, is_replacing=is_replacing)
    assert verdicts.failed(NOW) == failed


@pytest.mark.parametrize(("before", "after"), [(None, None), (False, True)])
def test_work_shows_that_a_revision_has_run_only_if_it_is_new(before, after):
    verdicts = counting(has_run=before)
    verdicts.note_work(worker(), NOW, is_replacing=True)
    assert verdicts.has_run is after


def test_an_outage_of_the_queue_excuses_only_the_failures_since_its_last_answer():
    verdicts = counting()
    for at in (NOW - 1, NOW, NOW + 1):
        verdicts.count_end(end(at=at))
    verdicts.forget_failures(since=NOW)
    assert verdicts.failed(NOW) == 1


@pytest.mark.parametrize(
    ("fields", "expected"),
    **cases(
        stopped_for_a_fault=({"is_stopped": True, "has_fault_anywhere": True}, True),
        stopped_for_crashes_elsewhere=({"is_stopped": True}, False),
        a_fault_among_many_passes=({"has_fault_anywhere": True}, False),
    ),
)
def test_all_hosts_try_their_new_workers_while_a_fault_stops_the_rollout(fields, expected):
    assert counting(**fields).doubts_new_workers is expected
