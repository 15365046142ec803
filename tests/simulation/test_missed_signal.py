"""RQ now and then misses its stop signal, and goes on with the next job."""

import pytest

from tests import wording
from tests.simulation.deployed_site import NEW
from tests.simulation.judged_site import JudgedSite
from vacnet.simulate.payloads import Workload
from vacnet.view.long_running import IgnoredRequests

pytestmark = pytest.mark.medium


def warnings_in_a_rollout(site, seconds):
    (node,), requests, found = site.nodes, IgnoredRequests(), []
    site.deploy(NEW)
    for _ in range(seconds):
        site.watch(1)
        found += requests.find(node.agent, node.now, dict.fromkeys(node.workers, "wn01-00"))
    return found


def test_a_worker_that_keeps_taking_jobs_is_reported_in_about_a_minute(monkeypatch):
    site = JudgedSite(monkeypatch, hosts=1, processors=1)
    monkeypatch.setattr(Workload, "ask_to_leave", lambda *_: None)
    problem, *_ = warnings_in_a_rollout(site, 70)
    assert problem.code == "machines.not-leaving"
    wording.check(problem)


def test_a_worker_that_only_finishes_a_long_job_is_not_reported(monkeypatch):
    site = JudgedSite(monkeypatch, hosts=1, processors=1, payload="jobs = [[0, 100]]\nwork_seconds = 500")
    assert warnings_in_a_rollout(site, 600) == []
    assert site.serving() == [NEW]
