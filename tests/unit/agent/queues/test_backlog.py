"""Since when jobs have been waiting, and when their count last fell."""

import math

import pytest

from tests.unit.agent.small_space import answered, counted, make_status
from vacnet.agent.queues.backlog import Backlog


def backlog_after(counts):
    """Return the backlog after an answer every ten seconds; None stands for a time without one."""
    backlog = Backlog()
    for number, count in enumerate(counts):
        fields = {} if count is None else {"demand": counted(count), **answered(count, 10 * number)}
        backlog.note(make_status(**fields))
    return backlog


@pytest.mark.parametrize(
    ("counts", "since"), [([0, 3, 5, 1], 10), ([3, 0], math.inf), ([3, 0, 3], 20), ([3, None, 3], 0)], ids=str
)
def test_a_backlog_lasts_from_the_first_job_until_the_queue_is_empty(counts, since):
    assert backlog_after(counts).since == since


@pytest.mark.parametrize(
    ("counts", "fell_at"), [([3, 3, 5], -math.inf), ([3, 2, 2, 5], 10), ([3, None], -math.inf)], ids=str
)
def test_only_a_lower_count_is_a_fall(counts, fell_at):
    assert backlog_after(counts).fell_at == fell_at
