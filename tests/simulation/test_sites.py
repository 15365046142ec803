"""vacnet's first promise on whole sites: no processor is idle while there is work.

`make bench BENCH=sites` judges all sites of `sites.toml`; here are those that take a second or two.
"""

from __future__ import annotations

from statistics import mean

import msgspec
import pytest

from tests.simulation.judge import Judge, divide
from tests.simulation.sites import drawn, judged_site, table

pytestmark = pytest.mark.medium

SITES = table()
QUICK = (
    "short-jobs-on-a-large-host",
    "jobs-of-minutes-that-write-no-file",
    "a-small-share-of-short-jobs",
    "a-queue-that-fills-again",
    "only-capped-targets",
)
COUNTED = (
    "a-job-a-minute",
    "small-jobs-and-then-jobs-for-whole-hosts",
    "cpu-jobs-and-then-gpu-jobs",
    "runners-that-boot-slowly",
    "workers-that-take-eight-jobs",
    "jobs-while-hosts-fail",
    "jobs-while-the-network-is-split",
)
LONG_RUNNING = (
    "steady-load-without-a-running-count",
    "a-burst-of-short-jobs-on-a-large-host",
    "a-burst-while-the-first-worker-boots",
)


@pytest.mark.slow
@pytest.mark.parametrize("name", QUICK)
def test_no_processor_is_idle_while_there_is_work(name):
    verdict = Judge(SITES[name].site()).run()
    assert SITES[name].missed(verdict) == [], msgspec.json.encode(verdict)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("name", COUNTED)
def test_counted_jobs_wait_no_longer_than_under_a_central_scheduler(name, seed):
    verdict = Judge(SITES[name].site(), seed).run()
    assert SITES[name].missed(verdict) == [], msgspec.json.encode(verdict)


@pytest.mark.slow
@pytest.mark.parametrize("name", LONG_RUNNING)
def test_long_running_workers_follow_their_load(name):
    verdicts = [Judge(SITES[name].site(), seed).run() for seed in range(3)]
    for figure, goal in SITES[name].goals.items():
        assert mean(getattr(verdict, figure) or 0 for verdict in verdicts) <= goal.most, figure


@pytest.mark.slow
@pytest.mark.parametrize("name", [name for name, site in SITES.items() if "starved" in site.goals])
def test_no_queue_starves_beside_others(name):
    verdict = Judge(SITES[name].site()).run()
    assert SITES[name].missed(verdict) == [], msgspec.json.encode(verdict)


@pytest.mark.slow
def test_kept_room_is_used_although_another_target_has_asked_for_room_there_since():
    seed = 52848  # a target with short jobs asks on the host that is emptying for a large one
    site = drawn(seed)["drawn-queues-8"]
    assert site.missed(Judge(site.site(), seed).run()) == []


@pytest.mark.slow
def test_every_site_can_be_simulated():
    for site in (*SITES.values(), *(site for seed in range(20) for site in drawn(seed).values())):
        assert site.site().processors


# --- the judge --------------------------------------------------------------------------------------------

SMALL = {
    "hours": 0.5,
    "factories": {"host": {"processors": 8}},
    "targets": {"job": {"target_share": 1, "fizzle_seconds": 10}},
    "payloads": {"job": {"work_seconds": 100}},
}


def _verdict(**changes):
    return Judge(judged_site("small", SMALL | changes, {}).site()).run()


def test_rules_that_let_a_processor_wait_for_the_next_machine_are_caught(monkeypatch):
    assert _verdict().idle < 2
    monkeypatch.setattr("vacnet.decide.tickets.choice_seconds", lambda _processors: 50.0)
    assert _verdict().idle > 50


@pytest.mark.slow
def test_a_processor_that_no_machine_may_use_is_not_idle():
    capped = {"job": {"target_share": 1, "fizzle_seconds": 10, "max_machines_running": 3}}
    assert _verdict(targets=capped).idle < 2
    assert _verdict(payloads={"job": {"work_seconds": 100, "empty_hours": [[0, 1]]}}).idle == 0
    large = {"job": {"target_share": 1, "fizzle_seconds": 10, "min_processors": 5, "max_processors": 5}}
    assert _verdict(targets=large).idle < 2


def _counted(target, payload):
    job = {"target_share": 1, "work_command": "/bin/count", "proof": "job_started"} | target
    return _verdict(targets={"job": job}, payloads={"job": {"job_started_seconds": 1} | payload})


def test_a_wait_is_late_by_what_it_is_over_the_allowance_for_central_and_the_queue():
    quick, slow = (_counted({"work_seconds": seconds}, {"jobs": [[0.05, 4]]}) for seconds in (5, 600))
    assert quick.central == slow.central == 5.2
    assert quick.late == pytest.approx(quick.wait - (1.2 * 5.2 + 2 + 5))
    assert slow.late == pytest.approx(slow.wait - (1.2 * 5.2 + 2 + 30))
    assert quick.late < 0 < slow.late
    assert slow.unused == pytest.approx(100 * (slow.wait - 5.2) * 4 / 1800 / 8, abs=0.1)


def test_useless_machines_count_as_a_part_of_the_jobs_only_where_the_count_is_true():
    eight = _counted({}, {"jobs": [[0.05, 8]], "jobs_per_processor": 8})
    assert eight.vain == 100 * eight.useless / 8 > 0
    assert _counted({}, {"jobs": [[0.05, 8]], "stuck_jobs": 1}).vain is None


def test_the_free_slots_of_a_long_running_worker_are_jobless():
    job = {"target_share": 1, "work_command": "/bin/count", "idle_seconds": 120, "jobs_per_processor": 4}
    payload = {"jobs": [[0, 1]], "work_seconds": 900}
    verdict = _verdict(hours=0.05, targets={"job": job}, payloads={"job": payload})
    assert verdict.jobless == pytest.approx(75, abs=2)
    assert verdict.longest == pytest.approx(verdict.wait, abs=0.1)


def test_a_queue_starves_for_as_long_as_its_jobs_wait_and_none_starts():
    job = {"target_share": 1, "work_command": "/bin/count", "idle_seconds": 120}
    targets = {"job": job, "never": job | {"min_processors": 9}}
    payloads = {"job": {"jobs": [[0, 1]]}, "never": {"jobs": [[0.05, 1]]}}
    assert _verdict(hours=0.1, targets=targets, payloads=payloads).starved == pytest.approx(3, abs=0.1)


@pytest.mark.parametrize(
    ("most", "due"),
    [
        ({"a": 99, "b": 99, "c": 99}, {"a": 60, "b": 30, "c": 10}),
        ({"a": 20, "b": 99, "c": 99}, {"a": 20, "b": 60, "c": 20}),
        ({"a": 20, "b": 50, "c": 99}, {"a": 20, "b": 50, "c": 30}),
    ],
)
def test_what_a_target_cannot_use_is_due_to_the_others(most, due):
    assert divide(100, {"a": 6, "b": 3, "c": 1}, most) == pytest.approx(due)


def test_a_goal_of_its_own_needs_a_reason():
    goals = {"idle": {"most": 50, "because": ""}}
    with pytest.raises(ValueError, match="without a reason: idle"):
        judged_site("small", SMALL | {"goals": goals}, {"idle": 2})
