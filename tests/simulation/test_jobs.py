"""Jobs in a simulation: how they arrive, how machines take them, and what is measured."""

from statistics import fmean, pvariance

import pytest

from tests.simulation.results import by_target, found, logged, site
from vacnet.agent.events import AskQueue
from vacnet.simulate.agents import AgentSpace
from vacnet.simulate.jobs import JobQueue
from vacnet.simulate.rules import RULES
from vacnet.simulate.site import Arrival, Payload
from vacnet.simulate.waits import Waits, waits_of

ONE = """
hours = 0.25
[factories.host]
count = 2
processors = 8
[targets.q]
target_share = 1
work_command = "/bin/count"
proof = "job_started"
[payloads.q]
work_seconds = 100
job_started_seconds = 1
empty_seconds = 1
"""
BOOT = 5.2
"""An engine's start and the built-in boot."""


def queue_of(*changes, rule="central", seed=0):
    return by_target(site(ONE, *changes), rule, seed)["q"]


# --- arrivals and waits ------------------------------------------------------------------------------------


def test_jobs_at_a_rate_arrive_as_a_poisson_process_and_only_in_its_hours():
    payload = Payload(jobs_per_hour=((2, 0), (1, 60), (3, 600)))
    runs = [
        [one.at / 3600 for one in JobQueue(payload, 3.5 * 3600, str(seed)).arrivals] for seed in range(300)
    ]
    first, second = (
        [sum(since <= at < until for at in run) for run in runs] for since, until in ((1, 2), (3, 3.5))
    )
    assert sum(first) + sum(second) == sum(map(len, runs))
    assert (fmean(first), fmean(second)) == pytest.approx((60, 300), rel=0.03)
    assert pvariance(first) == pytest.approx(60, rel=0.25)


def test_a_job_that_has_not_started_counts_with_its_wait_so_far():
    queue = JobQueue(Payload(traced=(Arrival(0, 2), Arrival(50, 2), Arrival(500))), 100, "")
    for now in (10, 20, 60):
        queue.take(now)
    assert waits_of(queue, 100) == Waits(jobs=4, started=3, mean_seconds=22.5, p95_seconds=50)


def test_a_job_that_has_yet_to_arrive_has_no_wait():
    queue = JobQueue(Payload(traced=(Arrival(0), Arrival(500))), 1000, "")
    assert waits_of(queue, 100) == Waits(jobs=1, started=0, mean_seconds=100, p95_seconds=100)


@pytest.mark.parametrize(("slow", "p95"), [(5, 1), (6, 90)])
def test_the_95th_percentile_is_the_longest_wait_of_19_in_20_jobs(slow, p95):
    queue = JobQueue(Payload(jobs=((0, 100),)), 90, "")
    for _ in range(100 - slow):
        queue.take(1)
    assert waits_of(queue, 90).p95_seconds == p95


def test_a_batch_of_a_billion_jobs_is_counted_without_listing_them():
    target = queue_of("payloads.q.jobs = [[0, 1e9]]")
    assert (target.jobs_arrived, target.wait_p95_seconds) == (10**9, 900)


def test_endless_work_and_an_empty_queue_have_no_wait():
    endless, empty = queue_of(), queue_of("payloads.q.jobs_per_hour = 0")
    assert (endless.jobs_arrived, endless.wait_mean_seconds, endless.wait_p95_seconds) == (None, None, None)
    assert (empty.jobs_arrived, empty.wait_mean_seconds, empty.machines_started) == (0, None, 0)


@pytest.mark.medium
def test_with_one_seed_all_rules_get_the_same_jobs():
    def jobs(rule, seed):
        log = logged(site(ONE, "payloads.q.jobs_per_hour = [[0, 200], [0.03, 0]]"), rule, seed)
        lives = sorted(round(one.ended - one.began, 3) for one in log.spans.values() if one.kind == "ok")
        return log.workloads["q"].queue.arrivals, lives

    assert jobs("vacnet", 1) == jobs("central", 1) != jobs("central", 2)


def test_jobs_wait_through_empty_hours_and_no_processor_counts_as_idle_for_them():
    result = found(site(ONE, "payloads.q.jobs = [[0, 3]]", "payloads.q.empty_hours = [[0, 0.1]]"), "central")
    assert (result.targets[0].wait_mean_seconds, result.processors_idle_while_jobs_wait) == (360 + BOOT, 0)


# --- machines ----------------------------------------------------------------------------------------------


def test_a_wait_includes_the_boot():
    assert queue_of("payloads.q.jobs = [[0, 16]]", "payloads.q.boot_seconds = 40").wait_mean_seconds == 40.2
    ranged = queue_of("payloads.q.jobs = [[0, 16]]", "payloads.q.boot_seconds = [30, 90]")
    assert 45 < ranged.wait_mean_seconds < 75 < ranged.wait_p95_seconds < 90.2


EIGHT = ("targets.q.min_processors = 8", "payloads.q.jobs_per_processor = 1", "factories.host.count = 1")


def test_a_machine_takes_a_job_for_each_slot_and_ends_with_the_last():
    target = queue_of(*EIGHT, "payloads.q.jobs = [[0, 9]]")
    assert (target.machines_started, target.jobs_started) == (2, 9)
    assert 100 < target.wait_p95_seconds < 150 + 2 * BOOT


