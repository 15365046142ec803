"""Runs the agent: passes it events one at a time, carries out its effects in order, and wakes it by timer.

- Events that occur while effects are carried out are queued, so the agent handles one event at a time.
- If a handler returns an awaitable, all later effects wait for it. For example, a new epoch must be on disk
  before a datagram carries it. Otherwise a kill could lose it, and other factories would take this factory's
  later rows for old ones for ever.
- Before a timer event, all datagrams in the kernel's buffer are read. So after a stall the agent knows what
  other factories have sent meanwhile, and does not take them for silent because the clock jumped.
- A datagram that crashes the agent is counted, reported and dropped, so that nobody outside can stop a
  factory. A bug in a decision pauses its target.
- Any other error ends the daemon; after its restart it adopts all machines.
"""

from __future__ import annotations

import asyncio
import math
import secrets
import time
from collections import Counter, deque
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any, Protocol

from vacnet.agent import events
from vacnet.agent.agent import Agent
from vacnet.agent.events import DatagramReceived, Effect, Event, GatherAnswer, Notify, PersistHold
from vacnet.agent.timer import Timer
from vacnet.factory.health.bug_log import BugLog
from vacnet.factory.holds_and_drains import Holds
from vacnet.factory.host import boot_seconds
from vacnet.factory.udp import Endpoint
from vacnet.machines.manager import MachineManager
from vacnet.record.store import Record
from vacnet.view.reasons import explain_decision

TIMER_SECONDS_MIN = 0.001
"""Limits an agent that always asks to be woken at once to a few per cent of a core."""
DATAGRAMS_FIRST_MAX = 4096
"""More than the receive buffer can hold. At 16 us each, reading them takes less than a tenth of a second."""

Handler = Callable[[Effect], Awaitable[None] | None]
Tap = Callable[[Event, Sequence[Effect], float], None]


class SansIo(Protocol):
    """The methods of an agent that the loop calls."""

    def handle(self, event: Event, now: float) -> None: ...

    def next_timer(self) -> float: ...

    def effects(self) -> Sequence[Effect]: ...


class EventLoop:
    """Runs one agent. Every event of a factory comes through `feed`."""

    def __init__(
        self,
        agent: SansIo,
        clock: Callable[[], float],
        handlers: Mapping[type[Effect], Handler],
        drain: Callable[[int], None],
        on_datagram_error: Callable[[Exception], None],
    ) -> None:
        """Carry out effects by `handlers`. `drain` reads up to a given number of datagrams and feeds them."""
        self.counters: Counter[str] = Counter()
        self._loop = asyncio.get_running_loop()
        self.failed: asyncio.Future[None] = self._loop.create_future()
        self.tap: Tap | None = None
        """Called with every event, its effects and the time, before the effects are carried out."""
        self._agent = agent
        self._clock = clock
        self._handlers = handlers
        self._drain = drain
        self._on_datagram_error = on_datagram_error
        self._events: deque[Event] = deque()
        self._effects: deque[Effect] = deque()
        self._busy = False
        self._barrier: asyncio.Future[None] | None = None
        self._timer = Timer()
        self._alarm: asyncio.TimerHandle | None = None
        self._arming: asyncio.Handle | None = None

    def feed(self, event: Event) -> None:
        """Pass an event to the agent and carry out the effects."""
        self._events.append(event)
        if self._busy:
            return
        self._busy = True
        try:
            while self._events:
                self._handle(self._events.popleft())
        finally:
            self._busy = False
        if self._arming is None:  # once for all events of this turn of asyncio's loop
            self._arming = self._loop.call_soon(self._arm)

    def close(self) -> None:
        for handle in (self._alarm, self._arming):
            if handle is not None:
                handle.cancel()

    async def settled(self) -> None:
        """Wait until all effects have been carried out."""
        while self._barrier is not None:
            await asyncio.wait([self._barrier])
            await asyncio.sleep(0)  # let its callback carry out the remaining effects

    def _handle(self, event: Event) -> None:
        now = self._clock()
        effects: Sequence[Effect] = ()
        try:
            try:
                self._agent.handle(event, now)
                effects = self._agent.effects()
            finally:
                if self.tap is not None:
                    self.tap(event, effects, now)
            if effects:
                self._effects.extend(effects)
                self._carry_out()
        except Exception as error:  # noqa: BLE001 (a broken datagram must not end the daemon)
            if isinstance(event, DatagramReceived):
                self.counters["datagrams_broke_the_agent"] += 1
                self._on_datagram_error(error)
            else:
                self._fail(error)

    def _fail(self, error: BaseException) -> None:
        if not self.failed.done():
            self.failed.set_exception(error)

    def _carry_out(self) -> None:
        while self._effects and self._barrier is None:
            effect = self._effects.popleft()
            awaited = self._handlers[type(effect)](effect)
            if awaited is not None:
                self._barrier = asyncio.ensure_future(awaited)
                self._barrier.add_done_callback(self._barrier_done)

    def _barrier_done(self, barrier: asyncio.Future[None]) -> None:
        self._barrier = None
        if barrier.cancelled():
            return
        if error := barrier.exception():
            self._fail(error)
            return
        self._carry_out()

    def _arm(self) -> None:
        self._arming = None
        try:
            if not self._timer.move(self._agent.next_timer()):
                return
        except ValueError as error:
            self._fail(error)
            return
        if self._alarm is not None:
            self._alarm.cancel()
        if self._timer.due < math.inf:
            wait = max(TIMER_SECONDS_MIN, self._timer.due - self._clock())
            self._alarm = self._loop.call_later(wait, self._wake)

    def _wake(self) -> None:
        woke = self._timer.fire(self._clock())
        self._drain(DATAGRAMS_FIRST_MAX)
        self.counters["wakes"] += 1
        self.feed(woke)


