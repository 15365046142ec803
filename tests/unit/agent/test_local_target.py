"""What machines of one target mean for its row."""

import pytest
from msgspec.structs import replace

from vacnet.agent.events import Ticket
from vacnet.agent.local_target import new_local_target
from vacnet.agent.own_machine import EndKind, OwnMachine
from vacnet.config.model import Proof, Target
from vacnet.decide.host_failures import Suspicion
from vacnet.decide.target_status import TargetReport
from vacnet.gossip.rows import BackoffWindow, TargetRow, initial_window
from vacnet.outcomes import Ending, Policy, judge

TARGET = Target(name="t", target_share=1, backoff_seconds=10, fizzle_seconds=60, proof=Proof.JOB_STARTED)

HOUR = 3600.0


def outcome(code, *, stopped="", lived=10.0):
    message = f"{code} words".encode() if code else None
    return judge(Ending(lived_seconds=lived, message=message, stopped=stopped), Policy(fizzle_seconds=60))


def target_with(*tickets, target=TARGET):
    local = new_local_target(target, 0.0)
    machines = [
        OwnMachine(f"m{ticket}", local.target, 1, Ticket(0, "", ticket), created_at=0.0, started_at=1.0)
        for ticket in tickets
    ]
    for machine in machines:
        local.add(machine)
    return local, machines


def row(local, now=20.0):
    return local.row(now)


def test_a_running_machine_holds_its_ticket_and_is_unproven():
    local, _ = target_with(0)
    assert (row(local).tickets, row(local).unproven, row(local).machines_running) == (1, 1, 1)


def test_a_machine_that_hangs_frees_its_ticket_when_the_timer_is_due_despite_rounding():
    for created_at in (1000 + tenths / 10 for tenths in range(10)):
        local, _ = target_with()
        local.add(OwnMachine("hangs", TARGET, 1, Ticket(0, "", 0), created_at))
        assert row(local, local.next_change(created_at)).tickets == 0


def test_a_proof_counts_once_and_its_ticket_stays_used_however_it_ends():
    local, (machine,) = target_with(2)
    local.prove(machine, 5.0)
    local.prove(machine, 6.0)
    local.end(machine, outcome(100), 10.0, 10.0)
    assert (row(local).tickets, row(local).proofs, row(local).noworks) == (0b100, 1, 0)


def test_an_own_2xx_message_is_a_proof():
    local, (machine,) = target_with(0)
    assert local.end(machine, outcome(200), 10.0, 10.0) is EndKind.OK
    assert row(local).proofs == 1


@pytest.mark.parametrize("code", [300, 400, 600])
def test_noworks_and_target_errors_count_against_the_target(code):
    local, (machine,) = target_with(0)
    local.end(machine, outcome(code), 10.0, 10.0)
    assert (row(local).noworks, row(local).uncontradicted, row(local).tickets) == (1, 1, 1)
    assert row(local).error_at is None


@pytest.mark.parametrize("code", [500, 700])
def test_local_errors_free_the_ticket_and_keep_the_target_off_here(code):
    local, (machine,) = target_with(0)
    local.end(machine, outcome(code), 10.0, 10.0)
    assert (row(local).noworks, row(local).tickets, row(local).error_code) == (0, 0, code)
    assert local.back_off.until == 20.0


def test_a_proof_forgets_local_errors():
    local, (bad, good) = target_with(0, 1)
    local.end(bad, outcome(500), 10.0, 10.0)
    local.prove(good, 11.0)
    assert local.back_off.count == 0


def test_a_silent_young_end_keeps_the_target_off_here_but_not_when_we_stopped_it():
    local, (quiet, stopped) = target_with(0, 1)
    assert local.end(stopped, outcome(0, stopped="drained"), 10.0, 10.0) is EndKind.NEUTRAL
    assert local.back_off.count == 0
    assert local.end(quiet, outcome(100), 10.0, 10.0) is EndKind.SILENT
    assert (local.back_off.count, local.back_off_code) == (1, 100)
    assert row(local).tickets == 0


