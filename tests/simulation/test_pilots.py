"""How simulated pilots start, wait and use CPU time, and what their factory tells its agent of it."""

from itertools import pairwise
from statistics import fmean

import pytest

from tests.simulation.results import by_target, logged, site
from vacnet.agent.agent import Agent
from vacnet.agent.events import MachineEnded, MachinesMeasured, MachineStarted
from vacnet.simulate.rules import RULES

ONE = """
hours = 0.2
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
    assert all(8 < end.cpu_seconds < 15 for _, end in told(MachineEnded, NO_WORK))


def test_machines_for_counted_jobs_are_not_measured(told):
    assert told(MachinesMeasured, 'targets.pilot.work_command = "/bin/count"') == []


def test_a_machine_is_no_longer_measured_once_it_has_written_job_started(told):
    assert len(readings(told, "payloads.pilot.job_started_seconds = 12")) == 6


def test_an_older_machine_that_is_not_proved_yet_is_measured_every_thirty_seconds(told):
    times = [now for now, _ in readings(told, "payloads.pilot.guest_boot_seconds = 600") if now > 120]
    assert {round(later - at) for at, later in pairwise(times)} == {30}


# --- traps -------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("key", "cpu_seconds"),
    [("benchmark_seconds", 800), ("guest_boot_seconds", 800), ("cold_cache_seconds", 112)],
)
def test_a_step_before_asking_uses_cpu_time_even_without_work(told, key, cpu_seconds):
    (_, first), *_ = told(MachineEnded, NO_WORK, f"payloads.pilot.{key} = 200")
    assert first.cpu_seconds == pytest.approx(cpu_seconds, rel=0.2)


def test_a_guest_is_silent_for_the_first_half_of_its_boot(told):
    (began, first), (asked, second), *_ = told(MachineStarted, "payloads.pilot.guest_boot_seconds = 200")
    assert (first.silent, second.silent) == (True, False)
    assert asked - began == pytest.approx(100, rel=0.1)


def test_a_job_that_copies_files_is_almost_idle(told):
    assert 0.008 < fmean(loads(readings(told, "payloads.pilot.copying_part = 1"))[5:]) < 0.06


def test_a_spinning_pilot_keeps_one_processor_busy(told):
    spinning = readings(told, NO_WORK, "payloads.pilot.spinning_part = 1")
    assert fmean(loads(spinning)[5:]) == pytest.approx(1, rel=0.1)


def test_a_host_that_does_not_measure_cpu_time_reports_none(told):
    events = told(MachinesMeasured | MachineEnded, NO_WORK, "factories.host.measures_cpu = false")
    assert {event.cpu_seconds for _, event in events} == {None}


ONE_JOB = "payloads.pilot.jobs = [[0, 1]]"


def wait_of(*changes, rule="central"):
    return by_target(site(ONE, *changes), rule)["pilot"].wait_mean_seconds


@pytest.mark.parametrize("rule", RULES)
@pytest.mark.parametrize("key", ["benchmark_seconds", "guest_boot_seconds", "cold_cache_seconds"])
def test_a_step_before_asking_delays_a_job_under_every_rule(rule, key):
    delayed = wait_of(ONE_JOB, f"payloads.pilot.{key} = 200", rule=rule)
    assert delayed - wait_of(ONE_JOB, rule=rule) == pytest.approx(200, rel=0.1)


@pytest.mark.parametrize("rule", RULES)
def test_a_benchmark_takes_twice_as_long_on_a_host_of_half_the_speed(rule):
    hosts = (
        "factories.host.benchmark = { HS06 = 10 }",
        "factories.too-small = { processors = 1, benchmark = { HS06 = 20 } }",
    )
    delayed = wait_of(ONE_JOB, *hosts, "payloads.pilot.benchmark_seconds = 200", rule=rule)
    assert delayed - wait_of(ONE_JOB, *hosts, rule=rule) == pytest.approx(400, rel=0.1)


def test_a_host_without_a_benchmark_counts_as_one_of_the_fastest():
    unknown = site(ONE, "factories.host.benchmark = {}")
    assert unknown.speed(unknown.hosts[0]) == 1


def test_a_cache_stays_warm_until_no_pilot_has_started_for_two_hours():
    cold = site(
        ONE,
        "hours = 6",
        "payloads.pilot.jobs = [[0, 1], [1, 1], [2.5, 1], [5, 1]]",
        "payloads.pilot.work_seconds = 60",
        "payloads.pilot.cold_cache_seconds = 300",
    )
    waits = logged(cold, "central").workloads["pilot"].queue.waits(cold.seconds)
    assert [seconds > 200 for seconds, _ in waits] == [True, False, False, True]


@pytest.mark.parametrize("rule", RULES)
def test_a_spinning_pilot_takes_no_job(rule):
    assert by_target(site(ONE, ONE_JOB, "payloads.pilot.spinning_part = 1"), rule)["pilot"].jobs_started == 0


PATIENT = (
    "hours = 0.4",
    "payloads.pilot.empty_seconds = 1200",
    "payloads.pilot.ask_again_seconds = 30",
    "payloads.pilot.work_seconds = 60",
)


@pytest.mark.parametrize("rule", ["vacnet", "vac3"])
def test_a_pilot_that_asks_again_takes_a_job_that_comes_while_it_waits(rule):
    assert wait_of(*PATIENT, "payloads.pilot.jobs = [[0.2, 1]]", rule=rule) <= 30


def test_a_pilot_that_asks_again_in_vain_ends_after_empty_seconds(told):
    (_, first), *_ = told(MachineEnded, NO_WORK, *PATIENT)
    assert first.lived_seconds == pytest.approx(20 + 1200)


@pytest.mark.parametrize("rule", RULES)
def test_a_pilot_that_stays_and_asks_again_waits_for_a_further_job(rule):
    staying = site(ONE, *PATIENT, "payloads.pilot.stays = true", "payloads.pilot.jobs = [[0, 1], [0.3, 1]]")
    pilot = by_target(staying, rule)["pilot"]
    assert (pilot.machines_started, pilot.jobs_started) == (1, 2)
