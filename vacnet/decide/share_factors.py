"""Shares with memory: the factor by which a target's share is multiplied, given what it has had lately.

A target's *lag* is what it was promised less what it had, as a part of what its share gives it on a full
site. So use counts for little while the site is nearly empty, and a new target has no lag.

If one target has no work, all others get more than they were promised, and that must not hide the differences
between them. So what they had is first scaled, until those that have used the site are even on average.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import NamedTuple

import msgspec

from vacnet.config.model import DAY_SECONDS, Target
from vacnet.gossip.rows import PastUse

FACTOR_MIN = 0.5
FACTOR_MAX = 3.0
"""Wider bounds make up for no more of a gap, but leave more processors idle."""
FULL_LAG = 0.05
"""The lag at which a factor reaches its bound."""
AHEAD_FACTOR = 0.8
BEHIND_FACTOR = 1.25
"""Beyond these, a target has had clearly more or less than its share."""
TAKES_PART = 0.95
"""A target that is behind, and yet has less than this part of its plain share, cannot take more. It may be at
a limit or short of jobs, so it does not make others look ahead."""
SCALE_MAX = 4.0
SCALE_STEPS = 24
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
    groups: tuple[tuple[str, ...], ...] = ()


def terms_of(targets: Collection[Target]) -> Terms:
    sharing = [one for one in targets if one.target_share]
    groups: dict[str, list[str]] = {}
    for one in sharing:
        groups.setdefault(one.group or one.name, []).append(one.name)
    return Terms(
        half_life_seconds=DAY_SECONDS * max((one.share_half_life_days for one in sharing), default=0.0),
        parts=parts_of({one.name: one.target_share for one in targets}),
        with_factor=frozenset(one.name for one in sharing if one.share_half_life_days),
        groups=tuple(map(tuple, groups.values())),
    )


def add_up(
    uses: Mapping[str, Mapping[str, tuple[PastUse, float]]], parts: Mapping[str, float], now: float
) -> dict[str, Balance]:
    """Return the balances of a space.

    Hosts that lack a target cannot say how new it is, so the corrections of the others stand for them too.

    Args:
        uses: By target and factory, what it says, and the processors x weight that the target has there.
        parts: The fraction of the space that each of these targets is promised now.
        now: The time.
    """
    had = dict.fromkeys(parts, 0.0)
    corrections = dict.fromkeys(parts, 0.0)
    on_host: defaultdict[str, float] = defaultdict(float)
    for name in parts:
        for factory, (use, has) in uses[name].items():
            kept = 0.5 ** (max(0.0, now - use.at) / use.half_life_seconds)
            had_there = has + kept * (use.had - has)
            had[name] += had_there
            on_host[factory] += had_there
            corrections[name] += kept * use.correction
    total = sum(had.values())
    balances = {}
    for name, part in parts.items():
        covered = sum(on_host[factory] for factory in uses[name])
        promised = total * (part + corrections[name] / covered) if covered else 0.0
        balances[name] = Balance(had[name], max(0.0, promised))
    return balances


class _Party(NamedTuple):
    """A target or a group, with its balance, its part of the space, and what it has now."""

    had: float
    promised: float
    part: float
    has: float


def factors(
    balances: Mapping[str, Balance], has: Mapping[str, float], terms: Terms, capacity: float
) -> dict[str, float]:
    """Return the factors of targets that have one: by the lag of their group, and their own within it.

    `has` is what targets have now and `capacity` what the space has, in processors x weight.
    """
    targets = {
        name: _Party(balances[name].had, balances[name].promised, part, has.get(name, 0.0))
        for name, part in terms.parts.items()
    }
    capacity = max(capacity, sum(one.had for one in targets.values()))
    members = [[targets[name] for name in group] for group in terms.groups]
    groups = [_Party(*map(sum, zip(*parties, strict=True))) for parties in members]
    return {
        name: _factor(group_lag + lag)
        for names, parties, group_lag in zip(terms.groups, members, _lags(groups, capacity), strict=True)
        for name, lag in zip(names, _lags(parties, capacity), strict=True)
        if name in terms.with_factor
    }


def _factor(lag: float) -> float:
    """Return 1 without a lag and a bound at a full one; equal steps between multiply it by the same."""
    return round(math.pow(FACTOR_MAX if lag > 0 else FACTOR_MIN, min(1.0, abs(lag))), 2)


def _lags(parties: Sequence[_Party], capacity: float) -> list[float]:
    """Return the lags, from -1 to 1 in units of `FULL_LAG`, at the scale at which they are even.

    Even means that the lags, weighted by what each party has had, add up to zero. So a party that was away
    hardly moves the scale. One that cannot take more (`TAKES_PART`) counts in that sum as at most even.
    """
    if len(parties) == 1 or not any(one.had for one in parties):
        return [0.0] * len(parties)
    per_part = sum(one.has for one in parties) / (sum(one.part for one in parties if one.has) or 1.0)
    ceilings = [1.0 if one.has >= TAKES_PART * one.part * per_part else 0.0 for one in parties]

    def lag(one: _Party, scale: float, ceiling: float = 1.0) -> float:
        unit = FULL_LAG * one.part * capacity or 1.0
        return max(-1.0, min(ceiling, (one.promised - scale * one.had) / unit))

    def total_lag(scale: float) -> float:
        return sum(one.had * lag(one, scale, ceiling) for one, ceiling in zip(parties, ceilings, strict=True))

    even_scale = _bisect_scale(total_lag)
    return [lag(one, even_scale) for one in parties]


def _bisect_scale(total_lag: Callable[[float], float]) -> float:
    """Return the scale at which the total lag turns negative; it falls as the scale grows."""
    low = 0.0
    high = SCALE_MAX
    for _ in range(SCALE_STEPS):
        middle = (low + high) / 2
        if total_lag(middle) >= 0:
            low = middle
        else:
            high = middle
    return high


def rounds_down(factor: float, seconds_since_start: float) -> bool:
    """Return whether room is kept only for whole machines that a target is due.

    Otherwise a target that is due half a large machine always has one. It still gets one a day.
    """
    return factor <= AHEAD_FACTOR and seconds_since_start < DAY_SECONDS
