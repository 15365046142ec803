"""Outdated workers and spare machines are replaced a few at a time, and only by successors that work."""

import pytest

from tests.simulation.deployed_site import BROKEN, BUSY, MISSING, NEW, NO_JOBS, OLD, PULLED, STAYS, Site
from tests.simulation.workers import ASKS
from vacnet.agent.events import QueueAnswered, RestartOrdered
from vacnet.simulate.node import Node

pytestmark = pytest.mark.medium

SITES = {
    "full-hosts": (4, 4, STAYS, BUSY),
    "at-its-cap": (4, 16, STAYS + "max_machines_running = 16", BUSY),
    "spare-workers": (8, 4, STAYS + "spare_machines = 16", NO_JOBS),
    "spare-machines": (8, 4, f"target_share = 1\n{ASKS}spare_machines = 16", NO_JOBS),
    "spare-machines-on-full-hosts": (4, 4, f"target_share = 1\n{ASKS}spare_machines = 16", NO_JOBS),
}
"""Each has 16 machines."""
WITH_ROOM = ("spare-workers", "spare-machines")


@pytest.mark.slow
@pytest.mark.parametrize("name", SITES)
def test_a_new_version_replaces_all_machines_a_few_at_a_time(monkeypatch, name):
    site = Site(monkeypatch, *SITES[name])
    assert site.serving() == [OLD] * 16
    site.deploy(NEW)
    assert site.watch(25).count(NEW) == 1
    assert site.watch(700) == [NEW] * 16
    assert site.fewest >= (16 if name in WITH_ROOM else 13)
    assert site.most <= 19
    assert len(site.run.machines("app")) == 32
    assert not any(row.outdated or row.on_trial or row.stopped for row in site.rows())
    assert any(row.has_run for row in site.rows())


@pytest.mark.slow
@pytest.mark.parametrize("revision", [BROKEN, MISSING])
@pytest.mark.parametrize("name", SITES)
@pytest.mark.fuzz(
    but=[
        "full-hosts-broken",
        "at-its-cap-missing",
        "spare-workers-broken",
        "spare-machines-missing",
        "spare-machines-on-full-hosts-broken",
    ]
)
def test_a_broken_version_costs_at_most_one_machine_and_its_undo_keeps_the_others(
    monkeypatch, name, revision
):
    site = Site(monkeypatch, *SITES[name])
    site.deploy(revision)
    site.watch(300)
    assert site.fewest == (16 if name in WITH_ROOM else 15)
    assert site.is_stopped or (site.watch(3) and site.is_stopped)  # a missing image is asked for again
    site.deploy(OLD)
    began = site.clock.now
    assert (site.watch(90), site.is_stopped) == ([OLD] * 16, False)
    assert not any(node.agent.scheduler.targets["app"].local.failed_last() for node in site.nodes)
    assert len(site.run.machines("app", since=began)) <= 2  # a host may hear of the undo on others late


@pytest.mark.slow
@pytest.mark.parametrize(("processors", "seconds"), [(4, 35), (4, 110), (1, 70)])
def test_a_version_that_crashes_after_its_trial_leaves_three_quarters(monkeypatch, processors, seconds):
    site = Site(monkeypatch, 4, processors, STAYS, BUSY)
    site.crash_seconds = seconds
    site.deploy(BROKEN)
    site.watch(600)
    assert (site.fewest >= 3 * processors, site.is_stopped) == (True, True)


@pytest.mark.slow
def test_one_broken_version_after_another_costs_only_one_worker(monkeypatch):
    site = Site(monkeypatch, 4, 1, STAYS, BUSY)
    for number in range(4):
        site.deploy(BROKEN + bytes([number]))
        site.watch(200)
    assert (site.fewest, site.is_stopped) == (3, True)


@pytest.mark.slow
def test_an_outage_of_the_queue_does_not_excuse_earlier_failures(monkeypatch):
    site, ask = Site(monkeypatch, 4, 1, STAYS, BUSY), Node.ask
    site.deploy(BROKEN)
    site.watch(200)
    for _ in range(6):
        monkeypatch.setattr(Node, "ask", lambda _node, target: QueueAnswered(target.name, None))
        site.watch(60)
        monkeypatch.setattr(Node, "ask", ask)
        site.watch(120)
    assert (site.fewest, site.is_stopped) == (3, True)


@pytest.mark.slow
def test_a_host_where_the_old_version_failed_too_does_not_stop_the_new_one(monkeypatch):
    site = Site(monkeypatch, *SITES["full-hosts"])
    site.bad_host = bad = site.nodes[0]
    for uuid in list(bad.workers):
        bad.end_machine(uuid, "700 crashed", 30)
    site.watch(100)
    site.deploy(NEW)
    assert (set(site.watch(700)), site.is_stopped) == ({NEW}, False)


@pytest.mark.slow
def test_large_workers_are_replaced_by_small_ones(monkeypatch):
    options = STAYS + "jobs_per_processor = 1\nmin_processors = 8\nspare_machines = 2"
    site = Site(monkeypatch, 3, 16, options, NO_JOBS)
    site.deploy(NEW, min_processors=2, max_processors=2, spare_machines=8)
    assert site.watch(400) == [NEW] * 8


