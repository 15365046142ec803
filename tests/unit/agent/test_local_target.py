"""What machines of one target mean for its row."""

import math

import pytest
from msgspec.structs import replace

from tests.unit.agent.small_space import (
    BACK_OFF,
    NOW,
    OPEN,
    PROBING,
    QUEUE,
    WOKEN,
    WORKERS,
    end_machine,
    make_local,
    make_machine,
    make_outcome,
    make_queue,
)
from vacnet.agent.events import Ticket
from vacnet.agent.local_target import new_local_target
from vacnet.agent.own_machine import EndKind, OwnMachine
from vacnet.config.model import Proof, Target
from vacnet.decide.host_failures import Suspicion
from vacnet.decide.host_order import Fitness
from vacnet.decide.target_status import TargetReport
from vacnet.gossip.rows import Asking, BackoffWindow, TargetRow, initial_window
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
    assert row(local).tickets == 1
    assert row(local).unproven == 1
    assert row(local).machines_running == 1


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
    assert row(local).tickets == 0b100
    assert row(local).proofs == 1
    assert row(local).noworks == 0


def test_an_own_2xx_message_is_a_proof():
    local, (machine,) = target_with(0)
    assert local.end(machine, outcome(200), 10.0, 10.0) is EndKind.OK
    assert row(local).proofs == 1


@pytest.mark.parametrize("code", [300, 400, 600])
def test_noworks_and_target_errors_count_against_the_target(code):
    local, (machine,) = target_with(0)
    local.end(machine, outcome(code), 10.0, 10.0)
    assert row(local).noworks == 1
    assert row(local).uncontradicted == 1
    assert row(local).tickets == 1
    assert row(local).error_at is None


@pytest.mark.parametrize("code", [500, 700])
def test_local_errors_free_the_ticket_and_keep_the_target_off_here(code):
    local, (machine,) = target_with(0)
    local.end(machine, outcome(code), 10.0, 10.0)
    assert row(local).noworks == 0
    assert row(local).tickets == 0
    assert row(local).error_code == code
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
    assert local.back_off.count == 1
    assert local.back_off_code == 100
    assert row(local).tickets == 0


@pytest.mark.parametrize("code", [300, 500, 600, 700])
def test_machines_that_somebody_ended_speak_against_nobody(code):
    local, machines = target_with(*range(20))
    for machine in machines:
        assert local.end(machine, outcome(code, stopped="vacnet stop"), 10.0, 10.0) is EndKind.NEUTRAL
    local.self_check.review(local.target, 0, lambda: [_peer(1000, 10)], 10.0)
    assert local.back_off.count == 0
    assert local.self_check.suspicion.count == 0
    assert row(local).noworks == 0
    assert row(local).tried == 0.0
    assert row(local).failed == 0.0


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
    assert row(local).tried == 1.0
    assert row(local).failed == 1.0
    assert row(local).starts == 2


def test_an_overdue_machine_gives_its_ticket_back_and_its_nowork_still_counts():
    local, (machine,) = target_with(0)
    assert row(local, 59.0).tickets == 1
    assert row(local, 60.0).tickets == 0
    assert row(local, 60.0).unproven == 0
    local.end(machine, outcome(300, lived=90), 90.0, 91.0)
    assert row(local, 91.0).noworks == 1


def test_a_proven_machines_nowork_says_nothing():
    local, (machine,) = target_with(0)
    local.prove(machine, 5.0)
    assert local.end(machine, outcome(300), 1000.0, 1000.0) is EndKind.NEUTRAL
    assert row(local).noworks == 0
    assert row(local).uncontradicted == 0
    assert row(local).proofs == 1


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
    assert row(local).proofs == 0
    assert row(local).noworks == 1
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
    assert row(local).tickets == 0
    assert row(local).proofs == 0
    assert row(local).machines_running == 1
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
    local, _ = target_with()
    peer = _peer(1000, 10)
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
    assert local.proof_seconds() == 200
    assert row(local).nowork_life_seconds == 0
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
    assert row(local, 9010.0).proof_at == 9000.0
    assert row(local, 9010.0).verdict_at == 9000.0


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
    assert row(local).unproven == 1
    assert row(local).successors == 1
    local.prove(machine, 25.0)
    assert row(local, 30.0).unproven == 0
    assert row(local, 30.0).successors == 0


