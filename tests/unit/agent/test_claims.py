"""Claims go from a turn to the start, reservations from patience to a machine, and back."""

import math
from collections.abc import Mapping
from random import Random

import pytest
from msgspec.structs import replace

from tests.unit.agent.small_space import counted
from vacnet.agent.claims import ClaimStep, OwnClaim, OwnReservation, OwnTurn, RoomDemand
from vacnet.api.rules import Rule
from vacnet.config.model import Target
from vacnet.decide.backoff import WindowState
from vacnet.decide.host_order import Line
from vacnet.decide.placement import (
    FAR_SECONDS,
    MARGIN_SECONDS,
    PATIENCE_SECONDS,
    REST_SECONDS,
    SPREAD_SECONDS_MAX,
    keeps_reservation,
)
from vacnet.decide.target_status import RESERVATION_SECONDS_MAX, TargetReport, status_of
from vacnet.decide.tickets import Turn, priority
from vacnet.gossip.rows import NO_CLAIM, BackoffWindow, TargetRow, initial_window

TARGET = Target(name="t", target_share=1.0)
NAMES = ("f1", "f2", "f3")
ORDER = sorted(NAMES, key=lambda name: priority("t", initial_window(0.0), name, 0))


NO_CLAIMS: Mapping[str, int] = {}


def status(now, claims=NO_CLAIMS, window=None):
    over = window or initial_window(0.0)
    rows = (
        TargetRow(target="t", window=over, can_start=1, claim=claims.get(name, NO_CLAIM), claim_at=now)
        for name in NAMES
    )
    peers = [
        TargetReport(name, live=True, keeps_tickets=True, row=row)
        for name, row in zip(NAMES, rows, strict=True)
    ]
    return status_of(TARGET, over, peers, now)


def review(claim, now, claims=NO_CLAIMS, *, able=True):
    claim.review(status(now, claims), now, able=able)
    return claim.step


def test_the_first_in_rank_may_claim_at_once_and_starts_after_the_wait():
    claim = OwnClaim(ORDER[0])
    assert review(claim, 0.0) is ClaimStep.READY_TO_CLAIM
    claim.claim(status(0.0), 2, 1, 0.0, alone=False)
    assert review(claim, 0.9) is ClaimStep.CLAIMED
    assert claim.ticket == 0
    assert claim.processors == 2
    assert review(claim, 1.0) is ClaimStep.READY_TO_START


def test_the_reason_tells_the_place_in_line_and_then_the_claim():
    claim = OwnClaim(ORDER[1])
    review(claim, 0.0)
    waiting = claim.reason(status(0.0), 0.0)
    assert waiting.rule == "ticket.waiting"
    assert waiting.numbers == {"ticket": 0, "rank": 1, "candidates": 3}
    claim.claim(status(2.0), 2, 1, 2.0, alone=False)
    claimed = claim.reason(status(2.0), 2.0)
    assert claimed.rule == "ticket.claimed"


def test_a_factory_that_is_alone_starts_at_once():
    claim = OwnClaim(ORDER[0])
    review(claim, 0.0)
    claim.claim(status(0.0), 2, 1, 0.0, alone=True)
    assert claim.due == 0.0
    assert review(claim, 0.0) is ClaimStep.READY_TO_START


def test_the_second_in_rank_waits_two_seconds():
    claim = OwnClaim(ORDER[1])
    assert review(claim, 0.0) is ClaimStep.WAITING
    assert claim.due == 2.0
    assert review(claim, 1.9) is ClaimStep.WAITING
    assert review(claim, 2.0) is ClaimStep.READY_TO_CLAIM


def test_a_claim_by_another_ends_the_wait():
    claim = OwnClaim(ORDER[1])
    review(claim, 0.0)
    assert review(claim, 0.5, {ORDER[0]: 0}) is ClaimStep.NO_TURN


def test_a_claim_yields_to_a_better_one_and_not_to_a_worse():
    worse = OwnClaim(ORDER[1])
    better = OwnClaim(ORDER[0])
    for claim in (worse, better):
        review(claim, 5.0)
        review(claim, 10.0)
        claim.claim(status(10.0), 1, 1, 10.0, alone=False)
    both = {ORDER[0]: 0, ORDER[1]: 0}
    assert review(worse, 10.1, both) is ClaimStep.NO_TURN
    assert review(better, 10.1, both) is ClaimStep.CLAIMED
    assert worse.processors == 0


