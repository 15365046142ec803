"""The room that is kept for a target while other machines leave it."""

import math

import pytest

from vacnet.agent.room.awaited import AwaitedRoom
from vacnet.decide.target_status import TargetReport
from vacnet.gossip.rows import TargetRow, initial_window

ASKED_AT = 1000.0
UNTIL = 1100.0


def asked(processors=4, **fields):
    room = AwaitedRoom(processors=processors, has_turn=True, **fields)
    room.note_asked(ASKED_AT, UNTIL, is_guess=False)
    return room


def awaiting(**processors):
    row = {
        name: TargetRow(target="t", window=initial_window(0), processors_awaited=count)
        for name, count in processors.items()
    }
    return [TargetReport(name, live=True, keeps_tickets=True, row=row[name]) for name in row]


def test_room_is_awaited_until_the_machines_must_have_left():
    assert asked().due == UNTIL


@pytest.mark.parametrize(
    ("after", "seconds"),
    [
        pytest.param(30, 60, id="at least as long as the machines get"),
        pytest.param(200, 200, id="as long as it has lasted"),
        pytest.param(5000, 600, id="at most ten minutes"),
    ],
)
def test_a_further_request_doubles_the_wait(after, seconds):
    room = asked()
    now = ASKED_AT + after
    room.note_asked(now, now + 60, is_guess=False)
    assert room.until == now + seconds
    assert room.asked_at == ASKED_AT


def test_no_more_is_kept_than_the_target_is_still_short_of():
    room = asked(4)
    room.wait_for_starts(3, ASKED_AT, has_room=False, asks_again=True)
    assert room.processors == 3
    room.wait_for_starts(9, ASKED_AT, has_room=False, asks_again=True)
    assert room.processors == 3


@pytest.mark.parametrize(
    ("has_room", "after", "due"),
    [
        pytest.param(False, 10, UNTIL, id="not free yet"),
        pytest.param(True, 10, ASKED_AT + 70, id="free and unused for a minute"),
        pytest.param(True, 90, UNTIL, id="free only just before the end"),
    ],
)
def test_when_room_is_given_up(has_room, after, due):
    room = asked()
    room.wait_for_starts(4, ASKED_AT + after, has_room=has_room, asks_again=True)
    assert room.due == due
    assert room.processors == 4


@pytest.mark.parametrize(
    ("rounds", "has_room", "asks_again", "rest"),
    [
        pytest.param(0, False, True, 0, id="others are asked at once if the first stay"),
        pytest.param(1, False, True, 100, id="then after as long as the wait took"),
        pytest.param(2, False, True, 300, id="then ever later"),
        pytest.param(5000, False, True, 1800, id="but after half an hour at the latest"),
        pytest.param(0, True, True, 600, id="the room was not used"),
        pytest.param(0, False, False, 600, id="older rules"),
    ],
)
def test_after_a_wait_in_vain_the_target_rests(rounds, has_room, asks_again, rest):
    room = asked(rounds=rounds)
    room.wait_for_starts(4, UNTIL, has_room=has_room, asks_again=asks_again)
    assert room.rest_until == UNTIL + rest
    assert room.processors == 0
    assert room.rounds == rounds + 1


def test_a_start_uses_its_part_of_the_room_and_renews_the_wait_for_the_rest():
    room = asked(4, rounds=3)
    room.wait_for_starts(4, ASKED_AT, has_room=True, asks_again=True)
    room.use(1, ASKED_AT + 1)
    assert room.processors == 3
    assert room.due == UNTIL
    assert room.rounds == 0


def test_a_start_before_anybody_was_asked_leaves_the_time_of_the_request():
    room = AwaitedRoom(processors=4, due=5.0)
    room.use(1, 4.0)
    assert room.due == 5.0


def test_the_start_that_fills_the_room_lets_the_next_round_begin_at_once():
    room = asked(4)
    room.use(4, 1010.0)
    assert room.asked_at is None
    assert room.due == 1010.0


def test_a_start_without_awaited_room_begins_no_round():
    room = AwaitedRoom()
    room.use(1, 1010.0)
    assert room.due == math.inf


def test_a_host_whose_awaited_room_has_not_changed_lately_is_left_out():
    room = AwaitedRoom()
    room.follow_others(awaiting(stuck=4, moving=4, done=4), 10.0)
    room.follow_others(awaiting(stuck=4, moving=3, done=0, new=2), 20.0)
    assert room.others_since(10.0) == {"stuck": 4, "moving": 3, "new": 2}
    assert room.others_since(11.0) == {"moving": 3, "new": 2}
