"""Checkers: the promises of the design, watched over a whole run, and counts to compare with them.

A checker sees every effect and every end as they come about, so that a later legal state cannot hide an
illegal one. Each is tested by a mutant that it must catch.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field
from typing import Any

from vacnet.agent.events import MachineEnded, PersistWindow, StartMachine
from vacnet.decide.backoff import WindowState
from vacnet.decide.target_status import TICKET_KEEP_SECONDS
from vacnet.decide.tickets import free_tickets
from vacnet.outcomes import Kind

STUCK_SECONDS = 90.0
"""Eight ranks of 2 s, a random 10 s, a claim that dies (31 s), the choice of a second, and arrival."""
DEAD_SECONDS = TICKET_KEEP_SECONDS + 2 * STUCK_SECONDS
"""A holder that fell silent holds its tickets for ten minutes; then the others have to be stuck."""


class BrokenPromiseError(AssertionError):
    """A promise was broken; the text says what was seen."""


class Checker:
    """Watches a world; each overrides what it needs."""

    look_seconds = 2.0

    def see(self, world, node, what):
        """Take in an effect, or the end of a machine, as it comes about."""

    def look(self, world):
        """Look at the whole space, every `look_seconds`."""

    def finish(self, world):
        """Judge the run after it has been calm; raise if a promise was broken."""


@dataclass(slots=True)
class OneMachineATicket(Checker):
    """At most one unfinished machine for each ticket of each window, where claims arrive in time."""

    running: dict[Any, set[str]] = field(default_factory=dict)
    """Machines by ticket: window (target, number, opener) and number."""
    of_machine: dict[str, Any] = field(default_factory=dict)
    starts: Counter[Any] = field(default_factory=Counter)
    doubled: list[Any] = field(default_factory=list)

    def see(self, world, node, what):
        if isinstance(what, StartMachine) and what.ticket.number >= 0:
            window = (what.target.name, what.ticket.window_number, what.ticket.window_opener)
            ticket = window, what.ticket.number
            self.starts[ticket] += 1
            self.of_machine[what.uuid] = ticket
            holders = self.running.setdefault(ticket, set())
            holders.add(what.uuid)
            if len(holders) > 1:
                self.doubled.append((*ticket, world.clock.now))
        if isinstance(what, MachineEnded) and what.uuid in self.of_machine:
            self.running[self.of_machine[what.uuid]].discard(what.uuid)

    def finish(self, world):
        if self.doubled and not world.untimely:
            raise BrokenPromiseError(f"seed {world.seed}: two machines on one ticket: {self.doubled[:5]}")

    def probes(self):
        """Return how many machines were started on ticket 0 of each window."""
        return {window: starts for (window, number), starts in self.starts.items() if number == 0}


@dataclass(slots=True)
class TablesEqual(Checker):
    """After the calm the tables of all factories are equal byte for byte.

    Of a name that two bore under one epoch and nobody bears any more, nobody can tell who wrote what; such
    a run is not judged.
    """

    most: int | None = None
    """So many are compared; None: all."""

    def finish(self, world):
        if world.twinned - {node.name for node in world.up()}:
            return
        groups = {}
        for name, table in list(world.fingerprints().items())[: self.most]:
            groups.setdefault(table.hex()[:8], []).append(name)
        if len(groups) > 1:
            raise BrokenPromiseError(f"seed {world.seed}: tables differ in what they hold: {groups}")


@dataclass(frozen=True, slots=True)
class Start:
    """One machine that was started."""

    at: float
    factory: str
    target: str
    window: int
    ticket: int


@dataclass(frozen=True, slots=True)
class End:
    """One machine that ended."""

    at: float
    kind: Kind
    start: Start

    @property
    def target(self):
        return self.start.target

    @property
    def started_at(self):
        return self.start.at


@dataclass(slots=True)
class Counts(Checker):
    """All starts, ends and windows of a run, in the order of time; it promises nothing."""

    starts: list[Start] = field(default_factory=list)
    ends: list[End] = field(default_factory=list)
    windows: dict[tuple[str, int, str], float] = field(default_factory=dict)
    """When a window was first kept by anybody, by target, number and opener."""
    lengths: dict[tuple[str, int, str], float] = field(default_factory=dict)
    _alive: dict[str, Start] = field(default_factory=dict)

    def see(self, world, node, what):
        now = world.clock.now
        if isinstance(what, StartMachine):
            ticket = what.ticket
            start = Start(now, node.name, what.target.name, ticket.window_number, ticket.number)
            self.starts.append(start)
            self._alive[what.uuid] = start
        elif isinstance(what, MachineEnded) and (began := self._alive.pop(what.uuid, None)):
            self.ends.append(End(now, what.outcome.kind, began))
        elif isinstance(what, PersistWindow) and what.window.number:
            key = (what.target, what.window.number, what.window.opener)
            self.windows.setdefault(key, now)
            self.lengths[key] = what.window.length_seconds

    def kinds(self, target):
        """Return how many machines of a target ended in each way."""
        return Counter(end.kind for end in self.ends if end.target == target)

    def useless(self, target, since=0.0, until=float("inf")):
        """Return how many machines without work were started in a span."""
        ends = (end for end in self.ends if end.target == target and end.kind is Kind.NOWORK)
        return sum(since <= end.started_at < until for end in ends)

    def of_tickets(self, kind):
        """Return how many machines of tickets ended so, by target and number of the window."""
        starts = (end.start for end in self.ends if end.kind is kind and end.start.ticket >= 0)
        return Counter((start.target, start.window) for start in starts)

    def probes(self):
        """Return how many machines were started on a window's first ticket, by target and number."""
        return Counter((start.target, start.window) for start in self.starts if start.ticket == 0)

    def opened(self, target, since=0.0):
        """Return when windows were opened."""
        return sorted(at for (name, _, _), at in self.windows.items() if name == target and at >= since)

    def of(self, target):
        """Return a target's starts."""
        return [start for start in self.starts if start.target == target]

    def busy(self, places, since, until, *, before=0):
        """Return which part of the places had a machine, 0 to 1; `before`: run through, from before."""
        spans = [(end.started_at, end.at) for end in self.ends]
        spans += [(start.at, until) for start in self._alive.values()]
        seconds = sum(max(0.0, min(end, until) - max(start, since)) for start, end in spans)
        return (seconds / (until - since) + before) / places


