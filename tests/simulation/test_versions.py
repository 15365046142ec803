"""Hosts with different versions of a target, and trials that a command orders."""

import pytest
from msgspec.structs import replace

from tests import wording
from tests.simulation.deployed_site import BROKEN, BUSY, MISSING, NEW, NO_JOBS, OLD, STAYS, Site
from vacnet.agent.events import HostChanged
from vacnet.api.rules import Rule
from vacnet.decide import versions
from vacnet.factory.revisions.trial_orders import ORDER_SECONDS, PATIENCE_SECONDS, TrialOrders
from vacnet.gossip.rows import SharedSettings
from vacnet.view.reasons import explain_target

pytestmark = pytest.mark.medium

LATE_JOBS = "jobs = [[0.1, 100000]]\nwork_seconds = 5"
"""They arrive after 360 s."""
ONE_LONG_JOB = "jobs = [[0, 1]]\nwork_seconds = 100000"


def set_facts(node, **facts):
    node.tell(HostChanged(replace(node.agent.host.facts, **facts)))


def app(node, name="app"):
    return node.agent.scheduler.targets[name]


def site_of(monkeypatch, hosts, processors, payload, options=STAYS, **others):
    """Return a site whose hosts all have push 1."""
    site = Site(monkeypatch, hosts, processors, options, payload, **others)
    for node in site.nodes:
        known = dict.fromkeys(("app", *others), versions.pushed(1, 1))
        set_facts(node, shared=SharedSettings(1, b"1", is_for_all=True), versions=known)
    return site


def push(site, revision, nodes, options=None, **addressees):
    """Let these hosts get push 2, which changes only `app`."""
    for node in nodes:
        known = dict.fromkeys(node.agent.host.facts.versions, versions.pushed(1, 2))
        shared = SharedSettings(2, b"2", **addressees)
        set_facts(node, shared=shared, versions=known | {"app": versions.pushed(2, 2)})
    site.deploy(revision, nodes, **options or {})


def started_on(site, node, since=200, target="app"):
    return sum(one.factory == node.settings.factory for one in site.run.machines(target, since))


def reason(node):
    return explain_target(node.agent.scheduler, app(node), node.now)


# --- trials -------------------------------------------------------------------------------------------------


def test_an_order_starts_one_worker_on_an_empty_queue_which_leaves_after_its_trial(monkeypatch):
    site = site_of(monkeypatch, 4, 2, NO_JOBS)
    push(site, NEW, site.nodes)
    assert site.watch(30) == []
    set_facts(site.nodes[0], trials=frozenset({"app"}))
    assert site.watch(60) == []
    assert len(site.run.machines("app")) == 1
    assert any(row.has_run for row in site.rows())


@pytest.mark.parametrize("revision", [BROKEN, MISSING])
def test_a_worker_that_fails_an_ordered_trial_stops_the_rollout(monkeypatch, revision):
    site = site_of(monkeypatch, 2, 2, NO_JOBS)
    push(site, revision, site.nodes)
    set_facts(site.nodes[0], trials=frozenset({"app"}))
    site.watch(15)
    assert site.is_stopped


def test_a_new_target_that_crashed_before_the_order_fails_its_trial(monkeypatch):
    site = site_of(monkeypatch, 1, 2, LATE_JOBS)
    site.bad_host = site.nodes[0]
    site.watch(200)
    assert not site.is_stopped
    set_facts(site.nodes[0], trials=frozenset({"app"}))
    site.watch(200)
    assert site.is_stopped


def test_only_a_host_with_the_new_version_takes_the_trial_whatever_ran_on_the_others(monkeypatch):
    site = site_of(monkeypatch, 6, 2, NO_JOBS)
    for node in site.nodes:
        app(node).rollout.verdicts.has_run = True
    push(site, NEW, site.nodes[3:4])
    site.watch(5)
    set_facts(site.nodes[3], trials=frozenset({"app"}))
    assert site.watch(10) == [NEW]


def try_all(site, names, seconds):
    """Follow the trials as `--wait` does; return the targets that have not run, and those given up."""
    first = site.nodes[0]
    orders, given_up = TrialOrders(lambda trials: set_facts(first, trials=trials)), {}
    for name in names:
        site.deploy(NEW, target=name)
    for _ in range(seconds):
        over = {
            name for name in names if any(app(node, name).rollout.verdicts.has_run for node in site.nodes)
        }
        due = [app(first, name) for name in names if name not in over]
        if not due or (given_up := orders.follow(due, over, first.agent.scheduler.space_free, first.now)):
            break
        site.run.until(first.now + 1)
        site.most = max(site.most, sum(site.run.processors()[name] for name in names))
    return [one.name for one in due], given_up


