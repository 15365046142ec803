"""The data that the dashboard shows, and how it is fetched without blocking the screen.

Threads query a `Source`, with at most one request of each kind at a time, so that requests to a slow factory
do not pile up. Answers go into a `ScreenData`. If a request fails, the old answer stays, with the error
beside it. A snapshot of the past is complete, and is never mixed with present data.
"""

from __future__ import annotations

import asyncio
import statistics
from collections.abc import Awaitable, Callable, Sequence
from typing import Protocol, runtime_checkable

import msgspec
from msgspec.structs import replace

from vacnet import quantities
from vacnet.api.answers import (
    DecisionState,
    DrainOrder,
    DrainState,
    Events,
    HoldOrder,
    HoldState,
    Machines,
    PastState,
    Peers,
    SpaceMachines,
    SpaceState,
    StopOrder,
    Stopped,
    WhyState,
)
from vacnet.api.client import ClientError
from vacnet.api.history import EventState
from vacnet.api.space import MachineState
from vacnet.console import model
from vacnet.console.dashboard.history import OLDER_RELEASE
from vacnet.console.dashboard.rows import decision_event
from vacnet.console.machines import missing_hosts
from vacnet.problems import Problem, ProblemError

EVENTS_KEPT = 1_000
"""How many events the dashboard keeps; `vacnet events` shows all."""
FACTORIES_ASKED_MAX = 16
"""How many factories are asked for their machines if the source cannot ask all; the heading says so."""
MACHINES_PER_SECOND = 500
"""How many machines the dashboard asks for, on average."""


class Source(Protocol):
    """Where the data comes from: a factory, a space that is asked over the network, or a simulation.

    Each method can be called from several threads at once. The only exception it raises is `ClientError`.
    """

    def space(self) -> SpaceState:
        """Return the space as of now."""

    def peers(self) -> Peers:
        """Return the peers, with the time that gossip takes from each."""

    def machines_of(self, factory: str, ended: int = 0) -> Machines:
        """Return the running machines of a factory, then its last `ended` machines that have ended."""

    def events(self, after: int = 0, limit: int = 100) -> Events:
        """Return up to `limit` events with a serial above `after`, oldest first."""

    def why(self, target: str) -> WhyState:
        """Return everything that the decision about a target depends on."""

    def decision(self, at: int) -> DecisionState:
        """Return the last decision before `at` (Unix seconds)."""

    def log_tail(self, machine: str, lines: int) -> bytes:
        """Return the last lines of a machine's console log; only for machines of the factory that answers."""

    def past(self, at: float, step: int = 0) -> PastState:
        """Return the last snapshot before `at` (Unix seconds), or the one `step` snapshots from it."""

    def drain(self, order: DrainOrder) -> DrainState:
        """Drain the factory that answers: it starts no new machines."""

    def undrain(self, who: str = "") -> DrainState:
        """End the drain."""

    def stop(self, machine: str, order: StopOrder) -> Stopped:
        """Stop one of its machines."""

    def hold(self, target: str, order: HoldOrder) -> HoldState:
        """Hold a target, or release it."""


@runtime_checkable
class SpaceSource(Protocol):
    """A source that asks other factories by itself."""

    def space_machines(self, ended: int = 0) -> SpaceMachines:
        """Return the machines of all live factories."""

    def why_of(self, factory: str, target: str) -> WhyState:
        """Return what another factory's decision about a target depends on."""


class Scope(msgspec.Struct, frozen=True):
    """Which machines are shown: those of a factory, those of a target, or else all."""

    factory: str = ""
    target: str = ""

    def __str__(self) -> str:
        """Return the name of the factory or target, for a heading."""
        return self.factory or self.target or "all hosts"


class MachinesAnswer(msgspec.Struct, frozen=True, kw_only=True):
    """The machines that are shown."""

    scope: Scope
    machines: tuple[MachineState, ...] = ()
    asked_at: float | None = None
    """When the oldest part of the answer was true, in Unix seconds; None: there is no answer yet."""
    trouble: Problem | None = None


class ScreenData(msgspec.Struct, kw_only=True):
    """Everything that the screen shows."""

    space: SpaceState
    trouble: Problem | None = None
    """Why `space` is out of date."""
    machines: MachinesAnswer
    events: list[EventState] = msgspec.field(default_factory=list)
    events_trouble: Problem | None = None
    delay_seconds: float | None = None
    """The median time that gossip takes from a peer to here; None: not known."""

    def frozen(self) -> ScreenData:
        """Return a copy that does not change when new answers arrive."""
        return replace(self, events=list(self.events))

    @property
    def here(self) -> str:
        """Return the name of the factory that answers."""
        return self.space.factory


