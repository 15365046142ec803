"""What `why`, `machines` and `targets` say of evidence, from the state of a real scheduler."""

from types import SimpleNamespace

import msgspec
import pytest
from msgspec.structs import replace

from tests import wording
from tests.simulation.why_checker import wrong
from tests.support import answer_builders
from tests.support.answer_builders import drawn
from tests.unit.agent.small_space import NOW, OPEN, PROBING, QUEUE, make_row, running
from tests.unit.agent.test_own_evidence import EMPTY, Pilots
from vacnet.api.answers import Machines
from vacnet.api.evidence import Evidence, EvidenceKind
from vacnet.api.rules import Rule
from vacnet.console.dashboard.rows import MACHINES
from vacnet.console.machine_details import details_view
from vacnet.console.machines import machines_view
from vacnet.console.why import proof
from vacnet.console.why_answer import answer
from vacnet.decide.evidence import CPU_FACTOR, CPU_MARGIN_SECONDS, LASTING_SECONDS, Comparison
from vacnet.factory.queries.remote import _machine_item, _machine_state
from vacnet.view.space import with_marks
from vacnet.view.target_words import explain_window
from vacnet.view.why import why_of

WIDTH = 80
WORK_SEEN = {"proof_started_at": NOW, "proof_at": NOW + 30}
"""The fields of a row whose machine started with ours, and showed its work after 30 s."""
ONE_OF_TWO_WAITS = {**running(1), "machines_running": 2, "unproven": 1, "machines_waiting": 1}
ON_TICKETS = {**EMPTY, **WORK_SEEN, **ONE_OF_TWO_WAITS, "proofs": 1, "tickets": 0b110}
EACH_KIND = (
    Evidence(EvidenceKind.CPU_TIME, 95.2, 4.0),
    Evidence(EvidenceKind.CPU_TIME, 395.0, 0.43),
    Evidence(EvidenceKind.LASTING_USE, 95.0),
    Evidence(EvidenceKind.AGE, 310.0, 125.0),
    Evidence(EvidenceKind.AGE, 310.0),
    Evidence(EvidenceKind.WAITING, 40.0, 30.0),
)


def agent_of(pilots):
    return SimpleNamespace(scheduler=pilots.space.scheduler, host=pilots.space.host)


def why(pilots):
    return why_of(agent_of(pilots), "t", pilots.now)


def listed(pilots):
    shown = answer_builders.make_machine(0, "t", "running", uuid=pilots.machine.uuid, proven=False)
    return with_marks([shown], agent_of(pilots), pilots.now)[0]


def listing(*evidence):
    machines = tuple(
        answer_builders.make_machine(number, "atlas", "running", hours=0.09, proven=False, evidence=one)
        for number, one in enumerate(evidence)
    )
    return Machines(factory="vac01.example.org", time=answer_builders.NOW, machines=machines)


def with_open_row(**fields):
    """Return an open target whose machines run on the other host, 30 of them with work."""
    row = {**EMPTY, **running(30), "machines_running": 30 + fields["unproven"], **fields}
    pilots = Pilots(window=OPEN, other=row)
    pilots.space.scheduler.rng.random = lambda: 0.999  # so that no draw starts a machine
    return pilots


SCENES = {
    "CPU time": lambda: Pilots().use(cores=1, seconds=95),
    "lasting use": lambda: Pilots(other={}).use(cores=1, seconds=int(LASTING_SECONDS) + 15),
    "age": lambda: Pilots().use(cores=0, seconds=300),
    "waiting on a ticket": lambda: Pilots(other=ON_TICKETS).use(cores=0, seconds=40),
    "open, earlier machines": lambda: with_open_row(unproven=25, proven_earlier=20),
    "open, some wait": lambda: with_open_row(unproven=25, machines_waiting=6),
    "open, most wait": lambda: with_open_row(unproven=25, machines_waiting=20),
}


