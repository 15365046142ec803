"""Judging a version when the old workers are a poor measure, or what was known of them is lost or stale."""

import math

import pytest

from tests import wording
from tests.simulation.deployed_site import NEW, NO_JOBS, OLD
from tests.simulation.judged_site import AGAIN, DEAF, FAILS, HANGS, JudgedSite
from tests.simulation.test_floor_and_caps import restart
from tests.simulation.test_judged_rollouts import BAD, message
from vacnet.agent.events import HoldOrdered, HostChanged
from vacnet.agent.host_facts import HostFacts
from vacnet.gossip.evidence_rows import Concern
from vacnet.simulate.node import Node

pytestmark = pytest.mark.medium

ONE_STAYS, TWO_STAY = "min_machines_running = 1\n", "min_machines_running = 2\n"


def roll_out_next(site, revision):
    """The stop of the last version is gossiped for a moment longer."""
    site.deploy(revision)
    site.watch(5)
    return site.roll_out(revision, 400)


@pytest.mark.parametrize("version", [HANGS, DEAF])
def test_a_bad_version_is_no_measure_for_the_next_one(monkeypatch, version):
    site = JudgedSite(monkeypatch, 1, 1)
    site.roll_out(version)
    roll_out_next(site, version + AGAIN)
    assert site.fault is BAD[version]
    site.deploy(NEW)
    site.watch(35)
    assert (site.rows()[0].passed, site.is_stopped, site.serving()) == (1, False, [NEW])


def test_jobs_that_fail_in_an_unfinished_trial_are_no_measure_for_the_next_version(monkeypatch):
    site = JudgedSite(monkeypatch, 1, 4, failure_seconds=0.2)
    site.roll_out(FAILS, 20)
    roll_out_next(site, FAILS + AGAIN)
    site.watch(5)
    assert (site.fault, site.serving()) == (Concern.FAILED_JOBS, [OLD] * 3)


def test_a_worker_that_hangs_does_not_pass_because_its_factory_restarts(monkeypatch):
    site = JudgedSite(monkeypatch, 1, 4, ONE_STAYS, NO_JOBS)
    site.roll_out(HANGS, 60)
    restart(site, site.nodes)
    site.watch(100)
    assert (site.fault, site.old_workers) == (Concern.NO_REPORT, 1)


def test_a_worker_that_fails_jobs_does_not_pass_because_its_factory_restarts(monkeypatch):
    site = JudgedSite(monkeypatch, 1, 4)
    site.roll_out(FAILS, 45)
    restart(site, site.nodes)
    site.watch(100)
    assert (site.fault, site.serving()) == (Concern.FAILED_JOBS, [OLD] * 3)


def test_a_deaf_worker_does_not_pass_by_its_age_while_the_old_ones_take_jobs(monkeypatch):
    site = JudgedSite(
        monkeypatch, 1, 8, "min_machines_running = 4\n", "jobs_per_hour = 400\nwork_seconds = 5"
    )
    site.roll_out(DEAF)
    assert (site.fault, site.old_workers) == (Concern.NO_JOBS, 4)


def test_jobs_that_nobody_can_take_do_not_hold_up_workers_that_count_no_jobs(monkeypatch):
    site = JudgedSite(monkeypatch, 1, 4, TWO_STAY, f"{NO_JOBS}\nstuck_jobs = 1", counts_jobs=False)
    assert site.roll_out(NEW, 400) < math.inf
    assert not site.is_stopped


def test_no_number_of_jobs_is_given_for_workers_that_count_none(monkeypatch):
    site = JudgedSite(monkeypatch, 1, 2, counts_jobs=False)
    site.roll_out(DEAF)
    wording.check(message(site))


def test_a_worker_may_exit_after_its_first_job(monkeypatch):
    site = JudgedSite(monkeypatch, 1, 4, TWO_STAY, "jobs = [[0.06, 1]]\nwork_seconds = 60", max_jobs=1)
    site.deploy(NEW)
    site.watch(5)
    workload = site.run.space.workloads["app"]
    workload._listening = dict.fromkeys(reversed(workload._listening))  # the new worker gets the job
    assert not any(site.watch(1) and site.is_stopped for _ in range(200))
    assert site.serving() == [NEW] * 2


def test_a_move_to_a_broker_without_reports_is_no_fault(monkeypatch):
    site = JudgedSite(monkeypatch, 1, 2)
    monkeypatch.setattr(Node, "_report", lambda *_: None)
    site.roll_out(NEW)
    assert (site.is_stopped, site.serving()) == (False, [NEW] * 2)


@pytest.mark.slow
def test_failures_of_long_ago_do_not_excuse_a_new_version(monkeypatch):
    site = JudgedSite(monkeypatch, 2, 2, "max_machines_running = 3\n")
    broken = site.nodes[0]
    site.host_without_database = broken.name
    site.watch(40)
    broken.tell(HostChanged(HostFacts(draining="repair")))
    site.run.until(site.clock.now + 400)
    site.host_without_database = None
    site.deploy(FAILS)
    broken.tell(HostChanged(HostFacts()))
    site.watch(100)
    assert (site.fault, site.old_workers) == (Concern.FAILED_JOBS, 2)


@pytest.mark.slow
def test_what_a_host_without_workers_remembers_does_not_count_against_the_present_ones(monkeypatch):
    site = JudgedSite(monkeypatch, 2, 2)
    site.nodes[0].tell(HostChanged(HostFacts(draining="repair")))
    site.watch(20)
    monkeypatch.setattr(Node, "report_of", lambda *_: None)
    site.roll_out(NEW, command=("celery", "worker", "--without-heartbeat"))
    site.watch(140)
    site.roll_out(NEW + AGAIN, command=("start-worker.sh",))
    assert not site.is_stopped


def test_a_hold_overrides_the_objection_to_a_version(monkeypatch):
    site = JudgedSite(monkeypatch, 1, 2)
    site.roll_out(HANGS)
    for is_held, seconds in (True, 5), (False, 60):
        site.nodes[0].tell(HoldOrdered("app", held=is_held, reason=""))
        site.watch(seconds)
    assert (site.is_stopped, site.serving()) == (False, [HANGS] * 2)


def test_more_workers_of_a_stopped_version_are_no_measure_for_it(monkeypatch):
    site = JudgedSite(monkeypatch, 2, 2, "max_machines_running = 1\n")
    site.roll_out(HANGS)
    site.deploy(HANGS, max_machines_running=4, min_machines_running=4)
    assert all(site.watch(1) and site.is_stopped for _ in range(150))
