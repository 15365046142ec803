"""The totals of a target in the whole space, from the counts in the rows."""

import pytest

from vacnet.agent.space_totals import SpaceTotals
from vacnet.api.workers import WorkTotals
from vacnet.decide.target_status import TargetReport
from vacnet.gossip.rows import TargetRow, initial_window
from vacnet.gossip.worker_rows import Work


def followed(*looks):
    """Each look has the work of each host. The host `own` looks, once a second."""
    totals = SpaceTotals()
    for now, look in enumerate(looks):
        rows = {
            name: TargetRow(target="t", window=initial_window(0), work=work, waiting_at=now)
            for name, work in look.items()
        }
        reports = [TargetReport(name, live=True, keeps_tickets=True, row=row) for name, row in rows.items()]
        totals.follow(reports, "own", now)
    return totals


def failed(jobs, **more):
    return Work(failed=jobs, **more)


@pytest.mark.parametrize(
    ("looks", "expected"),
    [
        pytest.param([{"own": failed(3)}], WorkTotals(failed=3), id="its own from the start"),
        pytest.param(
            [{"a": failed(3)}, {"a": failed(5)}], WorkTotals(failed=2, misses=1), id="earlier jobs of others"
        ),
        pytest.param([{"a": None}, {"a": failed(5)}, {}], WorkTotals(failed=5), id="a host leaves"),
        pytest.param(
            [{"a": None}, {"a": failed(5)}, {"a": None}, {"a": failed(6)}],
            WorkTotals(failed=6),
            id="a row came through an older release",
        ),
        pytest.param(
            [{"a": None}, {"a": failed(5)}, {"a": failed(1)}],
            WorkTotals(failed=6, misses=1),
            id="a host restarts",
        ),
        pytest.param(
            [{"a": failed(100, is_whole_queue=True)}, {"a": None, "b": failed(107, is_whole_queue=True)}],
            WorkTotals(failed=7, misses=1),
            id="another host polls",
        ),
        pytest.param(
            [{"a": failed(100, is_whole_queue=True)}, {"a": failed(90, is_whole_queue=True)}],
            WorkTotals(misses=2),
            id="the broker has lost counts",
        ),
    ],
)
def test_each_job_counts_once(looks, expected):
    assert followed(*looks).totals == expected


def test_the_failures_of_an_hour_outlast_their_host():
    totals = followed({"a": None}, {"a": failed(5)}, {})
    assert totals.failed_in_hour.at(3600) == 5
    assert totals.failed_in_hour.at(3601) == 0


def test_hosts_that_are_gone_are_forgotten():
    totals = followed(*({f"host-{number}": failed(1)} for number in range(100)))
    assert len(totals._of_hosts) <= 3
