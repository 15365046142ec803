"""`min_machines_running`: so many workers always run, on different hosts, and never give way."""

import pytest

from tests.simulation.competing_site import NO_JOBS, ONE_JOB_EACH, WORKERS, CompetingSite, backlog, jobs
from tests.simulation.deployed_site import BROKEN, BUSY, NEW, OLD, STAYS, Site
from vacnet.agent.events import HoldOrdered, HostChanged, Stopping
from vacnet.agent.host_facts import HostFacts
from vacnet.decide.host_order import Fitness

pytestmark = pytest.mark.medium

NO_QUEUE = "target_share = 1\nidle_seconds = 120\n"
SINGLE = NO_QUEUE + "min_machines_running = 1\nmax_machines_running = 1"


def minimum(count, options=WORKERS):
    return f"{options}min_machines_running = {count}\n", NO_JOBS


def host_of(site, target):
    return [node for node in site.nodes if node.agent][site.by_host(target).index(1)]


def restart(site, node):
    node.tell(Stopping())
    node.crash()
    site.until(site.clock.now + 40)
    node.boot()


@pytest.mark.parametrize("options", [WORKERS, NO_QUEUE], ids=["empty-queue", "no-queue"])
@pytest.mark.parametrize(("count", "expected"), [(1, [0, 0, 1]), (3, [1, 1, 1]), (9, [3, 3, 3])])
def test_exactly_the_minimum_starts_and_is_spread_over_the_hosts(options, count, expected):
    site = CompetingSite(3, 16, app=minimum(count, options)).until(400)
    assert sorted(site.by_host("app")) == expected
    assert len(site.machines("app")) == count


@pytest.mark.slow
def test_the_minimum_never_gives_way_and_other_targets_share_the_rest():
    rivals = {name: (WORKERS, backlog(at)) for name, at in {"video": 60, "images": 200}.items()}
    site = CompetingSite(2, 4, mail=minimum(6), **rivals).until(30)
    assert site.watch("mail", 1500) == {6}
    assert (site.workers("video"), site.workers("images")) == (1, 1)
    assert site.requests(since=300) == []


@pytest.mark.slow
def test_workers_above_the_minimum_give_way_and_those_that_stay_are_on_different_hosts():
    mail = (WORKERS + "min_machines_running = 2", jobs((0, 200), seconds=2))
    site = CompetingSite(3, 4, mail=mail, video=(WORKERS, backlog(100))).until(10)
    assert min(site.watch("mail", 300)) == 2
    assert sorted(site.by_host("mail")) == [0, 1, 1]


def test_after_a_burst_the_workers_that_stay_are_on_different_hosts():
    site = CompetingSite(3, 4, mail=(WORKERS + "min_machines_running = 3", jobs((40, 200), seconds=2)))
    assert site.until(60).workers("mail") > 6
    assert site.until(400).by_host("mail") == [1, 1, 1]
    assert len(site.machines("mail")) <= 12


def test_a_missing_minimum_comes_before_a_much_larger_share():
    video = (WORKERS.replace("share = 1", "share = 1000"), backlog())
    site = CompetingSite(2, 4, mail=minimum(4), video=video).until(100)
    site.nodes[0].crash()
    assert site.until(220).by_host("mail") == [4]


def test_a_missing_minimum_takes_the_last_worker_of_another_target_without_waiting_for_its_turn():
    site = CompetingSite(2, 1, mail=minimum(1), video=(WORKERS, backlog(30))).until(100)
    host_of(site, "mail").crash()
    assert site.until(220).workers("mail") == 1


def test_a_missing_minimum_gets_the_room_that_is_kept_for_a_large_worker():
    pilots = (WORKERS + "max_machines_per_factory = 1", jobs((0, 2), seconds=9000))
    large = (WORKERS + "min_processors = 4", backlog(60))
    site = CompetingSite(2, 4, mail=minimum(2), pilots=pilots, large=large).until(100)
    site.nodes[0].crash()
    assert site.until(220).by_host("mail") == [2]


def test_a_worker_moves_to_a_host_that_returns_and_the_minimum_is_met_meanwhile():
    site = CompetingSite(2, 4, app=minimum(2, NO_QUEUE)).until(60)
    site.nodes[0].tell(HostChanged(HostFacts(draining="repair")))
    assert site.until(120).by_host("app") == [0, 2]
    site.nodes[0].tell(HostChanged(HostFacts()))
    assert site.until(140).by_host("app") == [1, 2]
    assert site.watch("app", 200) == {2, 3}
    assert site.by_host("app") == [1, 1]


