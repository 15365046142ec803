"""What each target has had on one host, and what it was promised there."""

from msgspec.structs import replace

from tests.unit.decide.ledgers import WEEK, after_a_week, terms
from vacnet.decide.share_factors import Balance
from vacnet.decide.use_ledger import UseLedger


def test_use_that_is_one_half_life_old_counts_half():
    shares = terms(a=3, b=1)
    ledger = after_a_week(shares, a=80)
    assert ledger.balances == {"a": Balance(40, 30), "b": Balance(0, 10)}
    assert ledger.advanced({}, shares, 2 * WEEK).balances == {"a": Balance(20, 15), "b": Balance(0, 5)}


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


def test_a_longer_half_life_does_not_enlarge_what_is_owed():
    shares = terms(a=1, b=1)
    ledger = after_a_week(shares, a=80).advanced({}, replace(shares, half_life_seconds=10 * WEEK), WEEK)
    assert ledger.balances == {"a": Balance(4, 2), "b": Balance(0, 2)}


def test_a_target_that_is_gone_is_kept_for_what_it_was_promised_too():
    ledger = after_a_week(terms(a=1, b=1), a=80).advanced({}, terms(a=1), WEEK)
    assert ledger.balances["b"] == Balance(0, 20)


def test_machines_of_a_target_without_a_share_count_for_nobody():
    ledger = after_a_week(terms(a=1, b=1), b=80).advanced({"b": 80}, terms(a=1), 2 * WEEK)
    assert ledger.balances == {"a": Balance(0, 10), "b": Balance(20, 10)}
