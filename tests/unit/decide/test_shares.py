"""Shares: chances in proportion to what is lacking, on both levels."""

from collections import Counter
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from vacnet.decide.shares import (
    Contender,
    Quota,
    Turnover,
    choose,
    deficit,
    deficits,
    draw,
    fair_shares,
    free_soon,
)

COUNTS = st.integers(0, 200)


def contender(name: str, share: float, running: float, group: str = "") -> Contender:
    return Contender(name, group or name, share, running)


def test_what_lacks_most_has_the_best_chance_and_what_has_enough_none() -> None:
    lots = {lot.target: lot for lot in deficits([contender("a", 3, 0), contender("b", 1, 5)], 5, 5)}
    assert lots["a"].due == pytest.approx(7.5)
    assert lots["a"].weight == pytest.approx(7.5)
    assert lots["b"].weight == 0


def test_what_is_ending_adds_to_the_chance_of_its_target_but_not_to_its_due():
    lots = deficits([contender("a", 1, 46), contender("b", 1, 53)], 99, 1, {"b": 20.0})
    assert [lot.ending for lot in lots] == [0, 20]
    assert [lot.weight for lot in lots] == [4, 17]
    assert [lot.due for lot in lots] == [50, 50]


def test_ends_at_a_steady_rate_are_no_surge_but_many_at_once_are_for_a_moment():
    turnover = Turnover()
    assert turnover.surge(0.0) == 0
    for tenth in range(1200):
        turnover.add(1.0, tenth / 10)
    assert turnover.surge(120.0) < 0.5
    turnover.add(50.0, 120.0)
    assert turnover.surge(120.0) == pytest.approx(45, abs=1)
    assert turnover.surge(130.0) == 0


def test_when_nothing_lacks_the_shares_themselves_are_the_chances() -> None:
    lots = deficits([contender("a", 3, 300), contender("b", 1, 100)], 400, 0)
    assert [lot.weight for lot in lots] == [3, 1]


def test_a_group_of_two_against_one_of_equal_share_is_half_and_half() -> None:
    contenders = [contender("a", 1, 0, "ab"), contender("b", 1, 0, "ab"), contender("c", 2, 0)]
    lots = {lot.target: lot.weight for lot in deficits(contenders, 0, 100)}
    assert lots["a"] + lots["b"] == pytest.approx(lots["c"])
    assert lots["a"] == pytest.approx(lots["b"])


@given(
    st.lists(st.tuples(st.floats(0.01, 100), st.floats(0, 1000)), min_size=1, max_size=8),
    st.floats(0, 1000),
    st.integers(0, 2**32),
)
def test_somebody_is_always_chosen(rows: list[tuple[float, float]], free: float, seed: int) -> None:
    contenders = [contender(str(n), share, running) for n, (share, running) in enumerate(rows)]
    lots = deficits(contenders, sum(running for _, running in rows), free)
    assert choose(lots, Random(seed).random()) in {c.target for c in contenders}
    assert all(lot.weight >= 0 for lot in lots)


def test_draws_follow_the_weights() -> None:
    rng = Random(1)
    lots = deficits([contender("a", 3, 0), contender("b", 1, 0)], 0, 40)
    drawn = Counter(choose(lots, rng.random()) for _ in range(4000))
    assert drawn["a"] == pytest.approx(3000, abs=120)


def test_a_choice_tells_all_that_is_needed_to_make_it_again() -> None:
    contenders = [contender("a", 3, 0), contender("b", 1, 4), contender("c", 4, 9)]
    for choice in (draw(contenders, 13, 7, Random(seed)) for seed in range(50)):
        assert choice.lots == deficits(contenders, choice.running, choice.free)
        assert choice.chosen == choose(choice.lots, choice.mark)
        assert {lot.due for lot in choice.lots} == {7.5, 2.5, 10}


def test_within_a_group_a_member_above_its_due_has_no_chance():
    contenders = [contender("a", 1, 0, "ab"), contender("b", 1, 30, "ab"), contender("c", 2, 50)]
    assert [lot.weight for lot in deficits(contenders, 80, 20)] == [20, 0, 0]


@pytest.mark.parametrize(
    ("free", "pause", "soon"), [(64, 0.5, 8), (5, 0.5, 5), (-3, 0.5, 0), (64, 1 / 32, 64)]
)
def test_a_factory_soon_fills_what_it_can_start_in_two_seconds(free, pause, soon):
    assert free_soon(free, 2, pause) == soon


