"""Shares with memory: the factor by which a target's share is multiplied, given what it has had lately.

A target's *lag* is what it was promised less what it had, as a part of what its share gives it on a full
site. So use counts for little while the site is nearly empty, and a new target has no lag.

If one target has no work, all others get more than they were promised, and that must not hide the differences
between them. So what they had is first scaled, until those that have used the site are even on average.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

import msgspec

from vacnet.config.model import DAY_SECONDS, Target
from vacnet.gossip.rows import PastUse

FACTOR_MIN, FACTOR_MAX = 0.5, 3.0
"""Wider bounds make up for no more of a gap, but leave more processors idle."""
FULL_LAG = 0.05
"""The lag at which a factor reaches its bound."""
AHEAD_FACTOR, BEHIND_FACTOR = 0.8, 1.25
"""Beyond these, a target has had clearly more or less than its share."""
SCALE_MAX, SCALE_STEPS = 4.0, 24
"""The range in which the scale is searched, and how often that range is halved."""


class Balance(msgspec.Struct, frozen=True):
    """What a target has had and was promised, as fading averages of processors x weight."""

    had: float = 0.0
    promised: float = 0.0

    def after(self, half_lives: float, has: float, is_promised: float) -> Balance:
        """Return the balance after a time in which the target has and is promised so much."""
        kept = 0.5**half_lives
        return Balance(has + kept * (self.had - has), is_promised + kept * (self.promised - is_promised))


def parts_of(shares: Mapping[str, float]) -> dict[str, float]:
    """Return the shares above 0 as fractions of all."""
    total = sum(shares.values())
    return {name: share / total for name, share in shares.items() if share > 0}


class Terms(msgspec.Struct, frozen=True):
    """What the settings say about the memory of shares."""

    half_life_seconds: float = 0.0
    """One for all targets, so that their use can be compared; 0: shares have no memory."""
    parts: Mapping[str, float] = msgspec.field(default_factory=dict)
    """The fraction of the space that each target with a share is promised."""
    with_factor: frozenset[str] = frozenset()


def terms_of(targets: Collection[Target]) -> Terms:
    days = {one.name: one.share_half_life_days for one in targets if one.target_share}
    return Terms(
        half_life_seconds=DAY_SECONDS * max(days.values(), default=0.0),
        parts=parts_of({one.name: one.target_share for one in targets}),
        with_factor=frozenset(name for name in days if days[name]),
    )


def add_up(
    uses: Mapping[str, Iterable[tuple[PastUse, float]]], parts: Mapping[str, float], now: float
) -> dict[str, Balance]:
    """Return the balances of a space.

    Args:
        uses: By target, what each factory says, and the processors x weight that the target has there.
        parts: The fraction of the space that each of these targets is promised now.
        now: The time.
    """
    had, corrections = dict.fromkeys(parts, 0.0), dict.fromkeys(parts, 0.0)
    for name in parts:
        for use, has in uses[name]:
            kept = 0.5 ** (max(0.0, now - use.at) / use.half_life_seconds)
            had[name] += has + kept * (use.had - has)
            corrections[name] += kept * use.correction
    total = sum(had.values())
    return {name: Balance(had[name], max(0.0, parts[name] * total + corrections[name])) for name in parts}


def factors(balances: Mapping[str, Balance], terms: Terms, capacity: float) -> dict[str, float]:
    """Return the factors of targets that have one; `capacity` is the space's, in processors x weight."""
    parts = terms.parts
    total = sum(balances[name].had for name in parts)
    if total <= 0:
        return {}
    units = [(balances[name], FULL_LAG * part * max(capacity, total) or 1.0) for name, part in parts.items()]

    def lags(scale: float) -> list[float]:
        return [max(-1.0, min(1.0, (one.promised - scale * one.had) / unit)) for one, unit in units]

    low, high = 0.0, SCALE_MAX
    for _ in range(SCALE_STEPS):
        scale = (low + high) / 2
        are_behind = sum(lag * one.had for lag, (one, _) in zip(lags(scale), units, strict=True)) > 0
        low, high = (scale, high) if are_behind else (low, scale)
    return {
        name: round(FACTOR_MAX**lag if lag > 0 else FACTOR_MIN**-lag, 2)
        for name, lag in zip(parts, lags(high), strict=True)
        if name in terms.with_factor
    }


def rounds_down(factor: float, seconds_since_start: float) -> bool:
    """Return whether room is kept only for whole machines that a target is due.

    Otherwise a target that is due half a large machine always has one. It still gets one a day.
    """
    return factor <= AHEAD_FACTOR and seconds_since_start < DAY_SECONDS
