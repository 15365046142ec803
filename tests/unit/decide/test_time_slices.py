"""How targets take turns if they are due less than one machine each."""

import pytest

from vacnet.decide.time_slices import Party, Round, round_of

MINUTE = 60


@pytest.mark.parametrize(
    ("parts", "slices", "rests"),
    [
        pytest.param([0.5, 0.5], [15, 15], [15, 15], id="equal shares"),
        pytest.param([0.75, 0.25], [15, 5], [5, 15], id="three to one"),
        pytest.param([0.25] * 4, [5] * 4, [15] * 4, id="four targets"),
        pytest.param([0.99, 0.01], [15, 1], [15 / 99, 15], id="no slice is below a minute"),
    ],
)
def test_slices_follow_the_shares_and_the_longest_rest_is_15_minutes(parts, slices, rests):
    parties = [Party(part, 0.0) for part in parts]
    turns = round_of(parties)
    assert [turns.slice_of(one) / MINUTE for one in parties] == pytest.approx(slices)
    assert [turns.rest_of(one) / MINUTE for one in parties] == pytest.approx(rests)


@pytest.mark.parametrize(
    ("parties", "minutes"),
    [
        pytest.param([Party(0.5, 60)] * 2, 30, id="quick starts"),
        pytest.param([Party(0.5, 300)] * 2, 100, id="slow starts"),
        pytest.param([Party(0.5, 300)] * 4, 100, id="on two machines side by side"),
        pytest.param([Party(0.25, 300)] * 2, 100, id="on a part of one machine"),
    ],
)
def test_start_ups_take_at_most_a_tenth_of_a_round(parties, minutes):
    assert round_of(parties).seconds == pytest.approx(minutes * MINUTE)


def test_a_worker_works_for_at_least_as_long_as_it_took_to_start():
    assert Round().slice_of(Party(0.01, 200)) == 400


def test_a_slice_that_was_made_longer_adds_to_the_longest_wait():
    assert round_of([Party(0.5, 0)] * 2).longest_wait == 15 * MINUTE
    assert round_of([Party(0.99, 0), Party(0.01, 0)]).longest_wait == pytest.approx(16 * MINUTE, abs=10)


def test_a_target_that_is_due_more_than_a_machine_does_not_rest_and_keeps_nobody_waiting_for_longer():
    turns = round_of([Party(0.5, 0)] * 2)
    assert turns.rest_of(Party(3, 0)) == 0
    assert turns.slice_of(Party(3, 0)) == 15 * MINUTE


def test_without_turns_no_wait_is_explained():
    assert round_of([]).longest_wait == 0
