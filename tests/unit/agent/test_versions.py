"""What a host does if another one has a newer version of a target, or if a command waits for a trial."""

import math

import pytest
from msgspec.structs import replace

from tests.unit.agent.small_space import NOW, OPEN, QUEUE, WORKERS, SmallSpace, counted, end_machine, make_row
from vacnet.agent.events import QueueAnswered
from vacnet.agent.versions import (
    has_run,
    leaves_successors_to_others,
    review_trial,
    review_versions,
    runs_version,
)
from vacnet.decide.host_order import Fitness
from vacnet.decide.rollout import Replacement
from vacnet.decide.versions import MissedPush, pushed
from vacnet.gossip.rows import Rollout, SharedSettings

NEWER = {"version": pushed(2, 2).number, "runs_version": True}
SAME = {"version": pushed(1, 1).number, "runs_version": True}
ROLLING_OUT = Replacement(outdated=2, outdated_serving=2, slots_outdated=2)
VACATING = Replacement(outdated=2, outdated_serving=1, slots_outdated=1, slots_vacated=1)
STOPPED = replace(ROLLING_OUT, failed=1)


def push(generation, *, is_for_all=True):
    return SharedSettings(generation, b"push", is_for_all=is_for_all)


def make_space(other=NEWER, target=WORKERS, **factory):
    """Return a host that has had the first push, beside one with these fields in its row."""
    space = SmallSpace(target, window=OPEN)
    space.set_facts(versions={"t": pushed(1, 1)}, shared=push(1))
    space.add_factory("other", make_row(OPEN, **other), **factory)
    space.update()
    return space


def review(space, now=NOW):
    review_versions([space["t"]], space.host, space.scheduler.members(now), now)
    return space["t"]


@pytest.mark.parametrize(
    ("other", "factory", "is_behind"),
    [
        pytest.param(NEWER, {}, True, id="a newer version"),
        pytest.param(SAME, {}, False, id="the same"),
        pytest.param(NEWER, {"silent_seconds": 60}, False, id="a newer one on a silent host"),
    ],
)
def test_a_host_is_behind_if_a_live_one_has_a_newer_version(other, factory, is_behind):
    rollout = review(make_space(other, **factory)).rollout
    assert rollout.is_behind is is_behind
    assert rollout.stands_by is is_behind


@pytest.mark.parametrize(
    ("revisions", "stands_by"),
    [([b"own"], True), ([b"own", b"older"], False)],
    ids=["its workers are current", "one is outdated"],
)
def test_a_host_that_is_behind_stands_by_once_its_own_rollout_is_over(revisions, stands_by):
    space = make_space(target=replace(WORKERS, revision=b"own"))
    space["t"].rollout.follow_revision(space["t"].local)
    for revision in revisions:
        (worker,) = space.add_machines("t", 1)
        worker.definition = replace(WORKERS, revision=revision)
    assert review(space).rollout.stands_by is stands_by


@pytest.mark.parametrize(
    ("other", "shared", "replacement", "has_missed"),
    [
        pytest.param(NEWER, push(2), ROLLING_OUT, True, id="a push to all hosts"),
        pytest.param(NEWER, push(2, is_for_all=False), ROLLING_OUT, False, id="a push to others"),
        pytest.param(NEWER, None, ROLLING_OUT, False, id="an older release"),
        pytest.param(SAME, push(2), ROLLING_OUT, False, id="it left this target as it was"),
        pytest.param({**NEWER, "runs_version": False}, push(2), ROLLING_OUT, False, id="nobody can run it"),
        pytest.param(NEWER, push(2), STOPPED, False, id="its rollout has stopped"),
    ],
)
def test_a_missed_push_stops_a_target_only_while_another_host_runs_it(other, shared, replacement, has_missed):
    space = make_space(other, shared=shared)
    space.add_factory("as old", make_row(OPEN, **SAME), shared=push(1))
    space.update()
    space["t"].space.replacement = replacement
    assert review(space).missed_push == (MissedPush(2, "other") if has_missed else None)


def test_of_several_missed_pushes_the_newest_is_named():
    space = make_space(shared=push(2))
    space.add_factory("third", shared=push(3))
    assert review(space).missed_push == MissedPush(3, "third")


def test_a_host_that_does_not_know_its_own_push_has_missed_none():
    space = make_space(shared=push(2))
    space.set_facts(shared=None)
    assert review(space).missed_push is None


