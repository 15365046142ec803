"""Factories in reserve take only the jobs that have waited long, and that the own hosts have no room for."""

from collections import Counter

import pytest

from tests.simulation.test_spares import now_running
from tests.simulation.workers import HOUR, Run, at_hour
from vacnet.agent.events import HostChanged
from vacnet.agent.host_facts import HostFacts
from vacnet.agent.overflow import HeldBack
from vacnet.api.rules import Rule
from vacnet.view.reasons import explain_target

pytestmark = pytest.mark.medium

DELAY = 120
COUNTED = 'target_share = 1\nwork_command = "/bin/count"\nwork_seconds = 5\n'
WORKERS = {
    "says when it has a job": COUNTED + 'proof = "job_started"\n',
    "says nothing": COUNTED,
    "stays": COUNTED + "idle_seconds = 120\n",
}
every_worker = pytest.mark.parametrize("options", WORKERS.values(), ids=WORKERS)


def cloud(processors=200, delay=DELAY, more=""):
    return f"processors = {processors}\noverflow_after_seconds = {delay}\n{more}\n"


def burst(count, seconds=1800, at=60):
    return f"work_seconds = {seconds}\njobs = [[{at_hour(at)}, {count}]]\n"


def site(options, payload, rented=None, hosts=4, processors=8, others=None, seed=0):
    targets = {"ci": (options, payload), **(others or {})}
    writes = "job_started" in options
    return Run(hosts, processors, targets, seed, writes_job_started=writes, more_hosts=rented or cloud())


def rented(run, machines=None):
    names = {node.name for node in run.nodes if node.settings.overflow_after_seconds}
    return [one for one in (run.machines("ci") if machines is None else machines) if one.factory in names]


def held_back(run, target="ci"):
    scheduler = run.nodes[-1].agent.scheduler
    reason = explain_target(scheduler, scheduler.targets[target], run.clock.now)
    assert (reason.rule, bool(reason.words)) == (Rule.OVERFLOW_RESERVE, True)
    return scheduler.targets[target].space.overflow.held_back


@every_worker
@pytest.mark.parametrize(("hosts", "size", "jobs"), [(4, 200, 24), (2, 8, 1), (4, 200, 32)])
def test_jobs_that_fit_at_home_stay_there(options, hosts, size, jobs):
    run = site(options, burst(jobs), cloud(size, delay=1), hosts).until(400)
    assert (run.jobs_started("ci"), rented(run), held_back(run)) == (jobs, [], HeldBack.NO_JOBS)


@pytest.mark.slow
@every_worker
@pytest.mark.parametrize("more", ["", "count = 3", "extra_boot_seconds = 300"])
@pytest.mark.fuzz(but=["-stays", "count = 3-says nothing", "extra_boot_seconds = 300-says when it has a job"])
def test_of_forty_jobs_on_thirty_two_processors_eight_go_after_the_delay(options, more):
    run = site(options, burst(40, seconds=1400), cloud(more=more), hosts=1, processors=32).until(
        60 + DELAY - 1
    )
    assert (rented(run), held_back(run)) == ([], HeldBack.TOO_EARLY)
    began = [one.began for one in rented(run.until(700))]
    assert (len(began), max(began) < 60 + DELAY + 40, len(now_running(run))) == (8, True, 40)
    assert (len(rented(run.until(2900))), now_running(run)) == (8, [])


@pytest.mark.slow
def test_a_queue_that_is_never_empty_but_moves_quickly_sends_nothing():
    payload = (
        "work_seconds = 20\nboot_seconds = 1\n" + f"jobs = {[[at_hour(at), 4] for at in range(30, 900, 25)]}"
    )
    run = site(WORKERS["says when it has a job"], payload.replace("4]", "6]", 1), hosts=1, processors=4)
    run.until(900)
    assert (20 < max(run.waits("ci")) < DELAY, rented(run)) == (True, [])


def test_later_jobs_wait_for_their_own_delay():
    payload = f"work_seconds = 3000\njobs = [[0, 10], [{at_hour(100)}, 5]]"
    run = site(WORKERS["says nothing"], payload, hosts=1).until(400)
    assert Counter(one.began > 100 + DELAY for one in rented(run)) == {False: 2, True: 5}


@every_worker
def test_the_tier_with_the_shorter_delay_fills_first(options):
    tiers = cloud(4, delay=30) + "[factories.dear]\n" + cloud(100, delay=31)
    run = site(options, burst(20), tiers, hosts=1).until(500)
    assert [len(node.workers) for node in run.nodes] == [8, 4, 8]


@pytest.mark.slow
def test_workers_in_reserve_leave_before_those_at_home():
    run = site(WORKERS["stays"], burst(14, seconds=400), hosts=1).until(HOUR)
    asked = [run.log.spans[what.uuid].factory for _, what in run.asked_to_leave]
    assert asked == [run.nodes[1].name] * 6 + [run.nodes[0].name] * 8


@pytest.mark.slow
@pytest.mark.parametrize(("cap", "jobs"), [(6, burst(10_000, seconds=60)), (0, burst(6, seconds=9000))])
def test_workers_move_home_when_room_comes_free_there(cap, jobs):
    steady, options = f"{jobs}counts_running = true", WORKERS["stays"] + f"max_machines_running = {cap}\n"
    run = site(options, steady, hosts=1, others={"first": (COUNTED, burst(8, seconds=600, at=0))})
    assert len(rented(run, now_running(run.until(300)))) == 6
    run.until(1500)
    assert [one.was_asked_to_leave for one in rented(run)] == [True] * 6
    assert len(now_running(run)) == 6


