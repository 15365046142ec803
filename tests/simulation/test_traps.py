"""Evidence makes no site much worse whose pilots mislead it. `make bench BENCH=traps` prints the figures."""

import pytest

from tests.simulation.results import site
from tests.simulation.traps import EXEMPT, SITE, SITES, Comparison, Cost, compare, cost_of
from vacnet.agent.members import RULE_VERSION


@pytest.mark.slow
def test_a_long_benchmark_without_work_does_not_fill_the_hosts():
    assert compare("long-benchmark/no-work", [0]).missed == []


@pytest.mark.fuzz
@pytest.mark.parametrize("name", [name for name in SITES if name != EXEMPT])
def test_a_day_with_a_trap_is_at_most_a_tenth_worse_than_without_evidence(name):
    assert compare(name, range(3)).missed == []


def test_every_trap_is_a_valid_scenario():
    assert all(site(SITE, changes).processors for changes in SITES.values())


def test_a_figure_that_is_more_than_a_tenth_worse_misses_the_goal():
    assert Comparison("guest/bursts", Cost(wait=100, wasted=10), Cost(wait=109, wasted=12)).missed == [
        "wasted"
    ]


@pytest.mark.parametrize(("jobs", "seconds"), [("[[9, 1]]", 175), ("[[0, 1]]", 0)])
def test_a_start_up_is_wasted_only_if_the_machine_gets_no_job(jobs, seconds):
    one_machine = site(
        SITE,
        "hours = 0.05",
        "targets.pilot.max_machines_running = 1",
        f"payloads.pilot = {{ boot_seconds = 100, empty_seconds = 200, jobs = {jobs} }}",
    )
    assert 3600 * cost_of(one_machine, 0, RULE_VERSION).wasted == pytest.approx(seconds, abs=10)