class ObservedAgent:
    """Wraps an agent: measures how long its decisions take, and explains them before it moves on."""

    def __init__(self, agent: Agent, observe_seconds: Callable[[float], None]) -> None:
        self._agent = agent
        self._observe_seconds = observe_seconds
        self.next_timer = agent.next_timer
        self._effects = explained_effects(agent)

    def handle(self, event: Event, now: float) -> None:
        before = self._agent.decision
        began = time.perf_counter()
        self._agent.handle(event, now)
        if self._agent.decision is not before:
            self._observe_seconds(time.perf_counter() - began)

    def effects(self) -> list[Effect]:
        first = self._effects
        self._effects = []
        return first + explained_effects(self._agent)


def explained_effects(agent: Agent) -> list[Effect]:
    return [_explained(agent, one) if isinstance(one, events.Decided) else one for one in agent.effects()]


def _explained(agent: Agent, decided: events.Decided) -> Effect:
    try:
        return events.Decided(explain_decision(agent.scheduler, decided.decision))
    except Exception as error:  # noqa: BLE001 (the decision holds without its words)
        return events.ReportBug("decision.unexplained", error, "")


async def restore(
    record: Record,
    manager: MachineManager,
    machines: tuple[events.RestoredMachine, ...],
    holds: Holds,
    restarts: Mapping[str, int],
) -> events.Restored:
    """Return what a new agent begins with: the adopted machines, and what earlier agents have saved."""
    now = boot_seconds()
    return events.Restored(
        epoch=await record.next_epoch(),
        instance=secrets.token_bytes(8),
        machines=machines,
        ends=await manager.last_ends(),
        windows=await record.windows(now),
        suspicions=await record.suspicions(now),
        holds=holds.for_gossip(time.time(), now),
        restarts=restarts,
        rollouts=await record.rollouts(),
        members=await record.members(),
        use=await record.use(now),
        epilogs=manager.room_of_epilogs(),
    )


def handlers(
    record: Record,
    endpoint: Endpoint,
    manager: MachineManager,
    gather: Callable[[GatherAnswer], None],
    notify: Callable[[Notify], None],
    save_hold: Callable[[PersistHold], None],
    save_restart: Callable[[str, int], None],
    ask_queue: Callable[[events.AskQueue], None],
) -> Mapping[type[Effect], Handler]:
    """Return the handler for each type of effect."""
    table: dict[type[Effect], Callable[[Any], Any]] = {
        events.Send: lambda effect: endpoint.send(effect.data, effect.address),
        events.StartMachine: manager.start,
        events.AskToLeave: manager.ask_to_leave,
        events.StopMachine: lambda effect: manager.stop(effect.uuid, effect.reason),
        events.AskQueue: ask_queue,
        events.PersistEpoch: lambda effect: record.save_epoch(effect.epoch),
        events.PersistWindow: lambda effect: record.save_window(effect.target, effect.window),
        events.PersistSuspicion: lambda effect: record.save_suspicion(effect.target, effect.suspicion),
        events.PersistRollout: lambda effect: record.save_rollout(effect.target, effect.start),
        events.PersistUse: lambda effect: record.save_use(effect.ledger),
        events.PersistHold: save_hold,
        events.PersistRestart: lambda effect: save_restart(effect.target, effect.number),
        events.PersistMembers: lambda effect: record.save_members(effect.members),
        events.Notify: notify,
        events.ReportBug: BugLog().report,
        events.GatherAnswer: gather,
        events.Decided: lambda effect: record.add_decision(effect.decision),
    }
    return table
