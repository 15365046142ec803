"""Machines go to the hosts where they are least in the way, also if some hosts are dead or bad."""

from collections import Counter

import pytest

from tests.simulation.test_queues import jobs
from tests.simulation.workers import ASKS, QUICK, Run
from vacnet.agent.events import WakeOrdered
from vacnet.simulate.payloads import Workload

pytestmark = pytest.mark.medium

SHARE = "target_share = 1\n"
WHOLE = (SHARE + ASKS + "min_processors = 16", jobs((0, 0)))


def per_host(run, target="t"):
    """Return how many running machines each host has, most first."""
    counts = (node.agent.scheduler.targets[target].local.unfinished() for node in run.nodes if node.agent)
    return sorted(map(len, counts), reverse=True)


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("batches", [[(30, 20)], [(30 + 7 * number, 1) for number in range(20)]])
def test_counted_jobs_fill_one_host_after_the_other(batches, seed):
    run = Run(4, 16, {"t": (SHARE + ASKS, jobs(*batches, seconds=3000)), "whole": WHOLE}, seed)
    assert per_host(run.until(200)) == [16, 4, 0, 0]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("cap", [12, 100])
@pytest.mark.fuzz(but=["12-0"])
def test_machines_without_a_count_leave_whole_hosts_free(cap, seed):
    options = f"{SHARE}{QUICK}max_machines_running = {cap}"
    run = Run(12, 16, {"t": (options, "work_seconds = 3000"), "whole": WHOLE}, seed).until(200)
    assert sum(per_host(run)) == cap
    assert per_host(run).count(0) >= 12 - cap // 16 - 3


def test_a_burst_starts_on_many_hosts_at_once():
    run = Run(10, 64, {"t": (SHARE + ASKS, jobs((30, 100), seconds=600))}).until(60)
    began = [span.began for span in run.machines("t")]
    assert per_host(run) == [10] * 10
    assert max(began) - min(began) < 0.5


@pytest.mark.parametrize("dead", [1, 2])
def test_dead_hosts_at_the_front_cost_two_seconds_at_most(dead):
    run = Run(5, 4, {"t": (SHARE + ASKS + "work_seconds = 600", jobs((99, 1), seconds=600))}).until(100)
    scheduler = run.nodes[0].agent.scheduler
    places = scheduler.turns(100).places(scheduler.targets["t"])
    line = sorted(run.nodes, key=lambda node: places[node.name])
    for node in line[:dead]:
        node.crash()
    line[-1].tell(WakeOrdered("t"))
    assert [100.5 < span.began < 102 for span in run.until(120).machines("t")] == [True]


FAULTS = {
    "finds nothing": lambda workload, worker: workload._end(worker, 300),
    "fails": lambda workload, worker: workload._end(worker, 600),
    "hangs": lambda _workload, _worker: None,
}


@pytest.mark.slow
@pytest.mark.parametrize("proof", [QUICK, ""], ids=["job_started", "built-in"])
@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.fuzz(but=["finds nothing-job_started", "fails-built-in", "hangs-job_started"])
def test_a_bad_host_at_the_front_does_not_get_every_job(monkeypatch, fault, proof):
    options = f'{SHARE}{proof}work_command = "/bin/count"'
    batches = [(30 + 30 * number, 1) for number in range(20)]
    run = Run(3, 32, {"t": (options, jobs(*batches, seconds=3000))}, writes_job_started=bool(proof))
    look, looked = Workload._look, Counter()

    def looking(workload, worker):
        looked[worker.factory] += 1
        (FAULTS[fault] if worker.factory == next(iter(looked)) else look)(workload, worker)

    monkeypatch.setattr(Workload, "_look", looking)
    assert len(run.until(900).space.workloads["t"].queue.taken_at) == 20
    assert next(iter(looked.values())) <= (
        10 if (fault, proof) == ("hangs", "") else 5
    )  # nothing tells of it


def test_room_that_is_kept_for_counted_jobs_is_lent_to_machines_that_end_in_time():
    targets = {
        "long": (SHARE + ASKS, jobs((10, 1), (2000, 1), seconds=1000)),
        "whole": (SHARE + ASKS + "min_processors = 8", jobs((2020, 1))),
        "t": (SHARE + ASKS, jobs((10, 1), (2060, 4), seconds=20)),
    }
    run = Run(1, 8, targets).until(2080)
    assert run.processors() == {"long": 1, "t": 4}
    assert run.nodes[0].agent.scheduler.targets["whole"].processors_kept == 8
    (_, long), (whole,) = run.until(4000).machines("long"), run.machines("whole")
    assert whole.began - long.ended < 1


@pytest.mark.slow
def test_while_a_gpu_is_in_use_no_memory_is_kept_for_its_next_machine():
    targets = {
        "light": (f"{SHARE}{QUICK}gpus = 1", "work_seconds = 3000"),
        "heavy": (
            f'{SHARE}{QUICK}gpus = 1\nmemory_per_processor = "12 GiB"',
            "work_seconds = 3000\nempty_hours = [[0, 0.02]]",
        ),
        "t": (SHARE + QUICK, "work_seconds = 600"),
    }
    run = Run(1, 1, targets, more_hosts="processors = 8\ngpus = 1")
    assert run.until(1500).processors() == {"light": 1, "t": 8}
    assert run.nodes[1].agent.scheduler.targets["heavy"].processors_kept
    assert run.until(5500).processors()["heavy"] == 1


def test_no_machine_starts_in_room_that_a_claimed_one_has_just_put_into_its_superslot():
    options = f"{SHARE}{ASKS}min_processors = 2\n"
    targets = {
        "long": (options, jobs((30, 100), seconds=20)),
        "capped": (
            f"{options}max_machines_running = 9\nmax_wallclock_seconds = 600",
            jobs((30, 100), seconds=20),
        ),
    }
    run = Run(1, 1, targets, more_hosts="processors = 4\nprocessors_per_superslot = 4").until(600)
    assert {span.processors for span in run.log.spans.values()} == {2}
