"""A version is judged on enough jobs, also when no old worker is left to compare it with."""

import re

import pytest

from tests import wording
from tests.simulation import small_rollouts
from tests.simulation.deployed_site import NEW, OLD
from tests.simulation.judged_site import AGAIN, JudgedSite
from tests.simulation.test_floor_and_caps import restart
from tests.simulation.test_judged_rollouts import message, said
from vacnet.agent.events import HoldOrdered, HostChanged
from vacnet.agent.host_facts import HostFacts
from vacnet.api.vetoes import Veto
from vacnet.gossip.evidence_rows import Concern
from vacnet.problems import Problem

pytestmark = pytest.mark.medium

PARTLY = b"partly broken"


def small_site(monkeypatch, hosts=1, processors=4, workers=1, seconds=2, **faults):
    """Jobs always wait. `PARTLY` fails a quarter of them."""
    options = f"min_machines_running = {workers}\nmax_machines_running = {workers}\n"
    payload = f"jobs = [[0, 100000]]\nwork_seconds = {seconds}"
    return JudgedSite(monkeypatch, hosts, processors, options, payload, failing={PARTLY: 0.25}, **faults)


def without_counts(text):
    return re.sub(r"\d+", "N", str(text))


def fail_from_now(site):
    site.failing[NEW] = 0.25


@pytest.mark.parametrize(("hosts", "processors", "workers"), [(1, 4, 1), (2, 1, 2)])
def test_a_version_that_fails_a_quarter_of_the_jobs_is_stopped(monkeypatch, hosts, processors, workers):
    site = small_site(monkeypatch, hosts, processors, workers)
    assert site.roll_out(PARTLY) < 150
    assert (site.fault, site.old_workers, site.warnings) == (Concern.FAILED_JOBS, 0, [])
    wording.check(without_counts(message(site)))


def test_a_version_that_fails_every_job_after_its_first_few_is_stopped(monkeypatch):
    site = small_site(monkeypatch)
    site.roll_out(NEW, 15)
    site.failing[NEW] = 1
    assert site.roll_out(NEW, 900) < 330
    assert site.fault is Concern.FAILED_JOBS


def test_the_record_of_one_host_judges_the_worker_of_another(monkeypatch):
    payload = "jobs_per_hour = 1200\nwork_seconds = 1"
    site = JudgedSite(monkeypatch, 2, 4, "min_machines_running = 1\n", payload, failing={PARTLY: 0.25})
    (first,) = (node for node in site.nodes if node.workers)
    first.tell(HostChanged(HostFacts(vetoes={Veto.DISK: Problem("test.broken", "read-only")})))
    site.roll_out(PARTLY, 300)
    assert (site.fault, len(first.workers)) == (Concern.FAILED_JOBS, 0)


def test_a_good_version_is_awaited_for_twenty_jobs_and_why_says_so(monkeypatch):
    site = small_site(monkeypatch)
    site.roll_out(NEW, 20)
    assert site.serving() == [NEW]
    wording.check(said(site))
    assert 20 < site.roll_out(NEW) < 35


@pytest.mark.parametrize(("seconds", "least", "most"), [(30, 300, 340), (100, 0, 200)], ids=["slow", "rare"])
def test_a_rollout_does_not_wait_long_for_few_jobs(monkeypatch, seconds, least, most):
    site = small_site(monkeypatch, seconds=seconds)
    site.run.until(22 * seconds)
    assert least < site.roll_out(NEW) < most
    assert not site.is_stopped


def test_the_next_version_is_compared_with_the_last_good_one_and_a_rollback_with_none(monkeypatch):
    site = small_site(monkeypatch)
    site.roll_out(PARTLY)
    site.deploy(PARTLY + AGAIN)
    site.watch(5)
    site.roll_out(PARTLY + AGAIN)
    assert site.fault is Concern.FAILED_JOBS
    site.deploy(OLD)
    site.watch(5)
    assert site.roll_out(OLD) < 10
    assert (site.is_stopped, site.serving()) == (False, [OLD])


def test_the_stop_ends_when_the_failures_do(monkeypatch):
    site = small_site(monkeypatch, seconds=1)
    site.roll_out(PARTLY)
    assert site.is_stopped
    site.failing[PARTLY] = 0
    site.watch(45)
    assert (site.is_stopped, site.warnings) == (False, [])


def test_the_record_outlives_a_restart_of_the_factory_while_an_old_worker_does(monkeypatch):
    site = small_site(monkeypatch, workers=2, boot_seconds={PARTLY: 20})
    site.roll_out(PARTLY, 10)
    restart(site, site.nodes)
    site.roll_out(PARTLY)
    assert site.fault is Concern.FAILED_JOBS


def test_failures_after_the_rollout_stop_nothing_but_are_warned_of_while_they_last(monkeypatch):
    site = small_site(monkeypatch, seconds=1)
    site.roll_out(NEW)
    site.watch(140)
    fail_from_now(site)
    assert site.is_warned_of(150)
    wording.check(without_counts(site.warnings[0]))
    assert all(site.watch(5) == [NEW] and site.warnings and not site.is_stopped for _ in range(10))
    site.failing[NEW] = 0
    site.watch(45)
    assert not site.warnings


@pytest.mark.parametrize("way", ["restart", "hold"])
def test_the_admin_can_accept_a_version_that_is_warned_of(monkeypatch, way):
    site = small_site(monkeypatch, seconds=1)
    site.roll_out(NEW)
    fail_from_now(site)
    assert site.is_warned_of(150)
    if way == "restart":
        site.roll_out(NEW + AGAIN)
    else:
        for is_held in True, False:
            site.nodes[0].tell(HoldOrdered("app", held=is_held, reason=""))
            site.watch(5)
    assert (site.is_warned_of(120), site.is_stopped) == (False, False)


@pytest.mark.slow
def test_failures_that_begin_hours_later_are_not_blamed_on_the_version(monkeypatch):
    site = small_site(monkeypatch, seconds=5)
    site.roll_out(NEW)
    site.run.until(site.clock.now + 3600)
    fail_from_now(site)
    assert not site.is_warned_of(400)


@pytest.mark.slow
@pytest.mark.fuzz(but=["1000"])
@pytest.mark.parametrize("first", range(1000, 1500, 10))
def test_only_an_outage_from_its_first_job_stops_a_good_version_on_small_sites(first):
    ends = {seed: small_rollouts.roll_out(seed)[1] for seed in range(first, first + 10)}
    stopped = {seed for seed, end in ends.items() if end in {"stopped", "unfinished"}}
    assert stopped <= small_rollouts.OUTAGE_FROM_THE_START