@pytest.mark.parametrize("code", [300, 500, 600, 700])
def test_machines_that_somebody_ended_speak_against_nobody(code):
    local, machines = target_with(*range(20))
    for machine in machines:
        assert local.end(machine, outcome(code, stopped="vacnet stop"), 10.0, 10.0) is EndKind.NEUTRAL
    local.self_check.review(local.target, 0, lambda: [_peer(1000, 10)], 10.0)
    assert (local.back_off.count, local.self_check.suspicion.count, row(local).noworks) == (0, 0, 0)
    assert (row(local).tried, row(local).failed) == (0.0, 0.0)


def test_a_machine_counts_as_tried_only_with_its_verdict():
    local, _ = target_with()
    for number in range(3):
        machine = OwnMachine(f"m{number}", local.target, 1, Ticket(0, "", number), created_at=0.0)
        local.add(machine)
        if number == 0:
            local.drop(machine.uuid, "no image", 10.0, 0.0)
        elif number == 1:
            local.end(machine, outcome(500), 0.0, 0.0)
        else:
            local.begin(machine, 0.0)
    assert (row(local).tried, row(local).failed, row(local).starts) == (1.0, 1.0, 2)


def test_an_overdue_machine_gives_its_ticket_back_and_its_nowork_still_counts():
    local, (machine,) = target_with(0)
    assert row(local, 59.0).tickets == 1
    assert (row(local, 60.0).tickets, row(local, 60.0).unproven) == (0, 0)
    local.end(machine, outcome(300, lived=90), 90.0, 91.0)
    assert row(local, 91.0).noworks == 1


def test_a_proven_machines_nowork_says_nothing():
    local, (machine,) = target_with(0)
    local.prove(machine, 5.0)
    assert local.end(machine, outcome(300), 1000.0, 1000.0) is EndKind.NEUTRAL
    assert (row(local).noworks, row(local).uncontradicted, row(local).proofs) == (0, 0, 1)


BY_AGE = Target(name="t", target_share=1, fizzle_seconds=60, proof=Proof.FIZZLE)


def test_a_machine_proves_by_age_where_the_target_says_so():
    local, (machine,) = target_with(0, target=BY_AGE)
    local.pass_time(60.9)
    assert machine.proved_at is None
    local.pass_time(61.0)
    assert machine.proved_at == 61.0


def test_a_proof_by_age_is_taken_back_by_an_early_300_and_the_age_is_learned():
    local, (machine,) = target_with(0, target=BY_AGE)
    local.pass_time(61.0)
    assert local.end(machine, outcome(300), 100.0, 101.0) is EndKind.NOWORK
    assert (row(local).proofs, row(local).noworks) == (0, 1)
    assert row(local).proof_age_seconds == 150.0


@pytest.mark.parametrize(
    ("message", "stopped", "lived", "proofs"),
    [
        (b"no jobs", "", 100.0, 0),
        (b"no jobs", "drain", 100.0, 1),
        (b"no jobs", "", 360.0, 1),
        (b"", "", 100.0, 0),
        (None, "", 100.0, 1),
    ],
)
def test_a_message_that_nobody_can_read_leaves_no_proof_by_age(message, stopped, lived, proofs):
    end = judge(Ending(lived_seconds=lived, message=message, stopped=stopped), Policy(fizzle_seconds=60))
    for seen in (True, False):
        local, (machine,) = target_with(0, target=BY_AGE)
        if seen:
            local.pass_time(61.0)
            assert row(local, 61.0).proofs == 1
        local.end(machine, end, lived, 1.0 + lived)
        assert row(local, 1.0 + lived).proofs == proofs


def test_a_late_300_leaves_a_proof_by_age():
    local, (machine,) = target_with(0, target=BY_AGE)
    local.pass_time(61.0)
    assert local.end(machine, outcome(300), 360.0, 361.0) is EndKind.NEUTRAL


