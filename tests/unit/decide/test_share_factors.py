"""The factors of shares with memory, and the ledger that they come from."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from vacnet.config.model import DAY_SECONDS, Target
from vacnet.decide.share_factors import FACTOR_MAX, FACTOR_MIN, Balance, factors, terms_of
from vacnet.decide.use_ledger import UseLedger

WEEK = 7 * DAY_SECONDS


def terms(**shares):
    return terms_of([Target(name=name, target_share=n, share_half_life_days=7) for name, n in shares.items()])


def after_a_week(shares, **has):
    return UseLedger(0.0).advanced(has, shares, WEEK)


def test_use_that_is_one_half_life_old_counts_half():
    shares = terms(a=3, b=1)
    ledger = after_a_week(shares, a=80)
    assert ledger.balances == {"a": Balance(40, 30), "b": Balance(0, 10)}
    assert ledger.advanced({}, shares, 2 * WEEK).balances == {"a": Balance(20, 15), "b": Balance(0, 5)}


def test_targets_that_had_their_shares_keep_them():
    shares = terms(a=3, b=1)
    assert factors(after_a_week(shares, a=75, b=25).balances, {}, shares, 100) == {"a": 1, "b": 1}


def test_a_target_without_work_does_not_hide_the_difference_between_others():
    shares = terms(away=8, a=1, b=1)
    found = factors(after_a_week(shares, a=48, b=52).balances, {}, shares, 100)
    assert found["away"] == FACTOR_MAX > found["a"] > 1.2
    assert found["b"] < 0.9


def test_use_of_a_nearly_empty_site_counts_for_little():
    shares = terms(a=1, b=1)
    assert 1 < factors(after_a_week(shares, a=2).balances, {}, shares, 1000)["b"] < 1.1


@pytest.mark.parametrize("shares", [terms(a=1, b=1, new=5), terms(a=9, b=1), terms(a=500, b=500)])
def test_nothing_is_owed_for_the_time_before_a_change_of_shares(shares):
    ledger = after_a_week(terms(a=1, b=1), a=50, b=50).advanced({}, shares, WEEK)
    assert set(factors(ledger.balances, {}, shares, 100).values()) == {1}


def test_a_target_that_is_gone_is_kept_until_it_has_faded():
    ledger = after_a_week(terms(a=1, b=1), a=50, b=50)
    kept = []
    for week in range(2, 15):
        ledger = ledger.advanced({"a": 100}, terms(a=1), week * WEEK)
        kept.append("b" in ledger.balances)
    assert kept == [True] * 8 + [False] * 5  # 25 / 2^8 is a thousandth of 100


def test_while_nobody_kept_the_ledger_machines_count_from_their_start():
    shares = terms(a=1, b=1)
    ledger = UseLedger(0.0).resumed([(WEEK, "b", 8), (-WEEK, "a", 8)], shares, 2 * WEEK)
    assert ledger.balances == {"a": Balance(6, 5), "b": Balance(4, 5)}


def test_the_longest_half_life_holds_and_only_for_targets_that_have_one():
    days = {"a": 1, "b": 7, "c": 0}
    shares = terms_of([Target(name=name, target_share=1, share_half_life_days=days[name]) for name in days])
    assert shares.half_life_seconds == WEEK
    assert factors(after_a_week(shares, c=9).balances, {}, shares, 9) == {"a": FACTOR_MAX, "b": FACTOR_MAX}


@given(st.lists(st.tuples(st.floats(0, 1e6), st.floats(0, 1e9)), min_size=1), st.floats(0, 1e9))
def test_factors_stay_within_their_bounds(targets, capacity):
    shares = terms(first=1, **{f"t{n}": share for n, (share, _) in enumerate(targets)})
    ledger = after_a_week(shares, **{f"t{n}": has for n, (_, has) in enumerate(targets)})
    assert all(
        FACTOR_MIN <= one <= FACTOR_MAX for one in factors(ledger.balances, {}, shares, capacity).values()
    )


def test_a_large_target_at_its_limit_does_not_hide_the_difference_between_others():
    shares, has = terms(capped=70, a=15, b=15), {"capped": 55, "a": 22, "b": 23}
    found = factors(after_a_week(shares, capped=55, a=20, b=25).balances, has, shares, 100)
    assert found["a"] > 2 * found["b"]


def test_a_group_pays_for_what_any_member_has_had():
    groups = {"single": "atlas", "multi": "atlas", "other": ""}
    shares = terms_of(
        [Target(name=n, group=groups[n], target_share=1, share_half_life_days=7) for n in groups]
    )
    found = factors(after_a_week(shares, single=80, other=20).balances, {}, shares, 100)
    assert found["other"] > found["multi"] > 1 > found["single"]
    assert factors(after_a_week(shares, single=60, other=30).balances, {}, shares, 90)["other"] == 1


def test_a_longer_half_life_does_not_enlarge_what_is_owed():
    shares = terms(a=1, b=1)
    ledger = after_a_week(shares, a=80).advanced({}, replace(shares, half_life_seconds=10 * WEEK), WEEK)
    assert ledger.balances == {"a": Balance(4, 2), "b": Balance(0, 2)}