@pytest.mark.parametrize(
    ("other", "waiting", "replacement", "since"),
    [
        pytest.param(NEWER, 1, VACATING, NOW, id="a job waits for a leaving worker"),
        pytest.param(NEWER, 0, VACATING, math.inf, id="no job waits"),
        pytest.param(NEWER, 1, ROLLING_OUT, math.inf, id="no worker is leaving"),
        pytest.param(SAME, 1, VACATING, math.inf, id="this host is not behind"),
    ],
)
def test_a_host_that_stands_by_notes_since_when_jobs_wait_for_a_successor(other, waiting, replacement, since):
    space = make_space(other)
    space.set_status("t", demand=counted(waiting))
    space["t"].space.replacement = replacement
    review(space)
    assert review(space, NOW + 10).leaver_awaited_since == since


def standing_by(waiting, replacement, other=NEWER, target=WORKERS):
    """Return a target without any worker, whose queue has counted so many jobs."""
    space = make_space(other, target)
    space["t"].space.source.record_answer(QueueAnswered("t", waiting), NOW)
    space.update()
    space["t"].space.replacement = replacement
    return review(space)


@pytest.mark.parametrize(
    ("waiting", "replacement", "given", "leaves"),
    [
        pytest.param(0, ROLLING_OUT, {}, True, id="no job needs a worker"),
        pytest.param(1, ROLLING_OUT, {}, False, id="a job does"),
        pytest.param(1, VACATING, {}, True, id="the successor in vacated room will take it"),
        pytest.param(2, VACATING, {}, False, id="more jobs than that"),
        pytest.param(0, Replacement(), {}, False, id="no rollout"),
        pytest.param(0, STOPPED, {}, False, id="it has stopped"),
        pytest.param(0, ROLLING_OUT, {"other": SAME}, False, id="this host is not behind"),
        pytest.param(0, ROLLING_OUT, {"target": QUEUE}, True, id="a spare machine"),
        pytest.param(1, VACATING, {"target": QUEUE}, False, id="a machine for a job"),
    ],
)
def test_in_a_rollout_a_host_that_is_behind_starts_only_what_jobs_need(waiting, replacement, given, leaves):
    assert leaves_successors_to_others(standing_by(waiting, replacement, **given), NOW) is leaves


@pytest.mark.parametrize(("later", "leaves"), [(29, True), (30, False)])
def test_jobs_wait_half_a_minute_for_the_successor_of_a_leaving_worker(later, leaves):
    assert leaves_successors_to_others(standing_by(1, VACATING), NOW + later) is leaves


@pytest.mark.parametrize(
    ("fitness", "has_failed", "has_worked", "runs"),
    [
        pytest.param(Fitness.DOUBTED, False, False, True, id="doubted"),
        pytest.param(Fitness.UNFIT, False, True, False, id="unfit"),
        pytest.param(Fitness.FIT, True, False, False, id="its workers only crash"),
        pytest.param(Fitness.FIT, True, True, True, id="one crashed after others worked"),
    ],
)
def test_whether_a_host_can_run_its_version(fitness, has_failed, has_worked, runs):
    space = make_space()
    space["t"].local.fitness = fitness
    space["t"].rollout.verdicts.has_run = has_worked
    if has_failed:
        end_machine(space["t"].local, 500)
    assert runs_version(space["t"], space.capacity) is runs


PASSED = {**SAME, "rollout": Rollout(has_run=True)}


@pytest.mark.parametrize(
    ("other", "factory", "here", "expected"),
    [
        pytest.param(SAME, {}, False, False, id="nowhere"),
        pytest.param(SAME, {}, True, True, id="here"),
        pytest.param(NEWER, {}, True, False, id="here, but in an older version"),
        pytest.param(PASSED, {}, False, True, id="on another host"),
        pytest.param(PASSED, {"silent_seconds": 60}, False, False, id="on a silent host"),
    ],
)
def test_the_newest_version_has_run_if_a_worker_of_it_has_passed(other, factory, here, expected):
    space = make_space(other, **factory)
    space["t"].rollout.verdicts.has_run = here
    assert has_run(review(space)) is expected


@pytest.mark.parametrize(
    ("target", "trials", "other", "is_awaited"),
    [
        pytest.param(WORKERS, (), SAME, False, id="no order"),
        pytest.param(WORKERS, ("t",), SAME, True, id="ordered here"),
        pytest.param(WORKERS, (), {"wants_trial": True}, True, id="ordered elsewhere"),
        pytest.param(WORKERS, ("t",), PASSED, False, id="a worker has passed"),
        pytest.param(QUEUE, ("t",), SAME, False, id="not long-running"),
    ],
)
def test_an_ordered_trial_needs_a_worker_until_one_has_passed(target, trials, other, is_awaited):
    space = make_space(other, target)
    space.set_facts(trials=frozenset(trials))
    assert review_trial(space["t"], space.host.facts) is is_awaited
