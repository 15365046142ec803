"""Shares hold although workers stay, if their target lets them be asked to leave."""

from collections import Counter
from itertools import pairwise

import pytest
from msgspec.structs import replace

from tests.simulation.workers import ASKS, QUICK, Run, at_hour
from vacnet.agent.events import AskToLeave, WakeOrdered
from vacnet.simulate.node import Node

pytestmark = pytest.mark.medium

YIELD_SECONDS = 120
PROMISED_SECONDS = 5 + 30 + YIELD_SECONDS
"""For the queue's answer, the hosts' turns, and the workers to leave."""
STAYS = "stays = true\nwork_seconds = 20\n"
LATE = STAYS + f"empty_hours = [[0, {at_hour(300)}]]"


def options(share, more="", *, yields=YIELD_SECONDS, asks=ASKS):
    return f"target_share = {share}\n{asks}yield_seconds = {yields}\n{more}"


def three(hosts, processors, seed=0, yields=YIELD_SECONDS):
    targets = {
        "rq": (options(1, yields=yields), STAYS),
        "celery": (options(1), LATE),
        "dask": (options(2), LATE),
    }
    run = Run(hosts, processors, targets, seed).until(300)
    assert run.processors() == {"rq": hosts * processors}
    return run


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize(
    ("hosts", "processors"),
    [(1, 4), (3, 4), (3, 64), (30, 2), (1, 512), pytest.param(20, 32, marks=pytest.mark.largest)],
)
@pytest.mark.fuzz(but=["3-4-0"])
def test_shares_are_reached_in_the_promised_time_and_then_nobody_is_asked(hosts, processors, seed):
    run = three(hosts, processors, seed).until(300 + PROMISED_SECONDS + 20)
    quarter = hosts * processors // 4
    assert run.processors() == {"rq": quarter, "celery": quarter, "dask": 2 * quarter}
    run.until(900)
    asked = Counter(order.uuid for _, order in run.asked_to_leave)
    assert (len(asked), set(asked.values())) == (3 * quarter, {1})
    assert min(at for at, _ in run.asked_to_leave) >= 300


def test_all_room_that_is_made_for_two_targets_at_once_is_kept_for_them():
    run = three(3, 4).until(340)
    targets = [target for node in run.nodes for target in node.agent.scheduler.targets.values()]
    assert sum(target.awaited.processors for target in targets) == len(run.asked_to_leave) == 9


@pytest.mark.slow
def test_room_is_kept_on_two_hosts_while_the_asked_machines_leave_one_by_one():
    large = options(1, "min_processors = 2")
    run = Run(2, 2, {"small": (options(1), STAYS), "large": (large, LATE)}).until(1200)
    assert (run.processors(), len(run.asked_to_leave)) == ({"small": 2, "large": 2}, 2)


@pytest.mark.slow
def test_by_default_nobody_is_asked():
    run = three(3, 4, yields=0).until(1200)
    assert (run.processors(), run.asked_to_leave) == ({"rq": 12}, [])


@pytest.mark.slow
@pytest.mark.parametrize("processors", [4, 5, 7])
def test_targets_do_not_push_each_other_out_where_shares_are_no_whole_machines(processors):
    targets = {"a": (options(1), STAYS), "b": (options(1), LATE), "c": (options(1), LATE)}
    run = Run(1, processors, targets).until(3000)
    assert all(run.processors()[name] >= processors // 3 for name in targets)
    assert all(at < 700 for at, _ in run.asked_to_leave)


@pytest.mark.slow
def test_a_target_gets_room_only_for_the_jobs_that_wait():
    few = f"stays = true\nwork_seconds = 3000\njobs = [[{at_hour(300)}, 2]]"
    run = Run(3, 4, {"rq": (options(1), STAYS), "dask": (options(3), few)}).until(1000)
    assert (run.processors(), len(run.asked_to_leave)) == ({"rq": 10, "dask": 2}, 2)


@pytest.mark.slow
def test_the_share_of_a_target_without_work_is_divided_among_the_others():
    idle = "jobs = [[0, 0]]"
    run = Run(3, 4, {"a": (options(1), STAYS), "b": (options(1), LATE), "c": (options(8), idle)}).until(600)
    assert run.processors() == {"a": 6, "b": 6}


def test_room_for_a_large_machine_is_made_on_one_host():
    large = options(1, "min_processors = 8")
    run = Run(2, 8, {"small": (options(1), STAYS), "large": (large, LATE)}).until(300 + PROMISED_SECONDS + 20)
    assert (run.processors(), len(run.asked_to_leave)) == ({"small": 8, "large": 8}, 8)


def test_one_large_machine_leaves_for_several_small_ones():
    large = options(1, "min_processors = 4")
    run = Run(1, 16, {"large": (large, STAYS), "small": (options(1), LATE)}).until(900)
    assert (run.processors(), len(run.asked_to_leave)) == ({"large": 8, "small": 8}, 2)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("limit", "expected"),
    [("max_machines_per_factory = 1", {"a": 7, "b": 2, "c": 7}), ("min_processors = 9", {"a": 8, "c": 8})],
)
def test_what_a_target_cannot_use_goes_to_the_others(limit, expected):
    run = Run(2, 8, {"a": (options(1), STAYS), "b": (options(6, limit), LATE), "c": (options(1), LATE)})
    assert run.until(900).processors() == expected


