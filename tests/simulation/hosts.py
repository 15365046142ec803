"""Hosts whose rows are known to all at once: real targets and constraints, without any gossip.

Whether errors are blamed on the host, on the target or on nobody is asked of a thousand hosts with ten
thousand machines, whose gossip would be more datagrams than a test can carry. Each host starts at most one
machine a second, as an agent does.
"""

from __future__ import annotations

import heapq
import math
from collections import Counter, defaultdict
from collections.abc import Callable
from dataclasses import dataclass, field
from itertools import count
from random import Random
from typing import Any

from msgspec.structs import replace

from vacnet.agent import readiness
from vacnet.agent.capacity import Capacity, new_scheduled_target
from vacnet.agent.constraints import StartCheck
from vacnet.agent.events import AgentSettings, Ticket
from vacnet.agent.local_target import LocalTarget, new_local_target
from vacnet.agent.own_machine import EndKind, OwnMachine
from vacnet.config.model import Target
from vacnet.decide.host_failures import fails_on_most_hosts
from vacnet.decide.target_status import TargetReport
from vacnet.gossip.rows import TargetRow
from vacnet.simulate.node import outcome_of

CHOICE_SECONDS = 1.0
OPEN = Ticket(0, "", -1)

Course = Callable[[int, float, Random], tuple[int, float, float]]
"""From host and time to what becomes of a machine: its code, and after how long it proves and ends."""


@dataclass(slots=True)
class Host:
    """One host: its machines, its row as the others have it, and when it chooses next."""

    number: int
    local: LocalTarget
    row: TargetRow
    check: StartCheck
    stale: bool = True
    choose_at: float = math.inf

    def peer(self, now):
        """Return the host as the others see it."""
        if self.stale:
            self.row, self.stale = self.local.row(now), False
        return TargetReport(str(self.number), live=True, keeps_tickets=True, row=self.row)


@dataclass(slots=True)
class Hosts:
    """A space of hosts that all work on one open target."""

    target: Target
    hosts: int
    places: int
    course: Course
    seconds: float
    seed: int = 1
    steady_from: float = 0.0
    """From then on blame and busy places are counted: who begins all at once has no good verdict yet."""
    now: float = 0.0
    failures: dict[int, list[float]] = field(default_factory=lambda: defaultdict(list))
    """When machines failed, by host."""
    alarms: Counter[int] = field(default_factory=Counter)
    """How often a host began to suspect itself."""
    blamed: int = 0
    """How often the target was blamed, which would open a window for all."""
    tried: int = 0
    _busy_seconds: float = 0.0
    _all: list[Host] = field(default_factory=list)
    _heap: list[tuple[float, int, Callable[..., None], tuple[Any, ...]]] = field(default_factory=list)
    _serial: count[int] = field(default_factory=count)
    _rng: Random = field(default_factory=Random)

    def run(self):
        """Let the space work to the end; all hosts come up within a second."""
        self._rng.seed(self.seed)
        for number in range(self.hosts):
            local = new_local_target(self.target, 0.0)
            self._all.append(Host(number, local, local.row(0.0), self._check(local)))
            self._choose_at(self._all[number], self._rng.random())
        while self._heap and self._heap[0][0] <= self.seconds:
            self.now, _, action, arguments = heapq.heappop(self._heap)
            action(*arguments)
        return self

    def busy(self):
        """Return which part of the places had a machine, 0 to 1."""
        still = (m.created_at for host in self._all for m in host.local.unfinished())
        seconds = sum(self.seconds - max(began, self.steady_from) for began in still) + self._busy_seconds
        return seconds / (self.seconds - self.steady_from) / (self.hosts * self.places)

    def _at(self, time, action, *arguments):
        if time < math.inf:
            heapq.heappush(self._heap, (time, next(self._serial), action, arguments))

    def _choose_at(self, host, time):
        if time < host.choose_at:
            host.choose_at = time
            self._at(time, self._choose, host, time)

    def _choose(self, host, due):
        """Start a machine unless something is against it; try again when that is over."""
        if due != host.choose_at:
            return
        host.choose_at, local = math.inf, host.local
        if len(local.unfinished()) >= self.places:
            return
        local.pass_time(self.now)
        if replace(host.check, now=self.now).first_unmet() is None:
            self._start(host)
            self._choose_at(host, self.now + CHOICE_SECONDS)
        elif (later := local.next_change(self.now)) < math.inf:
            self._choose_at(host, later)

    def _check(self, local):
        """Return a host where nothing but its machines is against the target."""
        target = new_scheduled_target(local, "", 0.0)
        settings = AgentSettings(space="", factory="", processors=self.places)
        return StartCheck(target, Capacity(readiness.Host(settings, 0.0), {self.target.name: target}), 0.0)

    def _start(self, host):
        self.tried += 1
        machine = OwnMachine(str(self.tried), self.target, 1, OPEN, self.now, started_at=self.now)
        host.local.add(machine)
        host.stale = True
        code, proves_after, ends_after = self.course(host.number, self.now, self._rng)
        if proves_after < ends_after:
            self._at(self.now + proves_after, self._prove, host, machine)
        self._at(self.now + ends_after, self._end, host, machine, code)

    def _prove(self, host, machine):
        host.local.prove(machine, self.now)
        host.stale = True
        self._choose_at(host, self.now)

    def _end(self, host, machine, code):
        self._busy_seconds += max(0.0, self.now - max(machine.created_at, self.steady_from))
        lived = self.now - machine.created_at
        host.local.pass_time(self.now)
        outcome = outcome_of(f"{code} toy", lived, self.target.fizzle_seconds)
        if host.local.end(machine, outcome, lived, self.now) is EndKind.LOCAL_ERROR:
            self._judge(host)
        host.stale = True
        self._choose_at(host, self.now)

    def _judge(self, host):
        self.failures[host.number].append(self.now)
        host.stale = True
        peers = [one.peer(self.now) for one in self._all]
        others = [peer for one, peer in zip(self._all, peers, strict=True) if one is not host]
        before = host.local.self_check.suspicion.count
        host.local.self_check.review(self.target, len(host.local.unfinished()), lambda: others, self.now)
        self.alarms[host.number] += not before and host.local.self_check.suspicion.count > 0
        self.blamed += self.now >= self.steady_from and fails_on_most_hosts(self.target, peers, self.now)