@pytest.mark.slow
def test_many_targets_are_tried_in_turn_and_leave_room_for_jobs(monkeypatch):
    idle = {f"idle{number}": (STAYS, NO_JOBS) for number in range(12)}
    site = site_of(monkeypatch, 2, 4, ONE_LONG_JOB, **idle)
    assert try_all(site, idle, 400) == ([], {})
    assert site.most <= 5  # half of the room, and those that are just leaving
    assert [len(site.run.machines(name)) for name in idle] == [1] * len(idle)
    assert len(site.run.machines("app")) == 1


@pytest.mark.slow
def test_a_site_that_is_full_of_busy_workers_lends_one_processor_at_a_time(monkeypatch):
    idle = {f"idle{number}": (STAYS, NO_JOBS) for number in range(3)}
    site = site_of(monkeypatch, 2, 2, BUSY, **idle)
    assert try_all(site, idle, 400) == ([], {})
    assert site.most == 1
    assert site.watch(60) == [OLD] * 4


def test_a_worker_on_trial_does_not_give_way_for_being_idle(monkeypatch):
    site = site_of(monkeypatch, 1, 1, LATE_JOBS, idle=(STAYS, NO_JOBS))
    site.run.until(350)
    assert try_all(site, ["idle"], 100) == ([], {})
    assert len(site.run.machines("idle")) == 1


def test_trials_that_get_no_room_are_given_up(monkeypatch):
    site = site_of(monkeypatch, 1, 1, ONE_LONG_JOB, idle=(STAYS, NO_JOBS))
    _, given_up = try_all(site, ["idle"], int(PATIENCE_SECONDS) + 5)
    assert given_up["idle"].code == "rollout.untried"
    assert not site.nodes[0].agent.host.facts.trials
    wording.check(given_up["idle"])


def test_an_order_expires_when_nobody_asks_any_more(monkeypatch):
    (node,), told = site_of(monkeypatch, 1, 1, NO_JOBS).nodes, []
    orders = TrialOrders(told.append)
    orders.follow([app(node)], (), 1, 0.0)
    orders.expire(ORDER_SECONDS - 1)
    orders.expire(ORDER_SECONDS)
    assert told == [{"app"}, {"app"}, set()]


# --- hosts that were left out -------------------------------------------------------------------------------


@pytest.mark.parametrize("is_pushed", [True, False])
def test_a_host_with_the_old_version_supplies_no_successor(monkeypatch, is_pushed):
    site = site_of(monkeypatch, 3, 1, "jobs = [[0, 1]]\nwork_seconds = 230")
    (full,) = (node for node in site.nodes if app(node).local.unfinished())
    if is_pushed:
        push(site, BROKEN, [full])
    else:
        set_facts(full, versions={"app": versions.edited(1)})
        site.deploy(BROKEN, [full])
    site.watch(5)
    other = next(node for node in site.nodes if node is not full)
    assert reason(other).rule == Rule.VERSION_OLD
    wording.check(reason(other).words)
    site.watch(120)
    assert site.is_stopped
    assert started_on(site, full) == len(site.run.machines("app", 200)) > 0


def test_a_host_that_was_left_out_starts_workers_for_jobs_and_they_pass_no_trial(monkeypatch):
    site = site_of(monkeypatch, 2, 2, "jobs = [[0, 2], [0.06, 2]]\nwork_seconds = 100000")
    first = max(site.nodes, key=lambda node: len(app(node).local.unfinished()))
    (other,) = (node for node in site.nodes if node is not first)
    push(site, NEW, [first], awaited=versions.marks_of(["elsewhere"]))
    site.watch(100)
    assert app(other).workers_here == 2
    assert not any(row.passed or row.has_run for row in site.rows())


def test_a_worker_on_trial_ceases_to_count_when_its_host_falls_behind(monkeypatch):
    site = site_of(monkeypatch, 2, 1, NO_JOBS)
    push(site, NEW, site.nodes)
    set_facts(site.nodes[0], trials=frozenset({"app"}))
    site.watch(8)
    (other,) = (node for node in site.nodes if not app(node).workers_here)
    set_facts(other, versions={"app": versions.edited(2)})
    site.deploy(b"newer", [other])
    site.watch(60)
    assert app(other).rollout.verdicts.has_run
    assert not any(row.on_trial for row in site.rows())


