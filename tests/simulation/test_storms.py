"""Storms over gossip: some with fixed seeds, and for `make fuzz` many with new ones.

How many run is counted in datagrams, so that a slow machine runs the same as a fast one. Each broken promise
comes with the command that replays it.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import replace
from random import SystemRandom

import pytest

from tests.simulation.storm import EVENTS, KINDS, Plan, Report, draw, narrower
from tests.simulation.swarm import Tally, attempt, narrowed

pytestmark = pytest.mark.medium

LEFT_OVER = 21_000
"""Only a tenth of all storms need less."""


@pytest.mark.slow
def test_the_first_seeds_break_no_promise(record_property):
    assert _failures_from(0, 75_000, record_property) == []


@pytest.mark.fuzz
@pytest.mark.timeout(1800)
def test_new_seeds_break_no_promise(record_property):
    assert _failures_from(SystemRandom().randrange(10**12), 1_500_000, record_property) == []


def _failures_from(first, datagrams, record_property):
    """Run the storms from a seed on until they have used the datagrams, which take a core 80 us each."""
    tally = Tally()
    left = float(datagrams)
    seed = first
    while left > LEFT_OVER:
        plan = draw(seed)
        if plan.cost() <= left:  # a space that needs more than are left is left out
            tally.add(attempt(plan))
            left -= plan.cost()
        seed += 1
    counted = f"{len(tally.reports)} ran, {len(tally.failures)} broke a promise"
    record_property("told", f"storms of seeds {first}-{seed - 1}: {counted}")
    for line in tally.lines():
        record_property("told", f"storms: {line}")
    return tally.failures


def test_a_seed_is_the_same_run_every_time():
    plan = replace(draw(7), factories=5, seconds=120.0, faults=frozenset(KINDS))
    reports = [attempt(plan) for _ in range(2)]
    assert isinstance(reports[0], Report)
    assert reports[0] == reports[1]
    other = attempt(replace(plan, seed=8))
    assert isinstance(other, Report)
    assert other.datagrams != reports[0].datagrams


@pytest.mark.slow
def test_every_kind_of_fault_takes_effect_where_it_is_asked_for():
    report = attempt(Plan(3, 8, frozenset(KINDS)))
    assert isinstance(report, Report), report
    # both kinds of partition contend for the one network; seed 3 has one of each
    assert {kind for kind in KINDS if not report.did[kind]} == set()


def test_each_fault_is_in_half_of_the_seeds_and_sizes_are_log_uniform():
    plans = [draw(seed) for seed in range(2000)]
    gossip_only = [plan for plan in plans if not plan.agents]
    for kind in EVENTS:
        assert 0.4 < sum(kind in plan.faults for plan in gossip_only) / len(gossip_only) < 0.6
    small = sum(plan.factories <= 24 for plan in gossip_only) / len(
        gossip_only
    )  # 24 is the middle of 3 and 200
    assert 0.45 < small < 0.55
    assert {min(plan.factories for plan in gossip_only), max(plan.factories for plan in gossip_only)} <= {
        3,
        199,
        200,
    }


def test_a_failing_plan_is_narrowed_and_tells_how_to_replay_it(monkeypatch):
    def fails_by_crashes_of_four(plan):
        return plan.command() if "crash" in plan.faults and plan.factories >= 4 else _report(plan)

    monkeypatch.setattr("tests.simulation.swarm.attempt", fails_by_crashes_of_four)
    words = narrowed(Plan(5, 100, frozenset(KINDS)), "it failed")
    assert words == (
        "python -m tests.simulation.swarm --seeds 5 --factories 6 --chaos 60 --of gossip --faults crash"
    )


def _report(plan):
    return Report(plan, Counter(), 0, 0.0)


def test_a_narrower_plan_asks_for_less():
    plan = Plan(5, 8, frozenset({"crash", "loss"}), 100.0)
    for smaller in narrower(plan):
        less = (smaller.factories, len(smaller.faults), smaller.seconds)
        assert less < (8, 2, 100.0)