def test_a_free_slot_of_a_worker_that_stays_takes_a_job_as_it_arrives():
    target = queue_of(*EIGHT, "payloads.q.stays = true", "payloads.q.jobs = [[0, 1], [0.01, 7]]")
    assert (target.machines_started, target.wait_mean_seconds) == (1, BOOT / 8)


@pytest.mark.medium
@pytest.mark.parametrize("rule", RULES)
def test_a_machine_ends_at_its_deadline(rule):
    changes = ("targets.q.max_wallclock_seconds = 300", "payloads.q.work_seconds = 9000")
    spans = logged(site(ONE, *changes), rule).spans.values()
    assert {round(one.ended - one.began) for one in spans if one.ended} == {300}


@pytest.mark.medium
def test_stuck_jobs_are_counted_but_never_taken_and_have_no_wait():
    changes = ("payloads.q.jobs = [[0.1, 1]]", "payloads.q.stuck_jobs = 3")
    misled, knowing = queue_of(*changes, rule="vacnet"), queue_of(*changes)
    assert (misled.jobs_arrived, misled.jobs_started) == (1, 1)
    assert misled.machines_useless > 0 == knowing.machines_useless


# --- processors that idle while jobs wait ------------------------------------------------------------------


def idle(*changes, rule="vacnet"):
    return found(site(ONE, *changes), rule).processors_idle_while_jobs_wait


@pytest.mark.medium
def test_a_job_without_a_machine_counts_its_processors_as_idle_until_one_boots():
    changes = (
        "targets.q.min_processors = 4",
        "targets.q.work_seconds = 600",
        "payloads.q.jobs = [[0.05, 1]]",
    )
    waited = queue_of(*changes, rule="vacnet").wait_mean_seconds - BOOT
    assert waited > 300
    assert idle(*changes) == pytest.approx(4 * waited / 900, abs=0.001)


def test_free_processors_count_as_idle_although_no_host_has_enough_for_a_machine():
    small = "targets.s = { target_share = 1, max_machines_per_factory = 1 }\npayloads.s.work_seconds = 9000"
    assert idle(small, "targets.q.min_processors = 8", "payloads.q.jobs = [[0.125, 1]]", rule="central") == 4


@pytest.mark.parametrize(
    "limit",
    [
        "targets.q.max_machines_running = 3",
        "targets.q.max_processors_running = 3",
        "targets.q.max_machines_per_factory = 3",
        "targets.q.gpus = 1\nfactories.host.gpus = 1",
        "targets.q.target_share = 0\ntargets.other.target_share = 1\npayloads.other.jobs = [[0, 0]]",
        "factories.host.down_hours = [[0, 1]]",
        "targets.q.gpus = 1\nfactories.gpu = { processors = 8, gpus = 2, down_hours = [[0, 1]] }",
        "targets.q.gpus = 1\nfactories.host.gpus = 1\ntargets.other = { target_share = 1, gpus = 1 }",
    ],
)
def test_processors_that_the_waiting_jobs_may_not_use_are_not_idle(limit):
    assert queue_of(limit, "payloads.q.jobs = [[0, 200]]").jobs_started < 60
    assert idle(limit, "payloads.q.jobs = [[0, 200]]", rule="central") == 0


# --- hosts that fail, and splits ---------------------------------------------------------------------------


@pytest.mark.medium
@pytest.mark.parametrize("rule", RULES)
def test_a_host_that_is_down_loses_its_machines_and_fills_again_when_it_is_back(rule):
    failing = "factories.host = { count = 1, processors = 2, down_hours = [[0.1, 0.15], [0.12, 0.2]] }"
    changes = (failing, "factories.other.processors = 3", "payloads.q.work_seconds = 9000", "hours = 0.3")
    target = queue_of(*changes, rule=rule)
    assert [target.over_time[step] for step in (19, 20, 39, 59)] == [5, 3, 3, 5]
    assert (target.machines_started, target.machines_useless, target.machines_failed) == (7, 0, 0)


def test_factories_meet_although_the_first_is_down_from_the_start():
    down = site(
        ONE, "factories.host.down_hours = [[0, 1]]", "factories.other = { count = 3, processors = 1 }"
    )
    assert len(askers(down, 60, 120)) == 1


def askers(of, since, until):
    """Return which factories ask the queue in a period; one does on each side of a split."""
    asked = set()
    space = AgentSpace(
        of, 0, lambda name, what, now: isinstance(what, AskQueue) and now > since and asked.add(name)
    )
    space.clock.run_until(until)
    return asked


@pytest.mark.slow
def test_each_side_of_a_split_asks_the_queue_until_it_heals():
    there = "factories.there = { count = 2, processors = 8, cut_off_hours = [[0.05, 0.15]] }"
    split = site(ONE, there, "payloads.q.jobs = [[0, 0]]")
    periods = ((60, 180), (400, 540), (800, 900))
    assert [len(askers(split, *period)) for period in periods] == [1, 2, 1]


@pytest.mark.slow
def test_the_rule_of_vac_3_says_that_it_cannot_split():
    split = site(ONE, "factories.host.cut_off_hours = [[0, 1]]")
    assert [len(found(split, rule).assumed) for rule in ("vac3", "vacnet")] == [1, 0]


@pytest.mark.slow
def test_endless_work_counts_as_jobs_that_wait():
    assert 16 > idle() > idle(rule="central") == 0
