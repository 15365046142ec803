"""What distinguishes a machine with work from those that found none."""

import math

import pytest

from tests.unit.agent.small_space import NOW, OPEN, PROBING, TARGET, make_report, make_status
from vacnet.decide.evidence import Comparison, comparison_of

WITHOUT_TICKET = -1


@pytest.mark.parametrize(
    ("empty_cpu_seconds", "cpu_seconds", "works"),
    [(4, 24, False), (4, 25, True), (200, 269, False), (200, 270, True)],
)
def test_far_more_cpu_time_than_empty_machines_used_shows_work(empty_cpu_seconds, cpu_seconds, works):
    comparison = Comparison(600, empty_cpu_seconds)
    assert comparison.shows_work(cpu_seconds, busy_seconds=200, ticket=40) is works


@pytest.mark.parametrize(
    ("busy_seconds", "ticket", "works"),
    [(89, 0, False), (90, 0, True), (90, 2, True), (500, 3, False), (90, WITHOUT_TICKET, True)],
)
def test_with_nothing_to_compare_lasting_use_shows_work_on_the_first_tickets(busy_seconds, ticket, works):
    assert Comparison().shows_work(1000, busy_seconds, ticket) is works


@pytest.mark.parametrize(("empty_seconds", "age"), [(0, math.inf), (3, 60), (150, 300)])
def test_a_machine_must_live_far_longer_than_empty_ones(empty_seconds, age):
    assert Comparison(empty_seconds).age_needed == age


def after_a_proof(window, proofs):
    """Return the comparison after a machine that started 100 s ago has taken 40 s to show its work."""
    report = make_report("a", window, proofs=proofs, proof_started_at=NOW - 100, proof_at=NOW - 60)
    return comparison_of(make_status(TARGET, window, report))


@pytest.mark.parametrize(
    ("age", "waits"),
    [
        pytest.param(29, False, id="too young"),
        pytest.param(30, True, id="nearly as old as the last proof took"),
        pytest.param(110, True, id="started together with the proven machine"),
        pytest.param(111, False, id="a later machine has found work"),
    ],
)
def test_an_idle_machine_waits(age, waits):
    assert after_a_proof(PROBING, proofs=1).shows_waiting(NOW - age, NOW) is waits


def test_a_probe_is_not_known_to_wait():
    assert not after_a_proof(PROBING, proofs=0).shows_waiting(NOW - 50, NOW)


def test_a_machine_of_an_open_target_is_known_to_wait_without_proofs_on_tickets():
    assert after_a_proof(OPEN, proofs=0).shows_waiting(NOW - 50, NOW)


def test_machines_are_compared_with_the_longest_life_and_most_cpu_time_on_any_host():
    slow = make_report("slow", empty_seconds=100, empty_cpu_seconds=30)
    cloud = make_report("cloud", empty_seconds=400)
    assert comparison_of(make_status(TARGET, PROBING, slow, cloud)) == Comparison(400, 30)
