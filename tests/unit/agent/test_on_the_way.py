"""Machines on their way, when answers of a queue come in any order."""

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from vacnet.agent.queues.on_the_way import OnTheWay
from vacnet.config.model import Target
from vacnet.decide.target_status import QueueAnswer
from vacnet.gossip.rows import BackoffWindow, TargetRow

TARGET = Target(name="t", target_share=1)


@given(st.lists(st.tuples(st.floats(0, 30), st.integers(0, 20))))
@example([(10.0, 5), (7.0, 4)])
def test_answers_in_any_order_expect_no_more_jobs_than_there_are_machines(answers):
    on_the_way = OnTheWay()
    on_the_way.read_answer(TARGET, QueueAnswer(0.0, 0.0, 5), 0, 0.0)
    on_the_way.assume_booting(TARGET, 5, 0.0)
    for now, (asked_at, waiting) in enumerate(answers, 30):
        on_the_way.read_answer(TARGET, QueueAnswer(asked_at, now, waiting), 5, now)
        assert 0 <= on_the_way.jobs_expected(TARGET, 5) <= 5


@pytest.mark.parametrize(
    ("started", "comes_at", "expected"),
    [(9, 0.0, 0), (9, 5.0, 0), (2, 5.0, 2), (9, 31.0, 9)],
    ids=["with the return", "after it", "no more than wait", "long after it"],
)
def test_starts_after_a_silence_are_not_booting_if_they_are_more_than_wait(started, comes_at, expected):
    on_the_way, window = OnTheWay(), BackoffWindow(0, "", 0.0, 0.0, 0)
    before = TargetRow(target="t", window=window)
    after = TargetRow(target="t", window=window, jobs_served=started, jobs_unproven=started)
    on_the_way.read_answer(TARGET, QueueAnswer(0.0, 0.0, 2), 0, 0.0)
    on_the_way.note_silence("far", 0.0)
    if comes_at:
        on_the_way.read_row(TARGET, "far", before, before, 0.0)
    on_the_way.read_row(TARGET, "far", before, after, comes_at)
    assert on_the_way.jobs_expected(TARGET, started) == expected