@pytest.mark.parametrize("limit", ["max_machines_per_factory = 4", 'memory_per_processor = "4 GiB"'])
def test_workers_at_their_cap_stay_if_home_has_free_processors_that_they_cannot_use(limit):
    options = WORKERS["stays"] + f"max_machines_running = 6\n{limit}\n"
    run = site(options, burst(10_000, seconds=60) + "counts_running = true", hosts=1).until(600)
    assert (len(rented(run)), run.asked_to_leave) == (2, [])


@pytest.mark.slow
@pytest.mark.parametrize("worker", ["says when it has a job", "stays"])
def test_no_spare_machine_waits_in_reserve(worker):
    options = WORKERS[worker] + "spare_machines = 6\n"
    run = site(options, burst(7, seconds=600, at=600), hosts=1, processors=4).until(590)
    assert (len(now_running(run)), rented(run)) == (4, [])
    assert (len(rented(run.until(HOUR))), rented(run, now_running(run))) == (3, [])


def test_a_factory_in_reserve_replaces_a_worker_that_hangs_on_a_full_host(monkeypatch):
    payload = burst(1, seconds=5) + "counts_running = true"
    run = site(WORKERS["stays"] + "fizzle_seconds = 10\n", payload, hosts=1, processors=1)
    with monkeypatch.context() as hang:
        hang.setattr(run.space.workloads["ci"], "start", lambda _: None)
        run.until(70)
    assert run.until(800).jobs_started("ci") == 1


@pytest.mark.slow
def test_a_target_without_a_count_never_runs_in_reserve():
    run = site("target_share = 1", "work_seconds = 3000", hosts=1).until(HOUR)
    assert (len(now_running(run)), rented(run), held_back(run)) == (8, [], HeldBack.NO_COUNT)


@pytest.mark.slow
@every_worker
def test_a_reserve_that_is_cut_off_starts_nothing_until_a_delay_after_it_is_back(options):
    away = cloud(more=f"count = 2\ncut_off_hours = [[{at_hour(30)}, {at_hour(900)}]]")
    run = site(options, burst(10, seconds=9000), away, hosts=1).until(890)
    assert held_back(run) is HeldBack.CUT_OFF
    assert [one.began > 900 + DELAY for one in rented(run.until(1300))] == [True] * 2


def test_the_reserve_takes_the_jobs_of_a_drained_site():
    run = site(WORKERS["says nothing"], burst(3), hosts=1).until(30)
    run.nodes[0].tell(HostChanged(HostFacts(draining="new fans")))
    assert len(rented(run.until(400))) == 3


@pytest.mark.slow
def test_jobs_that_wait_for_a_cap_are_not_sent_while_there_is_room_at_home():
    options = WORKERS["says nothing"] + "max_machines_running = 4\n"
    run = site(options, burst(60, seconds=60), cloud(delay=5)).until(900)
    assert (len(run.machines("ci")) > 30, rented(run)) == (True, [])


@pytest.mark.slow
def test_room_in_reserve_is_no_part_of_any_share():
    pilots = {
        "pilots": (
            "target_share = 1\nyield_seconds = 60\nfizzle_seconds = 60",
            "work_seconds = 30\nstays = true",
        )
    }
    options = WORKERS["says nothing"]
    run = site(options, burst(100, 9000, at=600), cloud(delay=3000), hosts=2, others=pilots).until(1200)
    assert run.processors() == {"ci": 8, "pilots": 8}


@pytest.mark.slow
@pytest.mark.parametrize("memory", ["", "share_half_life_days = 0.02"])
def test_a_target_that_overflows_keeps_its_share_of_the_own_hosts(memory):
    pilots = {"pilots": (f"target_share = 1\nfizzle_seconds = 60\n{memory}", "work_seconds = 300")}
    options, jobs = WORKERS["says when it has a job"] + memory, "work_seconds = 300\njobs_per_hour = 300"
    run = site(options, jobs, cloud(64, 60), hosts=1, processors=16, others=pilots)
    pilots_at_home = [run.until(at).processors()["pilots"] for at in range(1800, 2700, 100)]
    assert max(pilots_at_home) <= 10
    assert len(rented(run, now_running(run))) > 8


@pytest.mark.slow
def test_a_target_that_fits_only_in_reserve_recovers_from_a_back_off():
    options = WORKERS["says when it has a job"] + "min_processors = 16\nbackoff_seconds = 60\n"
    run = site(options, "stuck_jobs = 1\n" + burst(3, at=HOUR), cloud(64), hosts=1).until(HOUR)
    assert 2 <= run.useless("ci") <= 12
    assert run.until(1.25 * HOUR).jobs_started("ci") == len(now_running(run)) == 3


@pytest.mark.parametrize(("jobs", "too_many"), [(32, 0), (40, 8)])
def test_jobs_wait_for_workers_at_home_that_are_still_starting(jobs, too_many):
    """The count rises while the first workers boot, so they may or may not have taken jobs unseen."""
    arrivals = [[at_hour(60), 11], [at_hour(66), jobs - 11]]
    payload = f"counts_running = false\nwork_seconds = 1800\nboot_seconds = [6, 7]\njobs = {arrivals}"
    run = site(WORKERS["stays"], payload, cloud(delay=2), hosts=1, processors=32).until(300)
    assert (run.jobs_started("ci"), len(rented(run))) == (jobs, too_many)
