"""The sums of a rollout over all hosts."""

import pytest

from vacnet.decide.rollout import Replacement, is_under_way
from vacnet.gossip.evidence_rows import Concern, Evidence
from vacnet.gossip.rows import NO_ROLLOUT, Rollout


@pytest.mark.parametrize(
    ("field", "values", "total"),
    [
        ("outdated", (2, 3), 5),
        ("passed", (2, 3), 5),
        ("failed", (0, 1), 1),
        ("slots_largest", (4, 2), 4),
        ("has_lasted", (False, True), True),
        ("has_lasted", (False, False), False),
        ("fault", (Concern.HEALTH, Concern.NONE), Concern.HEALTH),
    ],
)
def test_rows_add_up_in_one_step_or_in_two(field, values, total):
    first, second = (Rollout(at_start=1, **{field: value}) for value in values)
    assert getattr(Replacement().plus([first, NO_ROLLOUT, second]), field) == total
    assert getattr(Replacement().plus([second]).plus([first]), field) == total


def test_a_successor_that_waits_for_its_image_is_not_on_trial_in_the_sums():
    assert Replacement().plus([Rollout(on_trial=1), Rollout(on_trial=2, slots_on_trial=8)]).on_trial == 2


@pytest.mark.parametrize(
    ("row", "serving"),
    [
        pytest.param(Rollout(outdated=3, outdated_serving=2, slots_outdated=8), 2, id="told"),
        pytest.param(Rollout(outdated=3, slots_outdated=12), 3, id="an old release with large workers"),
        pytest.param(Rollout(outdated=3, slots_outdated=1), 1, id="an old release whose workers leave"),
    ],
)
def test_the_outdated_workers_that_serve_are_estimated_if_a_row_does_not_say(row, serving):
    assert Replacement().plus([row]).outdated_serving == serving


@pytest.mark.parametrize(
    ("fields", "is_active"),
    [
        ({"outdated": 1}, True),
        ({"slots_vacated": 1}, True),
        ({"is_awaited": True}, True),
        ({"on_trial": 1}, False),
    ],
)
def test_a_rollout_is_active_while_a_successor_is_needed(fields, is_active):
    assert Replacement(**fields).is_active is is_active


@pytest.mark.parametrize(
    ("passed", "failed", "is_stopped"),
    [(0, 0, False), (0, 1, True), (3, 1, True), (4, 1, False), (7, 2, True)],
)
def test_a_rollout_stops_with_fewer_than_four_passes_for_each_failure(passed, failed, is_stopped):
    assert Replacement(passed=passed, failed=failed).is_stopped is is_stopped


@pytest.mark.parametrize(
    ("fields", "is_trusted"), [({"passed": 9}, False), ({"has_lasted": True}, True), ({"succeeded": 1}, True)]
)
def test_a_version_is_trusted_once_a_worker_has_lasted_or_its_jobs_succeed(fields, is_trusted):
    assert Replacement(**fields).is_trusted is is_trusted


@pytest.mark.parametrize(
    ("fields", "lacks_trial"),
    [({}, True), ({"on_trial": 1}, False), ({"failed": 1}, False), ({"is_awaited": False}, False)],
)
def test_a_waiting_command_gets_one_trial(fields, lacks_trial):
    assert Replacement(**{"is_awaited": True, **fields}).lacks_trial is lacks_trial


@pytest.mark.parametrize(
    ("row", "expected"),
    [
        (Rollout(failed=1), True),
        (Rollout(evidence=Evidence()), True),
        (Rollout(restarts=3, has_run=True), False),
    ],
)
def test_a_row_is_under_way_if_it_adds_to_the_sums_or_the_evidence(row, expected):
    assert is_under_way(row) is expected
