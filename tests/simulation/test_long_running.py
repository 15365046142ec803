"""The number of long-running workers follows their load, and none is cut off."""

from statistics import mean

import pytest
from msgspec.structs import replace

from tests.simulation.workers import ASKS, HOUR, Run, at_hour
from vacnet.agent.events import HoldOrdered, HostChanged, QueueAnswered, SettingsChanged
from vacnet.agent.host_facts import HostFacts
from vacnet.outcomes import Kind
from vacnet.simulate.node import Node
from vacnet.view.long_running import IgnoredRequests, queues_that_stand_still

pytestmark = pytest.mark.medium

STAYS = 'target_share = 1\nwork_command = "/bin/count"\nidle_seconds = 120\n'
NO_JOBS = "jobs = [[99, 1]]"
A_JOB_A_SECOND = "jobs_per_hour = 3600\nwork_seconds = 1\nboot_seconds = 8"


@pytest.fixture(params=["true", "false"], ids=["running-counted", "running-hidden"])
def site(request):
    def build(payload, options="", hosts=3, processors=16, seed=0, **others):
        app = STAYS + options, f"counts_running = {request.param}\n{payload}"
        return Run(hosts, processors, {"app": app, **others}, seed)

    return build


def jobs(*batches, seconds):
    return f"jobs = {[[at_hour(at), count] for at, count in batches]}\nwork_seconds = {seconds}\n"


def finished(run):
    workload = run.space.workloads["app"]
    return workload.moves - len(workload.queue.taken_at)


def test_no_job_costs_no_machine(site):
    assert site(NO_JOBS).until(300).machines("app") == []


@pytest.mark.parametrize(
    ("hosts", "processors", "count"),
    [(1, 4, 1), (3, 16, 3), (3, 16, 40), pytest.param(12, 2, 20, marks=pytest.mark.slow)],
)
def test_long_jobs_get_one_worker_each_and_all_finish(site, hosts, processors, count):
    run = site(jobs((20, count), seconds=300), hosts=hosts, processors=processors).until(800)
    assert (len(run.machines("app")), finished(run), run.processors()) == (count, count, {})
    assert max(run.waits("app")) < 35


def test_a_thousand_tiny_jobs_start_few_workers(site):
    run = site(jobs((20, 1000), seconds=1), processors=400)
    queue = run.space.workloads["app"].queue
    queue.payload = replace(queue.payload, work_seconds=0.02)
    assert (finished(run.until(45)), len(run.machines("app")) <= 16) == (1000, True)


@pytest.mark.slow
def test_a_job_a_second_hardly_waits(site):
    assert mean(site(A_JOB_A_SECOND).until(HOUR / 2).waits("app")) < 0.5


@pytest.mark.slow
def test_a_job_a_second_needs_few_machines(site):
    """Single runs need from 9 to 36."""
    runs = (site(A_JOB_A_SECOND, seed=seed).until(HOUR / 2) for seed in range(12))
    assert mean(len(run.machines("app")) for run in runs) <= 30


def test_workers_leave_in_steps_and_the_last_after_idle_seconds(site):
    run = site(jobs((20, 300), seconds=10)).until(500)
    times = [at for at, _ in run.asked_to_leave]
    assert 110 <= times[-1] - (20 + max(run.waits("app"))) <= 140
    assert sum(at < times[0] + 3 for at in times) <= len(times) / 8
    assert len({what.uuid for _, what in run.asked_to_leave}) == len(times) == len(run.machines("app"))


def test_a_worker_with_several_slots_takes_several_jobs(site):
    run = site(jobs((20, 20), seconds=100), "jobs_per_processor = 5").until(500)
    assert (len(run.machines("app")), finished(run), run.processors()) == (4, 20, {})


def test_a_cap_holds(site):
    run = site(jobs((20, 100), seconds=10), "max_machines_running = 5").until(300)
    assert (len(run.machines("app")), finished(run)) == (5, 100)


def test_spare_machines_stay_without_work_and_give_way_to_other_jobs(site):
    other = ASKS + "target_share = 1", jobs((400, 8), seconds=200)
    run = site(NO_JOBS, "spare_machines = 2", hosts=2, processors=4, other=other)
    assert (run.until(390).processors(), len(run.machines("app"))) == ({"app": 2}, 2)
    assert run.until(430).processors() == {"other": 8}
    assert run.until(800).processors() == {"app": 2}


