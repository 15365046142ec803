"""What a factory learns about the lives of machines, and when it forgets that."""

import math

import pytest

from tests.unit.agent.small_space import NOW, TARGET, WORKERS, make_machine, make_target
from vacnet.agent.learned_times import LearnedTimes, Longest


@pytest.mark.parametrize(
    ("seconds", "later", "longest"),
    [
        pytest.param(200, 1, 200, id="longer"),
        pytest.param(50, 1800, 100, id="shorter"),
        pytest.param(50, 1801, 50, id="shorter, after half an hour"),
    ],
)
def test_the_longest_duration_is_remembered_for_half_an_hour(seconds, later, longest):
    memory = Longest()
    memory.note(100, NOW)
    memory.note(seconds, NOW + later)
    assert memory.seconds == longest


def test_the_same_duration_again_renews_the_memory():
    memory = Longest()
    for seconds, later in [(100, 0), (100, 1000), (50, 2000)]:
        memory.note(seconds, NOW + later)
    assert memory.seconds == 100


@pytest.mark.parametrize(
    ("revoked", "age"),
    [
        pytest.param([], 600, id="fizzle_seconds at first"),
        pytest.param([1000], 1500, id="half as much again as a machine that only waited"),
        pytest.param([1000, 700], 1500, id="the longest of them"),
        pytest.param([3000], 3600, id="at most six times fizzle_seconds"),
    ],
)
def test_the_age_for_a_proof(revoked, age):
    times = LearnedTimes()
    for lived in revoked:
        times.note_revoked_proof(TARGET, lived, NOW)
    assert times.age_needed(TARGET) == age
    assert times.proof_age_seconds <= age


@pytest.mark.parametrize(
    ("target", "in_rows", "nowork_life", "age"),
    [
        pytest.param(TARGET, 2000, 1000, 2000, id="another factory needs more"),
        pytest.param(TARGET, 9000, 1000, 3600, id="but not beyond the limit"),
        pytest.param(TARGET, 0, 1000, 1500, id="other factories need less"),
        pytest.param(TARGET, 1500, 600, 1500, id="machines without work reach fizzle_seconds"),
        pytest.param(TARGET, 1500, 599, 600, id="they leave in time again"),
        pytest.param(TARGET, 1500, 0, 1500, id="nothing is known of them"),
        pytest.param(WORKERS, 1500, 1000, 1500, id="a long-running worker hung"),
        pytest.param(WORKERS, 1500, 0, 600, id="that is forgotten"),
    ],
)
def test_a_raised_age_is_shared_and_falls_when_machines_without_work_leave_in_time(
    target, in_rows, nowork_life, age
):
    times = LearnedTimes()
    times.note_revoked_proof(target, 1000, NOW)
    times.learn(target, in_rows, nowork_life)
    assert times.age_needed(target) == age


def test_learning_the_same_again_is_no_change():
    times = LearnedTimes()
    assert times.learn(TARGET, 0, 30)
    assert not times.learn(TARGET, 0, 30)


@pytest.mark.parametrize(
    ("target", "times", "seconds"),
    [
        pytest.param(TARGET, LearnedTimes(), 600, id="fizzle_seconds at first"),
        pytest.param(TARGET, LearnedTimes(nowork_life_seconds=500), 1000, id="two lives without work"),
        pytest.param(TARGET, LearnedTimes(Longest(500)), 1000, id="also before the rows say so"),
        pytest.param(TARGET, LearnedTimes(proof_age_seconds=900), 900, id="the age for a proof"),
        pytest.param(TARGET, LearnedTimes(nowork_life_seconds=9000), 7200, id="at most two hours"),
        pytest.param(make_target(fizzle_seconds=9000), LearnedTimes(), 9000, id="or fizzle_seconds"),
        pytest.param(make_target(proof_seconds=30), LearnedTimes(Longest(500)), 30, id="the option"),
    ],
)
def test_how_long_a_machine_may_go_without_a_verdict(target, times, seconds):
    assert times.proof_seconds(target) == seconds


@pytest.mark.parametrize(("lives", "usual"), [([100], 100), ([100, 600], 200)])
def test_each_life_with_work_moves_the_usual_life_by_a_fifth(lives, usual):
    times = LearnedTimes()
    for seconds in lives:
        times.note_life_with_work(seconds)
    assert times.usual_life_seconds == usual


@pytest.mark.parametrize(
    ("usual", "facts", "seconds"),
    [
        pytest.param(1000, {"age": 400}, 600, id="the rest of the usual life"),
        pytest.param(1000, {"age": 2000}, 500, id="a quarter of a greater age"),
        pytest.param(1000, {"deadline_at": NOW + 50}, 50, id="its deadline"),
        pytest.param(0, {}, math.inf, id="none has ended yet"),
        pytest.param(1000, {"target": WORKERS}, math.inf, id="a long-running worker"),
    ],
)
def test_when_a_machine_is_likely_to_end(usual, facts, seconds):
    assert LearnedTimes(usual_life_seconds=usual).likely_end(make_machine(**facts), NOW) == NOW + seconds
