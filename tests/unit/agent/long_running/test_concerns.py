"""What speaks for or against a new worker; `docs/development/decisions/judging.md` has the reasons."""

import math

import pytest
from msgspec.structs import replace

from tests.unit.agent.long_running.builders import (
    NEW,
    SOUND,
    cases,
    clearly_worse,
    compared,
    host_where_jobs_fail,
    jobs,
    look,
    reporting,
    worker,
)
from tests.unit.agent.small_space import NOW
from vacnet.agent.long_running.concerns import fails_all_jobs, is_cleared
from vacnet.agent.workers.activity import Activity
from vacnet.agent.workers.news import Results
from vacnet.gossip.evidence_rows import Concern, OldWorkers

NONE, NO_REPORT, NO_JOBS, HEALTH, FAILED_JOBS, FIRST_JOBS = Concern
CHECKED = replace(NEW, worker_health_command="/bin/check", worker_health_seconds=20)
HEALTHY = replace(SOUND, healthy=4, were_healthy=True)
UNCOUNTED = {"done": None, "results": None}


def suspicion(activity, seen, target=NEW):
    return seen.suspicion(worker(target, activity=activity), old_jobs_before=100)


# --- suspicions ---------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("target", "passes", "old", "expected"),
    **cases(
        fails_what_the_old_ones_pass=(NEW, False, HEALTHY, HEALTH),
        passes=(NEW, True, HEALTHY, NONE),
        has_no_verdict=(NEW, None, HEALTHY, NONE),
        fails_an_images_check_that_no_old_one_passed=(NEW, False, SOUND, NONE),
        fails_the_admins_check_that_the_old_ones_lack=(CHECKED, False, SOUND, HEALTH),
        one_old_one_fails_too=(CHECKED, False, replace(HEALTHY, healthy=3, unhealthy=1), HEALTH),
        half_of_the_old_ones_fail_too=(CHECKED, False, replace(HEALTHY, healthy=2, unhealthy=2), NONE),
    ),
)
def test_a_failed_health_check_counts_unless_the_old_workers_fail_it_too(target, passes, old, expected):
    assert suspicion(reporting(passes_check=passes), look(old=old), target) is expected


@pytest.mark.parametrize(
    ("seen", "expected"),
    **cases(
        the_old_ones_report=(look(), NO_REPORT),
        half_of_them_are_silent=(look(old=replace(SOUND, reporting=2, silent=2)), NO_REPORT),
        most_of_them_are_silent=(look(old=replace(SOUND, reporting=1, silent=3)), NONE),
        they_never_reported=(look(old=OldWorkers(count=4)), NONE),
        reports_cannot_be_read=(look(is_readable=False), NONE),
        the_version_is_accepted=(look(is_accepted=True), NONE),
    ),
)
def test_a_worker_that_never_reports_is_suspected_if_the_old_ones_do(seen, expected):
    assert suspicion(Activity(), seen) is expected


@pytest.mark.parametrize(("has_reported", "expected"), [(False, NONE), (True, NO_REPORT)])
def test_a_flag_against_reports_excuses_only_a_worker_that_never_sent_one(has_reported, expected):
    target = replace(NEW, command=("celery", "worker", "--without-heartbeat"))
    assert suspicion(Activity(has_reported=has_reported), look(), target) is expected


@pytest.mark.parametrize(
    ("activity", "seen", "expected"),
    **cases(
        no_jobs_come=(reporting(), look(), NONE),
        jobs_wait=(reporting(), look(jobs_wait=True), NO_JOBS),
        the_old_ones_leave_them_too=(reporting(), look(jobs_wait=True, space={"old_leave_jobs": True}), NONE),
        it_is_paused=(reporting(report={"is_paused": True}), look(jobs_wait=True), NONE),
        it_has_had_a_job=(reporting(succeeded=1), look(jobs_wait=True), NONE),
        the_old_ones_took_19=(reporting(), look(slots=2, space={"old_jobs": 119}), NONE),
        the_old_ones_took_20=(reporting(), look(slots=2, space={"old_jobs": 120}), NO_JOBS),
        under_four_for_each_slot=(reporting(), look(slots=10, space={"old_jobs": 139}), NONE),
        four_for_each_slot=(reporting(), look(slots=10, space={"old_jobs": 140}), NO_JOBS),
        it_counts_no_jobs=(reporting(report=UNCOUNTED), look(space={"old_jobs": 1000}), NONE),
    ),
)
def test_an_idle_worker_is_suspected_if_it_should_have_got_a_job(activity, seen, expected):
    assert suspicion(activity, seen) is expected


