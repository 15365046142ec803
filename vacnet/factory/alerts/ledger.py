"""Decides when a factory sends an alert, and about what. It does no I/O.

Each sender watches the space by itself, and keeps a ledger of what the admin was told. Before it sends, it
takes in the ledgers of the other senders. Their turns are some seconds apart, so usually the first one sends
and the others find nothing left to say. If it is dead, cut off or its command fails, the next one sends.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Annotated

import msgspec

from vacnet.api.conditions import ALERT_SECONDS, Measure
from vacnet.factory.alerts.faults import Fault, Sighting
from vacnet.gossip.constants import FORGET_SECONDS

TURN_SECONDS = 15.0
HOLD_SECONDS = 30.0
"""A fault is over once it has stayed away for this long."""
HOLD_FACTOR = 4.0
HOLD_SECONDS_MAX = 1800.0
"""Each return within `RETURN_SECONDS` multiplies the hold, so that a fault that comes and goes is one."""
RETURN_SECONDS = 3600.0
AFTERMATH_SECONDS = 600.0
"""How long a consequence may outlast its cause before it is a fault of its own."""
KEPT_SECONDS = 2 * FORGET_SECONDS
ENTRIES_MAX = 20_000

_Seconds = Annotated[float, msgspec.Meta(ge=0, le=1e9)]


class Entry(msgspec.Struct, frozen=True, array_like=True):
    """The last thing that the admin was told about a fault."""

    fault: Fault
    is_over: bool
    told_ago: _Seconds
    began_ago: _Seconds
    is_seen: bool
    """Whether the sender still sees the fault."""


class Report(msgspec.Struct, frozen=True):
    """A ledger as other senders get it. It has ages, because the hosts' clocks may differ."""

    entries: Annotated[tuple[Entry, ...], msgspec.Meta(max_length=ENTRIES_MAX)] = ()
    sent_ago: _Seconds | None = None
    is_sending: bool = False


class News(msgspec.Struct, frozen=True):
    """A line of a message."""

    fault: Fault
    began_at: float
    ended_at: float | None = None


class _Course(msgspec.Struct):
    """What this factory knows of one fault."""

    began_at: float
    seen_at: float
    hold_seconds: float = HOLD_SECONDS
    seen_seconds: float = 0.0
    lasting_at: float = math.inf
    """When it had lasted long enough to be told."""
    is_seen: bool = False
    over_at: float = math.inf
    told_at: float = -math.inf
    is_told_over: bool = True
    """Whether the admin takes it to be over, or has never heard of it."""

    @property
    def is_over(self) -> bool:
        return self.over_at < math.inf

    def due_at(self) -> float:
        """Return since when the admin lacks news of it; infinite if there is none."""
        if not self.is_over:
            return self.lasting_at if self.is_told_over and self.is_seen else math.inf
        was_never_told = self.told_at < self.lasting_at < math.inf
        return self.over_at if was_never_told or not self.is_told_over else math.inf

    def is_needed(self, now: float) -> bool:
        if not self.is_over or self.due_at() < math.inf:
            return now < self.seen_at + KEPT_SECONDS
        return now < self.told_at + RETURN_SECONDS


