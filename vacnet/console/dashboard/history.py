"""The timeline of the first screen: the factory's or, if it has none, what the dashboard has seen itself."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Protocol, runtime_checkable

from vacnet.api.answers import SpaceState
from vacnet.api.client import ClientError
from vacnet.api.timeline import POINTS_MAX, Mark, Sample, Timeline, marks_between, point_of, timeline_of
from vacnet.api.work import WorkHistory, WorkSample, work_between, work_history_of
from vacnet.console.plot.measures import MEASURES, Measure, Plotted, plotted
from vacnet.quantities import DAY, HOUR, MINUTE

RANGES = (5 * MINUTE, 15 * MINUTE, HOUR, 6 * HOUR, *(days * DAY for days in (1, 3, 7, 30, 90)))
"""What the user can choose."""
FITTING_RANGES = (
    *(minutes * MINUTE for minutes in (1, 2, 3, 5, 7, 10, 15, 20, 30, 45, 60, 90)),
    *(hours * HOUR for hours in (2, 3, 4, 6, 9, 12, 18, 24)),
)
"""Until then, the shortest of these that shows all there is."""
FITS_MAX = 4
"""Each range tells more exactly when the data begins."""
SAMPLE_SECONDS = 10.0
SAMPLES_MAX = 8_640
"""A day."""
MARKS_MAX = 1_000
RENEW_SECONDS = 60.0
"""The timeline is asked for again after this long, or sooner if its steps are short."""
OLDER_RELEASE = ("request.unknown-path", "control.refused")
"""The codes with which factories without a timeline answer."""


@runtime_checkable
class TimelineSource(Protocol):
    """A source that keeps a history."""

    def timeline(self, since: float, until: float, points: int) -> Timeline:
        """Return the processors of the space between two times, in Unix seconds."""


@runtime_checkable
class WorkSource(Protocol):
    """A source that keeps a history of the work too."""

    def work(self, since: float, until: float, points: int) -> WorkHistory:
        """Return the work of the space between two times, in Unix seconds."""


class History:
    """Keeps the timeline up to date, for the range that the user has chosen."""

    def __init__(self, source: object, clock: Callable[[], float]) -> None:
        """Ask `source` if it is a `TimelineSource`; `clock` returns the time in Unix seconds."""
        self._source = source if isinstance(source, TimelineSource) else None
        self._work_source = source if isinstance(source, WorkSource) else None
        self._clock = clock
        self.timeline: Timeline | None = None
        self.measure: Measure | None = None
        """What the user has chosen to plot; None: the processors that are reserved."""
        self.plotted: Plotted | None = None
        """That measure, once it has been fetched."""
        self.seconds = DAY
        self.points = 0
        """How many points the screen has room for."""
        self.trouble = ""
        """Why the timeline is out of date."""
        self._is_chosen = self._is_busy = False
        self._asked = (0, 0, 0.0)
        self._samples: deque[Sample] = deque(maxlen=SAMPLES_MAX)
        self._work: deque[WorkSample] = deque(maxlen=SAMPLES_MAX)
        self._marks: deque[Mark] = deque(maxlen=MARKS_MAX)
        self._seen: SpaceState | None = None

    @property
    def is_recorded(self) -> bool:
        """Return whether the timeline reaches back to before the dashboard was opened."""
        return self._source is not None

    def zoom(self, by: int) -> None:
        """Choose the next longer range, or the next shorter one."""
        beyond = [seconds for seconds in RANGES if (seconds - self.seconds) * by > 0]
        self.seconds = (min if by > 0 else max)(beyond, default=self.seconds)
        self._is_chosen = True

    def next_measure(self) -> None:
        choices = (None, *MEASURES, None)
        self.measure = choices[choices.index(self.measure) + 1]
        self.plotted = None

    def include(self, at: float) -> None:
        """Lengthen the range until it includes a time."""
        while self._clock() - self.seconds > at and self.seconds < max(RANGES):
            self.zoom(1)

    def see(self, state: SpaceState) -> None:
        """Remember the space, if nobody else does."""
        before = self._seen
        if (self.is_recorded and self._work_source) or (
            before and 0 <= state.time - before.time < SAMPLE_SECONDS
        ):
            return
        self._seen = state
        self._samples.append(Sample(state.time - SAMPLE_SECONDS, 2 * SAMPLE_SECONDS, point_of(state)))
        self._marks.extend(marks_between(before, state, state.time) if before else ())
        if before and before.time < state.time:
            self._work.append(work_between(before, state, before.time, state.time))

    def is_due(self) -> bool:
        """Return whether `renew` should be called."""
        seconds, points, at = self._asked
        if self._is_busy or not self.points:
            return False
        is_old = abs(self._clock() - at) >= max(1.0, min(RENEW_SECONDS, self.seconds / self.points / 4))
        is_missing = self.measure is not None and self.plotted is None and not self.trouble
        return is_old or is_missing or (seconds, points) != (self.seconds, self.points)

    async def renew(self, state: SpaceState) -> None:
        """Fetch the timeline. Until the user chooses a range, it is no longer than the history, or a day."""
        if not self.is_due():
            return
        self._is_busy = True
        self.trouble = ""
        self._asked = (self.seconds, self.points, self._clock())
        try:
            timeline = await self._fetch(state)
            for _ in range(FITS_MAX):
                if self._is_chosen or (seconds := _fitting_range(timeline)) == self.seconds:
                    break
                self.seconds, self._asked = seconds, (seconds, *self._asked[1:])
                timeline = await self._fetch(state)
            self.timeline = timeline
            if measure := self.measure:
                work = await self._fetch_work(timeline)
                self.plotted = plotted(work, measure, timeline) if measure is self.measure else None
        except ClientError as error:
            self.trouble = str(error)
        finally:
            self._is_busy = False

    async def _fetch(self, state: SpaceState) -> Timeline:
        now = self._clock()
        wanted = now - self.seconds, now, min(POINTS_MAX, self.points)
        if self._source:
            try:
                return await asyncio.to_thread(self._source.timeline, *wanted)
            except ClientError as error:
                if error.problem.code not in OLDER_RELEASE:
                    raise
                self._source = None
        self.see(state)
        return timeline_of(self._samples, *wanted, self._marks)

    async def _fetch_work(self, timeline: Timeline) -> WorkHistory:
        wanted = timeline.since, timeline.until, len(timeline.points)
        if self._work_source:
            try:
                return await asyncio.to_thread(self._work_source.work, *wanted)
            except ClientError as error:
                if error.problem.code not in OLDER_RELEASE:
                    raise
                self._work_source = None
        return work_history_of(self._work, *wanted)


def _fitting_range(timeline: Timeline) -> int:
    """Return the shortest range, up to a day, that shows all of a timeline and leaves room to grow."""
    points = timeline.points
    first = next((index for index, point in enumerate(points) if point), len(points))
    known = (len(points) - first + 1) * timeline.step_seconds
    return next((seconds for seconds in FITTING_RANGES if known <= seconds), DAY)


def range_in_words(seconds: int) -> str:
    """Return what follows `last`: `hour`, `24 hours`, `3 days`."""
    units = ((DAY, "day"), (HOUR, "hour")) if seconds > DAY else ((HOUR, "hour"),)
    size, unit = next(((size, unit) for size, unit in units if seconds % size == 0), (MINUTE, "minute"))
    return unit if seconds == size else f"{seconds // size} {unit}s"
