"""How machines ended across the space: the counts of all factories, added up."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable

import msgspec
from msgspec.structs import replace

from vacnet.api.answers import HISTORY_SECONDS_MAX, History, SpaceHistory
from vacnet.api.history import TallyState
from vacnet.factory.queries.ask_all import ask_all
from vacnet.record.store import Record

TALLIES_MAX = 200_000
"""About 60 MB. Factories whose counts would exceed it are left out."""


class Period(msgspec.Struct, frozen=True):
    """What is counted: the subject of a query for history."""

    since: int
    until: int
    """Unix seconds, like `since`. Hours that begin at this time or later are left out."""
    hours: bool
    """Keep hours apart. Otherwise, a tally has the first of its hours."""

    def __str__(self) -> str:
        return f"{self.since} {self.until} {self.hours:d}"


def parse_period(subject: str) -> Period | None:
    """Return the period that a query asks for; None if it names none."""
    words = subject.split(" ")
    if len(words) != len(Period.__struct_fields__) or not all(word.isdecimal() for word in words):
        return None
    since, until, hours = map(int, words)
    return Period(since, until, bool(hours))


class _Totals:
    """Adds up tallies that differ only in what is not asked for."""

    def __init__(self, *, hours: bool) -> None:
        self._hours = hours
        self.tallies: dict[tuple[object, ...], TallyState] = {}

    def add(self, tallies: Iterable[TallyState], factory: str = "") -> None:
        for one in tallies:
            key = (factory, one.target, one.kind, one.outcome, one.code, self._hours and one.hour)
            before = self.tallies.get(key)
            self.tallies[key] = replace(one if before is None else _sum(before, one), factory=factory)


def _sum(one: TallyState, other: TallyState) -> TallyState:
    return replace(
        one if one.last > other.last else other,
        hour=min(one.hour, other.hour),
        ended=one.ended + other.ended,
        ran=one.ran + other.ran,
        lived_seconds=one.lived_seconds + other.lived_seconds,
    )


async def own_history(record: Record, factory: str, period: Period, now: float) -> History:
    """Return one factory's part of the history of the space; `now` is in Unix seconds."""
    since = max(float(period.since), now - HISTORY_SECONDS_MAX)
    tallies = await record.tallies(since)
    begins = await record.oldest_time()
    totals = _Totals(hours=period.hours)
    await asyncio.to_thread(totals.add, (one for one in tallies if one.hour < period.until))
    since = max(since, now if begins is None else begins)
    return History(factory=factory, time=now, since=since, tallies=tuple(totals.tallies.values()))


async def space_history(
    own: History,
    others: Iterable[str],
    ask: Callable[[str], Awaitable[History]],
    period: Period,
    *,
    by_factory: bool,
) -> SpaceHistory:
    """Add the history of the `others` to our own. `ask` raises RefusedError if one does not give it."""
    totals = _Totals(hours=period.hours)
    begins = [own.since]
    totals.add(own.tallies, own.factory if by_factory else "")

    def take(name: str, history: History) -> bool:
        if len(totals.tallies) + len(history.tallies) > TALLIES_MAX:
            return False
        totals.add(history.tallies, name if by_factory else "")
        begins.append(history.since)
        return True

    missing = await ask_all(others, ask, take)
    return SpaceHistory(
        factory=own.factory,
        time=own.time,
        since=max(float(period.since), min(begins)),
        tallies=tuple(totals.tallies.values()),
        counted=len(begins),
        missing=missing,
    )
