"""The factors of shares with memory."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.unit.decide.ledgers import WEEK, after_a_week, terms
from vacnet.config.model import DAY_SECONDS, Target
from vacnet.decide.share_factors import (
    FACTOR_MAX,
    FACTOR_MIN,
    Balance,
    add_up,
    factors,
    rounds_down,
    terms_of,
)
from vacnet.gossip.rows import PastUse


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
    shares = terms(capped=70, a=15, b=15)
    has = {"capped": 55, "a": 22, "b": 23}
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


def test_a_target_that_is_being_repaid_still_makes_the_others_look_ahead():
    shares = terms(a=1, b=1)
    balances = after_a_week(shares, a=49, b=51).balances
    assert factors(balances, {"a": 50, "b": 50}, shares, 100)["b"] < 1
    assert factors(balances, {"a": 40, "b": 60}, shares, 100)["b"] == 1


def test_factors_reach_their_bounds_and_go_no_further():
    shares = terms(a=1, b=1)
    assert factors(after_a_week(shares, a=10, b=90).balances, {}, shares, 100)["a"] == FACTOR_MAX
    shares = terms(a=1, b=99)
    assert factors(after_a_week(shares, a=30, b=70).balances, {}, shares, 100)["a"] == FACTOR_MIN


def test_hosts_that_are_away_do_not_enlarge_the_factors():
    shares = terms(a=1, b=1)
    balances = {"a": Balance(49.5, 50), "b": Balance(50.5, 50)}
    assert factors(balances, {}, shares, 10) == factors(balances, {}, shares, 100)


def test_a_target_without_a_share_has_no_part():
    assert terms(a=3, b=1, none=0).parts == {"a": 0.75, "b": 0.25}


def use(had, has=0.0, correction=0.0):
    return PastUse(had, correction, at=0.0, half_life_seconds=WEEK, has_factor=True), has


@pytest.mark.parametrize(
    ("now", "had"),
    [
        pytest.param(0, 40, id="as sent"),
        pytest.param(WEEK, 25, id="a half-life later"),
        pytest.param(-WEEK, 40, id="a row from the future"),
    ],
)
def test_the_use_on_all_hosts_adds_up_and_moves_towards_what_a_target_has_now(now, had):
    uses = {"a": {"f1": use(30, has=10), "f2": use(10)}, "b": {"f1": use(0)}}
    assert add_up(uses, {"a": 0.75, "b": 0.25}, now) == {
        "a": Balance(had, 0.75 * had),
        "b": Balance(0, 0.25 * had),
    }


def test_a_new_target_is_owed_nothing_by_hosts_that_lack_it_either():
    uses = {"old": {"f1": use(40, correction=20), "f2": use(60)}, "new": {"f1": use(0, correction=-20)}}
    assert add_up(uses, {"old": 0.5, "new": 0.5}, 0.0)["new"] == Balance(0, 0)


@pytest.mark.parametrize(
    ("factor", "seconds", "is_rounded_down"),
    [(0.8, 0, True), (0.81, 0, False), (0.5, DAY_SECONDS - 1, True), (0.5, DAY_SECONDS, False)],
)
def test_a_target_that_is_ahead_gets_only_whole_machines_but_one_a_day(factor, seconds, is_rounded_down):
    assert rounds_down(factor, seconds) is is_rounded_down