def test_a_late_timer_claims_anew():
    claim = OwnClaim(ORDER[0])
    review(claim, 0.0)
    claim.claim(status(0.0), 1, 1, 0.0, alone=False)
    assert review(claim, 1.6) is ClaimStep.CLAIMED
    assert claim.claimed_at == 1.6
    assert claim.due == 2.6


def test_a_veto_withdraws_the_claim():
    claim = OwnClaim(ORDER[0])
    review(claim, 0.0)
    claim.claim(status(0.0), 1, 1, 0.0, alone=False)
    assert review(claim, 0.5, able=False) is ClaimStep.NO_TURN
    assert claim.ticket == NO_CLAIM
    assert claim.processors == 0


def test_a_new_window_withdraws_the_claim():
    claim = OwnClaim(ORDER[0])
    review(claim, 0.0)
    claim.claim(status(0.0), 1, 1, 0.0, alone=False)
    newer = BackoffWindow(number=1, opener="f9", opened_at=0.0, length_seconds=60.0, streak=1)
    claim.review(status(0.5, window=newer), 0.5, able=True)
    assert claim.step is ClaimStep.NO_TURN


def changed(**fields):
    return replace(status(0.0), **fields)


@pytest.mark.parametrize(
    ("late", "step"), [(0.5, ClaimStep.READY_TO_START), (0.6, ClaimStep.CLAIMED)], ids=["half", "more"]
)
def test_a_claim_survives_a_timer_that_is_late_by_half_its_wait(late, step):
    claim = OwnClaim(ORDER[0])
    review(claim, 0.0)
    claim.claim(status(0.0), 1, 1, 0.0, alone=False)
    assert review(claim, 1.0 + late) is step


def test_a_claim_whose_wait_is_over_stays_ready():
    claim = OwnClaim(ORDER[0])
    review(claim, 0.0)
    claim.claim(status(0.0), 1, 1, 0.0, alone=False)
    review(claim, 1.0)
    assert review(claim, 5.0) is ClaimStep.READY_TO_START


@pytest.mark.parametrize(
    ("claimed_as", "then", "is_kept"),
    [
        (WindowState.PROBING, WindowState.GROWING, True),
        (WindowState.GROWING, WindowState.OPEN, False),
        (WindowState.GROWING, WindowState.EMPTY, False),
        (WindowState.OPEN, WindowState.OPEN, True),
        (WindowState.OPEN, WindowState.EMPTY, False),
    ],
)
def test_a_claim_lasts_while_the_state_of_its_target_calls_for_it(claimed_as, then, is_kept):
    claim = OwnClaim(ORDER[0])
    claim.review(changed(state=claimed_as), 0.0, able=True)
    claim.claim(changed(state=claimed_as), 1, 1, 0.0, alone=False)
    claim.review(changed(state=then), 0.5, able=True)
    assert (claim.step is ClaimStep.CLAIMED) is is_kept


def test_a_claim_under_a_cap_does_not_yield_for_a_ticket():
    claim = OwnClaim(ORDER[1])
    claim.claim(changed(state=WindowState.OPEN), 2, 3, 0.0, alone=False)
    claim.review(replace(status(0.0, {ORDER[0]: 0}), state=WindowState.OPEN, taken=1), 0.5, able=True)
    assert claim.step is ClaimStep.CLAIMED
    assert claim.size == 2


@pytest.mark.parametrize(
    ("turn", "due"),
    [
        pytest.param(Turn(1, 2), 4.0, id="the same turn"),
        pytest.param(Turn(1, 1), 2.0, id="a better rank keeps the time waited"),
        pytest.param(Turn(2, 2), 5.0, id="another ticket begins again"),
    ],
)
def test_the_wait_for_a_rank_belongs_to_its_ticket(turn, due):
    claim = OwnClaim(ORDER[0])
    claim.review(status(0.0), 0.0, able=True, deal=lambda: Turn(1, 2))
    claim.review(status(1.0), 1.0, able=True, deal=lambda: turn)
    assert claim.due == due