def test_jobs_wait_only_briefly_for_the_room_that_a_long_job_is_vacating(monkeypatch):
    site = site_of(monkeypatch, 2, 1, "jobs = [[0, 1], [0.07, 1]]\nwork_seconds = 100000")
    (full,) = (node for node in site.nodes if app(node).local.unfinished())
    push(site, NEW, [full])
    assert site.watch(75) == []  # the second job has come after 52 s
    assert site.watch(25) == [OLD]


# --- hosts that have missed a push --------------------------------------------------------------------------


@pytest.mark.parametrize("is_for_all", [True, False])
def test_a_host_that_has_missed_a_push_starts_only_unchanged_targets_until_it_has_it(monkeypatch, is_for_all):
    site = site_of(monkeypatch, 2, 2, LATE_JOBS, same=(STAYS + "max_machines_per_factory = 1", LATE_JOBS))
    first, missed = site.nodes
    awaited = versions.marks_of([] if is_for_all else ["elsewhere", missed.settings.factory])
    push(site, NEW, [first], is_for_all=is_for_all, awaited=awaited)
    assert set(site.watch(260)) == {NEW}
    assert started_on(site, missed, target="same")
    assert reason(missed).rule == Rule.VERSION_MISSED
    wording.check(reason(missed).words)
    push(site, NEW, [missed])
    site.watch(30)
    assert started_on(site, missed)


def test_a_missed_push_that_has_arrived_frees_a_target_only_when_it_is_read(monkeypatch):
    site = site_of(monkeypatch, 2, 2, LATE_JOBS)
    first, missed = site.nodes
    push(site, NEW, [first], is_for_all=True)
    site.watch(20)
    set_facts(missed, shared=SharedSettings(2, b"2", is_for_all=True))
    assert set(site.watch(240)) == {NEW}
    push(site, NEW, [missed])
    site.watch(30)
    assert started_on(site, missed)


def test_a_host_that_has_the_same_files_is_not_held_back_by_missed_pushes(monkeypatch):
    site = site_of(monkeypatch, 2, 2, LATE_JOBS)
    first, missed = site.nodes
    push(site, OLD, [first], is_for_all=True)
    set_facts(missed, same_as_push=2)
    site.watch(260)
    assert started_on(site, missed)


def test_a_returning_host_waits_two_minutes_for_a_delivery_even_if_only_it_can_run_the_target(monkeypatch):
    site = site_of(monkeypatch, 2, 2, LATE_JOBS)
    first, missed = site.nodes
    set_facts(first, draining="repair")
    push(site, NEW, [first], is_for_all=True, delivers=True)
    site.watch(130)
    missed.agent.host.stalled(3600, missed.now)  # as after a night's sleep
    assert site.watch(int(versions.DELIVERY_SECONDS) - 10) == []
    wording.check(reason(missed).words)
    assert site.watch(60).count(OLD) == 2


@pytest.mark.parametrize("obstacle", ["down", "drained", "too large", "crashes", "no image"])
def test_it_runs_the_old_version_if_no_live_host_can_run_the_new_one(monkeypatch, obstacle):
    site = site_of(monkeypatch, 2, 2, LATE_JOBS)
    first = site.nodes[0]
    options = {"min_processors": 3, "max_processors": 3} if obstacle == "too large" else {}
    push(site, {"crashes": BROKEN, "no image": MISSING}.get(obstacle, NEW), [first], options, is_for_all=True)
    site.watch(20)
    if obstacle == "down":
        first.power_off()
    elif obstacle == "drained":
        set_facts(first, draining="repair")
    assert site.watch(240).count(OLD) == 2


def test_it_runs_the_old_version_once_the_rollout_has_stopped(monkeypatch):
    site = site_of(monkeypatch, 3, 2, BUSY)
    first, _, missed = site.nodes
    set_facts(missed, draining="away")
    site.watch(20)
    site.crash_seconds = 15
    push(site, BROKEN, site.nodes[:2], is_for_all=True)
    site.watch(5)
    set_facts(missed, draining="")
    site.watch(5)
    assert (site.is_stopped, app(missed).workers_here) == (False, 0)
    site.watch(60)
    assert (app(first).space.replacement.is_stopped, app(missed).workers_here) == (True, 2)


def test_a_host_that_has_never_had_a_push_has_missed_only_one_that_names_it():
    for_all = SharedSettings(2, b"2", is_for_all=True)
    assert not versions.has_missed("wn01", 0, for_all)
    assert versions.has_missed("wn01", 0, replace(for_all, awaited=versions.marks_of(["WN01"])))
