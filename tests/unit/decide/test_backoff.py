"""Windows: states, thresholds, lengths, and the fixing after a split."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from vacnet.config.model import Target
from vacnet.decide.backoff import (
    Scale,
    Strays,
    WindowState,
    gain_of,
    length_seconds,
    longest_back_off,
    next_window,
    shortened_after_split,
    state_of,
    tickets_available,
    too_many_noworks,
    uncontradicted_limit,
)
from vacnet.gossip.rows import TICKETS, BackoffWindow, initial_window

TARGET = Target(name="t", target_share=1.0, backoff_seconds=10, backoff_max_seconds=80)
WINDOW = BackoffWindow(number=3, opener="f1", opened_at=100.0, length_seconds=20.0, streak=2)


def test_a_target_never_tried_may_be_probed_at_once():
    assert state_of(initial_window(50.0), proofs=0, gain=1, now=50.0) is WindowState.PROBING


def test_a_window_younger_than_its_length_is_back_off():
    assert state_of(WINDOW, 0, 1, 119.9) is WindowState.BACK_OFF
    assert state_of(WINDOW, 0, 1, 120.0) is WindowState.PROBING


def test_proofs_grow_tickets_until_the_target_is_open():
    assert [tickets_available(proofs, 1) for proofs in (0, 1, 2, 31, 32)] == [1, 3, 5, 63, TICKETS]
    assert state_of(WINDOW, 1, 1, 130.0) is WindowState.GROWING
    assert state_of(WINDOW, 32, 1, 130.0) is WindowState.OPEN


def test_one_nowork_closes_while_probing_and_more_than_an_eighth_while_growing():
    assert too_many_noworks(proofs=0, noworks=1)
    assert not too_many_noworks(proofs=8, noworks=1)
    assert too_many_noworks(proofs=7, noworks=1)
    assert too_many_noworks(proofs=15, noworks=2)


def test_an_open_target_closes_at_two_an_eighth_of_the_unproven_or_a_sixteenth_of_all():
    assert uncontradicted_limit(unproven=0, machines=10) == 2
    assert uncontradicted_limit(unproven=100, machines=100) == 12.5
    assert uncontradicted_limit(unproven=10, machines=160) == 10


def test_a_nowork_is_a_stray_for_six_hours_once_a_later_machine_has_found_work():
    strays = Strays()
    strays.note_nowork(1, 10.0)
    assert not strays.note_proof(1, 9.0, 20.0)
    assert not strays.are_known(20.0)
    assert strays.note_proof(1, 11.0, 30.0)
    assert [strays.are_known(30.0 + later) for later in (0, 21_599, 21_600)] == [True, True, False]


@pytest.mark.parametrize(("number", "is_stray"), [(2, True), (3, True), (4, False)])
def test_work_within_two_windows_makes_a_nowork_a_stray(number, is_stray):
    strays = Strays()
    strays.note_nowork(1, 10.0)
    assert strays.note_proof(number, 500.0, 600.0) is is_stray
    assert strays.are_known(600.0) is is_stray


@pytest.mark.parametrize(
    ("number", "is_stray"),
    [pytest.param(1, True, id="the first of a window counts"), pytest.param(2, False, id="a new window")],
)
def test_which_nowork_a_machine_must_have_started_after(number, is_stray):
    strays = Strays()
    strays.note_nowork(1, 10.0)
    strays.note_nowork(number, 20.0)
    assert strays.note_proof(number, 15.0, 30.0) is is_stray


def test_a_later_stray_is_not_the_first_but_is_remembered_longer():
    strays = Strays()
    strays.note_nowork(1, 10.0)
    strays.note_proof(1, 11.0, 30.0)
    strays.note_nowork(1, 20_000.0)
    assert not strays.note_proof(2, 20_100.0, 20_200.0)
    assert strays.are_known(40_000.0)


def test_back_off_doubles_with_each_window_without_a_proof_up_to_the_maximum():
    window, lengths = initial_window(0.0), []
    for _ in range(6):
        window = next_window(TARGET, window, "f1", proved=False, longest=80.0, now=0.0)
        lengths.append(window.length_seconds)
    assert lengths == [10, 20, 40, 80, 80, 80]
    assert next_window(TARGET, window, "f1", proved=True, longest=80.0, now=0.0).streak == 1


@given(st.integers(0, 10_000))
def test_no_streak_makes_a_back_off_longer_than_the_maximum(streak: int):
    assert 10 <= length_seconds(TARGET, streak, 80.0) <= 80


def test_a_proof_by_a_machine_started_after_the_window_opened_shortens_it():
    assert shortened_after_split(WINDOW, TARGET, 99.0) == WINDOW
    assert shortened_after_split(WINDOW, TARGET, None) == WINDOW
    shortened = shortened_after_split(WINDOW, TARGET, 101.0)
    assert shortened.length_seconds == 10.0
    assert shortened.streak == 1


@pytest.mark.parametrize(
    ("before", "after"),
    [
        pytest.param({"length_seconds": 20.0, "streak": 1}, {"length_seconds": 10.0}, id="long"),
        pytest.param({"length_seconds": 5.0, "streak": 3}, {"streak": 1}, id="late in a streak"),
        pytest.param({"length_seconds": 20.0, "streak": 0}, {"length_seconds": 10.0}, id="no streak begins"),
        pytest.param({"number": 0}, {}, id="never tried"),
    ],
)
def test_shortening_never_makes_a_window_longer(before, after):
    window = replace(WINDOW, **before)
    assert shortened_after_split(window, TARGET, 101.0) == replace(window, **after)


@pytest.mark.parametrize(
    ("processors", "proof_seconds", "gain"),
    [(0, 600, 1), (16, 5, 1), (256, 5, 1), (8, 600, 2), (256, 600, 15), (256, 90, 5), (100_000, 600, 16)],
)
def test_proofs_let_more_machines_start_where_they_take_long_and_the_space_is_large(
    processors: int, proof_seconds: float, gain: int
):
    assert gain_of(TARGET, Scale(processors), proof_seconds) == gain
    assert gain_of(replace(TARGET, gain=9), Scale(processors), proof_seconds) == max(9, gain)


@pytest.mark.parametrize(
    ("processors", "proof_seconds", "gain"), [(256, 90, 1), (10_000, 90, 2), (256, 300, 6), (256, 600, 15)]
)
def test_with_evidence_a_target_doubles_unless_that_takes_too_long(processors, proof_seconds, gain):
    assert gain_of(TARGET, Scale(processors, weighs_evidence=True), proof_seconds) == gain


def test_probes_that_take_room_from_others_are_further_apart():
    large = replace(TARGET, min_processors=8, max_processors=8)
    assert longest_back_off(large, 60.0, Scale(64)) == 80
    assert longest_back_off(large, 60.0, Scale(64, is_contended=True)) == 8 * 60 / (64 / 16)
    assert longest_back_off(large, 60.0, Scale(64, is_contended=True, empty_targets=4)) == 8 * 60
    assert longest_back_off(TARGET, 60.0, Scale(1000, is_contended=True)) == 80
    assert longest_back_off(large, 7200.0, Scale(8, is_contended=True)) == 900
