"""Round labels for the axes of a plot; times are local."""

from __future__ import annotations

import math
import time
from datetime import date, datetime, timedelta

from vacnet.api.timeline import Timeline
from vacnet.quantities import duration

MINUTE = 60
HOUR = 3600
DAY = 86_400
STEPS_SECONDS = (
    *(minutes * MINUTE for minutes in (1, 2, 5, 10, 15, 30)),
    *(hours * HOUR for hours in (1, 2, 3, 4, 6, 12)),
    *(days * DAY for days in (1, 2, 4, 7, 14, 28, 56)),
)


def seconds_of(timeline: Timeline) -> float:
    """Return the length of a timeline, which is never 0."""
    return max(1.0, timeline.step_seconds * len(timeline.points))


def place(timeline: Timeline, at: float) -> float:
    """Return where a time is on the axis: 0 at its beginning, 1 at its end."""
    return (at - timeline.since) / seconds_of(timeline)


def time_labels(timeline: Timeline, most: int, *, elapsed: bool) -> list[tuple[float, str]]:
    """Return about `most` round times or fewer, each with its place; `elapsed` counts from the beginning."""
    seconds = seconds_of(timeline)
    least = seconds / max(1, most)
    step = next((step for step in STEPS_SECONDS if step >= least), math.ceil(least / DAY) * DAY)
    if elapsed:
        return [(at / seconds, _elapsed(at)) for at in range(0, round(seconds) + 1, step)]
    first, last = (date.fromtimestamp(at) for at in (timeline.since, timeline.since + seconds))  # noqa: DTZ012 (local days)
    labels: dict[float, str] = {}
    for number in range(first.toordinal(), last.toordinal() + 1):
        if (number - 1) % max(1, step // DAY) == 0:  # day 1 was a Monday
            for offset in range(0, DAY, step):
                moment = datetime.fromordinal(number) + timedelta(seconds=offset)
                at = place(timeline, moment.timestamp())
                if 0 <= at <= 1:  # of two labels for one moment, when summer time begins, the later is true
                    labels[at] = f"{moment:%H:%M}" if offset else f"{moment.day} {moment:%b}"
    return sorted(labels.items())


def moment_label(timeline: Timeline, at: float, *, elapsed: bool) -> str:
    """Return one moment, as `24 Nov 18:05`."""
    if elapsed:
        return _elapsed(at - timeline.since)
    return time.strftime("%d %b %H:%M", time.localtime(at)).lstrip("0")


def period(timeline: Timeline, *, elapsed: bool) -> str:
    """Return the time that a timeline covers."""
    if elapsed:
        return _elapsed(round(seconds_of(timeline)))
    first, last = (moment_label(timeline, at, elapsed=False) for at in (timeline.since, timeline.until))
    return f"{first} to {last}"


def _elapsed(seconds: float) -> str:
    if seconds % HOUR == 0:
        return f"{seconds / HOUR:.0f}h"
    return duration(seconds).removesuffix("00s")


def round_counts(top: float, most: int) -> range:
    """Return 0 and at most `most` round numbers up to `top`."""
    power = 10 ** max(0, math.floor(math.log10(top / most)))
    step = next(power * factor for factor in (1, 2, 5, 10) if top / (power * factor) <= most)
    return range(0, round(top) + 1, step)