@pytest.mark.parametrize(
    ("proof", "kind"), [(Proof.HEARTBEAT, EndKind.NOWORK), (Proof.JOB_STARTED, EndKind.NEUTRAL)]
)
def test_a_heartbeat_says_no_more_than_an_age_once_the_machine_says_that_there_was_no_work(proof, kind):
    local, (machine,) = target_with(0, target=replace(TARGET, proof=proof))
    local.prove(machine, 20.0)
    assert local.end(machine, outcome(300), 300.0, 301.0) is kind


# --- proofs -----------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("target", "facts", "is_proven"),
    [
        pytest.param(BY_AGE, {"age": 60}, True, id="of age"),
        pytest.param(BY_AGE, {"age": 59}, False, id="too young"),
        pytest.param(BY_AGE, {"age": 60, "started_at": None}, False, id="not running yet"),
        pytest.param(BY_AGE, {"age": 60, "silent": True}, False, id="never asked for its user_data"),
        pytest.param(BY_AGE, {"age": 60, "over": True}, False, id="ended at an unknown time"),
        pytest.param(TARGET, {"age": 60}, False, id="another kind of proof"),
    ],
)
def test_only_the_age_of_a_machine_that_is_known_to_run_is_a_proof(target, facts, is_proven):
    machine = make_machine(target, **facts)
    make_local(target, PROBING, machine).prove_by_age(machine, NOW)
    assert (machine.proved_at is not None) is is_proven


@pytest.mark.parametrize(
    ("target", "facts", "lived", "proofs"),
    [
        pytest.param(BY_AGE, {}, 60, 1, id="it came of age unseen"),
        pytest.param(BY_AGE, {"proved_at": NOW, "proved_by_age": True}, 59, 0, id="it had ended before"),
        pytest.param(BY_AGE, {"proved_at": NOW}, 59, 1, id="a file stays a proof"),
        pytest.param(BY_AGE, {"silent": True}, 60, 0, id="it never booted"),
        pytest.param(TARGET, {}, 60, 0, id="another kind of proof"),
        pytest.param(replace(BY_AGE, fizzle_seconds=0), {}, 0, 0, id="it never ran"),
    ],
)
def test_the_real_life_of_a_machine_corrects_its_proof_by_age(target, facts, lived, proofs):
    local = make_local(target)
    end_machine(local, 100, 0, lived=lived, **facts)
    assert local.row(NOW).proofs == proofs


def test_a_revoked_proof_does_not_count_as_work_found_on_this_host():
    machine = make_machine(BY_AGE, age=100)
    local = make_local(BY_AGE, PROBING, machine)
    local.pass_time(NOW)
    local.end(machine, make_outcome(300), 100, NOW)
    assert local.row(NOW).found == 0


def test_the_row_has_the_start_of_the_youngest_machine_with_work():
    young = make_machine(age=50, started_at=NOW - 10)
    old = make_machine(age=100)
    local = make_local(TARGET, PROBING, young, old)
    local.prove(young, NOW)
    local.prove(old, NOW + 1)
    assert local.row(NOW + 1).proof_started_at == NOW - 10
    assert local.row(NOW + 1).proof_at == NOW + 1


def test_time_passes_without_news_until_one_of_the_machines_is_due():
    local = make_local(BY_AGE, PROBING, *(make_machine(BY_AGE, age=age) for age in (40, 5)))
    local.verdict_at = NOW
    assert not local.pass_time(NOW + 19)
    assert local.pass_time(NOW + 20)
    assert local.row(NOW + 20).proven_running == 1


@pytest.mark.parametrize(
    ("age", "facts", "is_sound"),
    [
        pytest.param(30, {}, True, id="reached half a minute after the error"),
        pytest.param(50, {}, False, id="reached it before the error"),
        pytest.param(30, {"silent": True}, False, id="never booted"),
    ],
)
def test_only_a_verdict_after_an_error_makes_up_for_it(age, facts, is_sound):
    local = make_local(TARGET, PROBING, make_machine(TARGET, age=age, **facts))
    local.verdict_at = NOW - 11
    end_machine(local, 500, at=NOW - 10)
    local.pass_time(NOW)
    assert local.failed_last() is not is_sound