class Poller:
    """Keeps a snapshot up to date."""

    def __init__(self, source: Source, snapshot: ScreenData, clock: Callable[[], float]) -> None:
        """Update `snapshot` from `source`; `clock` returns the time in Unix seconds."""
        self.source = source
        self.snapshot = snapshot
        self._clock = clock
        self.ended = 0
        """How many ended machines to ask for as well."""
        self._busy: set[str] = set()
        self._machines_wanted = ""
        self._serial = 0
        self._decided = 0.0

    async def space(self) -> None:
        await self._unless_busy("space", self._space)

    async def delay(self) -> None:
        """Update the time that gossip takes."""
        await self._unless_busy("delay", self._delay)

    async def events(self) -> None:
        """Add new events and decisions."""
        await self._unless_busy("events", self._events)

    async def machines(self) -> None:
        """Ask for machines; if there are many, less often, because every host has to send them."""
        wanted = f"machines {self.snapshot.machines.scope} {self.ended}"
        answer = self.snapshot.machines
        due = (answer.asked_at or 0.0) + len(answer.machines) // MACHINES_PER_SECOND
        if wanted != self._machines_wanted or self._clock() >= due:
            self._machines_wanted = wanted
            await self._unless_busy(wanted, self._machines)

    async def _unless_busy(self, kind: str, request: Callable[[], Awaitable[None]]) -> None:
        if kind in self._busy:
            return
        self._busy.add(kind)
        trouble = None
        try:
            await request()
        except ClientError as error:
            trouble = error.problem
        finally:
            self._busy.discard(kind)
        if kind == "space":
            self.snapshot.trouble = trouble
        if kind == "events":
            self.snapshot.events_trouble = trouble

    async def _space(self) -> None:
        self.snapshot.space = await asyncio.to_thread(self.source.space)

    async def _delay(self) -> None:
        peers = (await asyncio.to_thread(self.source.peers)).peers
        delays = [peer.delay_seconds for peer in peers if peer.delay_seconds is not None]
        self.snapshot.delay_seconds = statistics.median(delays) if delays else None

    async def _events(self) -> None:
        decision = decision_event(await asyncio.to_thread(self.source.decision, int(self._clock()) + 1))
        fresh: list[EventState] = []
        for _ in range(EVENTS_KEPT):
            page = (await asyncio.to_thread(self.source.events, self._serial, EVENTS_KEPT)).events
            if not page:
                break
            self._serial = page[-1].serial
            fresh = [*fresh, *page][-EVENTS_KEPT:]
        if decision is not None and decision.time > self._decided:
            self._decided = decision.time
            fresh.append(decision)
        if fresh:
            self.snapshot.events = _in_order((*self.snapshot.events, *fresh))

    async def _machines(self) -> None:
        scope = self.snapshot.machines.scope
        ended = self.ended
        try:
            answers, trouble = await self._answers(scope)
        except ClientError as error:
            if self.snapshot.machines.scope == scope:
                self.snapshot.machines = replace(self.snapshot.machines, trouble=error.problem)
            return
        machines = tuple(
            machine
            for answer in answers
            for machine in answer.machines
            if scope.target in {"", machine.target}
        )
        asked_at = min((answer.time - answer.age_seconds for answer in answers), default=self._clock())
        if self.snapshot.machines.scope == scope and self.ended == ended:
            self.snapshot.machines = MachinesAnswer(
                scope=scope, machines=machines, asked_at=asked_at, trouble=trouble
            )

    async def _answers(self, scope: Scope) -> tuple[list[Machines], Problem | None]:
        """Return the answers, and a problem if some are missing.

        Raises:
            ClientError: no factory answered.
        """
        if not scope.factory and isinstance(self.source, SpaceSource):
            try:
                found = await asyncio.to_thread(self.source.space_machines, self.ended)
            except ClientError as error:
                if error.problem.code not in OLDER_RELEASE:
                    raise
            else:
                missing = "; ".join(missing_hosts(found, ""))
                return [found], Problem("machines.incomplete", missing) if missing else None
        return await self._ask_each([scope.factory] if scope.factory else self._hosts_with(scope.target))

    def _hosts_with(self, target: str) -> list[str]:
        """Return the live factories that may have machines of a target, or of any."""
        live = (one for one in self.snapshot.space.factories if one.is_live)
        return [
            one.name
            for one in live
            if not target or one.processors_by_target is None or target in one.processors_by_target
        ]

    async def _ask_each(self, factories: Sequence[str]) -> tuple[list[Machines], Problem | None]:
        left = len(factories) - FACTORIES_ASKED_MAX
        asked = (
            asyncio.to_thread(self.source.machines_of, factory, self.ended)
            for factory in factories[:FACTORIES_ASKED_MAX]
        )
        results = await asyncio.gather(*asked, return_exceptions=True)
        answers = [result for result in results if isinstance(result, Machines)]
        errors = [result for result in results if isinstance(result, BaseException)]
        for error in errors:
            if not answers or not isinstance(error, ClientError):
                raise error
        missing = [f"machines on {quantities.plural(left, 'more host')} not shown"] if left > 0 else []
        if errors:
            whole = quantities.plural(len(results), "host")
            missing.append(f"machines on {len(errors)} of {whole} not shown: {errors[0]}")
        return answers, Problem("machines.incomplete", "; ".join(missing)) if missing else None


