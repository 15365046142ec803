"""The workers at a rollout's start are counted for as long as that rollout lasts."""

import pytest

from tests.unit.agent.long_running.builders import cases, worker
from tests.unit.agent.small_space import NOW
from vacnet.agent.long_running.at_start import RESUME_SECONDS, AtStart
from vacnet.decide.rollout import RolloutStart

SAVED = RolloutStart(b"new", began_at=10.0, replaced=3)


@pytest.fixture
def at_start():
    restored = AtStart()
    restored.restore(SAVED)
    return restored


@pytest.mark.parametrize(("seconds", "counted"), [(RESUME_SECONDS - 1, 3), (RESUME_SECONDS, 0)])
def test_replaced_workers_still_count_if_a_rollout_only_seemed_to_be_over(at_start, seconds, counted):
    at_start.follow(b"new", 100.0, is_active=False)
    at_start.follow(b"new", 100.0 + seconds, is_active=True)
    assert at_start.count([]) == counted


@pytest.mark.parametrize(("revision", "counted"), [(b"new", 3), (b"", 3), (b"newer", 0)])
def test_only_another_known_revision_begins_the_count_again(at_start, revision, counted):
    at_start.follow(revision, 100.0, is_active=True)
    assert at_start.count([]) == counted


def test_only_changes_are_saved_and_so_is_the_end(at_start):
    at_start.follow(b"new", 100.0, is_active=False)
    assert list(at_start.save("app", vacating=0)) == []
    at_start.follow(b"new", 100.0 + RESUME_SECONDS, is_active=False)
    assert [one.start for one in at_start.save("app", vacating=0)] == [None]
    assert list(at_start.save("app", vacating=0)) == []


@pytest.mark.parametrize(
    ("machine", "counted"),
    **cases(
        from_before_the_start=(worker(age=1), 4),
        from_before_and_leaving=(worker(age=1, leave_by=NOW), 3),
        a_successor=(worker(age=0), 3),
        a_successor_that_leaves=(worker(age=0, leave_by=NOW), 2),
    ),
)
def test_earlier_workers_count_while_they_serve_and_replaced_ones_while_their_successors_do(machine, counted):
    at_start = AtStart()
    at_start.restore(RolloutStart(b"new", began_at=NOW, replaced=3))
    assert at_start.count([machine]) == counted
