"""When a host suspects itself, and the counts that it goes by."""

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from tests.unit.agent.test_local_target import outcome
from vacnet.agent.events import Ticket
from vacnet.agent.local_target import new_local_target
from vacnet.agent.own_machine import OwnMachine
from vacnet.agent.self_check import SelfCheck
from vacnet.config.model import Target
from vacnet.decide.host_failures import NO_WORK_SECONDS, NOT_SUSPECTED
from vacnet.decide.target_status import TargetReport
from vacnet.gossip.rows import TargetRow, initial_window

TARGET = Target(name="t", target_share=1.0)


def _others(tried, found):
    row = TargetRow(target="t", window=initial_window(0.0), tried=tried, found=found)
    return lambda: [TargetReport("other", live=True, keeps_tickets=True, row=row)]


def _machine(began):
    return OwnMachine("m", TARGET, 1, Ticket(0, "", -1), began, started_at=began)


def _after(rounds, others):
    """Return a host that found no work so often while a later machine elsewhere did, and the time."""
    check, now = SelfCheck(), 0.0
    for now in range(10, 10 * rounds + 10, 10):
        check.note_no_work(now, now + 1.0)
        check.note_no_work(now, now + 2.0)  # a cluster counts once
        check.note_success_elsewhere(now + 3.0)
        check.review(TARGET, 0, others, now + 3.0)
    return check, now + 3.0


@pytest.mark.parametrize(
    ("rounds", "tried", "found", "suspect"),
    [
        (3, 100.0, 100.0, False),
        (6, 100.0, 100.0, True),
        (6, 100.0, 50.0, False),  # work is scarce everywhere
        (30, 100.0, 50.0, True),
        (30, 100.0, 0.0, False),  # an older release does not tell what its machines found
        (30, 0.0, 0.0, False),
    ],
)
def test_a_host_suspects_itself_when_it_misses_work_more_often_than_chance(rounds, tried, found, suspect):
    check, _ = _after(rounds, _others(tried, found))
    assert check.suspicion.no_work == suspect
    assert bool(check.suspicion.count) == suspect


def test_noworks_that_no_later_machine_denies_say_nothing_about_the_host():
    check = SelfCheck()
    for now in range(100):
        check.note_no_work(now, now)
        check.note_success_elsewhere(0.0)
        check.review(TARGET, 0, _others(100.0, 100.0), now)
    assert check.suspicion == NOT_SUSPECTED


def test_a_suspect_tries_again_and_work_frees_it():
    check, now = _after(6, _others(100.0, 100.0))
    first = check.suspicion
    assert now < first.until <= now + NO_WORK_SECONDS
    check.note_no_work(first.until + 1.0, first.until + 2.0)
    check.review(TARGET, 0, _others(100.0, 100.0), first.until + 2.0)
    assert (check.suspicion.count, check.suspicion.since) == (first.count + 1, first.since)
    assert check.suspicion.until == first.until + 2.0 + NO_WORK_SECONDS
    check.note_proof(_machine(check.suspicion.until), check.suspicion.until)
    assert (check.suspicion, check.nowork_strikes) == (NOT_SUSPECTED, 0)


def test_where_others_stop_finding_work_a_suspect_is_free_again():
    check, _ = _after(6, _others(100.0, 100.0))
    later = check.suspicion.until
    check.note_no_work(later, later)
    check.review(TARGET, 0, _others(5.0, 1.0), later)
    assert check.suspicion == NOT_SUSPECTED


def test_a_suspicion_holds_over_a_restart():
    kept = _after(6, _others(100.0, 100.0))[0].suspicion
    check = SelfCheck()
    check.restore(kept)
    check.note_no_work(kept.until, kept.until)
    check.review(TARGET, 0, _others(100.0, 100.0), kept.until)
    assert check.suspicion.count == kept.count + 1


@given(
    st.lists(st.tuples(st.sampled_from([100, 200, 300, 500, 600, 700]), st.floats(0, 1000), st.floats(0, 20)))
)
@example([(100, 10, 0.001), (100, 10, 0.001), (700, 0, 10.1)])
def test_counts_stay_within_their_bounds_after_any_ends_in_any_order(ends):
    local = new_local_target(TARGET, 0.0)
    for code, hour, hours in ends:
        began, life = hour * 3600, hours * 3600
        local.add(machine := _machine(began))
        local.end(machine, outcome(code, lived=life), life, began + life)
        local.self_check.review(TARGET, 0, _others(100.0, 100.0), began + life)
        row = local.row(began + life)
        assert 0 <= row.failed <= row.tried
        assert 0 <= row.found <= row.tried
        assert 0 <= local.self_check.strikes <= len(ends)


def test_errors_between_probes_that_run_properly_do_not_add_up():
    local = new_local_target(TARGET, 0.0)
    for began in range(0, 2000, 100):
        local.add(machine := _machine(began))
        local.end(machine, outcome(300 if began % 200 else 700), 10, began + 10)
        local.self_check.review(TARGET, 0, _others(100.0, 0.0), began + 10)
        assert not local.self_check.suspicion.count
