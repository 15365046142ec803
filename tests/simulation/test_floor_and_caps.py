"""Whatever the admin deploys, a target keeps its floor of long-running workers and reaches its caps."""

import pytest

from tests.simulation.competing_site import ONE_JOB_EACH, WORKERS, backlog, jobs, with_share
from tests.simulation.deployed_site import BROKEN, BUSY, MISSING, NEW, NO_JOBS, OLD, PULLED, STAYS, Site
from tests.simulation.workers import ASKS
from vacnet.agent.events import HoldOrdered, HostChanged, Stopping
from vacnet.agent.host_facts import HostFacts

pytestmark = pytest.mark.medium

DOUBLE = {"min_processors": 2, "max_processors": 2}
FOUR_LONG_JOBS = "jobs = [[0, 4]]\nwork_seconds = 9000\ncounts_running = true"


def empty_the_queue(site):
    site.run.space.workloads["app"].queue.waiting = lambda _now: 0


def restart(site, nodes):
    for node in nodes:
        node.tell(Stopping())
        node.crash()
    for node in nodes:
        site.run.until(site.clock.now + 2)
        node.boot()
    site.run.until(site.clock.now + 30)


def shorten_the_built_in_age(site, seconds):
    """Replace all workers by such ones."""
    site.deploy(OLD, max_wallclock_seconds=seconds, min_wallclock_seconds=60)
    for node in site.nodes:
        for uuid in list(node.workers):
            node.end_machine(uuid, "", 30, stopped="by an admin")
    site.run.until(site.clock.now + 150)


# --- room ---------------------------------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.parametrize("processors", [4, 5], ids=["beside-another-target", "on-any-host"])
def test_no_worker_leaves_for_a_size_that_does_not_fit(monkeypatch, processors):
    site = Site(monkeypatch, 3, 4, STAYS, BUSY, mail=(STAYS + "max_machines_per_factory = 1", BUSY))
    before = site.serving()
    site.deploy(NEW, min_processors=processors, max_processors=processors)
    assert site.watch(200) == before
    assert site.lacks_room


@pytest.mark.slow
def test_larger_workers_replace_small_ones_down_to_the_floor_and_go_on_when_the_need_falls(monkeypatch):
    site = Site(monkeypatch, 3, 4, STAYS, BUSY)
    site.deploy(NEW, **DOUBLE)
    assert site.watch(400).count(NEW) == 2
    assert site.fewest == 9
    assert site.lacks_room
    empty_the_queue(site)
    assert OLD not in site.watch(200)
    assert not site.lacks_room


@pytest.mark.slow
@pytest.mark.parametrize("together", [False, True], ids=["in-turn", "together"])
def test_restarted_factories_keep_the_floor_of_their_rollout(monkeypatch, together):
    site = Site(monkeypatch, 3, 4, STAYS, BUSY)
    site.deploy(NEW, **DOUBLE)
    at_the_floor = site.watch(400)
    for nodes in [site.nodes] if together else [[one] for one in site.nodes]:
        restart(site, nodes)
    assert site.watch(200) == at_the_floor


@pytest.mark.slow
def test_larger_workers_with_as_many_slots_in_all_replace_every_small_one(monkeypatch):
    site = Site(monkeypatch, 4, 4, STAYS + "jobs_per_processor = 1", BUSY)
    site.deploy(NEW, **DOUBLE)
    assert site.watch(700) == [NEW] * 8


@pytest.mark.slow
def test_a_restart_while_workers_vacate_their_room_stalls_no_rollout(monkeypatch):
    site = Site(monkeypatch, 4, 4, STAYS + "jobs_per_processor = 1", BUSY)
    site.deploy(NEW, **DOUBLE)
    while not any(row.slots_vacated for row in site.rows()):
        site.run.until(site.clock.now + 0.25)
    restart(site, [node for node, row in zip(site.nodes, site.rows(), strict=True) if row.slots_vacated])
    assert site.watch(700) == [NEW] * 8


