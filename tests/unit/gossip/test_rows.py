"""Windows and holds merge to the same in any order, grouping and repetition."""

from functools import partial, reduce

import pytest
from hypothesis import given
from hypothesis import strategies as st

from vacnet.gossip.rows import (
    NO_HOLD,
    BackoffWindow,
    Hold,
    initial_window,
    merge_holds,
    merge_windows,
    next_hold,
    window_hash,
)


def merge(target, *windows):
    return merge_windows(target, windows)


WINDOWS = st.builds(
    BackoffWindow,
    number=st.integers(0, 3),
    opener=st.sampled_from(["a", "b", "c"]),
    opened_at=st.integers(0, 1000).map(float),
    length_seconds=st.integers(0, 100).map(float),
    streak=st.integers(0, 5),
    open=st.booleans(),
)


@given(WINDOWS, WINDOWS)
def test_merging_is_commutative(one, other):
    assert merge("t", one, other) == merge("t", other, one)


@given(WINDOWS, WINDOWS, WINDOWS)
def test_merging_is_associative(one, two, three):
    assert merge("t", merge("t", one, two), three) == merge("t", one, merge("t", two, three))


@given(WINDOWS, WINDOWS)
def test_merging_is_idempotent(one, other):
    both = merge("t", one, other)
    assert merge("t", one, one) == one
    assert merge("t", both, one) == merge("t", both, other) == both


@given(WINDOWS, WINDOWS)
def test_the_higher_number_wins_whole(one, other):
    if one.number != other.number:
        assert merge("t", one, other) == max(one, other, key=lambda window: window.number)


def test_of_two_openers_of_one_number_the_smaller_hash_wins():
    one = BackoffWindow(3, "a", 10.0, 60.0, 1)
    other = BackoffWindow(3, "b", 5.0, 30.0, 2, open=True)
    smaller = min(("a", "b"), key=lambda opener: window_hash("t", 3, opener))
    assert merge("t", one, other).opener == smaller
    assert merge("t", one, other) in (one, other)


def test_which_opener_wins_depends_on_target_and_number():
    winners = {
        min("ab", key=lambda opener: window_hash(target, number, opener))
        for target in ("t", "u", "v")
        for number in range(5)
    }
    assert winners == {"a", "b"}


def test_of_two_copies_the_greatest_age_and_openness_stand():
    one = BackoffWindow(3, "a", 10.0, 60.0, 3)
    other = BackoffWindow(3, "a", 12.0, 30.0, 1, open=True)
    assert merge("t", one, other) == BackoffWindow(3, "a", 10.0, 30.0, 1, open=True)


def test_a_target_never_tried_is_past_its_window():
    window = initial_window(50.0)
    assert window.ends_at() == 50.0
    assert window.age(60.0) == 10.0
    assert window.identity == (0, "")


@pytest.mark.medium
@given(st.lists(WINDOWS, min_size=1))
def test_many_windows_come_to_what_they_come_to_one_by_one(windows):
    assert merge_windows("t", windows) == reduce(partial(merge, "t"), windows)


HOLDS = st.builds(
    Hold,
    number=st.integers(0, 3),
    author=st.sampled_from(["", "f1", "f2", "f3"]),
    at=st.floats(0, 100),
    held=st.booleans(),
    reason=st.sampled_from(["", "a", "b"]),
)


def _all(holds):
    return reduce(lambda one, other: merge_holds("t", one, other), holds)


@given(st.lists(HOLDS, min_size=1, max_size=5), st.randoms(use_true_random=False))
def test_the_order_of_meeting_does_not_matter(holds, random):
    other = list(holds)
    random.shuffle(other)
    assert _all(holds) == _all(other) == _all([*other, *holds])


@given(HOLDS)
def test_what_is_said_later_stands(before):
    said = next_hold(before, "f9", "why", held=not before.held, now=200.0)
    assert merge_holds("t", before, said) == merge_holds("t", said, before) == said
    assert said.held is not before.held


def test_a_release_is_not_undone_by_an_old_copy():
    held = next_hold(NO_HOLD, "f1", "bad image", held=True, now=1.0)
    released = next_hold(held, "f2", "", held=False, now=5.0)
    assert not merge_holds("t", released, held).held