def test_if_asked_machines_stay_others_are_asked_at_once_and_then_up_to_ten_minutes_apart():
    long_jobs = "stays = true\nwork_seconds = 30000"
    one_job = f"jobs = [[{at_hour(300)}, 1]]"
    run = Run(1, 16, {"a": (options(1), long_jobs), "b": (options(1), one_job)}).until(3000)
    gaps = [later - at for (at, _), (later, _) in pairwise(run.asked_to_leave)]
    assert gaps[0] < YIELD_SECONDS + 70
    assert gaps[1:] == pytest.approx([180, 360, 600, 600, 600])


def test_a_target_whose_machines_have_not_left_is_asked_last():
    long_jobs, two_jobs = "work_seconds = 7200", f"work_seconds = 3000\njobs = [[{at_hour(300)}, 2]]"
    targets = {"slow": (options(1), long_jobs), "quick": (options(1), STAYS), "b": (options(2), two_jobs)}
    assert Run(1, 16, targets).until(300 + 2 * PROMISED_SECONDS + 60).processors()["b"] == 2


@pytest.mark.slow
def test_rounding_leaves_no_target_without_its_whole_machines():
    targets = dict.fromkeys("abcdef", (options(1), STAYS)) | {"late": (options(1), LATE)}
    run = Run(1, 24, targets).until(1500)
    assert sorted(run.processors().values()) == [3, 3, 3, 3, 4, 4, 4]
    assert all(at < 300 + PROMISED_SECONDS for at, _ in run.asked_to_leave)


def test_a_target_that_is_due_less_than_a_machine_gets_one():
    large = options(1, "min_processors = 4")
    run = Run(1, 16, {"a": (options(7), STAYS), "large": (large, LATE)}).until(1500)
    assert (run.processors(), len(run.asked_to_leave)) == ({"a": 12, "large": 4}, 4)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("big", "small"), [("min_processors = 8", ""), ("", 'memory_per_processor = "8 GiB"')]
)
def test_jobs_within_their_targets_share_get_room_although_more_must_leave_than_they_need(big, small):
    few = f"work_seconds = 3000\njobs = [[{at_hour(300)}, 6]]"
    run = Run(4, 16, {"a": (options(1, big), STAYS), "b": (options(1, small), few)})
    assert run.until(300 + PROMISED_SECONDS).processors()["b"] == 6


@pytest.mark.slow
@pytest.mark.parametrize("failure", ["odd_300_part = 1", "error_part = 1\nerror_code = 600"])
def test_a_target_whose_machines_find_nothing_sends_others_away_less_and_less_often(failure):
    run = Run(1, 8, {"a": (options(1), STAYS), "b": (options(1), f"{LATE}\n{failure}")}).until(7200)
    asked = [at for at, _ in run.asked_to_leave]
    assert sum(at < 3600 for at in asked) <= 16
    assert 1 <= sum(at >= 3600 for at in asked) <= 2


def test_a_job_above_those_set_aside_gets_room_without_the_patience_of_a_probe():
    full = STAYS + f"empty_hours = [[0, {at_hour(60)}]]"
    stuck = f"stuck_jobs = 2\njobs = [[{at_hour(325)}, 1]]"
    run = Run(1, 8, {"a": (options(1), full), "b": (options(1, "backoff_seconds = 300"), stuck)}).until(345)
    assert [at > 325 for at, _ in run.asked_to_leave] == [True]


@pytest.mark.slow
def test_a_target_gets_its_share_back_after_a_spell_of_failures():
    run = Run(
        2, 4, {"a": (options(1), STAYS), "b": (options(1), LATE + "\nerror_part = 1\nerror_code = 600")}
    )
    workload = run.until(700).nodes[0].workloads["b"]
    assert run.processors()["b"] <= 1
    workload.payload = replace(workload.payload, error_part=0.0)
    assert run.until(1500).processors() == {"a": 4, "b": 4}


def test_those_that_end_first_are_asked():
    run = three(1, 8).until(900)
    oldest = [uuid for uuid, span in run.log.spans.items() if span.target == "rq"][:6]
    assert {order.uuid for _, order in run.asked_to_leave} == set(oldest)


@pytest.mark.slow
def test_a_target_without_a_command_gets_room_once_it_is_woken():
    plain = options(1, "backoff_seconds = 3600", asks=QUICK)
    run = Run(3, 4, {"rq": (options(1), STAYS), "plain": (plain, LATE)}).until(900)
    assert run.asked_to_leave == []
    run.nodes[0].tell(WakeOrdered("plain"))
    assert run.until(1800).processors() == {"rq": 6, "plain": 6}


@pytest.mark.slow
def test_workers_that_ignore_the_request_are_asked_once_and_keep_working(monkeypatch):
    do = Node.do
    monkeypatch.setattr(Node, "do", lambda node, effect: isinstance(effect, AskToLeave) or do(node, effect))
    run = three(3, 4).until(4000)
    assert run.processors() == {"rq": 12}
    assert set(Counter(order.uuid for _, order in run.asked_to_leave).values()) == {1}
