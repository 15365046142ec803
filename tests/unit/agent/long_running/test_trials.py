"""A successor's way through the states of its trial."""

import math

import pytest
from msgspec.structs import replace

from tests.unit.agent.long_running.builders import NEW, cases, clearly_worse, look, reporting, worker
from tests.unit.agent.small_space import NOW, make_machine
from vacnet.agent.long_running.trials import TABLE, State, Step, Trial, passes_at
from vacnet.agent.workers.activity import Activity
from vacnet.agent.workers.news import Results
from vacnet.gossip.evidence_rows import Concern

CHECKED = replace(NEW, worker_health_command="/bin/check")
WORSE = {"comparison": clearly_worse()}
FINDINGS = {
    "first job": (reporting(1, passes_check=True), {}),
    "success": (reporting(succeeded=1, passes_check=True), {}),
    "unhealthy": (reporting(succeeded=1, passes_check=False), {}),
    "fails jobs": (reporting(failed=1, passes_check=True), WORSE),
    "recovered": (reporting(succeeded=9, failed=1, passes_check=True), {}),
    "recovered, but unhealthy": (reporting(succeeded=9, failed=1, passes_check=False), {}),
}


def go_through(*findings):
    """Review a worker once a minute; return its trial, and the steps of the last review."""
    trial = Trial()
    successor = worker(CHECKED, age=0)
    for number, finding in enumerate(findings):
        successor.activity, space = FINDINGS[finding]
        steps = trial.review(successor, look(60 * number, space=space))
    return trial, steps


COUNT = (Step.COUNT_FAULT,)
WITHDRAW = (Step.WITHDRAW_FAULT,)
FAILED = ["unhealthy", "unhealthy"]


@pytest.mark.parametrize(
    ("findings", "state", "steps"),
    [
        (["first job"], State.UNPROVEN, (Step.FILL_VACANCY,)),
        (["first job", "first job"], State.UNPROVEN, ()),
        (["first job", "success"], State.PASSED, ()),
        (["first job", "unhealthy"], State.SUSPECTED, ()),
        (["first job", "fails jobs"], State.FAILED, COUNT),
        (["unhealthy", "first job"], State.UNPROVEN, ()),
        (["unhealthy", "success"], State.PASSED, ()),
        (FAILED, State.FAILED, COUNT),
        ([*FAILED, "unhealthy"], State.FAILED, ()),
        ([*FAILED, "first job"], State.UNPROVEN, WITHDRAW),
        ([*FAILED, "success"], State.PASSED, WITHDRAW),
        (["fails jobs", "recovered, but unhealthy"], State.SUSPECTED, WITHDRAW),
        ([*FAILED, "fails jobs"], State.FAILED, (*WITHDRAW, *COUNT)),
        (["success", "first job"], State.PASSED, ()),
        (["success", "unhealthy"], State.SUSPECTED_AFTER_PASS, ()),
        (["success", "fails jobs"], State.FAILED_AFTER_PASS, COUNT),
        (["success", "unhealthy", "success"], State.PASSED, ()),
        (["success", "unhealthy", "first job"], State.PASSED, ()),
        (["success", *FAILED], State.FAILED_AFTER_PASS, COUNT),
        (["success", *FAILED, "success"], State.PASSED, WITHDRAW),
        (["success", *FAILED, "first job"], State.PASSED, WITHDRAW),
        (["success", "fails jobs", "recovered, but unhealthy"], State.SUSPECTED_AFTER_PASS, WITHDRAW),
        (["success", *FAILED, "fails jobs"], State.FAILED_AFTER_PASS, (*WITHDRAW, *COUNT)),
    ],
    ids=lambda value: "; ".join(value) if isinstance(value, list) else "",
)
def test_findings_lead_to_a_state_and_its_steps(findings, state, steps):
    trial, taken = go_through(*findings)
    assert trial.state is state
    assert taken == steps


def test_the_table_has_at_most_one_row_for_a_state_and_an_event():
    assert len({(row.state, row.event) for row in TABLE}) == len(TABLE)