def test_under_a_new_window_old_tickets_and_ended_machines_mean_nothing():
    local, (done, running) = target_with(0, 1)
    local.end(done, outcome(200), 10.0, 10.0)
    local.adopt(BackoffWindow(number=1, opener="f2", opened_at=15.0, length_seconds=10, streak=1))
    assert (row(local).tickets, row(local).proofs, row(local).machines_running) == (0, 0, 1)
    assert list(local.machines) == [running.uuid]


def test_noworks_are_contradicted_by_a_machine_that_started_later():
    local, (machine,) = target_with(0)
    local.end(machine, outcome(300), 10.0, 10.0)
    local.learn(0.0, 0.0, newest_start=9.0, now=12.0)
    assert row(local).uncontradicted == 1
    local.learn(0.0, 0.0, newest_start=11.0, now=12.0)
    assert row(local).uncontradicted == 0


def test_ends_that_mean_nothing_leave_nothing_behind():
    local, machines = target_with(0, 1, 2)
    for machine in machines:
        local.end(machine, outcome(100, stopped="drained"), 10.0, 10.0)
    assert local.machines == {}


def test_alive_for_half_a_minute_is_a_good_verdict():
    local, _ = target_with(0)
    local.pass_time(30.9)
    assert row(local).verdict_at is None
    local.pass_time(31.0)
    assert row(local).verdict_at == 31.0


def _peer(tried, failed):
    row = TargetRow(target="t", window=initial_window(0.0), tried=tried, failed=failed)
    return TargetReport("other", live=True, keeps_tickets=True, row=row)


def _fail_a_round(local, at, peer):
    """Let six machines fail side by side; return the suspicion."""
    for number in range(6):
        local.add(machine := OwnMachine(str(number), TARGET, 1, Ticket(0, "", -1), at, started_at=at))
        local.end(machine, outcome(500), 10.0, at + 10)
        local.self_check.review(TARGET, 0, lambda: [peer], at + 10)
    return local.self_check.suspicion


def test_a_host_suspects_itself_after_five_rounds_and_again_after_one_more():
    (local, _), peer = target_with(), _peer(1000, 10)
    assert [_fail_a_round(local, at, peer).count for at in range(0, 100, 20)] == [0, 0, 0, 0, 1]
    assert local.self_check.suspicion.until == 90 + HOUR / 2
    assert _fail_a_round(local, 8 * HOUR, peer).until == 8 * HOUR + 10 + HOUR / 2


@pytest.mark.parametrize("code", [200, 300])
def test_a_machine_that_works_ends_the_suspicion_unless_it_is_older_than_it(code):
    local, (old,) = target_with(0)
    local.self_check.suspicion = Suspicion(count=2, since=100.0, until=200.0, failed=5.0)
    local.end(old, outcome(code), 10.0, 150.0)
    assert local.self_check.suspicion.count == 2
    new = OwnMachine("new", local.target, 1, old.ticket, 210.0)
    local.add(new)
    local.end(new, outcome(code), 10.0, 220.0)
    assert local.self_check.suspicion.count == 0


@pytest.mark.parametrize(("tried", "failed"), [(1000, 950), (0, 0)])
def test_where_peers_fail_alike_or_have_not_tried_a_host_does_not_suspect_itself(tried, failed):
    local, _ = target_with()
    assert not any(_fail_a_round(local, at, _peer(tried, failed)).count for at in range(0, 1000, 20))


def test_after_a_failure_one_machine_is_on_trial_until_it_has_lived_for_a_while():
    local, (waiting, fails) = target_with(0, 1)
    local.end(fails, outcome(500), 5.0, 40.0)
    assert local.failed_last()
    assert waiting.unfinished
    assert not local.on_trial(100.0)  # the other began before the failure and says nothing about it
    local.add(OwnMachine("trial", local.target, 1, waiting.ticket, 100.0, started_at=100.0))
    assert local.on_trial(100.0)
    local.pass_time(129.0)
    assert local.failed_last()
    local.pass_time(130.0)
    assert not local.failed_last()