@pytest.mark.parametrize(
    ("state", "unreachable", "before", "due"),
    [
        pytest.param(WindowState.PROBING, ORDER[:2], {"able": True}, 2.0, id="a second for each host ahead"),
        pytest.param(WindowState.PROBING, (), {"able": True}, 0.0, id="it hears others"),
        pytest.param(WindowState.GROWING, ORDER[:2], {"able": True}, 0.0, id="only probes"),
        pytest.param(WindowState.PROBING, ORDER[:2], {"able": False}, 3.0, id="from when it is able"),
        pytest.param(
            WindowState.PROBING, ORDER[:2], {"able": False, "lacks_room": True}, 2.0, id="or only lacks room"
        ),
    ],
)
def test_hosts_that_are_cut_off_from_each_other_stagger_their_probes(state, unreachable, before, due):
    claim = OwnClaim(ORDER[2])
    alone = changed(state=state, candidates=(ORDER[2],))
    claim.review(alone, 0.0, unreachable=unreachable, **before)
    claim.review(alone, 1.0, unreachable=unreachable, able=True)
    assert claim.due == due


@pytest.mark.parametrize(
    ("fields", "rule"),
    [
        ({"state": WindowState.EMPTY, "demand": counted(0)}, Rule.QUEUE_EMPTY),
        ({"state": WindowState.EMPTY}, Rule.QUEUE_UNANSWERED),
        ({"state": WindowState.BACK_OFF}, Rule.WINDOW_BACK_OFF),
        ({"taken": 1}, Rule.TICKET_NONE_FREE),
        ({}, Rule.TICKET_READY_TO_CLAIM),
    ],
)
def test_the_reason_follows_the_state_of_the_target(fields, rule):
    claim = OwnClaim(ORDER[0])
    claim.review(changed(**fields), 0.0, able=True)
    assert claim.reason(changed(**fields), 0.0).rule == rule


def test_the_reason_tells_the_rest_of_the_back_off():
    paused = status(20.0, window=BackoffWindow(1, "f1", 0.0, 60.0, 1))
    assert OwnClaim(ORDER[0]).reason(paused, 20.0).numbers == {"left_seconds": 40.0}


@pytest.mark.parametrize(
    ("ahead", "room", "later", "machines"),
    [
        pytest.param(3, 8, 0.0, 2, id="what the hosts ahead leave"),
        pytest.param(3, 1, 0.0, 1, id="as far as there is room"),
        pytest.param(5, 8, 0.9, 0, id="the hosts ahead get their turn"),
        pytest.param(5, 8, 1.0, 5, id="they have let it pass"),
    ],
)
def test_a_turn_in_the_order_of_hosts_is_for(ahead, room, later, machines):
    turn = OwnTurn()
    for now in (0.0, later):
        turn.review(Line(wanted=5, ahead=ahead, most=8), room, 1.0, now)
    assert turn.machines == machines


LARGE = Target(name="large", target_share=1.0, min_processors=8, max_processors=16)
CALL = RoomDemand(target=LARGE, window=initial_window(0.0), allowed=1, holders=(), able=False, factories=3)
SOON = PATIENCE_SECONDS + FAR_SECONDS + SPREAD_SECONDS_MAX
"""By then whoever is starved keeps room."""
BEFORE = next(f"f{n}" for n in range(50) if not keeps_reservation("large", CALL.window, "me", [f"f{n}"], 1))
BEHIND = next(f"f{n}" for n in range(50) if keeps_reservation("large", CALL.window, "me", [f"f{n}"], 1))


def _review(reservation, now, call=CALL, room_in=300.0):
    reservation.review(call, lambda: room_in, now, Random(0))
    return reservation.processors


def _kept(call=CALL, room_in=300.0):
    reservation = OwnReservation("me")
    _review(reservation, 0.0, call, room_in)
    _review(reservation, SOON, call, room_in)
    return reservation


def test_a_starved_target_gets_the_room_of_its_smallest_machine_after_a_while():
    reservation = OwnReservation("me")
    assert _review(reservation, 0.0) == 0
    assert PATIENCE_SECONDS < reservation.due < SOON
    assert reservation.next_change(0.0) == reservation.due
    assert _review(reservation, reservation.due - 0.1) == 0
    assert _review(reservation, reservation.due) == 8
    assert reservation.next_change(SOON) == reservation.until


def test_it_is_kept_until_all_that_runs_has_to_be_gone_and_then_others_have_their_turn():
    reservation = _kept()
    assert reservation.until == SOON + 300.0 + MARGIN_SECONDS
    assert _review(reservation, reservation.until) == 0
    assert _review(reservation, SOON + 400.0 + SOON) == 0
    assert reservation.next_change(SOON + 400.0) == SOON + 300.0 + MARGIN_SECONDS + REST_SECONDS
    again = reservation.next_change(SOON + 400.0)
    _review(reservation, again)
    assert _review(reservation, again + SOON) == 8


