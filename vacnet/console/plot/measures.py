"""What a plot can show besides the processors that are reserved. Each is drawn as a timeline of its own."""

from __future__ import annotations

from collections.abc import Callable

import msgspec
from msgspec.structs import replace

from vacnet.api.timeline import Point, Timeline
from vacnet.api.work import TargetWork, WorkHistory, WorkPoint
from vacnet.console import model
from vacnet.quantities import HOUR, MINUTE

PER_MINUTE_MIN = 10
"""Fewer jobs than this in every minute are shown for an hour."""


class Measure(msgspec.Struct, frozen=True):
    """An amount that adds up over time, and so has a rate."""

    title: str
    amount: Callable[[TargetWork], float | None]
    """Returns None if it is unknown."""
    is_of_jobs: bool = False


def _cpu(work: TargetWork) -> float | None:
    return work.cpu_seconds if work.measured_seconds or not work.processor_seconds else None


def _failed(work: TargetWork) -> float | None:
    return work.failed if work.counts_jobs and (work.failed or not work.unjudged) else None


CPU = Measure("processors really used", _cpu)
DONE = Measure(
    "jobs done", lambda one: one.succeeded + one.unjudged if one.counts_jobs else None, is_of_jobs=True
)
FAILED = Measure("jobs failed", _failed, is_of_jobs=True)
WAITING = Measure("jobs waiting", lambda one: None if one.waiting_max is None else one.waiting_seconds)
MEASURES = (CPU, DONE, FAILED, WAITING)


class Plotted(msgspec.Struct, frozen=True):
    """A measure, ready to be drawn."""

    title: str
    note: str
    """What is missing from it; empty if nothing is."""
    timeline: Timeline


def plotted(history: WorkHistory, measure: Measure, processors: Timeline) -> Plotted:
    """Return a measure by target, with the marks of the timeline of `processors`."""
    rates = [point and _rates(point, measure) for point in history.points]
    title = measure.title
    seconds = 1
    if measure is DONE and any(
        one.unjudged for point in history.points if point for one in point.by_target.values()
    ):
        title = "jobs done or ended"
    if measure.is_of_jobs:
        most = max((sum(one.values()) for one in rates if one), default=0.0)
        seconds = MINUTE if most * MINUTE >= PER_MINUTE_MIN else HOUR
        title += " per minute" if seconds == MINUTE else " per hour"
    points = tuple(
        Point(by_target={name: rate * seconds for name, rate in one.items()}) if one else None
        for one in rates
    )
    timeline = replace(processors, since=history.since, step_seconds=history.step_seconds, points=points)
    known = {name for one in rates if one for name in one}
    works = [one for point in history.points if point for one in point.by_target.items()]
    doubts = {"unknown": {name for name, one in works if one.processor_seconds} - known}
    if measure.is_of_jobs:
        doubts["partial"] = {name for name, one in works if one.is_partial} & known
        doubts["estimated"] = {name for name, one in works if one.estimated}
    notes = (f"{word} for {model.summarize_names(sorted(names))}" for word, names in doubts.items() if names)
    return Plotted(title, "; ".join(notes), timeline)


def _rates(point: WorkPoint, measure: Measure) -> dict[str, float]:
    amounts = {name: measure.amount(one) for name, one in point.by_target.items()}
    return {name: amount / point.seconds for name, amount in amounts.items() if amount is not None}