def test_the_life_without_work_on_other_hosts_is_used_but_not_repeated():
    local, _ = target_with()
    local.learn(0.0, 100.0, None, 10.0)
    assert (local.proof_seconds(), row(local).nowork_life_seconds) == (200, 0)
    local.learn(0.0, 0.0, None, 20.0)
    assert local.proof_seconds() == 60


def test_a_long_life_without_work_is_forgotten_by_news_that_is_half_an_hour_later():
    local, (hung,) = target_with(0)
    local.end(hung, outcome(300), 200.0, 201.0)
    assert not local.forget_nowork_life(200.0 + HOUR / 2)
    assert row(local).nowork_life_seconds == 200
    assert local.forget_nowork_life(202.0 + HOUR / 2)
    assert row(local).nowork_life_seconds == 0


@pytest.mark.parametrize(("nowork_life", "age"), [(0, 300), (70, 300), (59, 60)])
def test_the_age_for_a_proof_falls_only_when_machines_without_work_leave_in_time(nowork_life, age):
    local, _ = target_with(target=replace(TARGET, proof=Proof.FIZZLE))
    local.learn(300.0, 200.0, None, 10.0)
    local.learn(300.0, nowork_life, None, HOUR)
    assert local.age_needed() == age


def test_a_proof_that_is_learned_of_late_puts_none_back():
    """A machine found late may have come of age hours ago, and others have proved since."""
    local, (new, old) = target_with(0, 1)
    local.prove(new, 9000.0)
    local.prove(old, 600.0, by_age=True)
    assert (row(local, 9010.0).proof_at, row(local, 9010.0).verdict_at) == (9000.0, 9000.0)


@pytest.mark.parametrize(
    ("code", "successors"),
    [(200, 1), (100, 0), (300, 0), (700, 0)],
    ids=["ok", "neutral", "no work", "error"],
)
def test_the_place_of_a_machine_that_found_work_may_be_filled_for_twice_its_life(code, successors):
    local, (machine,) = target_with(0)
    local.end(machine, outcome(code), 10.0, 100.0)
    assert len(local.open_vacancies(119.0)) == successors
    assert not local.open_vacancies(120.0)


def test_a_place_is_filled_once():
    local, machines = target_with(0, 1)
    for machine in machines:
        local.end(machine, outcome(200), 10.0, 100.0)
    assert [local.fill_vacancy(101.0) for _ in range(3)] == [True, True, False]


def test_places_that_nobody_fills_do_not_add_up():
    """While a space keeps to version 1 of the rules, nobody asks for them."""
    local, machines = target_with(*range(50))
    for number, machine in enumerate(machines):
        local.end(machine, outcome(200), 10.0, 100.0 * number)
    assert len(local.vacancies) == 1


def test_the_next_window_leaves_no_place_to_fill():
    local, (machine,) = target_with(0)
    local.end(machine, outcome(200), 10.0, 100.0)
    local.adopt(BackoffWindow(1, "f1", 100.0, 10.0, 1))
    assert not local.open_vacancies(101.0)


def test_a_successor_is_told_until_it_has_a_verdict():
    local, (machine,) = target_with(-1)
    machine.is_successor = True
    assert (row(local).unproven, row(local).successors) == (1, 1)
    local.prove(machine, 25.0)
    assert (row(local, 30.0).unproven, row(local, 30.0).successors) == (0, 0)


@pytest.mark.parametrize(
    ("proof", "kind"), [(Proof.HEARTBEAT, EndKind.NOWORK), (Proof.JOB_STARTED, EndKind.NEUTRAL)]
)
def test_a_heartbeat_says_no_more_than_an_age_once_the_machine_says_that_there_was_no_work(proof, kind):
    local, (machine,) = target_with(0, target=replace(TARGET, proof=proof))
    local.prove(machine, 20.0)
    assert local.end(machine, outcome(300), 300.0, 301.0) is kind