@dataclass(slots=True)
class NeverStuck(Checker):
    """No target with a live candidate is ever stuck, whatever died.

    It is stuck if tickets or draws allow a machine and none is started; and, whatever the rules say of
    tickets, if its back-off is over, somebody could start one and nobody who lives has one on trial.
    """

    look_seconds = 5.0
    started: dict[str, float] = field(default_factory=dict)
    waiting: dict[str, float] = field(default_factory=dict)
    idle: dict[str, float] = field(default_factory=dict)
    stuck: list[tuple[str, float, float]] = field(default_factory=list)
    looks: int = 0

    def see(self, world, node, what):
        if isinstance(what, StartMachine):
            self.started[what.target.name] = world.clock.now

    def look(self, world):
        schedulers = [node.agent.scheduler for node in world.up()]
        self.looks += 1
        allowed = {name for scheduler in schedulers for name in _allowed_here(scheduler)}
        able = {name for scheduler in schedulers for name in _over(scheduler)}
        on_trial = {name for scheduler in schedulers for name in _on_trial(scheduler)}
        self._note(self.waiting, allowed, STUCK_SECONDS, world.clock.now)
        self._note(self.idle, able - on_trial, DEAD_SECONDS, world.clock.now)

    def _note(self, waiting, names, patience, now):
        for name in names:
            since = max(waiting.setdefault(name, now), self.started.get(name, 0.0))
            if now - since > patience:
                self.stuck.append((name, since, now))
        for name in waiting.keys() - names:
            del waiting[name]

    def finish(self, world):
        if self.stuck:
            raise BrokenPromiseError(f"seed {world.seed}: stuck since, seen at: {self.stuck[:3]}")


def _over(scheduler):
    """Return the targets that a factory could start a machine of, and that are not in back-off to it."""
    return [
        name
        for name, target in scheduler.targets.items()
        if target.is_candidate and target.status.state is not WindowState.BACK_OFF
    ]


def _on_trial(scheduler):
    """Return the targets of which an unfinished machine has not proved."""
    return [
        name
        for name, target in scheduler.targets.items()
        if any(machine.proved_at is None for machine in target.local.unfinished())
    ]


def _allowed_here(scheduler):
    """Yield the targets of which a factory could start a machine and is allowed to."""
    for name in _over(scheduler):
        status = scheduler.targets[name].status
        if status.state is WindowState.OPEN:
            is_allowed = status.unproven == 0
        else:
            is_allowed = any(True for _ in free_tickets(status, except_factory=scheduler.settings.factory))
        if is_allowed:
            yield name
