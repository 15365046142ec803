"""What a target has had lately, where shares have a memory."""

from __future__ import annotations

import msgspec

EVEN = 0.1
"""A factor that is nearer to 1 than this is not worth mentioning."""
PLAIN_SHARES = "plain shares: share_half_life_days is not used until all live factories are upgraded"


class PastShare(msgspec.Struct, frozen=True, kw_only=True):
    """A target's use across the space, weighted by benchmark. Use from one half-life ago counts half."""

    half_life_days: float
    is_used: bool
    """False while a live factory is too old to support this. All factories then use plain shares."""
    had: float | None
    """Its fraction of the use of all targets, 0 to 1. Null if no use has been counted yet."""
    promised: float | None
    """The fraction that its `target_share` promised in the same period. Null if `had` is null."""
    factor: float | None
    """The current multiplier of its `target_share`. Null if only other targets have
    `share_half_life_days`."""

    @property
    def is_even(self) -> bool:
        return self.factor is None or abs(self.factor - 1) < EVEN


def describe_past(past: PastShare, who: str) -> str:
    """Return whether a target is due more or less than its share, and why; `who` may name its group."""
    if not past.is_used:
        return PLAIN_SHARES
    if past.had is None or past.promised is None:
        return "due its share: no use has been counted yet"
    figures = f"had {past.had:.0%}, promised {past.promised:.0%}"
    if past.factor is None:
        return f"due its plain share, because it has no share_half_life_days ({figures})"
    if past.is_even:
        return f"due about its share, because little is left to make up for ({figures})"
    due, had = ("more", "less") if past.factor > 1 else ("less", "more")
    because = f"because {who} has recently had {had} for its share than other targets"
    if (past.had > past.promised) == (past.factor > 1):  # all can be ahead, while one has no work
        because += " that have work"
    return f"due {due}, {because} ({figures}): share x {past.factor:g}"