def _in_order(events: Sequence[EventState]) -> list[EventState]:
    """Return the newest events, oldest first."""
    return sorted(events, key=lambda event: event.time)[-EVENTS_KEPT:]


class TimeTravel(msgspec.Struct):
    """Steps through the snapshots that the answering factory has recorded.

    A step that is not possible raises `ProblemError`, and the snapshot that is shown stays.
    """

    source: Source
    snapshot: ScreenData | None = None
    """The snapshot that is shown; None: the present is shown."""
    made: float = 0.0
    """When the snapshot was made, in Unix seconds."""
    first: float = 0.0
    playing: bool = False
    busy: asyncio.Lock = msgspec.field(default_factory=asyncio.Lock)
    """Held during a step, so that two steps in quick succession are both taken."""
    _at: float = 0.0
    """Where the next step starts: at this snapshot, or at one tried since then that could not be read."""
    _events_read: list[EventState] = msgspec.field(default_factory=list)
    """The events that were fetched so far, oldest first."""

    def leave(self) -> None:
        """Return to the present."""
        self.snapshot = None
        self.playing = False

    async def go(self, at: float, step: int = 0) -> None:
        """Show the snapshot of a time, or the one `step` snapshots later or earlier."""
        past = await asyncio.to_thread(self.source.past, at, step)
        if past.space is None or past.made is None:
            self._at = past.made or self._at
            raise ProblemError(_why_no_snapshot(past))
        events = await self._events(past.made)
        self.made = self._at = past.made
        self.first = past.first or past.made
        machines = MachinesAnswer(
            scope=Scope(factory=past.factory), machines=past.machines, asked_at=past.made
        )
        self.snapshot = ScreenData(space=past.space, machines=machines, events=events)

    async def step(self, by: int) -> None:
        """Go forward by a number of snapshots, or back if it is negative."""
        await self.go(self._at, by)

    async def jump(self, seconds: float) -> None:
        """Go forward by a number of seconds, or back if it is negative, but at least to the next snapshot."""
        before = self._at
        await self.go(max(self.first, before + seconds))
        if seconds > 0 and self._at <= before:
            await self.step(1)
        elif seconds < 0 and self._at >= before:
            raise ProblemError("snapshot.oldest", "this is the oldest snapshot")

    async def play_next(self) -> None:
        """Show the next snapshot; stop playing if there is none or it cannot be read."""
        before = self.made
        try:
            await self.step(1)
        finally:
            self.playing &= self.made > before

    async def _events(self, until: float) -> list[EventState]:
        """Return the events up to a time, and the last decision before it."""
        decision = decision_event(await asyncio.to_thread(self.source.decision, int(until)))
        while not self._events_read or self._events_read[-1].time <= until:
            serial = self._events_read[-1].serial if self._events_read else 0
            page = (await asyncio.to_thread(self.source.events, serial, EVENTS_KEPT)).events
            if not page:
                break
            self._events_read += page
        events = [event for event in self._events_read if event.time <= until]
        return _in_order([*events, *([decision] if decision else [])])


def _why_no_snapshot(past: PastState) -> Problem:
    if past.first is None:
        remedy = "if none appear within a minute, `vacnet events` shows why"
        return Problem("snapshot.none", "there are no snapshots yet", remedy)
    if past.made is not None:
        made = model.date_time(past.made)
        text = f"the snapshot from {made} was made by another vacnet version and cannot be read"
        return Problem("snapshot.other-version", text)
    return Problem(
        "snapshot.too-old", f"there is no snapshot that old; the first is from {model.date_time(past.first)}"
    )
