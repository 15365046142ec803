"""A host's trials, and which workers they are measured against."""

import pytest
from msgspec.structs import replace

from tests.unit.agent.long_running.builders import NEW, OLD, cases, compared, jobs, look, reporting, worker
from tests.unit.agent.long_running.site import Site
from tests.unit.agent.small_space import NOW, PROBING, make_local
from vacnet.agent.long_running.judge import Judge
from vacnet.agent.long_running.trials import State, Trial
from vacnet.decide.rollout import Replacement
from vacnet.gossip.evidence_rows import Concern, Evidence, OldWorkers
from vacnet.gossip.rows import Rollout


def judge_of_each_state():
    return Judge({state.name: Trial(state=state) for state in State})


def test_all_but_sound_workers_are_unjudged_when_their_trials_are_cut_short():
    judge = judge_of_each_state()
    judge.end_trials()
    assert judge.unjudged == {state.name for state in State} - {"PASSED"}


def test_workers_whose_pass_counts_are_the_old_ones_of_the_next_rollout():
    judge = judge_of_each_state()
    judge.begin_again()
    assert {state.name for state in State} - judge.trials.keys() == {"PASSED", "SUSPECTED_AFTER_PASS"}


@pytest.mark.parametrize(
    ("is_unjudged", "seconds", "has_passed"), [(False, 0, True), (True, 14, False), (True, 15, True)]
)
def test_a_trial_that_begins_again_lasts_15_seconds(is_unjudged, seconds, has_passed):
    successor = worker(activity=reporting())
    judge = Judge(unjudged={successor.uuid} if is_unjudged else set())
    judge.begin_trial(successor, NOW)
    judge.trials[successor.uuid].review(successor, look(seconds))
    assert judge.trials[successor.uuid].has_passed is has_passed


@pytest.mark.parametrize(
    ("state", "seconds", "is_suspected", "fault"),
    **cases(
        suspected=(State.UNPROVEN, 0, True, Concern.NONE),
        failed=(State.UNPROVEN, 75, False, Concern.NO_REPORT),
        failed_after_its_pass=(State.PASSED, 75, False, Concern.NONE),
    ),
)
def test_a_fault_is_held_only_against_a_worker_that_never_passed(state, seconds, is_suspected, fault):
    hanging = worker()
    judge = Judge({hanging.uuid: Trial(state=state)})
    for seen in (look(), look(seconds)):
        judge.trials[hanging.uuid].review(hanging, seen)
    assert judge.is_suspected(hanging) is is_suspected
    assert judge.fault_of(hanging) is fault


@pytest.mark.parametrize(
    ("is_unjudged", "succeeded", "expected"), [(True, 0, True), (True, 1, False), (False, 0, False)]
)
def test_an_unjudged_worker_that_has_only_failed_jobs_is_discredited(is_unjudged, succeeded, expected):
    machine = worker(activity=reporting(0, succeeded, 2))
    assert Judge(unjudged={machine.uuid} if is_unjudged else set()).is_discredited(machine) is expected


def test_a_host_says_what_a_trial_waits_for_although_another_waits_for_nothing():
    assert Judge({"a": Trial(), "b": Trial(waits_for=Concern.HEALTH)}).waits_for is Concern.HEALTH


@pytest.mark.parametrize(
    ("results", "expected"),
    **cases(three=([(0, 2), (0, 1)], 3), two=([(0, 2)], 0), beside_a_success=([(0, 2), (1, 5)], 0)),
)
def test_three_failed_jobs_in_workers_without_a_success_are_no_chance(results, expected):
    successors = [worker(activity=reporting(0, *one)) for one in results]
    judge = Judge()
    for successor in successors:
        judge.begin_trial(successor, NOW)
        worse = {"comparison": compared((jobs(failed=9), jobs(9)))}
        judge.trials[successor.uuid].review(successor, look(space=worse))
    failing_old = worker(OLD, activity=reporting(failed=7))
    assert judge.failures_on_trial(make_local(NEW, PROBING, failing_old, *successors)) == expected


def test_the_old_workers_are_those_that_serve_have_a_proof_and_are_not_being_judged():
    on_trial = worker()
    unjudged = worker(OLD)
    others = [on_trial, unjudged, worker(OLD, age=0), worker(OLD, leave_by=NOW)]
    judge = Judge({on_trial.uuid: Trial()}, {unjudged.uuid})
    judge.read_reports(make_local(NEW, PROBING, worker(OLD), worker(OLD), *others), 0.0, NOW)
    assert judge.evidence.row.old_workers.count == 2


@pytest.mark.parametrize(
    ("is_judging", "passed", "old_elsewhere", "expected"),
    **cases(
        no_rollout=(False, 0, 1, True),
        passed_and_no_old_one_left=(True, 1, 0, True),
        an_old_one_on_another_host=(True, 1, 1, False),
        none_has_passed=(True, 0, 0, False),
    ),
)
def test_a_version_is_accepted_once_a_worker_has_passed_and_no_old_one_is_left(
    is_judging, passed, old_elsewhere, expected
):
    site = Site()
    site.hear("other", rollout=Rollout(evidence=Evidence(old_workers=OldWorkers(count=old_elsewhere))))
    site.space.replacement = Replacement(passed=passed)
    assert Judge().look(site.space, NOW, is_judging=is_judging, is_readable=True).is_accepted is expected


@pytest.mark.parametrize("count", [0, 1])
def test_a_look_shows_whether_jobs_wait_and_whether_workers_are_outdated(count):
    site = Site()
    site.answer(waiting=count)
    site.space.replacement = Replacement(outdated=count)
    seen = Judge().look(site.space, NOW, is_judging=True, is_readable=True)
    assert seen.jobs_wait is bool(count)
    assert seen.has_outdated is bool(count)


@pytest.mark.parametrize(("places", "may_pass_early"), [({}, True), ({"fizzle_seconds": None}, False)])
def test_a_fizzle_seconds_that_the_admin_has_set_is_a_minimum(places, may_pass_early):
    site = Site(replace(NEW, places=places))
    assert Judge().look(site.space, NOW, is_judging=True, is_readable=True).may_pass_early is may_pass_early
