"""What a host counts of its machines' jobs, CPU time and time without work."""

import pytest

from tests.unit.agent.small_space import make_queue, make_target
from vacnet.agent.events import MachineEnded, Reading, Ticket
from vacnet.agent.own_machine import OwnMachine
from vacnet.agent.own_work import OwnWork
from vacnet.agent.workers.news import QueueCounters, Results
from vacnet.agent.workers.watch import WorkerWatch
from vacnet.gossip.worker_rows import Work
from vacnet.outcomes import Ending, Policy, judge

PILOT = make_target("pilot")


def machine(uuid="m", *, processors=1, proved=False, definition=PILOT):
    return OwnMachine(
        uuid=uuid,
        definition=definition,
        processors=processors,
        ticket=Ticket(0, "", -1),
        created_at=0.0,
        started_at=0.0,
        deadline_at=1e6,
        proved_at=1.0 if proved else None,
    )


def end(work, one, message, *, cpu_seconds=None, jobs=None, now=10.0):
    outcome = judge(Ending(now, message.encode()), Policy(fizzle_seconds=0))
    event = MachineEnded(one.uuid, outcome, now, cpu_seconds=cpu_seconds, jobs=jobs)
    work.end(one, event, now, is_adopted=False)


def row(work):
    return work.row(WorkerWatch(0.0))


@pytest.mark.parametrize(
    ("message", "proved", "jobs", "expected"),
    [
        pytest.param("200 done", True, Results(7, 1), Work(succeeded=7, failed=1), id="its file counts"),
        pytest.param("200 done", True, None, Work(succeeded=1, misses=1), id="at least one job"),
        pytest.param("600 bad job", True, None, Work(failed=1, misses=1), id="it had taken a job"),
        pytest.param("600 bad script", False, None, None, id="it never took one"),
        pytest.param("100 stopped", True, None, Work(misses=1), id="it does not say"),
        pytest.param("300 no work", False, None, Work(empty_seconds=40), id="its processors were wasted"),
    ],
)
def test_what_the_end_of_a_machine_tells(message, proved, jobs, expected):
    work = OwnWork()
    end(work, machine(processors=4, proved=proved), message, jobs=jobs)
    assert row(work) == expected


def test_the_end_of_a_long_running_worker_is_no_job():
    work = OwnWork()
    end(work, machine(proved=True, definition=make_queue(idle_seconds=60)), "200 left")
    assert row(work) is None


@pytest.mark.parametrize(("is_adopted", "succeeded"), [(False, 9), (True, 4)])
def test_each_job_counts_once_and_only_since_the_factory_started(is_adopted, succeeded):
    work, one = OwnWork(), machine()
    for now, jobs in ((1, Results(5, 0)), (2, None), (3, Results(9, 0))):
        work.read(one, Reading(None, jobs), now, is_adopted=is_adopted)
    assert row(work).succeeded == succeeded


def cpu_percents(*cpu_seconds, is_adopted=False):
    """Read a machine with two processors every 60 seconds."""
    work, one, found = OwnWork(), machine(processors=2), []
    for number, used in enumerate(cpu_seconds, 1):
        work.read(one, Reading(used), 60 * number, is_adopted=is_adopted)
        work.update_cpu(60 * number)
        found.append(row(work) and row(work).cpu_percent)
    return found


def test_the_cpu_efficiency_is_recent_and_changes_only_in_notable_steps():
    assert cpu_percents(108, 219, 219, None) == [90, 90, 0, None]


def test_the_cpu_time_from_before_the_factory_started_is_left_out():
    assert cpu_percents(5000, 5060, is_adopted=True) == [None, 50]


def test_a_machine_that_ends_before_its_first_reading_counts_for_the_efficiency():
    work = OwnWork()
    end(work, machine(), "100 stopped", cpu_seconds=2.5)
    assert row(work).cpu_percent == 25


def test_the_counts_of_a_broker_are_passed_on_as_they_are():
    watch = WorkerWatch(0.0, counters=QueueCounters(done=1000, failed=30))
    assert OwnWork().row(watch) == Work(succeeded=970, failed=30, is_whole_queue=True)
