"""Evidence of work on one host: what it changes in the row and in starts, and what it leaves alone."""

import pytest
from msgspec.structs import replace

from tests.unit.agent.small_space import (
    NOW,
    OPEN,
    PROBING,
    QUEUE,
    TARGET,
    SmallSpace,
    end_machine,
    make_local,
    make_machine,
    make_outcome,
    make_row,
    make_target,
    running,
)
from vacnet.agent.constraints import CONSTRAINTS, StartCheck
from vacnet.agent.own_evidence import WINDOWS_KEPT, EmptyMachines
from vacnet.agent.own_machine import EndKind
from vacnet.api.rules import Rule
from vacnet.config.model import Proof
from vacnet.decide.host_failures import LocalBackOff

EMPTY = {"empty_seconds": 100, "empty_cpu_seconds": 4}


class Pilots:
    """A host with one machine on ticket 0, beside a full host whose empty machines were as in `EMPTY`."""

    def __init__(self, target=TARGET, window=PROBING, *, other=EMPTY, rule_version=7, **fields):
        self.space = SmallSpace(target, window=window)
        self.row = make_row(window, **other)
        self.space.add_factory("other", self.row, rule_version=rule_version)
        self.local = self.space["t"].local
        self.machine = make_machine(target, 0, window, **fields)
        self.local.add(self.machine)
        self.now = NOW
        self.cpu_seconds = 0.0
        self.space.decide()

    def use(self, cores, seconds):
        """Let the machine run, and measure it."""
        for _ in range(seconds // 5):
            self.space.run(4.9, since=self.now)
            self.now += 5
            self.cpu_seconds += 5 * cores
            if self.local.measure({self.machine.uuid: self.cpu_seconds}, self.now):
                self.space["t"].space.mark_changed()
            self.space.decide(self.now)
        return self

    def end(self, code):
        return self.local.end(self.machine, make_outcome(code), self.now - NOW, self.now)

    @property
    def status(self):
        return self.space["t"].space.status


def test_a_busy_machine_lets_two_more_start_long_before_its_proof():
    assert len(Pilots().use(1, 40).space.started()) == 2


def test_a_machine_that_only_starts_up_lets_none_start():
    assert not Pilots().use(1, 10).use(0, 100).space.started()


def test_evidence_is_no_proof():
    assert Pilots().use(1, 40).machine.proved_at is None


def test_a_machine_with_evidence_is_no_longer_unproven():
    pilots = Pilots()
    before = pilots.status.unproven
    pilots.space.set_facts(holds={"t": "no more"})
    assert (before, pilots.use(1, 40).status.unproven) == (1, 0)


def test_evidence_by_cpu_time_lapses_with_its_tickets_when_the_machine_goes_idle():
    pilots = Pilots()
    pilots.space.set_facts(holds={"t": "no more"})
    before = pilots.use(1, 40).status.available
    assert (before, pilots.use(0, 20).status.available) == (3, 1)


def test_an_idle_machine_that_has_lived_twice_as_long_as_empty_ones_counts_as_working():
    pilots = Pilots()
    before = pilots.use(0, 195).status.proofs
    assert (before, pilots.use(0, 5).status.proofs) == (0, 1)


def test_age_is_evidence_without_any_measurement():
    pilots = Pilots()
    pilots.space.run(205)
    assert pilots.status.proofs == 1


def test_a_machine_with_evidence_keeps_its_ticket_beyond_proof_seconds():
    pilots = Pilots(make_target(proof_seconds=35))
    pilots.space.set_facts(holds={"t": "no more"})
    assert pilots.use(1, 50).status.taken == 1


def test_the_proof_by_age_comes_as_before():
    pilots = Pilots().use(1, 40)
    pilots.local.pass_time(NOW + 600)
    assert pilots.machine.proved_at == NOW + 600


def test_a_later_proof_leaves_the_time_that_the_evidence_took():
    pilots = Pilots().use(1, 40)
    pilots.local.pass_time(NOW + 600)
    assert pilots.local.proof_at == NOW + 25


@pytest.mark.parametrize(
    "pilots",
    [
        pytest.param(lambda: Pilots(rule_version=6), id="beside an older factory"),
        pytest.param(lambda: Pilots(make_target(proof=Proof.JOB_STARTED)), id="another kind of proof"),
        pytest.param(lambda: Pilots(QUEUE), id="counted jobs"),
        pytest.param(lambda: Pilots(silent=True), id="a machine that is silent"),
    ],
)
def test_there_is_no_evidence(pilots):
    assert pilots().use(1, 300).status.proofs == 0


def test_evidence_is_withdrawn_when_an_older_factory_joins():
    pilots = Pilots().use(1, 205)
    pilots.space.add_factory("old", rule_version=6)
    pilots.space.decide(pilots.now)
    assert not pilots.machine.has_evidence


def test_evidence_is_withdrawn_when_the_target_gets_another_kind_of_proof():
    pilots = Pilots().use(1, 205)
    pilots.local.define(make_target(proof=Proof.JOB_STARTED))
    pilots.space.update(pilots.now)
    assert not pilots.machine.has_evidence


def test_the_boot_of_a_guest_is_no_lasting_use():
    pilots = Pilots(other={}, silent=True).use(1, 200)
    pilots.local.mark_booted(pilots.machine)
    before = pilots.use(1, 85).status.proofs
    assert (before, pilots.use(1, 5).status.proofs) == (0, 1)


@pytest.mark.parametrize("proof", [Proof.FIZZLE, Proof.JOB_STARTED])
def test_an_idle_machine_is_reported_as_waiting_once_another_has_shown_work_at_its_age(proof):
    worked = {"proofs": 1, "proof_started_at": NOW - 60, "proof_at": NOW - 20, "tickets": 0b110}
    pilots = Pilots(make_target(proof=proof), other=EMPTY | worked)
    before = pilots.use(0, 25).status.machines_waiting
    assert (before, pilots.use(0, 5).status.machines_waiting) == (0, 1)


def test_evidence_ends_a_pause_of_this_host_for_finding_no_work():
    pilots = Pilots()
    pilots.local.back_off = LocalBackOff(until=NOW + 500, no_work=True)
    assert pilots.use(1, 40).local.back_off == LocalBackOff()


def test_evidence_that_returns_after_an_idle_spell_ends_no_further_pause():
    pilots = Pilots().use(1, 40).use(0, 20)
    pilots.local.back_off = LocalBackOff(until=NOW + 500, no_work=True)
    assert pilots.use(1, 20).local.back_off.until == NOW + 500


def test_evidence_does_not_end_a_pause_after_errors():
    pilots = Pilots()
    pilots.local.back_off = LocalBackOff(until=NOW + 500)
    assert pilots.use(1, 40).local.back_off.until == NOW + 500


def test_evidence_clears_the_strikes_for_finding_no_work():
    pilots = Pilots()
    pilots.local.self_check.nowork_strikes = 2
    assert pilots.use(1, 40).local.self_check.nowork_strikes == 0


def test_a_machine_with_evidence_that_says_300_found_no_work():
    assert Pilots().use(1, 40).end(300) is EndKind.NOWORK


@pytest.mark.parametrize(
    ("cores", "code", "empty"),
    [
        pytest.param(0.25, 300, EmptyMachines(40, 10), id="no work"),
        pytest.param(0.25, 600, EmptyMachines(40, 10), id="a fault of the target"),
        pytest.param(1, 700, EmptyMachines(40, 40), id="a failure that seemed to be work"),
        pytest.param(0.25, 700, EmptyMachines(), id="any other failure"),
        pytest.param(1, 200, EmptyMachines(), id="work"),
        pytest.param(1, 100, EmptyMachines(40, 40), id="an early end that seemed to be work"),
    ],
)
def test_later_machines_are_compared_with(cores, code, empty):
    pilots = Pilots().use(cores, 40)
    pilots.end(code)
    assert pilots.local.evidence.empty == empty


def test_later_machines_are_not_compared_with_one_that_was_stopped():
    pilots = Pilots().use(1, 40)
    pilots.local.end(pilots.machine, make_outcome(700, stopped="drain"), 40, pilots.now)
    assert pilots.local.evidence.empty == EmptyMachines()


def end_empty(local, lived, cpu_seconds=None):
    """Let a machine end without work, and open the next window."""
    machine = make_machine(local.target, 0, local.window)
    local.add(machine)
    if cpu_seconds is not None:
        machine.cpu.add(cpu_seconds, NOW)
    local.end(machine, make_outcome(300), lived, NOW)
    local.adopt(replace(local.window, number=local.window.number + 1))


def test_the_cpu_time_of_a_machine_that_was_never_measured_stays_unknown():
    end_empty(local := make_local(), 100)
    assert local.row(NOW).empty_cpu_seconds == 0


def test_a_machine_that_used_no_cpu_time_makes_it_known():
    end_empty(local := make_local(), 100, 0.0)
    assert local.row(NOW).empty_cpu_seconds > 0


@pytest.mark.parametrize(("later", "longest"), [(WINDOWS_KEPT - 1, 390), (WINDOWS_KEPT, 130)])
def test_the_longest_empty_machine_is_forgotten_after_some_windows(later, longest):
    end_empty(local := make_local(), 390)
    for _ in range(later):
        end_empty(local, 130)
    assert local.row(NOW).empty_seconds == longest


@pytest.mark.parametrize(("rule_version", "earlier"), [(6, 0), (7, 3)])
def test_the_row_says_how_many_machines_with_work_are_from_earlier_windows(rule_version, earlier):
    space = SmallSpace()
    space.add_factory("other", rule_version=rule_version)
    space.add_machines("t", 3)
    space.add_machines("t", 1, proved_at=None)
    space["t"].local.adopt(replace(OPEN, number=2))
    space.add_machines("t", 4)
    space.decide()
    assert space["t"].local.row(NOW).proven_earlier == earlier


@pytest.mark.parametrize(
    ("waiting", "starts"),
    [
        pytest.param((1, 0), 1, id="one machine waits"),
        pytest.param((1, 1), 0, id="machines wait on two hosts"),
        pytest.param((4, 0), 1, id="a host that may be broken"),
    ],
)
def test_a_machine_gets_no_successor_while_most_new_ones_wait_on_several_hosts(waiting, starts):
    space = SmallSpace(window=OPEN)
    for name, machines in zip(("second", "third"), waiting, strict=True):
        fields = {"unproven": machines, "machines_waiting": machines}
        space.add_factory(name, make_row(OPEN, **running(50), **fields))
    space.add_machines("t", 7)
    space["t"].local.vacancies = [NOW + 100]
    space.run(5)
    assert len(space.started()) == starts


@pytest.mark.parametrize(("waiting_elsewhere", "window_number"), [(0, 1), (1, 2)])
def test_a_nowork_does_not_close_a_growing_target_whose_machines_wait_only_here(
    waiting_elsewhere, window_number
):
    worked = {**running(2), "proofs": 2, "proof_started_at": NOW, "proof_at": NOW + 20, "tickets": 0b1100}
    pilots = Pilots(other=EMPTY | worked | {"machines_waiting": waiting_elsewhere})
    pilots.space.set_facts(holds={"t": "no more"})
    pilots.use(0, 30)
    end_machine(pilots.local, 300, ticket=1, at=pilots.now)
    pilots.space["t"].space.mark_changed()
    pilots.space.decide(pilots.now)
    assert pilots.local.window.number == window_number


@pytest.mark.parametrize(("cores", "is_paused"), [(1, False), (0, True)])
def test_after_a_pause_for_finding_no_work_only_a_machine_without_evidence_is_on_trial(cores, is_paused):
    pilots = Pilots()
    pilots.space.set_facts(holds={"t": "no more"})
    pilots.use(cores, 40).local.back_off = LocalBackOff(count=1, until=pilots.now, no_work=True)
    check = StartCheck(pilots.space["t"], pilots.space.scheduler.capacity, pilots.now + 1)
    assert CONSTRAINTS[Rule.LOCAL_BACK_OFF](check) is is_paused


def test_after_an_error_a_machine_with_evidence_is_still_on_trial():
    pilots = Pilots()
    pilots.space.set_facts(holds={"t": "no more"})
    pilots.use(1, 40).local.error_at = NOW - 1
    assert pilots.local.on_trial(pilots.now)