@pytest.mark.parametrize(
    ("scene", "kind"),
    [
        ("CPU time", EvidenceKind.CPU_TIME),
        ("lasting use", EvidenceKind.LASTING_USE),
        ("age", EvidenceKind.AGE),
        ("waiting on a ticket", EvidenceKind.WAITING),
    ],
)
def test_a_machine_is_listed_with_its_evidence_and_not_as_proven(scene, kind):
    machine = listed(SCENES[scene]())
    assert machine.evidence.kind == kind
    assert not machine.proven


def test_the_evidence_has_the_figures_of_the_machine_and_of_the_empty_ones():
    assert listed(SCENES["CPU time"]()).evidence == Evidence("cpu-time", 95, EMPTY["empty_cpu_seconds"])


def test_a_proven_machine_is_listed_without_evidence():
    pilots = SCENES["CPU time"]()
    pilots.local.prove(pilots.machine, pilots.now)
    assert listed(pilots).evidence is None


def test_an_empty_machine_that_lived_longer_is_not_quoted_as_evidence():
    pilots = SCENES["age"]()
    pilots.local.evidence.comparison = Comparison(empty_seconds=400)
    assert listed(pilots).evidence == Evidence("age", 300)


@pytest.mark.parametrize("options", [{"rule_version": 6}, {"target": QUEUE}])
def test_why_says_nothing_of_evidence_where_none_counts(options):
    assert why(Pilots(**options).use(cores=1, seconds=5)).evidence is None


@pytest.mark.parametrize("scene", SCENES)
def test_every_number_of_why_follows_from_the_others(scene):
    assert wrong(msgspec.json.decode(msgspec.json.encode(why(SCENES[scene]())))) == []


@pytest.mark.parametrize("scene", SCENES)
def test_recorded_explanations(scene):
    pilots = SCENES[scene]()
    facts = replace(why(pilots), choice=None)
    wording.check(
        [explain_window(pilots.space["t"], (), pilots.now), answer(facts, WIDTH), proof(facts, WIDTH)]
    )


def test_two_waiting_machines_leave_no_ticket_free():
    facts = why(SCENES["waiting on a ticket"]())
    assert facts.reason.rule == Rule.TICKET_NONE_FREE
    assert facts.window.tickets_out == 0


def test_the_cpu_time_that_why_calculates_is_the_least_that_shows_work():
    needed = CPU_FACTOR * 40 + CPU_MARGIN_SECONDS
    comparison = Comparison(empty_cpu_seconds=40)
    assert comparison.shows_work(needed, 0, 0)
    assert not comparison.shows_work(needed - 0.1, 0, 0)


def test_why_lists_only_a_few_machines_and_says_that_the_gain_was_raised():
    facts = why(SCENES["CPU time"]())
    many = replace(facts.evidence, machines=EACH_KIND)
    wording.check(
        proof(replace(facts, evidence=many, window=replace(facts.window, gain=3), choice=None), WIDTH)
    )


def test_machines_whose_evidence_has_lapsed_are_all_looking_for_work():
    pilots = Pilots()
    pilots.space.add_factory("other", make_row(PROBING, tickets=0b110, unproven=2, machines_running=2))
    pilots.space["t"].space.mark_changed()
    pilots.space.decide()
    wording.check(explain_window(pilots.space["t"], (), NOW))


@pytest.mark.parametrize("width", [WIDTH, 160])
def test_recorded_list_of_machines(width):
    wording.check(drawn(machines_view(listing(*EACH_KIND, None), answer_builders.NOW), width))


def test_recorded_details_of_a_machine():
    machines = listing(EACH_KIND[0])
    summary = MACHINES.summarize(machines.machines[0])
    wording.check([drawn(details_view(machines, answer_builders.NOW), WIDTH), summary])


@pytest.mark.parametrize("evidence", [EACH_KIND[0], None])
def test_evidence_reaches_the_factory_that_asks(evidence):
    (machine,) = listing(evidence).machines
    assert _machine_state(_machine_item(machine, 0.0), "f", 0.0, machine.created).evidence == evidence


def test_evidence_of_a_newer_release_is_shown_by_its_name():
    assert str(Evidence("network", 1.0)) == "network"
