"""The troubles of the space in the words of the factories that have them.

Rows carry only the names of conditions. When somebody looks, one factory is asked for each trouble, and its
answer is kept for a while. Snapshots and metrics ask nobody, or every host would keep asking a broken one.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress

import msgspec
from msgspec.structs import replace

from vacnet.api.answers import RefusedError, ReportedCondition
from vacnet.api.space import Trouble
from vacnet.factory.host import boot_seconds
from vacnet.gossip.rows import RowCondition
from vacnet.gossip.table import Member, Table
from vacnet.view.troubles import Reported, reported_in_rows, troubles_of, unreported

FRESH_SECONDS = 15.0
PATIENCE_SECONDS = 1.0
"""How long a look waits for words. Those that come later are shown at the next look."""
ASKED_MAX = 64
FIRST_RELEASE = (0, 21)
"""Older releases neither send conditions nor answer a query for them."""


class _Answer(msgspec.Struct, frozen=True):
    at: float
    conditions: Sequence[ReportedCondition] | None
    """None if the factory did not answer."""


_NOT_ASKED = _Answer(-math.inf, None)


class SpaceTroubles(msgspec.Struct):
    """What is wrong anywhere in the space."""

    table: Table
    own: Callable[[float], Sequence[ReportedCondition]]
    ask: Callable[[Member], Awaitable[Sequence[ReportedCondition]]]
    _answers: dict[str, _Answer] = msgspec.field(default_factory=dict)
    _asking: dict[str, asyncio.Task[None]] = msgspec.field(default_factory=dict)

    def known(self, now: float) -> tuple[tuple[Trouble, ...], tuple[str, ...]]:
        """Return the troubles with the words at hand, and the factories whose conditions are unknown."""
        reported = self._reported(now)
        return tuple(map(self._in_words, troubles_of(reported, now))), unreported(reported)

    async def look(self) -> None:
        """Ask for words that are missing or old, and for conditions that were dropped on their way."""
        now = boot_seconds()
        factories = self.table.factories
        troubles = self.known(now)[0]
        lacking = {self._witness(one) for one in troubles if not one.said_by}
        dropped = [
            name for name in unreported(reported_in_rows(self.table, now)) if _can_say(factories[name])
        ]
        wanted = sorted({*map(self._witness, troubles), *dropped}, key=lambda name: self._answer(name).at)
        for name in wanted:
            answer = self._answer(name)
            has_news = name in lacking and answer.conditions is not None
            is_due = now >= answer.at + (PATIENCE_SECONDS if has_news else FRESH_SECONDS)
            if is_due and name not in self._asking and len(self._asking) < ASKED_MAX:
                self._asking[name] = asyncio.create_task(self._fetch(factories[name]))
        needed = {*lacking, *(name for name in dropped if self._answer(name).conditions is None)}
        if tasks := [task for name, task in self._asking.items() if name in needed]:
            await asyncio.wait(tasks, timeout=PATIENCE_SECONDS)

    async def _fetch(self, member: Member) -> None:
        conditions = None
        try:
            with suppress(RefusedError):  # the general words are shown instead
                conditions = await self.ask(member)
        finally:
            self._answers[member.name] = _Answer(boot_seconds(), conditions)
            del self._asking[member.name]

    def _answer(self, factory: str) -> _Answer:
        return self._answers.get(factory, _NOT_ASKED)

    def _reported(self, now: float) -> Reported:
        me = self.table.me.name
        reported = reported_in_rows(self.table, now)
        oldest = now - 2 * FRESH_SECONDS
        self._answers = {
            name: one for name, one in self._answers.items() if name in reported and one.at > oldest
        }
        self._answers[me] = _Answer(now, self.own(now))
        for name, answer in self._answers.items():
            if answer.conditions is not None and (name == me or reported[name] is None):
                reported[name] = [
                    RowCondition(one.name, one.target, one.status, answer.at - one.seconds)
                    for one in answer.conditions
                ]
        return reported

    def _witness(self, trouble: Trouble) -> str:
        """Return the factory whose words stand for all that have the trouble."""
        return self.table.me.name if self.table.me.name in trouble.factories else trouble.factories[0]

    def _in_words(self, trouble: Trouble) -> Trouble:
        witness = self._witness(trouble)
        key = (trouble.name, trouble.target)
        said = self._answer(witness).conditions or ()
        problems = tuple(one.problem for one in said if (one.name, one.target) == key)
        return replace(trouble, problems=problems, said_by=witness) if problems else trouble


def _can_say(member: Member) -> bool:
    numbers = member.row.software_version.split(".")[:2]
    return all(map(str.isdecimal, numbers)) and tuple(map(int, numbers)) >= FIRST_RELEASE