@pytest.mark.parametrize(
    ("demands", "minimums", "fair"),
    [
        pytest.param((99, 99, 99), (0, 0, 0), [6, 12, 18], id="by shares"),
        pytest.param((99, 99, 6), (0, 0, 0), [10, 20, 6], id="what one leaves goes to the others"),
        pytest.param((7, 99, 6), (0, 0, 0), [7, 23, 6], id="and what they leave in turn"),
        pytest.param((1, 2, 3), (0, 0, 0), [1, 2, 3], id="room to spare"),
        pytest.param((99, 99, 99), (16, 0, 0), [16, 8, 12], id="a minimum above the share"),
        pytest.param((99, 99, 99), (5, 0, 0), [6, 12, 18], id="a minimum within it"),
        pytest.param(
            (99, 99, 99), (16, 11, 0), [16, 11, 9], id="one minimum pushes another target to its own"
        ),
        pytest.param((99, 99, 99), (30, 30, 0), [30, 30, 0], id="minimums beyond the capacity"),
    ],
)
def test_fair_shares_of_36_processors(demands, minimums, fair):
    contenders = [contender("a", 1, 0), contender("b", 2, 0), contender("c", 3, 0)]
    found = fair_shares(
        contenders, dict(zip("abc", demands, strict=True)), 36, dict(zip("abc", minimums, strict=True))
    )
    assert [found[name] for name in "abc"] == pytest.approx(fair)


def test_a_target_without_a_share_gets_nothing_even_of_an_empty_space():
    assert fair_shares([contender("a", 0, 0)], {"a": 9}, 36) == {"a": 0}


def _lack(large: float, small: float, *, share: float = 1.0, capacity: float = 48.0) -> float:
    contenders = (Contender("large", "large", share, large), Contender("small", "small", 100 - share, small))
    return deficit("large", contenders, capacity)


def test_what_a_target_lacks_is_its_share_of_the_space_without_what_it_has() -> None:
    assert _lack(0, 48) == pytest.approx(0.48)
    assert _lack(8, 40) == 0.0
    assert _lack(8, 40, share=50.0) == pytest.approx(16.0)


def test_a_member_of_a_group_that_has_its_due_lacks_nothing() -> None:
    contenders = (
        Contender("large", "g", 10.0, 0.0),
        Contender("other", "g", 10.0, 40.0),
        Contender("small", "small", 80.0, 60.0),
    )
    assert deficit("large", contenders, 100.0) == 0.0
    assert deficit("large", contenders[:1] + contenders[2:], 100.0) == pytest.approx(100 / 9)


def test_one_without_a_share_lacks_nothing() -> None:
    assert deficit("large", (Contender("small", "small", 1.0, 0.0),), 48.0) == 0.0


@given(st.floats(0, 100), COUNTS, COUNTS, st.floats(0.1, 100), st.floats(0, 1e4), st.integers(1, 64))
def test_no_more_keep_room_than_machines_are_lacking_or_could_start(
    has: float, could: int, left: int, share: float, capacity: float, size: int
) -> None:
    contenders = (Contender("large", "large", share, has), Contender("small", "small", 1.0, 0.0))
    quota = Quota(
        target="large", contenders=contenders, capacity=capacity, size=size, startable=could, left=left
    )
    due = share / (share + 1) * capacity
    assert 0 <= quota.allowed <= min(could, left)
    assert quota.allowed * size <= max(0.0, due - has) + size * (1 + 1e-9)
    assert quota.allowed or min(could, left) == 0 or due - has <= 1e-9


@pytest.mark.parametrize(
    ("fields", "allowed"),
    [
        pytest.param({}, 3, id="rounded up"),
        pytest.param({"rounds_down": True}, 2, id="rounded down"),
        pytest.param({"unused": 8.0}, 4, id="with what others leave"),
        pytest.param({"startable": 1}, 1, id="its window"),
        pytest.param({"left": 2}, 2, id="its cap"),
    ],
)
def test_for_how_many_machines_of_eight_a_target_that_lacks_20_processors_keeps_room(fields, allowed):
    contenders = (contender("large", 1, 0), contender("small", 1, 40))
    limits = {"startable": 99, "left": 99, **fields}
    assert Quota(target="large", contenders=contenders, capacity=40, size=8, **limits).allowed == allowed


def test_where_no_target_has_a_share_none_lacks_anything():
    assert deficit("a", [contender("a", 0, 0)], 48.0) == 0