@pytest.mark.slow
def test_a_host_whose_workers_fail_takes_over_only_once(monkeypatch):
    site = Site(monkeypatch, 2, 4, *minimum(2, NO_QUEUE))
    site.bad_host, site.crash_seconds = site.nodes[0], 60
    site.bad_host.end_machine(next(iter(site.bad_host.workers)), "700 crashed", 30)
    assert site.run.until(3000).machines("app", since=900) == []


@pytest.mark.slow
@pytest.mark.parametrize("rival", [NO_JOBS, backlog(seconds=20)], ids=["free", "full"])
def test_a_worker_moves_out_of_the_way_of_a_target_that_fits_only_on_its_host(rival):
    model = (WORKERS + "gpus = 1\nmin_processors = 2", backlog(300))
    targets = {
        "mail": minimum(2, NO_QUEUE),
        "model": model,
        "rival": (WORKERS, rival.replace("[0.0,", "[0.01,")),
    }
    site = CompetingSite(1, 2, gpus=1, more_hosts="processors = 4", **targets).until(290)
    assert min(site.watch("mail", 200)) == 2
    assert site.by_host("mail") == [0, 2]
    assert site.until(1400).jobs_started("model") > 0


@pytest.mark.slow
def test_a_worker_moves_out_of_the_way_although_its_own_host_has_a_free_processor():
    large = WORKERS + "min_processors = 2\n"
    targets = {
        "mail": minimum(2, NO_QUEUE),
        "model": (large + "gpus = 1", backlog(300)),
        "rival": (large, backlog(36, seconds=20)),
    }
    site = CompetingSite(1, 2, gpus=1, more_hosts="processors = 3", **targets)
    assert site.until(1500).jobs_started("model") > 0


@pytest.mark.slow
def test_a_worker_moves_out_of_the_way_if_another_minimum_is_on_the_other_large_host():
    large = (WORKERS + "min_processors = 4", backlog(200))
    site = CompetingSite(2, 4, more_hosts="processors = 2", mail=minimum(1), beat=minimum(1), large=large)
    for node, held in zip(site.until(30).nodes, (["mail"], ["beat"], ["mail", "beat"]), strict=True):
        node.tell(HostChanged(HostFacts(holds=dict.fromkeys(held, "repair"))))
    for node in site.until(120).nodes:
        node.tell(HostChanged(HostFacts()))
    assert site.until(600).jobs_started("large") > 0
    assert site.until(1500).machines("mail", since=600) == site.machines("beat", since=600) == []


def test_a_second_host_waits_for_the_room_on_the_first_although_it_runs_a_minimum():
    busy = (ONE_JOB_EACH + "yield_seconds = 600", backlog(10, seconds=400, more="stays = true"))
    site = CompetingSite(2, 4, busy=busy, late=(ONE_JOB_EACH, jobs((100, 1), seconds=2000)), mail=minimum(2))
    assert len(site.until(400).requests()) == 1


@pytest.mark.slow
def test_a_worker_stays_if_larger_ones_can_take_turns_on_another_host():
    large = WORKERS + "min_processors = 2"
    rivals = {"a": (large, backlog(60, seconds=30)), "b": (large, backlog(90, seconds=30))}
    site = CompetingSite(2, 2, mail=minimum(1, NO_QUEUE), c=(WORKERS, backlog(40, seconds=30)), **rivals)
    assert len(site.until(2400).machines("mail")) == 1


def test_the_only_host_is_not_doubted_for_a_worker_that_cannot_move():
    site = CompetingSite(1, 4, mail=minimum(1), large=(WORKERS + "min_processors = 4", backlog(60)))
    assert site.until(200).nodes[0].agent.scheduler.targets["mail"].local.fitness is Fitness.FIT


def test_no_room_is_kept_that_never_comes():
    mail = (SINGLE, NO_JOBS)
    large, small = (WORKERS + "min_processors = 4", backlog(60)), (WORKERS, backlog(200))
    assert CompetingSite(1, 4, mail=mail, large=large, small=small).until(300).workers("small") == 3


def test_workers_of_the_minimum_have_the_smallest_size():
    site = CompetingSite(1, 8, mail=minimum(2, NO_QUEUE + "max_processors = 8\n"))
    assert site.until(60).processors() == {"mail": 2}


def test_a_hold_stops_the_minimum():
    site = CompetingSite(2, 4, app=minimum(2)).until(60)
    site.nodes[0].tell(HoldOrdered("app", held=True, reason="migration"))
    assert site.until(70).watch("app", 100) == {0}


