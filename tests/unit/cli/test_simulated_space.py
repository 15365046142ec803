"""`vacnet space --simulate`: what is shown of a simulated space adds up, and a large one stays responsive."""

import time

import msgspec
import pytest
from msgspec.structs import replace

from tests import wording
from tests.simulation.why_checker import wrong
from tools.waiting import until
from vacnet.api.answers import HoldOrder, StopOrder
from vacnet.api.client import ClientError
from vacnet.api.evidence import EvidenceKind
from vacnet.cli import simulated_space
from vacnet.cli.simulated_space import SNAPSHOT_SECONDS, SimulatedSource
from vacnet.command_errors import CommandError
from vacnet.config.model import Target
from vacnet.console.needs import host_urgencies, needs_of
from vacnet.simulate.scenario import FACTORIES_MAX
from vacnet.simulate.site import Hosts, Payload, Periods, Site

pytestmark = pytest.mark.medium

BUSY, EMPTY = "busy", "empty"
QUICK = {"backoff_seconds": 60, "backoff_max_seconds": 480, "fizzle_seconds": 30, "gain": 2}
SITE = Site(
    name="sim",
    hosts=(Hosts(name="node", processors=8, count=4),),
    targets=(Target(name=BUSY, target_share=75.0, **QUICK), Target(name=EMPTY, target_share=25.0, **QUICK)),
    payloads={BUSY: Payload(work_seconds=1200.0), EMPTY: Payload(empty_seconds=5.0, jobs=((99.0, 1),))},
    seconds=7200.0,
)


def after(seconds):
    source = SimulatedSource(SITE, pace=1.0, seed=1)
    source.pass_time(seconds, SNAPSHOT_SECONDS)
    return source


def target_of(source, name):
    return next(target for target in source.space().targets if target.name == name)


def test_the_space_is_shown_by_a_factory_that_is_never_down():
    failing = Hosts(name="failing", processors=8, down_hours=Periods(((0.0, 9.0),)))
    source = SimulatedSource(replace(SITE, hosts=(failing, *SITE.hosts)), pace=1.0)
    assert source.space().factory.startswith("factory1.")
    with pytest.raises(CommandError) as refused:
        SimulatedSource(replace(SITE, hosts=(failing,)), pace=1.0)
    wording.check(refused.value)


def test_evidence_is_shown_and_every_why_adds_up_while_pilots_work_and_wait():
    pilots = Payload(work_seconds=3000.0, empty_seconds=500.0, jobs=((0.0, 4),))
    site = replace(SITE, targets=(Target(name=BUSY, target_share=1.0),), payloads={BUSY: pilots})
    source = SimulatedSource(site, pace=1.0, seed=1)
    kinds = set()
    for seconds in range(10, 500, 10):
        source.pass_time(seconds, SNAPSHOT_SECONDS)
        kinds |= {one.evidence.kind for one in source.space_machines().machines if one.evidence}
        assert wrong(msgspec.json.decode(msgspec.json.encode(source.why(BUSY).why))) == []
    assert kinds == {EvidenceKind.LASTING_USE, EvidenceKind.WAITING}


def test_machines_and_decisions_of_every_host_can_be_seen():
    source = after(300.0)
    names = {one.name for one in source.space().factories}
    assert {one.factory for one in source.space_machines().machines} == names
    assert {source.why_of(name, BUSY).why.factory for name in names} == names


def test_the_end_of_a_simulation_is_no_trouble_of_a_host():
    source = SimulatedSource(replace(SITE, seconds=20.0), pace=1.0)
    source.pass_time(20.0, SNAPSHOT_SECONDS)
    assert (len(needs_of(source.space(), "")), host_urgencies(source.space())) == (1, {})


def wait_for_warning(source):
    """Ask for the space as the dashboard does, until it has a warning. Return the longest wait."""
    waits = []

    def has_warning():
        asked = time.monotonic()
        warnings = source.space().warnings
        waits.append(time.monotonic() - asked)
        return warnings

    until(has_warning, 60.0, "the space has a warning", poll_seconds=0.02)
    return max(waits)


def test_a_target_with_work_fills_the_space():
    busy = target_of(after(1800.0), BUSY)
    assert busy.state == "open"
    assert busy.processors >= 0.9 * SITE.processors
    assert busy.share == pytest.approx(0.75)


@pytest.mark.slow
def test_a_target_without_work_backs_off_longer_and_longer():
    early, late = target_of(after(300.0), EMPTY), target_of(after(1800.0), EMPTY)
    assert late.window_length_seconds > early.window_length_seconds
    assert late.proofs == 0
    assert {outcome.kind for outcome in late.outcomes} == {"nowork"}


@pytest.mark.slow
def test_targets_factories_and_machines_agree():
    source, live = after(900.0), []
    space = source.space()
    for factory in space.factories:
        machines = source.machines_of(factory.name).machines
        assert sum(machine.processors for machine in machines) <= factory.processors_total
        live += [machine.id for machine in machines]
    assert sum(target.machines_running + target.machines_starting for target in space.targets) == len(live)
    assert len(set(live)) == len(live)


def test_events_come_in_order_and_once():
    source = after(600.0)
    events = source.events(0, 1000).events
    assert "machine.starting" in {event.name for event in events}
    assert [event.time for event in events] == sorted(event.time for event in events)
    assert not source.events(events[-1].serial).events


def test_the_first_factory_gives_its_reasons():
    source = after(60.0)
    why = source.why(BUSY).why
    assert (why.factory, why.target) == (source.space().factory, BUSY)
    assert source.decision(0).decision is not None


def test_snapshots_can_be_stepped_through():
    source = after(10 * SNAPSHOT_SECONDS)
    at = source.clock() - 5 * SNAPSHOT_SECONDS
    made = source.past(at).made
    assert source.past(made, -1).made < made <= at < source.past(made, 1).made
    too_early = source.past(1.0)
    assert too_early.space is None
    assert too_early.first is not None


def test_what_a_simulation_cannot_do_is_refused():
    source = after(0.0)
    for request in (
        lambda: source.hold(BUSY, HoldOrder(held=True, reason="why not")),
        lambda: source.stop("1", StopOrder(reason="why not")),
        lambda: source.log_tail("1", 10),
        lambda: source.why("other"),
    ):
        with pytest.raises(ClientError) as refused:
            request()
        wording.check(refused.value)


def test_it_runs_to_the_end_of_the_scenario():
    with SimulatedSource(replace(SITE, seconds=180.0), pace=600.0) as source:
        assert source.warnings() == []
        while source.warnings() != [simulated_space.ENDED]:
            wait_for_warning(source)
        assert sum(target.machines_running for target in source.space().targets) > 0
    wording.check(source.warnings())


def test_the_largest_site_answers_quickly_and_warns_that_it_is_slow(monkeypatch):
    monkeypatch.setattr(simulated_space, "MEASURE_SECONDS", 0.5)
    site = replace(SITE, hosts=(Hosts(name="node", processors=8, count=FACTORIES_MAX),))
    with SimulatedSource(site, pace=60.0) as source:
        assert wait_for_warning(source) < 5.0
    assert [warning.code for warning in source.warnings()] == ["simulation.slow"]