def test_a_rival_leaves_vacated_room_to_the_replacement(monkeypatch):
    site = Site(monkeypatch, 1, 5, STAYS, BUSY, rival=(STAYS, BUSY))
    workers = len(site.serving())
    site.deploy(NEW)
    assert site.watch(400) == [NEW] * workers
    assert site.run.machines("rival", since=200) == []


@pytest.mark.slow
def test_vacated_room_is_used_while_another_target_waits_for_a_long_job_to_end(monkeypatch):
    others = {
        "video": (with_share(WORKERS, 3), backlog(20, seconds=1200)),
        "mail": (WORKERS, backlog(190, seconds=5)),
    }
    options = with_share(WORKERS, 8) + "max_machines_running = 4"
    site = Site(monkeypatch, 1, 8, options, backlog(seconds=5), **others)
    site.deploy(NEW)
    assert site.watch(400) == [NEW] * 4
    assert site.run.processors()["mail"] == 0


@pytest.mark.slow
def test_vacated_room_does_not_go_to_a_reservation(monkeypatch):
    others = {
        "small": (ONE_JOB_EACH, jobs((0, 12), (100, 1000), seconds=1500)),
        "large": (ONE_JOB_EACH + "min_processors = 2", backlog(100, seconds=600)),
    }
    site = Site(monkeypatch, 1, 24, with_share(WORKERS, 2), backlog(seconds=300), **others)
    site.deploy(NEW)
    assert NEW in site.watch(500)
    assert site.fewest >= 9


def test_vacated_room_that_a_rival_took_does_not_hold_up_the_next_version(monkeypatch):
    site = Site(monkeypatch, 1, 4, WORKERS, backlog(seconds=5), mail=(WORKERS, backlog(260, seconds=5)))
    site.deploy(MISSING)
    site.watch(200)
    site.deploy(NEW)
    assert site.watch(300) == [NEW] * 2


def test_vacated_room_is_released_if_its_target_is_held_while_the_image_is_missing(monkeypatch):
    large = (WORKERS + "min_processors = 4", backlog(400, seconds=5))
    site = Site(monkeypatch, 1, 4, WORKERS, backlog(seconds=5), large=large)
    site.deploy(MISSING)
    site.watch(40)
    site.nodes[0].tell(HoldOrdered("app", held=True, reason="repair"))
    site.watch(200)
    assert site.run.processors()["large"] == 4


def test_a_target_that_waits_for_room_does_not_count_on_vacated_room(monkeypatch):
    mail = (WORKERS, backlog(220, seconds=5))
    site = Site(monkeypatch, 1, 8, with_share(WORKERS, 7), backlog(seconds=30), mail=mail)
    site.deploy(NEW)
    site.watch(75)
    assert site.run.processors()["mail"] == 1


@pytest.mark.slow
@pytest.mark.parametrize("loss", ["rival", "drain", "dead host"])
def test_a_rollout_goes_on_after_half_of_its_workers_are_lost_to_something_else(monkeypatch, loss):
    rival = "jobs = [[0.12, 100000]]\nwork_seconds = 5" if loss == "rival" else NO_JOBS
    site = Site(monkeypatch, 2, 6, STAYS, BUSY, rival=(STAYS, rival))
    site.deploy(NEW)
    site.watch(230)
    furthest = max(site.nodes, key=lambda node: node.agent.gossip.table.me.targets["app"].rollout.passed)
    if loss == "drain":
        furthest.tell(HostChanged(HostFacts(draining="repair")))
    elif loss == "dead host":
        furthest.crash()
    assert site.watch(600) == [NEW] * 6


def test_the_last_idle_worker_does_not_vacate_for_an_untried_version(monkeypatch):
    site = Site(monkeypatch, 1, 4, STAYS, BUSY)
    site.deploy(BROKEN, min_processors=4, max_processors=4)
    empty_the_queue(site)
    assert site.watch(400) == [OLD] * 4


