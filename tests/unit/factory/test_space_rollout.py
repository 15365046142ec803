"""What `--wait` makes of the answers of factories."""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from tests import wording
from vacnet.api import client
from vacnet.api.answers import RefusedError
from vacnet.api.rollouts import NOT_LEAVING, HostRollout, TargetRollout
from vacnet.cli import rollout
from vacnet.console import rollouts
from vacnet.factory.queries.space_rollout import RolloutQuery
from vacnet.factory.revisions.trial_orders import TrialOrders
from vacnet.gossip.rows import FactoryRow
from vacnet.problems import Problem

DONE = HostRollout(
    target="shop",
    restarts=0,
    is_settled=True,
    checked_ago=1.0,
    revised_ago=5.0,
    outdated=0,
    on_trial=0,
    is_vacated=False,
    has_run=True,
    problem=None,
)
STOPPED = replace(DONE, problem=Problem("rollout.stopped", "successors fail", "undo"))
STAYS = replace(DONE, outdated=1, problem=Problem(NOT_LEAVING, "a worker stays", "kill it"))


async def look(answer, waited=10, trials=None, own=()):
    """Ask a space of two factories, whose rows show nothing yet. `answer` is that of the other one."""

    async def document(*_question):
        if answer is None:
            raise RefusedError(504, "remote.no-answer", "no answer")
        return [answer]

    other = SimpleNamespace(row=FactoryRow(name="wn02"), targets={})
    remote = SimpleNamespace(others=lambda: ({"wn02": other}, {}), document=document)
    agent = SimpleNamespace(
        scheduler=SimpleNamespace(targets={}, space_free=0),
        settings=SimpleNamespace(factory="wn01"),
        gossip=SimpleNamespace(table=SimpleNamespace(counted=lambda _now: [])),
    )
    return await RolloutQuery(agent, remote, lambda: own, "", waited, trials).answer()


@pytest.mark.parametrize(
    "answer",
    [
        None,
        replace(DONE, checked_ago=8.0),
        replace(DONE, checked_ago=None),
        replace(DONE, is_settled=False),
        replace(DONE, outdated=1),
        replace(DONE, on_trial=1),
        replace(DONE, is_vacated=True),
        replace(DONE, awaits_jobs=True),
        replace(STOPPED, checked_ago=8.0),
    ],
)
async def test_it_neither_succeeds_nor_fails_until_each_factory_has_noticed_and_finished(answer):
    state = await look(answer)
    assert (state.is_over, rollouts.failure(state)) == (False, None)


async def test_no_answer_counts_before_factories_can_have_read_their_settings():
    state = await look(replace(DONE, checked_ago=0.0), waited=2)
    assert (state.is_over, state.unconfirmed) == (False, ("wn01", "wn02"))
    wording.check(rollouts.progress(state))


async def test_the_end_says_whether_a_new_machine_has_run_and_leaves_out_unchanged_targets():
    states = [
        await look(one) for one in (DONE, replace(DONE, has_run=False), replace(DONE, revised_ago=None))
    ]
    assert all(state.is_over for state in states)
    assert [[one.has_run for one in state.targets] for state in states] == [[True], [False], []]
    wording.check(list(map(rollouts.finished, states)))


async def test_the_end_says_that_celery_has_shown_no_failures():
    done = await look(DONE)
    lacking = replace(done, targets=(replace(done.targets[0], lacks_task_events=True),))
    wording.check(rollouts.finished(lacking))


async def test_a_new_target_that_only_other_factories_have_is_reported_as_untested():
    new = replace(DONE, revised_ago=None, has_run=False, is_latest=True, may_try=True)
    state = await look(new, trials=TrialOrders(lambda _targets: None))
    assert (state.is_over, [one.has_run for one in state.targets]) == (True, [False])


async def test_it_fails_if_a_factory_has_stopped_or_machines_are_out_of_reach():
    stopped = await look(STOPPED)
    left = TargetRollout(name="shop", outdated=0, on_trial=0, has_run=True, left_on=("wn03", "wn04"))
    incomplete = replace(await look(DONE), targets=(left,), too_old=("wn03",), absent=("wn04",))
    failures = [rollouts.failure(stopped), rollouts.failure(incomplete)]
    assert [one.code for one in failures] == ["rollout.stopped", "rollout.incomplete"]
    wording.check(failures)


@pytest.mark.parametrize(
    ("other", "code"),
    [
        (DONE, NOT_LEAVING),
        (replace(DONE, on_trial=1), None),
        (STOPPED, "rollout.stopped"),
        (replace(DONE, target="video", on_trial=1), None),
        (replace(STOPPED, target="video"), "rollout.stopped"),
    ],
)
async def test_a_worker_that_does_not_leave_hides_no_verdict(other, code):
    state = await look(other, own=[STAYS])
    assert (state.is_over, getattr(rollouts.failure(state), "code", None)) == (False, code)


async def test_the_progress_is_a_line_a_minute_and_counts_no_old_worker_as_a_successor(monkeypatch, capsys):
    done, clock = await look(DONE), SimpleNamespace(seconds=0.0)

    def answer(_target, waited):
        """Nine young workers run on hosts that notice the change late. Then one is replaced every 30 s."""
        outdated, on_trial = (3, 9) if waited < 7 else (12 - int(waited) // 30, int(waited) // 15 % 2)
        shop = replace(done.targets[0], outdated=outdated, on_trial=on_trial)
        return replace(done, is_over=not outdated, targets=(shop,))

    def sleep(seconds):
        clock.seconds += seconds

    for module in (client, rollout):
        monkeypatch.setattr(module, "time", SimpleNamespace(monotonic=lambda: clock.seconds, sleep=sleep))
    assert rollout.wait_for_rollout(SimpleNamespace(rollout=answer)).is_over
    lines = capsys.readouterr().err.splitlines()
    counts = [[int(word) for word in line.split() if word.isdecimal()] for line in lines]
    assert counts == [[12], [10], [8], [6], [4], [2]]
    wording.check([lines[0], rollouts.progress(await look(replace(DONE, on_trial=1)))])
