"""What happens to a faulty worker that does not leave when asked."""

import math

import pytest
from msgspec.structs import replace

from tests.unit.agent.long_running.builders import cases, reporting
from tests.unit.agent.small_space import NOW, WORKERS, SmallSpace
from vacnet.agent.long_running.leavers import review_leavers
from vacnet.agent.workers.activity import Activity
from vacnet.agent.workers.faults import Fault
from vacnet.gossip.worker_rows import Lost

GRACE = 40
NO_QUEUE = {"queue": None, "work_command": "", "min_machines_running": 1}
LOST, STOPPED, COUNTS = (True, 0), (False, 1), (False, 0)


def asked(fault, activity, **options):
    host = SmallSpace(replace(WORKERS, grace_seconds=GRACE, **options))
    (worker,) = host.add_machines("t", 1, age=100, activity=activity)
    worker.note_fault(fault, NOW)
    host["t"].local.ask_to_leave(worker, NOW)
    return host["t"], worker


def test_a_worker_counts_until_its_grace_is_over():
    target, _ = asked(Fault.STUCK, reporting())
    assert review_leavers(target, NOW + GRACE - 1) == ([], NOW + GRACE)
    assert target.local.row(NOW).lost is None
    review_leavers(target, NOW + GRACE)
    row = target.local.row(NOW + GRACE)
    assert (row.lost, row.processors_leaving) == (Lost(1, 1), 0)


@pytest.mark.parametrize(
    ("fault", "activity", "options", "expected"),
    **cases(
        it_was_not_faulty=(None, reporting(), {}, COUNTS),
        stuck_and_idle=(Fault.STUCK, reporting(), {}, LOST),
        unhealthy_and_idle=(Fault.UNHEALTHY, reporting(), {}, STOPPED),
        unhealthy_and_busy=(Fault.UNHEALTHY, reporting(1), {}, LOST),
        unhealthy_and_silent=(Fault.UNHEALTHY, reporting(report={"is_silent": True}), {}, LOST),
        idle_before_an_outage=(Fault.UNHEALTHY, reporting(report={"is_stale": True}), {}, LOST),
        the_only_worker_of_a_queue=(Fault.UNHEALTHY, Activity(), {"max_machines_running": 1}, LOST),
        a_program_without_a_maximum=(Fault.UNHEALTHY, Activity(), NO_QUEUE, LOST),
        a_program_that_runs_once=(
            Fault.UNHEALTHY,
            Activity(),
            NO_QUEUE | {"max_machines_running": 1},
            STOPPED,
        ),
    ),
)
def test_only_an_unhealthy_worker_that_can_hold_no_job_is_stopped(fault, activity, options, expected):
    target, worker = asked(fault, activity, **options)
    stops, _ = review_leavers(target, NOW + GRACE)
    assert (worker.is_lost, len(stops)) == expected
    assert review_leavers(target, NOW + GRACE + 1) == ([], math.inf)
