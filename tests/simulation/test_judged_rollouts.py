"""A new version is judged by what its workers do, in comparison with the old ones."""

import math

import pytest

from tests import wording
from tests.simulation import good_rollouts
from tests.simulation.deployed_site import BROKEN, NEW, NO_JOBS, OLD
from tests.simulation.judged_site import DEAF, FAILS, HANGS, HANGS_IN_JOB, UNHEALTHY, JudgedSite
from vacnet.gossip.evidence_rows import Concern
from vacnet.view.faults import describe_fault, failing_trial
from vacnet.view.rollouts import rollout_of

pytestmark = pytest.mark.medium

STEADY = "jobs_per_hour = 3000\nwork_seconds = 5"
LONG_JOBS = "jobs = [[0, 1000]]\nwork_seconds = 600"


def targets(site):
    return [node.agent.scheduler.targets["app"] for node in site.nodes]


def said(site):
    return str(rollout_of(targets(site)[0], site.clock.now))


def message(site):
    return next(
        describe_fault(one.rollout.verdicts.fault) for one in targets(site) if one.rollout.verdicts.fault
    )


# --- good versions ----------------------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.parametrize(("hosts", "processors"), [(3, 4), (10, 4)])
@pytest.mark.fuzz(but=["3-4"])
def test_workers_whose_jobs_succeed_are_replaced_quickly_down_to_the_floor(monkeypatch, hosts, processors):
    site = JudgedSite(monkeypatch, hosts, processors)
    assert site.roll_out(NEW) < 90
    assert site.fewest == hosts * processors * 3 // 4
    assert site.serving() == [NEW] * hosts * processors


@pytest.mark.slow
def test_workers_whose_results_are_unknown_pass_by_time(monkeypatch):
    site = JudgedSite(monkeypatch, shows_results=False)
    assert 200 < site.roll_out(NEW) < 400
    assert (site.is_stopped, site.fewest) == (False, 10)


@pytest.mark.slow
def test_a_fizzle_seconds_that_the_admin_has_set_is_a_minimum(monkeypatch):
    site = JudgedSite(monkeypatch, options="fizzle_seconds = 30\n")
    site.deploy(NEW)
    assert site.watch(34).count(OLD) == 11
    assert site.watch(20).count(OLD) == 8


@pytest.mark.slow
def test_a_rollout_waits_for_long_first_jobs_and_says_so(monkeypatch):
    site = JudgedSite(monkeypatch, payload=LONG_JOBS)
    site.deploy(NEW)
    while NEW not in site.serving():
        site.watch(1)
    assert site.watch(200).count(OLD) == 11
    assert site.waits_for is Concern.FIRST_JOBS
    wording.check(said(site))
    assert site.watch(800).count(OLD) < 11


def test_workers_may_start_as_slowly_as_the_old_ones(monkeypatch):
    site = JudgedSite(monkeypatch, 1, 2, boot_seconds={OLD: 100, NEW: 150})
    site.roll_out(NEW)
    assert site.serving() == [NEW] * 2


def test_a_worker_whose_flags_explain_its_silence_passes(monkeypatch):
    site = JudgedSite(monkeypatch, 1, 2, "spare_machines = 2\n", NO_JOBS)
    site.roll_out(HANGS, command=("celery", "worker", "--without-heartbeat"))
    assert not site.is_stopped


@pytest.mark.slow
@pytest.mark.parametrize("begins", range(0, 40, 8))
@pytest.mark.fuzz(but=["16"])
def test_an_outage_that_fails_the_jobs_and_checks_of_all_workers_stops_nothing(monkeypatch, begins):
    site = JudgedSite(monkeypatch, failure_seconds=0.5, check="image")
    site.outage = site.clock.now + begins, site.clock.now + 300
    site.roll_out(NEW)
    assert site.serving() == [NEW] * 12


def test_a_health_command_that_fails_in_the_old_workers_too_stops_nothing(monkeypatch):
    site = JudgedSite(monkeypatch, 1, 4, 'worker_health_command = "true"\n', check="own")
    site.outage = site.clock.now, math.inf
    site.deploy(NEW)
    assert not any(site.watch(1) is not None and site.is_stopped for _ in range(150))