def test_a_good_verdict_that_is_noticed_late_has_the_time_at_which_it_was_earned():
    local = make_local(TARGET, PROBING, make_machine(TARGET, age=40))
    local.pass_time(NOW)
    assert local.verdict_at == NOW - 10


def test_the_row_has_the_message_of_the_machine_that_ended_last_in_whatever_order_they_are_reported():
    local = make_local(TARGET)
    for code, at in ((100, NOW - 2), (200, NOW), (300, NOW - 1)):
        end_machine(local, code, at=at)
    assert local.row(NOW).message_code == 200


def test_a_host_renews_its_good_verdict_only_every_half_minute():
    local = make_local(TARGET, PROBING, *(make_machine(TARGET, age=age) for age in (30, 20, -5)))
    verdicts = []
    for later in (0, 10, 35):
        local.pass_time(NOW + later)
        verdicts.append(local.verdict_at - NOW)
    assert verdicts == [0, 0, 35]


# --- successors -------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("code", "facts", "vacancies"),
    [
        pytest.param(100, {}, 1, id="it ended after work"),
        pytest.param(290, {}, 0, id="it emptied the queue"),
        pytest.param(300, {}, 0, id="it ran out of work"),
        pytest.param(200, {"leave_by": NOW}, 0, id="it was asked to leave"),
    ],
)
def test_a_proven_machine_has_a_successor_unless_its_end_speaks_against_one(code, facts, vacancies):
    local = make_local(TARGET)
    end_machine(local, code, proved_at=NOW, **facts)
    assert len(local.open_vacancies(NOW)) == vacancies


def test_the_place_that_expires_first_is_filled_first():
    local = make_local(TARGET)
    for lived in (10, 100):
        end_machine(local, 200, lived=lived)
    local.fill_vacancy(NOW)
    assert local.open_vacancies(NOW + 199)


# --- pauses on this host ----------------------------------------------------------------------------------


def polled(target=QUEUE, window=OPEN):
    """Return a target whose queue is asked."""
    local = make_local(target, window)
    local.queue.enable(NOW - 1, is_enabled=True, is_held=False)
    return local


@pytest.mark.parametrize(
    ("make", "is_counted", "noworks", "until"),
    [
        pytest.param(make_local, False, 1, NOW + 10, id="no queue: a nowork, and backoff_seconds"),
        pytest.param(polled, False, 0, NOW + 5, id="no count at its start: until the next answer"),
        pytest.param(polled, True, 0, 0, id="a counted job: the demand sees to it"),
    ],
)
def test_a_machine_that_empties_the_queue_pauses_its_host(make, is_counted, noworks, until):
    local = make()
    end_machine(local, 290, is_counted=is_counted)
    assert local.row(NOW).uncontradicted == noworks
    assert local.emptied_until == until


@pytest.mark.parametrize(
    ("code", "seconds"),
    [
        pytest.param(500, 600, id="lasting: backoff_seconds"),
        pytest.param(700, 60, id="transient: a minute"),
        pytest.param(100, 60, id="no message: a minute"),
    ],
)
def test_a_failure_pauses_the_target_on_its_host(code, seconds):
    local = make_local(replace(TARGET, backoff_seconds=600))
    end_machine(local, code)
    assert local.next_change(NOW) == NOW + seconds


def test_a_machine_that_cannot_be_created_pauses_the_target_and_gives_its_jobs_back():
    machine = make_machine(QUEUE, started_at=None, jobs=2)
    local = make_local(QUEUE, OPEN, machine)
    local.drop(machine.uuid, "no image", 30, NOW)
    assert local.next_change(NOW) == NOW + 30
    assert local.row(NOW).jobs_served == 0
    assert local.unfinished() == []


@pytest.mark.parametrize(
    ("window", "is_paused"), [(WOKEN, False), (BACK_OFF, True)], ids=["woken", "back-off"]
)
def test_a_window_without_a_back_off_ends_the_pauses_of_this_host(window, is_paused):
    local = make_local(TARGET)
    end_machine(local, 500)
    local.drop("unknown", "no image", 30, NOW)
    local.adopt(replace(window, number=2, opened_at=NOW + 1))
    assert (local.back_off.until > NOW + 1) is is_paused
    assert (local.not_made_until > NOW + 1) is is_paused


