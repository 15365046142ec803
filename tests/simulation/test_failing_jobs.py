"""Health warns if all of a target's jobs fail, whether or not a rollout is under way."""

import pytest

from tests import wording
from tests.simulation.deployed_site import OLD
from tests.simulation.judged_site import FAILS, JudgedSite
from vacnet.agent.events import HostChanged
from vacnet.agent.host_facts import HostFacts
from vacnet.view.failing_jobs import FailingJobs

pytestmark = pytest.mark.medium

STEADY = "jobs_per_hour = 1500\nwork_seconds = 3"
BURST_AT_720_S = "jobs = [[0.2, 30]]\nwork_seconds = 1"
ONE_WORKER = "min_machines_running = 1\nmax_machines_running = 1\n"


class WatchedSite(JudgedSite):
    def __init__(self, *arguments, **options):
        super().__init__(*arguments, **options)
        self._watches, self.problems = {node: FailingJobs() for node in self.nodes}, []

    def hosts_that_warn(self, seconds):
        """Let time pass; return how many hosts warn at each check."""
        counts = []
        for _ in range(seconds // 5):
            self.run.until(self.clock.now + 5)
            self.problems = [
                one for node, watch in self._watches.items() for one in watch.find(node.agent, node.now)
            ]
            counts.append(len(self.problems))
        return counts


def test_an_outage_is_warned_of_after_a_minute_and_until_it_ends(monkeypatch):
    site = WatchedSite(monkeypatch, 1, 2, payload=STEADY)
    site.outage = (200, 400)
    assert not any(site.hosts_that_warn(60))
    assert site.hosts_that_warn(140)[-20:] == [1] * 20
    wording.check(site.problems)
    assert site.hosts_that_warn(30)[-1] == 0


def test_jobs_that_fail_now_and_then_cause_no_warning(monkeypatch):
    site = WatchedSite(monkeypatch, 1, 2, payload=STEADY, failing={OLD: 0.5})
    assert not any(site.hosts_that_warn(600))
    assert site.failed[OLD] > 50


def test_a_version_that_passed_without_a_job_is_warned_of_until_the_rollback(monkeypatch):
    site = WatchedSite(monkeypatch, 1, 2, ONE_WORKER, BURST_AT_720_S)
    assert site.roll_out(FAILS) < 200
    assert not site.is_stopped
    assert site.hosts_that_warn(800)[-1] == 1
    site.deploy(OLD)
    assert site.hosts_that_warn(5) == [0]


def test_the_warning_ends_an_hour_after_the_last_job(monkeypatch):
    site = WatchedSite(monkeypatch, 1, 2, ONE_WORKER, BURST_AT_720_S, failing={OLD: 1})
    assert site.hosts_that_warn(4100)[-1] == 1
    assert site.hosts_that_warn(120)[-1] == 0


def test_a_host_without_workers_stops_warning_when_jobs_succeed_elsewhere(monkeypatch):
    site = WatchedSite(monkeypatch, 2, 1, "min_machines_running = 2\n", STEADY)
    site.host_without_database = site.nodes[0].settings.factory
    assert site.hosts_that_warn(200)[-10:] == [1] * 10
    site.nodes[0].tell(HostChanged(HostFacts(draining="repair")))
    assert site.hosts_that_warn(120)[-1] == 0
