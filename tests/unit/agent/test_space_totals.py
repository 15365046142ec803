"""The totals of a target in the whole space, from the counts in the rows."""

import pytest
from msgspec.structs import replace

from vacnet.agent.space_totals import SpaceTotals
from vacnet.api.workers import WorkTotals
from vacnet.decide.target_status import TargetReport
from vacnet.gossip.rows import TargetRow, initial_window
from vacnet.gossip.worker_rows import Work

OLD = "an older release that runs a machine"


def followed(*looks, seconds=1, has_silent=False):
    """Each look has the work of each host. The host `own` looks."""
    totals = SpaceTotals()
    for number, look in enumerate(looks):
        now = number * seconds
        row = TargetRow(target="t", window=initial_window(0), waiting_at=now)
        rows = {
            name: replace(row, machines_running=1) if work is OLD else replace(row, work=work)
            for name, work in look.items()
        }
        reports = [TargetReport(name, live=True, keeps_tickets=True, row=row) for name, row in rows.items()]
        totals.follow(reports, "own", now, has_silent=has_silent)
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
        pytest.param(
            [{"a": failed(100, is_whole_queue=True)}, {"a": failed(9_000_000, is_whole_queue=True)}],
            WorkTotals(misses=2),
            id="another broker has other counts",
        ),
        pytest.param(
            [
                {"own": failed(100, is_whole_queue=True)},
                {"own": failed(5), "b": failed(105, is_whole_queue=True)},
            ],
            WorkTotals(failed=5, misses=1),
            id="a host has counted what the broker has",
        ),
        pytest.param(
            [{"a": OLD}, {"a": failed(5000)}],
            WorkTotals(misses=2),
            id="its first row came through an older release",
        ),
    ],
)
def test_each_job_counts_once(looks, expected):
    assert followed(*looks).totals == expected


def test_hosts_count_again_once_nobody_polls_the_counts_of_the_broker():
    totals = followed({"own": failed(100, is_whole_queue=True)}, {"own": failed(5)}, seconds=120)
    assert totals.totals.failed == 5


def test_jobs_may_be_missing_while_machines_are_silent():
    assert followed({"own": failed(3)}, has_silent=True).totals == WorkTotals(failed=3, misses=1)


def test_the_failures_of_an_hour_outlast_their_host():
    totals = followed({"a": None}, {"a": failed(5)}, {})
    assert totals.failed_in_hour.at(3600) == 5
    assert totals.failed_in_hour.at(3601) == 0


def test_hosts_that_are_gone_are_forgotten():
    totals = followed(*({f"host-{number}": failed(1)} for number in range(100)))
    assert len(totals._of_hosts) <= 3