def test_the_minimum_runs_while_its_queue_does_not_answer():
    site = CompetingSite(2, 4, app=minimum(3))
    site.space.workloads["app"].counted = lambda: None
    assert site.until(12).watch("app", 100) == {3}


@pytest.mark.slow
def test_the_minimum_is_not_replaced_for_the_built_in_age():
    site = CompetingSite(1, 4, app=minimum(1, NO_QUEUE)).until(86_000)
    assert len(site.machines("app")) == 1


@pytest.mark.parametrize("cap", ["max_machines_running = 1", "max_processors_running = 1"])
def test_a_single_worker_starts_elsewhere_each_time_that_its_host_is_lost(cap):
    site = CompetingSite(4, 4, app=minimum(1, f"{NO_QUEUE}{cap}\n")).until(60)
    for at in (200, 440):
        host_of(site, "app").crash()
        assert site.until(at).watch("app", 100) == {1}


def test_workers_on_a_silent_host_count_towards_the_cap_for_only_a_minute():
    options = WORKERS + "min_machines_running = 2\nmax_machines_running = 4\nmax_machines_per_factory = 3"
    site = CompetingSite(2, 4, app=(options, backlog())).until(100)
    assert site.by_host("app") == [2, 2]
    site.nodes[0].crash()
    assert site.watch("app", 60) == {2}
    assert site.until(200).watch("app", 100) == {3}


@pytest.mark.parametrize("options", [SINGLE, minimum(1)[0]], ids=["capped", "uncapped"])
def test_a_single_worker_is_not_doubled_while_its_factory_restarts(options):
    site = CompetingSite(3, 4, app=(options, NO_JOBS)).until(60)
    restart(site, host_of(site, "app"))
    assert len(site.until(300).machines("app")) == 1


def test_a_replacement_for_a_lost_worker_is_not_doubled_while_its_factory_restarts():
    site = CompetingSite(3, 4, app=minimum(1)).until(60)
    host_of(site, "app").crash()
    restart(site, host_of(site.until(400), "app"))
    assert len(site.until(600).machines("app")) == 2


def test_each_half_of_a_split_network_runs_a_single_worker_and_one_leaves_afterwards():
    apart = "processors = 4\ncut_off_hours = [[0.02, 0.1]]"
    site = CompetingSite(1, 4, more_hosts=apart, app=(SINGLE, NO_JOBS))
    assert site.until(300).by_host("app") == [1, 1]
    assert site.until(450).watch("app", 100) == {1}


# --- rollouts -----------------------------------------------------------------------------------------------


def test_a_single_worker_ends_before_its_replacement_starts(monkeypatch):
    site = Site(monkeypatch, 2, 4, SINGLE, "work_seconds = 40")
    site.deploy(NEW)
    assert site.watch(200) == [NEW]
    old, new = site.run.machines("app")
    assert old.ended <= new.began


def test_a_single_worker_is_replaced_by_a_new_version_after_another_host_is_lost(monkeypatch):
    site = Site(monkeypatch, 3, 4, SINGLE, NO_JOBS)
    next(node for node in site.nodes if node.workers).crash()
    site.run.until(400)
    site.deploy(NEW)
    assert site.watch(100) == [NEW]


@pytest.mark.parametrize("revision", [NEW, BROKEN])
def test_a_rollout_on_a_full_site_keeps_the_minimum_because_others_give_way(monkeypatch, revision):
    video = (STAYS, "jobs = [[0.01, 100000]]\nwork_seconds = 60")
    site = Site(monkeypatch, 2, 4, *minimum(1, NO_QUEUE), video=video)
    site.deploy(revision)
    assert site.watch(400)[0] == (NEW if revision == NEW else OLD)
    assert site.fewest == 1


def test_a_minimum_that_fills_the_site_is_replaced_a_few_workers_at_a_time(monkeypatch):
    site = Site(monkeypatch, 3, 4, NO_QUEUE + "min_machines_running = 12", BUSY)
    site.deploy(NEW)
    assert site.watch(600) == [NEW] * 12
    assert site.fewest >= 9


def test_a_minimum_of_workers_with_many_slots_is_replaced_by_as_many_with_one(monkeypatch):
    site = Site(monkeypatch, 2, 4, *minimum(3, STAYS + "jobs_per_processor = 4\n"))
    site.deploy(NEW, jobs_per_processor=1)
    assert site.watch(600) == [NEW] * 3
    assert site.fewest == 3


def test_a_lowered_minimum_is_reached(monkeypatch):
    site = Site(monkeypatch, 3, 4, *minimum(9, NO_QUEUE))
    site.deploy(OLD, min_machines_running=2)
    assert site.watch(30) == [OLD] * 2
    assert site.fewest == 2
