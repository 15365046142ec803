"""When jobs that were set aside are tried again."""

import pytest
from msgspec.structs import replace

from vacnet.agent.queues.set_aside import Retries
from vacnet.config.model import Target
from vacnet.decide.target_status import QueueAnswer, status_of
from vacnet.gossip.rows import initial_window


def answered(at, waiting):
    status = status_of(Target(name="t", backoff_max_seconds=3600), initial_window(0.0), (), at)
    return replace(status, jobs_set_aside=1, answer=QueueAnswer(at, at, waiting))


@pytest.mark.parametrize(("count_between", "is_due"), [(1, False), (0, True)])
def test_the_pause_before_a_retry_grows_only_while_the_queue_is_never_empty(count_between, is_due):
    retries = Retries()
    for status in (answered(0, 1), answered(1000, count_between), answered(1300, 1)):
        retries.note(status)
    retries.review(answered(1600, 1), nowork_at=1400)
    assert retries.is_due is is_due