@pytest.mark.slow
def test_an_outage_just_after_a_rollout_is_not_blamed_on_the_version(monkeypatch):
    site = JudgedSite(monkeypatch, check="image")
    site.roll_out(NEW)
    site.outage = site.clock.now - 30, math.inf
    assert not any(site.watch(1) and site.is_stopped for _ in range(200))


@pytest.mark.slow
def test_long_jobs_that_began_before_an_outage_do_not_speak_against_the_new_version():
    assert good_rollouts.roll_out(236) == (["outage", "long jobs"], "done")


def test_jobs_that_nobody_can_take_are_not_blamed_on_the_version(monkeypatch):
    site = JudgedSite(monkeypatch, 1, 4, "min_machines_running = 2\n", f"{NO_JOBS}\nstuck_jobs = 1")
    assert site.roll_out(NEW) < math.inf
    assert not site.is_stopped


@pytest.mark.slow
def test_a_host_whose_jobs_fail_anyway_does_not_stop_a_good_version(monkeypatch):
    for number in range(3):
        with monkeypatch.context() as patch:
            site = JudgedSite(patch)
            site.host_without_database = site.nodes[number].name
            site.watch(60)
            site.roll_out(NEW)
            assert site.serving() == [NEW] * 12


# --- bad versions -----------------------------------------------------------------------------------------

BAD = {HANGS: Concern.NO_REPORT, DEAF: Concern.NO_JOBS, FAILS: Concern.FAILED_JOBS, UNHEALTHY: Concern.HEALTH}


@pytest.mark.slow
@pytest.mark.parametrize("version", BAD)
def test_a_bad_version_that_keeps_running_is_stopped_and_costs_one_worker(monkeypatch, version):
    site = JudgedSite(monkeypatch, check="image" if version == UNHEALTHY else None)
    assert site.roll_out(version) < 120
    assert site.fault is BAD[version]
    site.watch(3)
    wording.check(f"{said(site)}\n{message(site)}")
    site.watch(600)
    assert (site.is_stopped, site.fewest) == (True, 11)
    assert site.roll_out(OLD) < 60
    assert site.serving() == [OLD] * 12


@pytest.mark.parametrize("version", [HANGS, DEAF, FAILS])
def test_a_bad_version_fails_although_it_has_replaced_the_only_worker(monkeypatch, version):
    site = JudgedSite(monkeypatch, 1, 1)
    site.roll_out(version)
    site.watch(300)
    assert site.fault is BAD[version]


@pytest.mark.parametrize(("version", "is_warned_of"), [(FAILS, True), (NEW, False)])
def test_a_version_that_fails_rare_jobs_is_warned_of_before_its_verdict(monkeypatch, version, is_warned_of):
    site = JudgedSite(
        monkeypatch, 1, 2, "min_machines_running = 1\n", "jobs_per_hour = 300\nwork_seconds = 3"
    )
    site.deploy(version)
    warnings = []
    while site.clock.now < 1500 and not (warnings or site.is_stopped):
        site.watch(2)
        warnings = list(filter(None, map(failing_trial, targets(site))))
    assert (bool(warnings), site.is_stopped) == (is_warned_of, False)
    if is_warned_of:
        wording.check(warnings)


@pytest.mark.parametrize("seed", [2, 9, 10])
def test_a_worker_that_has_only_failed_stays_on_trial_while_jobs_keep_coming(monkeypatch, seed):
    site = JudgedSite(
        monkeypatch, 1, 4, "min_machines_running = 3\n", "jobs_per_hour = 200\nwork_seconds = 3", seed
    )
    site.deploy(FAILS)
    assert site.watch(400).count(OLD) == 3
    assert site.failed[FAILS]


@pytest.mark.slow
def test_a_version_that_fails_jobs_gets_no_more_of_them(monkeypatch):
    site = JudgedSite(monkeypatch, 3, 8, payload=STEADY)
    site.roll_out(FAILS)
    site.watch(20)
    failed = site.failed[FAILS]
    site.run.space.workloads["app"].queue.waiting = lambda _now: 50
    site.watch(300)
    assert (site.fault, site.failed[FAILS]) == (Concern.FAILED_JOBS, failed)


def test_a_worker_that_fails_jobs_leaves_although_it_is_needed(monkeypatch):
    site = JudgedSite(monkeypatch, 1, 2)
    site.roll_out(FAILS)
    assert site.watch(5) == [OLD]