def test_a_host_without_work_pauses_once_for_each_nowork_and_keeps_only_the_last():
    local = make_local(TARGET, OPEN)
    for at in (NOW - 1, NOW):
        end_machine(local, 300, at=at)
    local.pause_here(NOW)
    local.pause_here(NOW + 1)
    assert local.back_off.until == NOW + TARGET.backoff_seconds
    assert local.nowork_ends == [NOW]


@pytest.mark.parametrize(
    ("newest_start", "seconds"),
    [pytest.param(NOW - 1, 80, id="older work"), pytest.param(NOW + 5, 30, id="newer work")],
)
def test_a_host_without_work_tries_again_soon_once_others_find_some(newest_start, seconds):
    local = make_local(TARGET, OPEN)
    for earlier in (4, 3, 2, 1, 0):
        end_machine(local, 300, at=NOW - earlier / 10)
        local.pause_here(NOW)
    local.learn(0.0, 0.0, newest_start, NOW + 20)
    assert local.back_off.until == NOW + seconds


def test_work_on_other_hosts_does_not_shorten_the_pause_after_a_failure():
    local = make_local(replace(TARGET, backoff_seconds=100), OPEN)
    for code in (300, 500, 500):
        end_machine(local, code)
    local.learn(0.0, 0.0, NOW + 1, NOW + 2)
    assert local.back_off.until == NOW + 200


@pytest.mark.parametrize(
    ("proof_age", "newest_start", "is_change"),
    [
        pytest.param(0, None, False, id="nothing"),
        pytest.param(0, NOW, False, id="work that contradicts nothing"),
        pytest.param(0, NOW + 1, True, id="work after the nowork"),
        pytest.param(100, None, True, id="a higher age"),
    ],
)
def test_learning_says_whether_the_row_has_changed(proof_age, newest_start, is_change):
    local = make_local(TARGET, OPEN)
    end_machine(local, 300)
    assert local.learn(proof_age, 0.0, newest_start, NOW + 2) is is_change


# --- counted jobs -----------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("code", "is_counted", "noworks"),
    [
        pytest.param(300, True, 0, id="the next answer will say why"),
        pytest.param(300, False, 1, id="it was a probe"),
        pytest.param(600, True, 1, id="an error"),
    ],
)
def test_a_machine_for_a_counted_job_is_no_nowork_until_it_is_judged(code, is_counted, noworks):
    local = polled()
    end_machine(local, code, is_counted=is_counted, jobs=1)
    assert local.row(NOW).uncontradicted == noworks
    assert local.row(NOW).jobs_unproven == 1 - noworks
    assert local.jobs.has_target_error is (code == 600)


@pytest.mark.parametrize(("fitness", "asks"), [(Fitness.DOUBTED, True), (Fitness.UNFIT, False)])
def test_only_a_host_whose_count_is_trusted_asks_why_its_machine_found_no_work(fitness, asks):
    local = polled(make_queue(work_seconds=60))
    local.fitness = fitness
    end_machine(local, 300, is_counted=True)
    assert local.queue.is_wanted_now is asks


@pytest.mark.parametrize(
    ("code", "lived", "facts", "served"),
    [
        pytest.param(500, 29, {}, 0, id="failed at once"),
        pytest.param(500, 30, {}, 1, id="failed later"),
        pytest.param(500, 29, {"proved_at": NOW}, 1, id="failed in its job"),
        pytest.param(100, 29, {}, 1, id="said nothing"),
    ],
)
def test_only_a_machine_that_fails_at_once_surely_took_no_job(code, lived, facts, served):
    local = polled()
    end_machine(local, code, lived=lived, jobs=1, **facts)
    assert local.row(NOW).jobs_served == served


@pytest.mark.parametrize(
    ("target", "edit", "jobs"),
    [
        pytest.param(QUEUE, {"proof": Proof.JOB_STARTED}, 0, id="another proof"),
        pytest.param(QUEUE, {"gain": 2}, 1, id="another option"),
        pytest.param(WORKERS, {"proof": Proof.JOB_STARTED}, 1, id="a long-running worker"),
    ],
)
def test_no_job_is_expected_of_a_machine_from_before_the_proof_was_edited(target, edit, jobs):
    local = make_local(target, OPEN, make_machine(target, jobs=1))
    local.define(replace(target, **edit))
    assert local.row(NOW).jobs_unproven == jobs
    assert local.row(NOW).digest == replace(target, **edit).digest()


