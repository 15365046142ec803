"""A rollout's way through its phases. `test_own_rollout.py` shows what the steps do."""

import pytest

from vacnet.agent.long_running.phase import TABLE, Phase, Progress, Step
from vacnet.decide.rollout import Replacement

SUMS = {"outdated": Replacement(outdated=1, on_trial=1), "on trial": Replacement(on_trial=1)}
BEGIN = (Step.BEGIN_COUNT, Step.FORGET_PASSES)
EXPIRE = (Step.EXPIRE_FAILURES,)


@pytest.mark.parametrize(
    ("before", "seconds", "found", "after", "steps"),
    [
        (Phase.IDLE, 1000, "nothing", Phase.IDLE, ()),
        (Phase.IDLE, 1, "outdated", Phase.REPLACING, BEGIN),
        (Phase.IDLE, 1, "on trial", Phase.TRYING, ()),
        (Phase.REPLACING, 1000, "outdated", Phase.REPLACING, ()),
        (Phase.REPLACING, 1, "on trial", Phase.TRYING, EXPIRE),
        (Phase.REPLACING, 1000, "nothing", Phase.WATCHING, EXPIRE),
        (Phase.TRYING, 1, "outdated", Phase.REPLACING, BEGIN),
        (Phase.TRYING, 1000, "on trial", Phase.TRYING, ()),
        (Phase.TRYING, 1000, "nothing", Phase.WATCHING, ()),
        (Phase.WATCHING, 1000, "outdated", Phase.REPLACING, BEGIN),
        (Phase.WATCHING, 1000, "on trial", Phase.TRYING, ()),
        (Phase.WATCHING, 119, "nothing", Phase.WATCHING, ()),
        (Phase.WATCHING, 120, "nothing", Phase.WATCHING, EXPIRE),
        (Phase.WATCHING, 130, "nothing", Phase.IDLE, (*EXPIRE, Step.END_COUNT, Step.FORGET_PASSES)),
    ],
)
def test_the_sums_and_the_time_in_a_phase_lead_to_the_next(before, seconds, found, after, steps):
    progress = Progress(before, since=0.0)
    assert progress.follow(SUMS.get(found, Replacement()), seconds) == steps
    assert progress.phase is after


def test_the_time_of_watching_runs_from_the_end_of_the_trials():
    progress = Progress(Phase.TRYING, since=0.0)
    for now in (1000.0, 1120.0):
        progress.follow(Replacement(), now)
    assert sorted(progress.timers().values()) == [1120.0, 1130.0]


def test_the_table_has_at_most_one_row_for_a_phase_and_an_event():
    assert len({(row.phase, row.event) for row in TABLE}) == len(TABLE)