def test_a_deaf_worker_is_found_although_no_job_waits(monkeypatch):
    site = JudgedSite(
        monkeypatch, 1, 16, "min_machines_running = 8\n", "jobs_per_hour = 5000\nwork_seconds = 1"
    )
    site.roll_out(DEAF)
    assert (site.fault, site.old_workers) == (Concern.NO_JOBS, 8)


@pytest.mark.slow
@pytest.mark.parametrize(("before", "after"), [(0.2, 1.0), (0.0, 0.5), (0.2, 0.7)])
def test_a_version_that_fails_clearly_more_jobs_is_stopped(monkeypatch, before, after):
    site = JudgedSite(
        monkeypatch, payload="jobs = [[0, 100000]]\nwork_seconds = 1", failing={OLD: before, NEW: after}
    )
    site.roll_out(NEW)
    assert site.fault is Concern.FAILED_JOBS
    assert site.old_workers >= 8


@pytest.mark.slow
def test_a_version_that_empties_the_queue_by_failing_at_once_is_stopped(monkeypatch):
    site = JudgedSite(monkeypatch, payload="jobs = [[0, 700]]\nwork_seconds = 5", failure_seconds=0.01)
    site.roll_out(FAILS)
    assert site.fault is Concern.FAILED_JOBS


@pytest.mark.slow
def test_a_version_that_hangs_in_its_first_job_replaces_no_further_worker(monkeypatch):
    site = JudgedSite(monkeypatch)
    assert site.roll_out(HANGS_IN_JOB, 400) == math.inf
    assert (site.waits_for, site.old_workers) == (Concern.FIRST_JOBS, 11)


def test_a_failing_check_of_the_image_counts_only_if_the_old_workers_pass_it(monkeypatch):
    site = JudgedSite(monkeypatch, 1, 4, check="image")
    site.outage = 0, math.inf
    site.watch(100)
    site.roll_out(UNHEALTHY)
    assert site.serving() == [UNHEALTHY] * 4


def test_a_check_of_the_image_that_the_old_workers_lack_stops_nothing(monkeypatch):
    site = JudgedSite(monkeypatch, 1, 4, shows_results=False)
    site.check = "image"
    site.roll_out(UNHEALTHY)
    assert site.serving() == [UNHEALTHY] * 4


def test_a_rollout_goes_on_when_a_slow_worker_reports_after_all(monkeypatch):
    site = JudgedSite(monkeypatch, 1, 2, boot_seconds={NEW: 100})
    site.roll_out(NEW)
    assert site.fault is Concern.NO_REPORT
    assert site.watch(300) == [NEW] * 2
    assert not site.is_stopped


@pytest.mark.slow
def test_crashes_soon_after_a_quick_rollout_show_as_a_failed_rollout_while_they_go_on(monkeypatch):
    site = JudgedSite(monkeypatch)
    site.crash_seconds = 100
    assert site.roll_out(BROKEN) < 100
    site.watch(100)
    assert all(site.watch(20) is not None and site.is_stopped for _ in range(30))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("shows_results", "resumes"), [(True, True), (False, False)], ids=["RQ", "no results"]
)
def test_crashes_at_the_start_are_forgotten_two_minutes_after_a_later_success(
    monkeypatch, shows_results, resumes
):
    site = JudgedSite(monkeypatch, 1, 4, "max_machines_running = 2\n", shows_results=shows_results)
    site.bad_host = site.nodes[0]
    site.deploy(NEW)
    site.watch(30)
    site.bad_host = None
    site.watch(110)
    assert site.is_stopped
    assert (OLD not in site.watch(150), not site.is_stopped) == (resumes, resumes)


def test_one_crash_soon_after_a_quick_rollout_is_no_failed_rollout(monkeypatch):
    site = JudgedSite(monkeypatch)
    site.roll_out(NEW)
    node = site.nodes[0]
    node.end_machine(next(iter(node.workers)), "700 crashed", 30)
    assert not any(site.watch(1) and site.is_stopped for _ in range(200))


@pytest.mark.slow
@pytest.mark.fuzz(but=["0"])
@pytest.mark.parametrize("first", range(0, 500, 10))
def test_no_good_version_is_stopped_on_unkind_sites(first):
    ends = {seed: good_rollouts.roll_out(seed)[1] for seed in range(first, first + 10)}
    assert {seed: end for seed, end in ends.items() if end != "done"} == {}