@pytest.mark.parametrize(
    ("empty_at", "noworks", "streak"),
    [
        pytest.param(NOW - 10, 1, 1, id="before both"),
        pytest.param(NOW - 1, 1, 0, id="after the window opened"),
        pytest.param(NOW, 0, 0, id="at the end of the machine too"),
    ],
)
def test_an_empty_queue_excuses_what_happened_before(empty_at, noworks, streak):
    local = make_local(QUEUE, BACK_OFF)
    end_machine(local, 300)
    assert local.excuse_noworks(empty_at) is (streak == 0)
    assert len(local.nowork_ends) == noworks
    assert (local.self_check.nowork_at is not None) == bool(noworks)
    assert local.window.streak == streak


def test_an_empty_queue_also_ends_the_streak_of_a_woken_window():
    local = make_local(QUEUE, replace(WOKEN, streak=3))
    local.excuse_noworks(NOW)
    assert local.window.streak == 0


@pytest.mark.parametrize(("target", "asking"), [(QUEUE, Asking.ABLE), (TARGET, Asking.NO_COMMAND)])
def test_only_a_target_with_a_count_offers_to_poll(target, asking):
    assert make_local(target).row(NOW).asking is asking


@pytest.mark.parametrize(
    ("fitness", "doubted", "asks_last"),
    [(Fitness.FIT, False, False), (Fitness.DOUBTED, True, False), (Fitness.UNFIT, True, True)],
)
def test_the_row_tells_the_fitness_of_its_host(fitness, doubted, asks_last):
    local = make_local(QUEUE)
    local.fitness = fitness
    assert local.row(NOW).doubted is doubted
    assert local.row(NOW).asks_last is asks_last


# --- machines that leave ----------------------------------------------------------------------------------


@pytest.mark.parametrize(("target", "jobs"), [(WORKERS, 0), (QUEUE, 1)], ids=["long-running", "for one job"])
def test_a_worker_that_is_asked_to_leave_takes_no_more_jobs(target, jobs):
    machine = make_machine(target, jobs=1)
    local = make_local(target, OPEN, machine)
    local.ask_to_leave(machine, NOW + 60)
    assert local.row(NOW).jobs_unproven == jobs


@pytest.mark.parametrize(("overdue_at", "leaving"), [(NOW + 59, 1), (NOW + 60, 0)])
def test_a_machine_that_is_overdue_counts_as_staying(overdue_at, leaving):
    machine = make_machine()
    local = make_local(TARGET, OPEN, machine, make_machine())
    local.ask_to_leave(machine, NOW + 60)
    assert local.count_as_staying(overdue_at, NOW) is (leaving == 0)
    assert local.row(NOW).processors_leaving == leaving


def test_releasing_frees_the_room_of_an_unfinished_machine_and_keeps_a_used_ticket():
    unfinished = make_machine(ticket=1)
    local = make_local(TARGET, PROBING, unfinished)
    ended = end_machine(local, 200, 0)
    for uuid in (unfinished.uuid, ended.uuid, "unknown"):
        local.release(uuid)
    assert list(local.machines) == [ended.uuid]


@pytest.mark.parametrize(
    ("code", "stopped", "failed"),
    [
        pytest.param(300, "", 0, id="ran out of work"),
        pytest.param(100, "drain", 1, id="was stopped"),
        pytest.param(600, "", 2, id="failed too"),
    ],
)
def test_after_a_job_has_failed_only_a_machine_that_ends_well_clears_the_host(code, stopped, failed):
    local = make_local(TARGET, OPEN)
    end_machine(local, 600, at=NOW - 20, proved_at=NOW - 25)
    machine = make_machine(age=10)
    local.add(machine)
    local.prove(machine, NOW)
    local.end(machine, make_outcome(code, stopped=stopped), 10, NOW)
    assert local.self_check.failed_jobs.count == failed


def test_nothing_changes_by_itself_without_machines_and_pauses():
    assert make_local(TARGET).next_change(NOW) == math.inf
