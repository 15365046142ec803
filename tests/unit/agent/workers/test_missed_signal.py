"""Which reports of a leaving RQ worker show that it has missed its stop signal."""

import pytest

from vacnet.agent.workers.missed_signal import SignalWatch
from vacnet.agent.workers.news import WorkerReport


@pytest.mark.parametrize(
    ("reports", "is_missed"),
    [  # seconds since the request, programs, running, done
        pytest.param([(0, 1, 1, 0), (30, 1, 1, 5), (35, 1, 1, 8)], True, id="goes on"),
        pytest.param([(0, 1, 1, 0), (25, 1, 1, 50), (600, 1, 1, 50)], False, id="a late signal"),
        pytest.param([(0, 1, 1, 0), (30, 1, 1, 0), (35, 1, 0, 2)], False, id="its job, and one unseen"),
        pytest.param([(0, 1, 1, None), (30, 1, 1, None), (35, 1, 1, None)], False, id="counts no jobs"),
        pytest.param([(0, 2, 2, 0), (30, 2, 2, 50), (60, 2, 2, 99)], False, id="its turn has not come"),
        pytest.param([(0, 2, 2, 0), (60, 1, 1, 50), (65, 1, 1, 60)], False, id="its turn has just come"),
        pytest.param([(0, 2, 2, 0), (5, 1, 1, 5), (35, 1, 1, 9), (40, 1, 1, 20)], True, id="last of a pool"),
    ],
)
def test_only_further_jobs_after_its_signal_show_that_a_worker_missed_it(reports, is_missed):
    watch = SignalWatch()
    for now, programs, running, done in reports:
        watch.read(WorkerReport(uuid="a", programs=programs, running=running, done=done), now)
    assert watch.is_missed is is_missed