@pytest.mark.slow
def test_a_slow_pull_holds_the_replacing_up_without_stopping_it(monkeypatch):
    site = Site(monkeypatch, *SITES["full-hosts"])
    site.deploy(PULLED)
    site.watch(600)
    assert (site.fewest, site.is_stopped) == (15, False)


def test_a_successor_starts_on_another_host_before_the_only_worker_leaves(monkeypatch):
    site = Site(monkeypatch, 2, 1, STAYS + "spare_machines = 1", NO_JOBS)
    site.deploy(NEW)
    assert (site.watch(60), site.fewest) == ([NEW], 1)


def test_the_only_worker_of_the_only_processor_is_replaced(monkeypatch):
    site = Site(monkeypatch, 1, 1, STAYS, BUSY)
    site.deploy(BROKEN)
    assert (OLD in site.watch(60), site.is_stopped) == (False, True)
    site.deploy(NEW)
    assert (site.watch(60), site.is_stopped) == ([NEW], False)


@pytest.mark.slow
@pytest.mark.parametrize("counts_running", ["true", "false"])
def test_successors_do_not_inflate_the_workers_of_a_steady_flow(monkeypatch, counts_running):
    flow = f"jobs_per_hour = 7200\nwork_seconds = 4\ncounts_running = {counts_running}"
    most = {}
    for revision in (OLD, NEW):
        with monkeypatch.context() as patch:
            site = Site(patch, 4, 32, STAYS, flow)
            site.deploy(revision)
            assert set(site.watch(400)) == {revision}
            most[revision] = site.most
    assert most[NEW] <= 1.25 * most[OLD]


@pytest.mark.slow
def test_workers_with_many_slots_are_replaced(monkeypatch):
    site = Site(monkeypatch, 3, 8, STAYS + "jobs_per_processor = 2\nmax_processors = 8", BUSY)
    site.deploy(NEW)
    assert set(site.watch(600)) == {NEW}


@pytest.mark.slow
def test_one_crash_among_many_successors_does_not_stop_the_replacing(monkeypatch):
    site = Site(monkeypatch, *SITES["full-hosts"])
    site.deploy(NEW)
    while sum(row.passed for row in site.rows()) < 6:
        site.watch(1)
    node, uuid = next(
        (node, uuid)
        for node in site.nodes
        for uuid in node.workers
        if node.machines[uuid].definition.revision == NEW
    )
    node.end_machine(uuid, "700 crashed", 30)
    assert (site.watch(600), site.is_stopped) == ([NEW] * 16, False)


@pytest.mark.slow
def test_after_a_stop_only_new_workers_leave_for_being_idle(monkeypatch):
    site = Site(monkeypatch, *SITES["full-hosts"])
    site.deploy(NEW)
    while sum(row.passed for row in site.rows()) < 2:
        site.watch(1)
    for node in site.nodes:
        for uuid in [uuid for uuid in node.workers if node.machines[uuid].definition.revision == NEW]:
            node.end_machine(uuid, "700 crashed", 30)
    old = site.watch(120).count(OLD)
    assert site.is_stopped
    assert 0 < old < 16
    assert NEW in site.serving()
    site.run.space.workloads["app"].queue.waiting = lambda _now: 0
    assert site.watch(600) == [OLD] * old


@pytest.mark.slow
def test_an_edit_on_one_host_is_not_vouched_for_by_the_old_workers_of_others(monkeypatch):
    site = Site(monkeypatch, *SITES["full-hosts"])
    site.deploy(BROKEN, site.nodes[:1])
    site.watch(600)
    assert (site.fewest, site.is_stopped) == (15, True)


@pytest.mark.slow
def test_young_workers_of_hosts_that_lack_an_edit_do_not_pass_as_successors(monkeypatch):
    site = Site(monkeypatch, *SITES["full-hosts"])
    for node in site.nodes[1:]:
        for uuid in list(node.workers):
            node.end_machine(uuid, "", 30, stopped="by an admin")
    while len(site.watch(1)) < 16:
        pass
    site.deploy(BROKEN, site.nodes[:1])
    assert (site.watch(300).count(OLD), site.is_stopped) == (15, True)


@pytest.mark.slow
def test_restarts_of_factories_do_not_let_a_broken_version_go_on(monkeypatch):
    site = Site(monkeypatch, *SITES["full-hosts"])
    site.deploy(BROKEN)
    for node in site.nodes:
        site.watch(100)
        node.crash()
        node.boot()
    site.watch(300)
    assert (site.fewest >= 14, site.is_stopped) == (True, True)


def test_a_restart_reaches_all_hosts_and_one_that_was_down(monkeypatch):
    site = Site(monkeypatch, *SITES["full-hosts"])
    site.nodes[3].crash()
    for node in site.nodes[:2]:
        node.tell(RestartOrdered("app"))
        site.watch(5)
    site.nodes[3].boot()
    site.watch(30)
    assert [node.disk.restarts for node in site.nodes] == [{"app": 2}] * 4