def test_where_nobody_knows_when_machines_end_it_is_a_day():
    assert _kept(room_in=float("inf")).until == SOON + RESERVATION_SECONDS_MAX


@pytest.mark.parametrize(
    ("call", "room_in"),
    [
        (replace(CALL, allowed=0), 300.0),
        (replace(CALL, able=True), 300.0),
        (replace(CALL, holders=(BEHIND,)), 300.0),
        (CALL, None),
    ],
    ids=["nothing is lacking", "somebody could start one", "enough others do", "it never fits"],
)
def test_there_is_none_where(call, room_in):
    assert _kept(call, room_in).processors == 0


def test_when_somebody_else_has_started_it_patience_begins_anew():
    reservation = _kept()
    assert _review(reservation, SOON + 1, replace(CALL, allowed=0)) == 0
    assert reservation.starved_since is None
    assert _review(reservation, SOON + 2) == 0


def test_of_two_that_began_together_the_smaller_lot_stays():
    assert _review(_kept(), SOON + 1, replace(CALL, holders=(BEHIND,))) == 8
    assert _review(_kept(), SOON + 1, replace(CALL, holders=(BEFORE,))) == 0


def test_when_the_other_one_is_gone_its_turn_comes_again():
    reservation = OwnReservation("me")
    _review(reservation, 0.0, replace(CALL, holders=(BEFORE,)))
    _review(reservation, 500.0)
    assert 500.0 < reservation.due < 500.0 + FAR_SECONDS + SPREAD_SECONDS_MAX


def test_room_that_is_kept_for_another_target_has_its_turn_first():
    reservation = OwnReservation("me")
    waiting = replace(CALL, others_first=True)
    _review(reservation, 0.0, waiting)
    assert _review(reservation, SOON, waiting) == 0
    _review(reservation, SOON + 1)
    assert _review(reservation, 2 * SOON) == 8


@pytest.mark.parametrize(("idled", "kept"), [(True, 8), (False, 0)])
def test_only_room_for_which_processors_stood_idle_goes_to_it_before_all_others(idled, kept):
    reservation = _kept()
    _review(reservation, SOON + 1, replace(CALL, idle_here=idled))
    assert _review(reservation, SOON + 2, replace(CALL, able=True, able_here=True)) == kept


def test_a_probe_that_found_no_work_last_time_waits_longer_for_room():
    call = replace(CALL, patience_seconds=1800.0)
    reservation = OwnReservation("me")
    _review(reservation, 0.0, call)
    assert _review(reservation, 1799.0, call) == 0
    assert _review(reservation, 1740.0 + SOON, call) == 8


def test_a_reservation_that_is_renewed_lasts_as_long_again():
    reservation = _kept()
    reservation.renew(SOON + 100)
    assert reservation.until == SOON + 100 + 300.0 + MARGIN_SECONDS


def test_only_a_reservation_that_is_kept_is_renewed():
    reservation = OwnReservation("me")
    reservation.renew(0.0)
    assert reservation.kept_at is None


def test_the_time_at_which_the_room_is_likely_is_never_put_off():
    reservation = _kept()
    for later, expected_in in ((1, 100), (2, 50), (3, 200)):
        _review(reservation, SOON + later, replace(CALL, expected_in=lambda seconds=expected_in: seconds))
    assert reservation.likely_at == SOON + 52


def test_no_room_is_likely_before_any_is_kept():
    reservation = OwnReservation("me")
    _review(reservation, 0.0, replace(CALL, expected_in=lambda: 100))
    assert reservation.likely_at == math.inf


def test_a_host_whose_room_is_likely_to_come_early_keeps_it_first():
    early = OwnReservation("me")
    late = OwnReservation("me")
    _review(early, 0.0, replace(CALL, expected_in=lambda: 10))
    _review(late, 0.0)
    assert early.due < late.due


def test_processors_that_were_idle_before_any_room_was_kept_give_it_no_right():
    reservation = _kept(replace(CALL, idle_here=True))
    assert _review(reservation, SOON + 1, replace(CALL, able=True, able_here=True)) == 0