@pytest.mark.parametrize(
    ("failed", "host", "expected"),
    **cases(
        it_has_failed_one=(1, {}, FAILED_JOBS),
        it_has_failed_none=(0, {}, NONE),
        the_old_ones_of_its_host_fail_too=(1, {"host": host_where_jobs_fail()}, NONE),
    ),
)
def test_a_version_that_is_clearly_worse_is_held_against_workers_that_fail_jobs(failed, host, expected):
    seen = look(space={"comparison": clearly_worse()}, **host)
    assert suspicion(reporting(succeeded=5, failed=failed), seen) is expected


@pytest.mark.parametrize(
    ("old", "expected"),
    **cases(
        gone_after_successes=(OldWorkers(did_succeed=True), FAILED_JOBS),
        gone_without_a_success=(OldWorkers(), NONE),
        still_there_without_a_job=(SOUND, NONE),
    ),
)
def test_a_worker_that_fails_every_job_is_compared_with_the_last_jobs_of_the_old_ones(old, expected):
    seen = look(60, old=old, space={"comparison": compared((jobs(failed=10), jobs()))})
    assert suspicion(reporting(failed=10), seen) is expected


# --- faults -------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("concern", "suspect", "seen", "seconds"),
    **cases(
        failed_jobs=(FAILED_JOBS, worker(), look(), 0),
        never_healthy=(HEALTH, worker(CHECKED), look(), 10),
        healthy_before=(HEALTH, worker(CHECKED, activity=Activity(has_passed=True)), look(), 30),
        no_report=(NO_REPORT, worker(), look(), 75),
        a_long_fizzle_seconds=(NO_REPORT, worker(replace(NEW, fizzle_seconds=200)), look(), 200),
        slow_old_workers=(NO_REPORT, worker(), look(old=replace(SOUND, start_seconds=100)), 200),
        very_slow_old_workers=(NO_REPORT, worker(), look(old=replace(SOUND, start_seconds=1000)), 600),
        the_old_ones_take_jobs=(NO_JOBS, worker(), look(space={"old_jobs": 1}), 75),
        the_old_ones_take_none=(NO_JOBS, worker(), look(), math.inf),
        there_are_no_old_ones=(NO_JOBS, worker(), look(old=OldWorkers()), 75),
    ),
)
def test_a_suspicion_becomes_a_fault_after_its_time(concern, suspect, seen, seconds):
    assert seen.fault_at(suspect, concern, since=NOW, old_jobs_before=0) == NOW + seconds


@pytest.mark.parametrize(
    ("fault", "then", "activity", "expected"),
    **cases(
        more_successes_than_failures=(FAILED_JOBS, Results(0, 10), reporting(0, 11, 10), True),
        as_many_successes=(FAILED_JOBS, Results(0, 10), reporting(0, 10, 10), False),
        it_always_had_some_successes=(FAILED_JOBS, Results(1, 10), reporting(0, 100, 10), False),
        it_passes_its_check=(HEALTH, Results(), reporting(passes_check=True), True),
        it_works_but_fails_its_check=(HEALTH, Results(), reporting(1, passes_check=False), False),
        it_reports=(NO_REPORT, Results(), reporting(), True),
        it_still_does_not_report=(NO_REPORT, Results(), Activity(), False),
        it_takes_a_job=(NO_JOBS, Results(), reporting(1), True),
        it_only_reports=(NO_JOBS, Results(), reporting(), False),
    ),
)
def test_a_fault_is_cleared_when_the_worker_does_what_it_lacked(fault, then, activity, expected):
    assert is_cleared(worker(activity=activity), fault, then) is expected


# --- proofs -------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("target", "activity", "seen", "expected"),
    **cases(
        the_admins_check=(CHECKED, Activity(), look(), HEALTH),
        after_its_verdict=(CHECKED, Activity(passes_check=True), look(), NONE),
        just_under_five_minutes_after_its_trial=(CHECKED, Activity(), look(329), HEALTH),
        five_minutes_after_its_trial=(CHECKED, Activity(), look(330), NONE),
        an_images_check_that_the_old_ones_pass=(NEW, Activity(is_checked=True), look(old=HEALTHY), HEALTH),
        an_images_check_that_they_do_not=(NEW, Activity(is_checked=True), look(), NONE),
        no_check=(NEW, Activity(), look(old=HEALTHY), NONE),
    ),
)
def test_a_worker_waits_for_the_first_verdict_of_its_health_check(target, activity, seen, expected):
    assert seen.unproven(worker(target, age=0, activity=activity)) is expected