@pytest.mark.parametrize("option", ["max_machines_running", "max_machines_per_factory"])
def test_no_worker_vacates_while_leaving_ones_still_fill_the_cap(monkeypatch, option):
    site = Site(monkeypatch, 1, 4, STAYS, "jobs = [[0, 9]]\nwork_seconds = 9000")
    site.deploy(NEW, **{option: 1})
    assert site.watch(100) == [OLD]


def test_a_host_that_pulls_the_image_is_no_lack_of_room(monkeypatch):
    site = Site(monkeypatch, 2, 4, STAYS, "jobs = [[0.06, 4]]\nwork_seconds = 9000\ncounts_running = true")
    site.nodes[1].tell(HostChanged(HostFacts(draining="repair")))
    site.watch(100)
    site.nodes[1].tell(HostChanged(HostFacts()))
    site.retry_seconds = 120
    site.deploy(PULLED, **DOUBLE)
    site.watch(100)
    assert not site.lacks_room


def test_larger_spare_machines_start_in_the_room_that_small_ones_vacate(monkeypatch):
    site = Site(monkeypatch, 1, 4, f"target_share = 1\n{ASKS}spare_machines = 4", NO_JOBS)
    site.deploy(NEW, **DOUBLE)
    assert site.watch(400) == [NEW] * 2
    assert site.fewest > 0


# --- workers that cannot be replaced ------------------------------------------------------------------------


@pytest.mark.parametrize("restarts", [False, True])
def test_a_broken_version_with_more_slots_dismisses_no_busy_worker(monkeypatch, restarts):
    site = Site(monkeypatch, 1, 8, STAYS + "jobs_per_processor = 1", FOUR_LONG_JOBS)
    site.deploy(BROKEN, jobs_per_processor=4)
    if restarts:
        site.nodes[0].crash()
        site.nodes[0].boot()
    site.watch(200)
    assert site.fewest == 4
    assert site.run.status("app").jobs_unproven == 4


def test_a_version_with_more_slots_that_crashes_after_its_trial_costs_a_quarter(monkeypatch):
    site = Site(monkeypatch, 1, 8, STAYS + "jobs_per_processor = 1", FOUR_LONG_JOBS)
    site.crash_seconds = 60
    site.deploy(BROKEN, jobs_per_processor=4)
    site.watch(300)
    assert site.fewest == 3


def test_more_slots_for_new_workers_do_not_make_busy_ones_look_idle(monkeypatch):
    site = Site(monkeypatch, 1, 8, STAYS + "jobs_per_processor = 1", FOUR_LONG_JOBS)
    site.deploy(OLD, jobs_per_processor=4)
    assert site.watch(200) == [OLD] * 4


@pytest.mark.slow
@pytest.mark.parametrize("revision", [BROKEN, MISSING])
def test_idle_old_workers_stay_until_a_new_version_works(monkeypatch, revision):
    site = Site(monkeypatch, 2, 4, STAYS + "max_machines_running = 4", BUSY)
    empty_the_queue(site)
    site.watch(10)
    site.deploy(revision, max_machines_running=0)
    assert site.watch(400).count(OLD) == 4
    site.deploy(NEW)
    assert site.watch(300) == []


@pytest.mark.slow
def test_old_workers_outlive_their_built_in_age_in_a_stopped_rollout_and_retire_one_by_one_after_it(
    monkeypatch,
):
    site = Site(monkeypatch, 2, 4, STAYS, BUSY)
    shorten_the_built_in_age(site, 1000)
    site.deploy(BROKEN)
    assert site.watch(1000).count(OLD) == 7
    site.deploy(OLD)
    site.run.asked_to_leave.clear()
    site.watch(250)
    times = [at for at, _ in site.run.asked_to_leave]
    assert len(times) >= 7
    assert max(times) - min(times) > 30