@pytest.mark.slow
def test_a_rival_gets_its_share_without_any_option(site):
    run = site(jobs((20, 900), seconds=10), processors=4, rival=(STAYS, jobs((100, 900), seconds=10)))
    assert run.until(95).processors() == {"app": 12}
    assert run.until(150).processors() == run.until(400).processors() == {"app": 6, "rival": 6}
    assert len(run.asked_to_leave) == 6


def test_a_filler_that_ends_on_its_signal_lets_large_jobs_start_within_a_minute(site):
    ci = ASKS + "target_share = 100\nmin_processors = 4", jobs((300, 1), (400, 3), seconds=300)
    run = site("work_seconds = 14400\nsignal_seconds = 10", hosts=2, ci=ci)
    assert run.until(295).processors() == {"app": 32}
    assert max(run.until(500).waits("ci")) < 60


def test_a_drained_host_empties_and_others_take_over(site):
    run = site("jobs_per_hour = 720\nwork_seconds = 10").until(100)
    node = max(run.nodes, key=lambda one: len(one.workers))
    node.tell(HostChanged(HostFacts(draining="repair")))
    assert (run.until(120).clock.now, node.workers) == (120, {})
    assert max(run.until(300).waits("app")) < 25


@pytest.mark.parametrize("change", ["hold", "removal", "no idle_seconds"])
def test_workers_leave_when_their_target_is_no_longer_wanted(site, change):
    run = site(jobs((20, 3), seconds=40), hosts=1).until(35)
    (node,) = run.nodes
    targets = () if change == "removal" else (replace(node.settings.targets[0], idle_seconds=0),)
    hold = HoldOrdered("app", held=True, reason="test")
    node.tell(hold if change == "hold" else SettingsChanged(replace(node.settings, targets=targets)))
    assert (run.until(100).processors(), finished(run)) == ({}, 3)


def test_pilots_that_find_no_work_after_an_edit_do_not_count_as_workers():
    payload = jobs((20, 2), (600, 1), seconds=5) + "boot_seconds = 60"
    run = Run(1, 4, {"app": ('target_share = 1\nwork_command = "/bin/count"', payload)}).until(40)
    (node,), workload = run.nodes, run.space.workloads["app"]
    targets = (replace(node.settings.targets[0], idle_seconds=60),)
    node.tell(SettingsChanged(replace(node.settings, targets=targets)))
    for _ in range(2):
        workload.queue.take(run.clock.now)
    assert run.until(500).useless("app") == 2
    assert run.until(700).space.workloads["app"].queue.waiting(700) == 0


def test_workers_are_replaced_before_their_deadline(site):
    run = site(jobs((20, 300), seconds=5), "max_wallclock_seconds = 200", hosts=1, processors=4).until(500)
    assert (finished(run), len(run.machines("app"))) == (300, 12)


def test_a_restarted_factory_neither_starts_nor_asks_a_worker_twice(site):
    run = site(jobs((20, 6), seconds=400), hosts=1)
    for at in (60, 260):
        run.until(at).nodes[0].crash()
        run.until(at + 5).nodes[0].boot()
    assert (run.until(1000).processors(), finished(run)) == ({}, 6)
    assert len(run.machines("app")) == len(run.asked_to_leave) == 6


@pytest.mark.parametrize("count", [0, 5])
def test_without_answers_no_worker_leaves_and_at_most_one_starts(site, count, monkeypatch):
    run = site(jobs((20, count), (9999, 1), seconds=20)).until(33)
    with monkeypatch.context() as outage:
        outage.setattr(Node, "ask", lambda _, target: QueueAnswered(target.name, None))
        assert (len(run.until(600).machines("app")), run.asked_to_leave) == (max(1, count), [])
    assert run.until(900).processors() == {}


@pytest.mark.slow
def test_workers_that_crash_at_their_start_back_off_and_recover(site):
    run = site(jobs((20, 500), seconds=100) + "error_part = 1\nerror_code = 500").until(900)
    assert len(run.machines("app", since=300)) <= 20
    workload = run.space.workloads["app"]
    workload.payload = replace(workload.payload, error_part=0.0)
    assert run.until(1150).processors() == {"app": 48}


def test_workers_that_exit_after_one_job_are_replaced_without_a_back_off(site):
    run = site(jobs((20, 60), seconds=2), hosts=1, processors=4)
    workload = run.space.workloads["app"]
    wants_job, done = workload._wants_job, workload._job_done

    def exit_after_job(worker):
        workload._wants_job = lambda one: one is not worker and wants_job(one)
        done(worker)

    workload._job_done = exit_after_job
    assert finished(run.until(240)) == 60