BUSY_QUEUE = {"old_job_at": NOW}


@pytest.mark.parametrize(
    ("activity", "seen", "expected"),
    **cases(
        it_runs=(reporting(1), look(), FIRST_JOBS),
        the_old_ones_take_jobs=(reporting(), look(59, space=BUSY_QUEUE), NO_JOBS),
        they_took_none_for_a_minute=(reporting(), look(60, space=BUSY_QUEUE), NONE),
        another_new_worker_has_worked=(reporting(1), look(space={"has_worked": True}), NONE),
        nothing_is_outdated=(reporting(1), look(has_outdated=False), NONE),
        it_is_paused=(reporting(report={"is_paused": True}), look(space=BUSY_QUEUE), NONE),
        it_is_silent=(reporting(1, report={"is_silent": True}), look(), NONE),
        it_counts_no_jobs=(reporting(1, report=UNCOUNTED), look(), NONE),
        it_never_reports=(Activity(), look(space=BUSY_QUEUE), NONE),
        jobs_fail_on_its_host=(reporting(1), look(host=host_where_jobs_fail()), NONE),
        the_old_ones_fail=(reporting(1), look(space={"comparison": compared((jobs(1), jobs(1, 2)))}), NONE),
    ),
)
def test_a_worker_waits_for_the_first_job_of_its_version(activity, seen, expected):
    assert seen.unproven(worker(activity=activity)) is expected


@pytest.mark.parametrize(
    ("failed", "running", "seconds", "has_outdated", "expected"),
    **cases(
        lately=(1, 0, 60, False, FAILED_JOBS),
        long_ago_with_nothing_to_replace=(1, 0, 300, False, NONE),
        within_ten_minutes_of_an_old_ones_job=(2, 0, 599, True, FAILED_JOBS),
        ten_minutes_after_it=(2, 0, 600, True, NONE),
        while_it_runs_another=(2, 1, 600, True, FAILED_JOBS),
        three_times=(3, 0, 600, True, FAILED_JOBS),
    ),
)
def test_a_worker_that_has_only_failed_jobs_waits_for_another(
    failed, running, seconds, has_outdated, expected
):
    space = {"comparison": compared((jobs(failed=failed), jobs())), **BUSY_QUEUE}
    seen = look(seconds, space=space, has_outdated=has_outdated)
    assert seen.unproven(worker(activity=reporting(running, failed=failed))) is expected


@pytest.mark.parametrize(
    ("failed", "seconds", "expected"),
    **cases(probably_worse=(25, 0, FAILED_JOBS), but_not_lately=(25, 120, NONE), as_good=(1, 0, NONE)),
)
def test_nobody_passes_while_the_version_is_probably_worse(failed, seconds, expected):
    space = {"comparison": compared((jobs(25, failed), jobs(25, 1))), "has_worked": True}
    assert look(seconds, space=space).unproven(worker(activity=reporting(succeeded=9))) is expected


@pytest.mark.parametrize(
    ("activity", "old_jobs", "expected"),
    **cases(
        a_success=(reporting(succeeded=1), jobs(), True),
        no_result=(reporting(1), jobs(5), False),
        a_failure_too=(reporting(0, 1, 1), jobs(), False),
        a_failure_that_was_compared=(reporting(0, 1, 1), jobs(5), True),
    ),
)
def test_successes_let_a_worker_pass_early_once_its_failures_are_compared(activity, old_jobs, expected):
    seen = look(space={"comparison": compared((jobs(1, 1), old_jobs))})
    assert seen.has_succeeded(worker(activity=activity)) is expected


@pytest.mark.parametrize(("succeeded", "failed", "expected"), [(0, 1, True), (1, 9, False), (0, 0, False)])
def test_a_worker_fails_all_jobs_only_if_it_has_had_one(succeeded, failed, expected):
    assert fails_all_jobs(worker(activity=reporting(0, succeeded, failed))) is expected
