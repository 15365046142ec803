"""The CPU time of simulated machines, and what their factory tells its agent of it."""

from itertools import pairwise
from statistics import fmean

import pytest

from tests.simulation.results import logged, site
from vacnet.agent.agent import Agent
from vacnet.agent.events import MachineEnded, MachinesMeasured

ONE = """
hours = 0.5
factories.host = { processors = 4 }
targets.pilot = { target_share = 1, min_processors = 4, max_processors = 4, fizzle_seconds = 100 }
payloads.pilot = { work_seconds = 7200, boot_seconds = 20 }
"""
NO_WORK = "payloads.pilot.empty_hours = [[0, 9]]"


@pytest.fixture
def told(monkeypatch):
    """Return a function that simulates the site, and returns its events of one type with their times."""
    seen = []
    handle = Agent.handle

    def noting(agent, event, now):
        seen.append((now, event))
        handle(agent, event, now)

    def run(kind, *changes):
        logged(site(ONE, *changes))
        return [(now, event) for now, event in seen if isinstance(event, kind)]

    monkeypatch.setattr(Agent, "handle", noting)
    return run


def readings(told, *changes):
    """Return the times and the CPU time of all measurements of the first machine."""
    events = told(MachinesMeasured, *changes)
    uuid = next(iter(events[0][1].cpu_seconds))
    return [(now, event.cpu_seconds[uuid]) for now, event in events if uuid in event.cpu_seconds]


def loads(measured):
    return [(more - used) / (later - at) for (at, used), (later, more) in pairwise(measured)]


def test_a_young_machine_is_measured_every_five_seconds_until_its_age_proves_it(told):
    times = [now for now, _ in readings(told)]
    assert [later - at for at, later in pairwise(times)] == pytest.approx([5] * 19, abs=0.01)


def test_a_job_keeps_most_of_its_processors_busy(told):
    assert 3 < fmean(loads(readings(told))[5:]) <= 4


def test_the_load_of_a_job_differs_between_measurements(told):
    during_job = loads(readings(told))[5:]
    assert max(during_job) - min(during_job) > 0.2


def test_a_machine_that_waits_is_almost_idle(told):
    assert max(loads(readings(told, NO_WORK))[5:]) < 0.01


def test_a_machine_without_work_ends_with_the_cpu_time_of_its_start(told):
    assert all(1 < end.cpu_seconds < 10 for _, end in told(MachineEnded, NO_WORK))


@pytest.mark.parametrize(
    "change", ['targets.pilot.proof = "job_started"', 'targets.pilot.work_command = "/bin/count"']
)
def test_machines_are_not_measured_if_their_target_accepts_no_evidence(told, change):
    assert told(MachinesMeasured, change) == []


def test_a_machine_is_no_longer_measured_once_it_has_written_job_started(told):
    assert len(readings(told, "payloads.pilot.job_started_seconds = 12")) == 6