def test_workers_that_exit_at_once_without_an_error_back_off_and_are_reported(site):
    run = site(jobs((20, 60), seconds=2) + "error_part = 1\nerror_code = 500", hosts=1, processors=4)
    workload = run.space.workloads["app"]
    workload.payload = replace(workload.payload, error_code=200)
    assert len(run.until(900).machines("app", since=300)) <= 4 * 600 / 80  # four after each pause of 80 s
    assert warnings(run, 920) == ["queue.workers-exit"]


@pytest.mark.slow
def test_a_job_that_no_worker_takes_neither_fills_the_site_nor_blocks_others(site):
    run = site(jobs((1200, 5), seconds=100) + "stuck_jobs = 1").until(1190)
    assert len(run.machines("app")) <= 6
    assert max(run.until(1300).waits("app")) < 25


def test_a_backlog_that_no_worker_takes_does_not_keep_the_site_full():
    assert Run(1, 16, {"app": (STAYS, f"{NO_JOBS}\nstuck_jobs = 30")}).until(400).processors() == {"app": 1}


def test_workers_that_leave_with_one_long_job_do_not_make_the_others_look_idle():
    batches = (20, 11), *((at, 1) for at in range(300, 3000, 300))
    run = Run(1, 4, {"app": (STAYS + "jobs_per_processor = 10", jobs(*batches, seconds=9000))}).until(15)
    queue, lengths = run.space.workloads["app"].queue, iter([20] * 10 + [9000] * 10)
    take = queue.take
    queue.take = lambda now: take(now) and next(lengths)
    assert max(run.until(3100).waits("app")) < 15


def test_a_start_that_hangs_holds_up_its_job_for_ten_minutes_at_most(site, monkeypatch):
    run = site(jobs((20, 1), seconds=5))
    with monkeypatch.context() as hang:
        hang.setattr(Node, "_started", lambda *_: None)
        hang.setattr(run.space.workloads["app"], "start", lambda _: None)
        run.until(40)
    assert finished(run.until(700)) == 1


@pytest.mark.parametrize("hosts", [1, 3])
def test_an_old_worker_that_hangs_is_not_kept_in_place_of_a_sound_one(hosts):
    run = Run(hosts, 4, {"app": (STAYS, jobs(*((at, 1) for at in range(20, 1500, 100)), seconds=5))}).until(
        100
    )
    run.space.workloads["app"]._listening.clear()
    assert len(run.until(1500).machines("app")) == 2


def test_jobs_go_to_another_host_if_workers_hang_on_one(site):
    run = site(jobs((20, 3), seconds=300))
    workload = run.space.workloads["app"]
    look = workload._look
    workload._look = lambda worker: worker.factory == run.machines("app")[0].factory or look(worker)
    assert max(run.until(200).waits("app")) < 55
    assert {one.kind for one in run.until(900).machines("app")} == {Kind.OK}


def warnings(run, until):
    """Return what a site of one host warns of at a time, if it has been watched until then."""
    requests, found = IgnoredRequests(), []
    while run.clock.now < until:
        agent, now = run.until(run.clock.now + 10).nodes[0].agent, run.clock.now
        found = [*requests.find(agent, now), *queues_that_stand_still(agent, now)]
    return [one.code for one in found]


@pytest.mark.parametrize("stuck", [1, 100])
def test_workers_that_take_no_jobs_are_reported(site, stuck):
    assert warnings(site(f"{NO_JOBS}\nstuck_jobs = {stuck}", hosts=1), 120) == ["queue.stands-still"]


@pytest.mark.parametrize("count", [2, 20])
def test_workers_with_long_jobs_are_not_reported(site, count):
    assert warnings(site(jobs((20, count), seconds=9000), hosts=1, processors=4), 900) == []


def test_a_worker_that_ignores_its_signal_is_reported_and_never_killed(site):
    run = site(jobs((20, 1), seconds=5), hosts=1)
    workload = run.space.workloads["app"]
    workload.ask_to_leave = lambda *_: None
    assert warnings(run, 300 if workload.payload.counts_running else 3800) == ["machines.not-leaving"]
    assert (run.processors(), len(run.asked_to_leave)) == ({"app": 1}, 1)
