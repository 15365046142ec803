"""Which machine a report comes from, and how the programs in one machine add up."""

import time

import pytest

from tests.unit.machines.samples import spec
from vacnet.agent.workers.news import Results, WorkerReport
from vacnet.brokers.workers.programs import Program
from vacnet.factory.host import boot_seconds
from vacnet.factory.reports.own_machines import OwnMachines
from vacnet.factory.reports.tally import Tally
from vacnet.machines.lifecycle import State
from vacnet.machines.machine import Machine


def machine(uuid, name, age=100.0):
    made = spec(uuid=uuid, name=name, factory="wn01.example.org")
    return Machine(spec=made, state=State.RUNNING, created_at=boot_seconds() - age)


def test_a_name_without_its_domain_counts_only_if_no_other_host_can_have_it():
    own = OwnMachines()
    own.use([machine("a", "wn01-00.example.org"), machine("b", "w1.wn01.example.org")])
    hosts = ("WN01-00.example.org", "wn01-00", "wn01-00.example.com", "w1.wn01.example.org", "w1", "")
    assert [own.find(host, 1, time.time()) for host in hosts] == ["a", "a", None, "b", None, None]


def test_a_name_belongs_to_the_machine_that_had_it_at_the_time():
    own = OwnMachines()
    own.use([machine("old", "wn01-00", age=1000), machine("new", "wn01-00", age=100)])
    assert [own.find("wn01-00", 1, time.time() - age) for age in (0, 500, 2000)] == ["new", "old", None]


def report_after(*readings):
    tally = Tally("m")
    for programs in readings:
        tally.update(programs)
    return tally.report(may_be_silent=True)


def test_a_program_that_two_addresses_show_counts_once_with_its_latest_report():
    both = [Program("m", "a", 0, 7), Program("m", "a", 1, 5, is_silent=True)]
    assert (
        report_after(both) == report_after(both[::-1]) == WorkerReport(uuid="m", running=0, done=7, unheard=0)
    )


def test_a_silent_program_beside_a_living_one_keeps_only_its_finished_jobs():
    programs = [Program("m", "a", 1, 5, is_silent=True), Program("m", "b", 0, 2)]
    assert report_after(programs) == WorkerReport(uuid="m", running=0, done=7, unheard=0)


def test_a_report_says_how_many_programs_it_adds_up():
    assert report_after([Program("m", "a", 1, 5), Program("m", "b", 0, 2)]).programs == 2


def test_a_program_that_the_broker_has_forgotten_is_silent_and_then_counted_once():
    before, after = [Program("m", "a", 1, 5, 1)], [Program("m", "a", 0, 6, 1)]
    assert report_after(before, []) == WorkerReport(
        uuid="m", running=1, done=5, failed=1, results=Results(4, 1), is_silent=True, is_stale=True
    )
    assert report_after(before, [], after) == WorkerReport(
        uuid="m", running=0, done=6, failed=1, results=Results(5, 1)
    )


@pytest.mark.parametrize(
    ("later", "done", "failed"),
    [
        pytest.param([Program("m", "a", 0, 8, 3)], 8, 3, id="more jobs"),
        pytest.param([Program("m", "a", 0, 1, 0)], 5, 2, id="the broker has lost its data"),
        pytest.param([Program("m", "a", 0, 0, 0), Program("m", "a", 0, 3, 1)], 8, 3, id="and counts anew"),
        pytest.param([Program("m", "b", 0, 1, 1)], 6, 3, id="the program has restarted"),
        pytest.param([Program("m", "a", 0)], 5, 2, id="a report without counters"),
    ],
)
def test_counters_never_fall(later, done, failed):
    report = report_after([Program("m", "a", 0, 5, 2)], *([one] for one in later))
    assert report.done == done
    assert report.failed == failed


def test_the_job_of_a_machine_that_was_killed_has_failed():
    tally = Tally("m")
    tally.update([Program("m", "a", 1, 5, 1)])
    assert tally.last_report() == WorkerReport(uuid="m", running=0, done=6, failed=2)


ONE_FAILED = Results(failed=1)


def tally_of_events(*rounds):
    """Return the tally after these rounds, each with its time and the results by address."""
    tally = Tally("m")
    for now, results in rounds:
        tally.add_results({"master": None, "replica": None, **results}, now)
    return tally


@pytest.mark.parametrize(
    ("rounds", "results"),
    [
        pytest.param([(0, {})], None, id="no events"),
        pytest.param([(0, {"master": ONE_FAILED}), (2, {"master": ONE_FAILED})], Results(0, 2), id="two"),
        pytest.param([(0, {"master": ONE_FAILED, "replica": ONE_FAILED})], ONE_FAILED, id="repeated at once"),
        pytest.param(
            [(0, {"master": ONE_FAILED}), (10, {"replica": ONE_FAILED})], ONE_FAILED, id="repeated later"
        ),
        pytest.param(
            [(0, {"master": ONE_FAILED}), (2, {"master": Results(3, 0), "replica": Results(1, 1)})],
            Results(3, 1),
            id="the replica stays behind",
        ),
        pytest.param(
            [(0, {"master": Results(50, 1)}), (11, {"replica": ONE_FAILED})],
            Results(50, 2),
            id="a failover to an address that missed the earlier ones",
        ),
    ],
)
def test_an_event_counts_once_whichever_addresses_show_it(rounds, results):
    assert tally_of_events(*rounds).report(may_be_silent=False).results == results


@pytest.mark.parametrize(
    ("is_new", "heard", "seconds", "unheard"),
    [
        pytest.param(True, Results(7, 1), 12, 2, id="two events are missing"),
        pytest.param(True, Results(7, 1), 8, 0, id="they may still come"),
        pytest.param(True, None, 12, 10, id="it sends no events"),
        pytest.param(False, None, 12, 0, id="they are from before the factory started"),
    ],
)
def test_a_job_is_unheard_if_its_event_is_ten_seconds_late(is_new, heard, seconds, unheard):
    tally = Tally("m", is_new=is_new)
    tally.update([Program("m", "a", 0, done=10)])
    tally.add_results({}, 0)
    tally.add_results({"master": heard}, seconds)
    assert tally.report(may_be_silent=False).unheard == unheard


def test_the_last_job_of_a_worker_that_sent_no_event_for_it_is_unheard():
    tally = Tally("m")
    tally.update([Program("m", "a", 1, done=10)])
    tally.add_results({"master": Results(10, 0)}, 0)
    assert tally.last_report().unheard == 1


def test_the_last_numbers_of_a_program_are_stale_even_while_an_outage_excuses_its_silence():
    tally = Tally("m")
    tally.update([Program("m", "a", 0, 5, 1)])
    tally.update([])
    report = tally.report(may_be_silent=False)
    assert (report.is_silent, report.is_stale) == (False, True)
