"""Machines on their way, when answers of a queue come in any order."""

from hypothesis import example, given
from hypothesis import strategies as st

from vacnet.agent.queues.on_the_way import OnTheWay
from vacnet.config.model import Target
from vacnet.decide.target_status import QueueAnswer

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