class Ledger:
    """One sender's view of the faults, and of the messages about them."""

    def __init__(self) -> None:
        self._courses: dict[Fault, _Course] = {}
        self._looked_at = math.inf
        self._quiet_until = -math.inf
        self._sent_at: float | None = None
        self._has_failed = False
        self._is_sending = False

    @property
    def is_idle(self) -> bool:
        return all(one.is_over and one.due_at() == math.inf for one in self._courses.values())

    def look(self, sighting: Sighting, now: float) -> None:
        """Follow the faults. Only the time between two looks that both show a fault counts as its own."""
        passed = max(0.0, now - self._looked_at)
        self._looked_at = now
        present = {**dict.fromkeys(sighting.consequences, 0.0), **sighting.faults}
        for fault, seconds in present.items():
            if course := self._open(fault, now - seconds, now):
                course.seen_seconds += passed if course.is_seen else 0.0
                if fault not in sighting.faults:
                    course.seen_seconds = -AFTERMATH_SECONDS
                if course.seen_seconds >= ALERT_SECONDS:
                    course.lasting_at = min(course.lasting_at, now)
                course.seen_at = now
        for fault, course in list(self._courses.items()):
            course.is_seen = fault in present
            if fault.host not in sighting.absent and now >= course.seen_at + course.hold_seconds:
                course.over_at = min(course.over_at, now)
            if not course.is_needed(now) or _is_forgotten_host(fault, course):
                del self._courses[fault]

    def _open(self, fault: Fault, began_at: float, now: float) -> _Course | None:
        """Return the course of a fault that is there now; None if the ledger is full."""
        course = self._courses.get(fault)
        if course is None and len(self._courses) < ENTRIES_MAX:
            course = self._courses[fault] = _Course(began_at, now)
        elif course and course.is_over:
            is_pending = course.due_at() < math.inf
            longer = min(HOLD_SECONDS_MAX, HOLD_FACTOR * course.hold_seconds)
            course.hold_seconds = longer if course.is_needed(now) else HOLD_SECONDS
            course.over_at = math.inf
            if not is_pending:
                course.began_at = began_at
                course.seen_seconds = 0.0
                course.lasting_at = math.inf
        return course

    def news(self) -> list[News]:
        """Return what the admin has not been told."""
        return [
            News(fault, one.began_at, one.seen_at if one.is_over else None)
            for fault, one in sorted(self._courses.items())
            if one.due_at() < math.inf
        ]

    def open_faults(self) -> list[Fault]:
        """Return the faults that the admin knows of, and that are not over."""
        return sorted(fault for fault, one in self._courses.items() if not (one.is_over or one.is_told_over))

    def is_turn(self, place: int, now: float) -> bool:
        """Return whether to send now; `place` is the number of senders before this one."""
        due_at = min((one.due_at() for one in self._courses.values()), default=math.inf)
        return now >= max(due_at, self._quiet_until) + place * TURN_SECONDS

    def begin_sending(self) -> None:
        self._is_sending = True

    def end_sending(self, told: Sequence[News], now: float) -> None:
        """Note what the command has delivered: nothing if it failed."""
        self._is_sending = False
        self._has_failed = not told
        self._quiet_until = now + ALERT_SECONDS
        self._sent_at = now if told else self._sent_at
        for one in told:
            course = self._courses[one.fault]
            course.told_at = now
            course.is_told_over = one.ended_at is not None

    def report(self, now: float) -> Report:
        entries = tuple(
            Entry(fault, one.is_told_over, max(0, now - one.told_at), max(0, now - one.began_at), one.is_seen)
            for fault, one in self._courses.items()
            if one.told_at > -math.inf
        )
        # Nobody waits for a command that has failed before, because it may hang each time.
        is_sending = self._is_sending and not self._has_failed
        return Report(entries, None if self._sent_at is None else now - self._sent_at, is_sending)

    def resume(self, report: Report, age_seconds: float, now: float) -> None:
        """Learn what this factory told before a restart. Its faults take a while to be noticed again."""
        self.take(report, now - age_seconds)
        for course in self._courses.values():
            course.seen_at = now
            course.hold_seconds = HOLD_FACTOR * HOLD_SECONDS

    def take(self, report: Report, now: float) -> None:
        """Learn what another sender has told."""
        if report.sent_ago is not None:
            self._quiet_until = max(self._quiet_until, now - report.sent_ago + ALERT_SECONDS)
        for entry in report.entries:
            course = self._courses.get(entry.fault)
            if course is None and not entry.is_over:
                course = self._open(entry.fault, now - entry.began_ago, now)
            if course is None:
                continue
            if now - entry.told_ago > course.told_at:
                course.told_at = now - entry.told_ago
                course.is_told_over = entry.is_over
            if entry.is_seen and not entry.is_over:  # or two senders would contradict each other for ever
                course.seen_at = now
                course.over_at = math.inf


def _is_forgotten_host(fault: Fault, course: _Course) -> bool:
    """Return whether a host is no longer missed only because gossip forgets it after a day."""
    is_a_day = abs(course.seen_at - course.began_at - FORGET_SECONDS) < 2 * ALERT_SECONDS
    return fault.condition == Measure.SILENT and course.is_over and is_a_day
