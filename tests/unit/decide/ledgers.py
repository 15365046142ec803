"""Shares with a half-life of a week, and what targets have had under them."""

from vacnet.config.model import DAY_SECONDS, Target
from vacnet.decide.share_factors import terms_of
from vacnet.decide.use_ledger import UseLedger

WEEK = 7 * DAY_SECONDS


def terms(**shares):
    return terms_of([Target(name=name, target_share=n, share_half_life_days=7) for name, n in shares.items()])


def after_a_week(shares, **has):
    return UseLedger(0.0).advanced(has, shares, WEEK)