def test_old_workers_outlive_their_built_in_age_if_their_program_was_broken_in_place(monkeypatch):
    site = Site(monkeypatch, 1, 4, STAYS, BUSY)
    shorten_the_built_in_age(site, 2000)
    site.bad_host, sound = site.nodes[0], set(site.nodes[0].workers)
    site.run.until(site.clock.now + 2100)
    assert len(sound & set(site.nodes[0].workers)) == 3


def test_a_deadline_that_the_admin_has_set_holds_in_a_stopped_rollout(monkeypatch):
    site = Site(monkeypatch, 1, 4, STAYS + "max_wallclock_seconds = 600", BUSY)
    site.deploy(BROKEN)
    assert OLD not in site.watch(390)


# --- caps ---------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("seconds", [5, 9000], ids=["short-jobs", "long-jobs"])
@pytest.mark.parametrize(
    ("option", "cap"),
    [("max_machines_running", 3), ("max_processors_running", 3), ("max_machines_per_factory", 1)],
)
def test_a_lowered_cap_is_reached_and_no_worker_too_many_leaves(monkeypatch, option, cap, seconds):
    site = Site(
        monkeypatch, 3, 4, STAYS + "jobs_per_processor = 2", f"jobs = [[0, 100000]]\nwork_seconds = {seconds}"
    )
    site.deploy(OLD, **{option: cap})
    assert len(site.watch(5)) == 3
    site.watch(150)
    assert len(site.run.asked_to_leave) == 9


def test_a_cap_that_comes_with_a_broken_version_keeps_the_floor(monkeypatch):
    site = Site(monkeypatch, 3, 4, STAYS, BUSY)
    site.deploy(BROKEN, max_machines_running=4)
    site.watch(300)
    assert site.fewest == 3


# --- workers that exit, or were started as something else ---------------------------------------------------


@pytest.mark.slow
@pytest.mark.parametrize("hosts", [1, 3])
@pytest.mark.parametrize("seconds", [15, 45])
def test_workers_that_exit_with_an_error_after_some_jobs_are_replaced_at_once(monkeypatch, hosts, seconds):
    site = Site(monkeypatch, hosts, 4, STAYS, "jobs = [[0.06, 100000]]\nwork_seconds = 1\nboot_seconds = 1")
    site.crash_seconds = seconds
    site.deploy(BROKEN)
    site.run.until(600)
    assert site.run.jobs_started("app") > 0.7 * hosts * 4 * (600 - 216)


def test_a_version_whose_workers_exit_after_some_jobs_as_before_is_not_stopped(monkeypatch):
    site = Site(monkeypatch, 1, 4, STAYS, "jobs = [[0.06, 100000]]\nwork_seconds = 1\nboot_seconds = 1")
    site.crash_seconds = 15
    site.deploy(BROKEN)
    site.watch(100)
    site.deploy(BROKEN + b" too")
    for _ in range(60):
        site.watch(1)
        assert not site.is_stopped


@pytest.mark.slow
def test_a_host_whose_workers_crash_while_those_of_others_run_jobs_is_paused(monkeypatch):
    site = Site(monkeypatch, 3, 4, STAYS, "jobs = [[0.06, 100000]]\nwork_seconds = 5")
    site.bad_host, site.crash_seconds = site.nodes[0], 15
    assert len(site.run.until(900).machines("app", since=400)) < 10


@pytest.mark.parametrize(("command", "is_replaced"), [("worker", True), ("worker --burst", False)])
def test_a_machine_from_before_idle_seconds_is_replaced_if_it_runs_the_same_command(
    monkeypatch, command, is_replaced
):
    site = Site(monkeypatch, 1, 2, STAYS, "jobs = [[0.06, 1]]\nwork_seconds = 9000")
    site.deploy(OLD, idle_seconds=0, command=command)
    site.watch(60)
    (earlier,) = site.nodes[0].workers
    site.deploy(OLD, idle_seconds=120, command="worker")
    site.watch(60)
    assert (earlier in [one.uuid for _, one in site.run.asked_to_leave if one.by_signal]) is is_replaced