@pytest.mark.parametrize(
    ("findings", "has_passed", "counts"),
    **cases(
        suspected=(["unhealthy"], False, False),
        suspected_after_its_pass=(["success", "unhealthy"], True, True),
        failed_after_its_pass=(["success", *FAILED], True, False),
    ),
)
def test_only_a_fault_takes_a_pass_away_and_nothing_puts_a_worker_on_trial_again(
    findings, has_passed, counts
):
    trial, _ = go_through(*findings)
    assert trial.has_passed is has_passed
    assert trial.counts_as_passed is counts


def test_a_machine_that_is_being_created_fills_no_vacancy():
    assert Trial().review(worker(age=0, started_at=None), look()) == ()


def test_a_success_that_is_heard_before_the_start_fills_the_vacancy():
    successor = worker(age=0, started_at=None, activity=reporting(succeeded=1))
    assert Trial().review(successor, look()) == (Step.FILL_VACANCY,)


@pytest.mark.parametrize(
    ("trial", "successor", "seen", "expected"),
    **cases(
        old_enough=({}, worker(age=30, activity=reporting()), look(), True),
        too_young=({}, worker(age=29, activity=reporting()), look(), False),
        young_with_a_success=({}, worker(age=5, activity=reporting(0, 1)), look(), True),
        under_the_admins_time=(
            {},
            worker(age=5, activity=reporting(0, 1)),
            look(may_pass_early=False),
            False,
        ),
        tried_again=({"lasts_until": NOW + 1}, worker(activity=reporting()), look(), False),
        asked_to_leave=({}, worker(activity=reporting(0, 1), leave_by=NOW), look(), False),
    ),
)
def test_a_worker_passes_by_its_age_or_a_success(trial, successor, seen, expected):
    trial = Trial(**trial)
    trial.review(successor, seen)
    assert trial.has_passed is expected


def test_a_success_after_the_pass_is_noted():
    trial = Trial()
    successor = worker(activity=reporting())
    trial.review(successor, look())
    assert not trial.has_succeeded
    successor.activity = reporting(succeeded=1)
    trial.review(successor, look())
    assert trial.has_succeeded


@pytest.mark.parametrize(
    ("age", "activity", "expected"),
    **cases(
        too_young=(5, reporting(1), Concern.NONE),
        in_its_first_job=(30, reporting(1), Concern.FIRST_JOBS),
        suspected=(30, Activity(), Concern.NO_REPORT),
    ),
)
def test_a_worker_that_is_old_enough_says_what_it_waits_for(age, activity, expected):
    trial = Trial()
    trial.review(worker(age=age, activity=activity), look())
    assert trial.waits_for is expected


def test_a_worker_that_was_asked_to_leave_does_not_fail():
    trial = Trial()
    successor = worker()
    trial.review(successor, look())
    successor.leave_by = NOW
    trial.review(successor, look(1000))
    assert trial.state is State.SUSPECTED


@pytest.mark.parametrize(("done", "old_jobs"), [(0, 30), (None, 0)], ids=["counts its jobs", "counts none"])
def test_a_fault_has_the_jobs_that_old_workers_took_since_the_first_report(done, old_jobs):
    trial = Trial()
    successor = worker()
    trial.review(successor, look(space={"old_jobs": 100}))
    successor.activity = reporting(report={"done": done})
    for seconds in (10, 85):
        trial.review(successor, look(seconds, jobs_wait=True, space={"old_jobs": 130}))
    assert trial.fault.concern is Concern.NO_JOBS
    assert trial.fault.seconds == 75
    assert trial.fault.old_jobs == old_jobs
    assert trial.fault.results == Results()


SPARE = replace(NEW, idle_seconds=0, spare_machines=1)


@pytest.mark.parametrize(
    ("machine", "expected"),
    **cases(
        with_a_proof=(worker(proved_at=NOW - 5), NOW - 5),
        a_worker_without_one=(worker(age=0), math.inf),
        a_spare=(make_machine(SPARE, waits=True), NOW + 30),
        a_slow_spare=(make_machine(replace(SPARE, fizzle_seconds=600), waits=True), NOW + 120),
        a_spare_that_is_being_created=(make_machine(SPARE, waits=True, started_at=None), math.inf),
        a_spare_that_has_not_booted=(make_machine(SPARE, waits=True, silent=True), math.inf),
    ),
)
def test_a_machine_is_old_enough_with_its_proof_and_a_spare_after_two_minutes_at_most(machine, expected):
    assert passes_at(machine) == expected
