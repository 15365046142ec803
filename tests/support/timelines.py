"""Timelines for the tests of plots."""

import math

from vacnet.api.timeline import BACK_OFF, DRAIN, UPDATE, Point, Timeline, mark_of

SINCE = 1_795_201_200.0
"""2026-11-20 19:00 UTC."""
SHARES = {"lhcb": 40, "atlas": 30, "gridpp": 15, "local": 10, "ci": 5}


def steady(point, seconds=86_400, points=24, marks=()):
    return Timeline(since=SINCE, step_seconds=seconds / points, points=(point,) * points, marks=marks)


def eventful(seconds=30 * 86_400, points=240, shares=SHARES):
    """Return a site of 3840 processors with a back-off, a gap, a silent rack, a drain and an update."""
    marks = (
        mark_of(SINCE + 0.2 * seconds, BACK_OFF, ["gridpp"]),
        mark_of(SINCE + 0.58 * seconds, DRAIN, [f"vac{n}" for n in range(15)]),
        mark_of(SINCE + 0.68 * seconds, UPDATE, [f"vac{n}" for n in range(60)], "0.13"),
    )
    made = tuple(_point(at / points, shares) for at in range(points))
    return Timeline(since=SINCE, step_seconds=seconds / points, points=made, marks=marks)


def _point(at, shares):
    if 0.4 <= at < 0.5:
        return None
    drained, silent = 960 * (0.58 <= at < 0.68), 640 * (0.84 <= at < 0.92)
    offered = 3840 - drained - silent
    used = offered * (0.98 if at > 0.68 else 0.82 + 0.06 * math.sin(40 * at))
    weights = {
        name: share * (1 + 0.2 * math.sin(23 * at + n)) for n, (name, share) in enumerate(shares.items())
    }
    if 0.2 <= at < 0.3:
        weights.pop("gridpp", None)
    return Point(
        by_target={name: used * weight / sum(weights.values()) for name, weight in weights.items()},
        by_kind={"VM": used * (1 - at), "DC": used * at},
        idle=offered - used,
        drained=drained,
        silent=silent,
    )
