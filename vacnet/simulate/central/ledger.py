"""What the central scheduler knows: the machines and kept room of each host, and what each target has."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterator
from statistics import fmean

import msgspec
from msgspec.structs import replace

from vacnet.config.model import Target
from vacnet.decide import placement
from vacnet.decide.placement import Allocation, Resources
from vacnet.decide.share_factors import rounds_down
from vacnet.decide.shares import Contender, fair_shares
from vacnet.simulate.central.memory import Memory
from vacnet.simulate.clock import Clock
from vacnet.simulate.payloads import Worker, workloads
from vacnet.simulate.result import RunLog
from vacnet.simulate.site import UNLIMITED, Hosts, Payload, Site, factory_name

FAILURES_MAX = 8
"""After so many machines in a row took no job although some wait, a target boots one machine at a time."""


class Machine(msgspec.Struct, eq=False):
    """A machine that has not ended."""

    uuid: str
    uses: Allocation
    worker: Worker
    began: float


class Room(msgspec.Struct, eq=False):
    """Room that is kept for one machine."""

    host: Host
    uses: Allocation
    expected_at: float
    """When it should have come free."""


class Host(msgspec.Struct, eq=False):
    """One host, its machines, and the room that is kept on it."""

    name: str
    kind: Hosts
    free: Resources
    """What is neither used nor kept; below zero while kept room has not come free."""
    machines: dict[str, Machine] = msgspec.field(default_factory=dict)
    kept: list[Room] = msgspec.field(default_factory=list)
    """Oldest first."""
    counts: Counter[str] = msgspec.field(default_factory=Counter)
    """By target: machines, and those for which room is kept."""

    def allows(self, target: Target) -> bool:
        return self.counts[target.name] < (target.max_machines_per_factory or math.inf)

    def free_until(self, at: float) -> Resources:
        """Return what a machine may use that ends by then: also kept room that is expected later."""
        later = [room.uses for room in self.kept if room.expected_at > at]
        return placement.freed(self.free, later) if later else self.free

    def work(self, processors: int) -> float:
        """Return processors x weight, in which shares are counted."""
        return processors * self.kind.benchmark_per_processor


class Usage(msgspec.Struct):
    """What a target has across the site, with the room that is kept for it."""

    usual_seconds: float
    """How long one of its machines lives on average if it takes a single job."""
    machines: int = 0
    processors: int = 0
    work: float = 0.0
    """Processors x weight, without machines that are leaving."""
    own: float = 0.0
    """Its part of the site by the shares of the targets that have work, in the same unit."""
    due: float = 0.0
    """The same, but no more than it can use, and with its part of what the others cannot use."""
    share: float = 0.0
    """Its `target_share`, times the factor for what it has had lately."""
    margin: float = 0.0
    """How far below its due it must be for another machine: a whole one if it is ahead, otherwise 0."""
    started_at: float = -math.inf
    """Of its last machine."""
    plain_due: float = math.inf
    """What it would be due by its plain share, if that is less. Nobody is asked to leave for more."""
    kept: list[Room] = msgspec.field(default_factory=list)
    """Oldest first."""
    failures: int = 0
    """Machines that took no job although some waited, while the queue had given out `taken_then` jobs."""
    taken_then: int = 0

    @property
    def surplus(self) -> float:
        return round(self.work - self.due, 6)


def _usual_seconds(payload: Payload) -> float:
    return fmean(payload.boot_seconds) + payload.mean_seconds


class Ledger:
    """The state of a whole site."""

    def __init__(self, site: Site, clock: Clock, seed: int) -> None:
        """Begin with empty hosts."""
        self.site = site
        self.clock = clock
        self.log = RunLog(workloads(site, clock, seed))
        self.targets = {target.name: target for target in site.targets}
        self.usage = {name: Usage(_usual_seconds(site.payload(name))) for name in self.targets}
        self.up = list(site.hosts)
        """The kinds of hosts that are not down."""
        self.hosts = [Host(factory_name(n), kind, kind.resources) for n, kind in enumerate(site.each())]
        self.fitting = {
            target.name: {
                kind.name: placement.machines_that_fit(target, kind.resources) for kind in site.hosts
            }
            for target in site.targets
        }
        """By target and kind: how many machines fit on an empty host."""
        self.leaving: dict[Machine, Host] = {}
        """Machines that were asked to leave, and are not overdue."""
        self.memory = Memory()
        self._empty = {kind.name: [host for host in self.hosts if host.kind is kind] for kind in site.hosts}
        self._partly_used: dict[Host, None] = {}

    def hosts_with_room(self) -> Iterator[Host]:
        """Yield the hosts with free or kept processors. Of the empty hosts of a kind, one stands for all."""
        yield from self._partly_used
        yield from (self._empty[kind.name][0] for kind in self.up if self._empty[kind.name])

    def rooms(self) -> list[Room]:
        return [room for usage in self.usage.values() for room in usage.kept]

    def count(self, host: Host, uses: Allocation, sign: int) -> None:
        """Add a machine or kept room to the sums, or with a `sign` of -1 remove it."""
        usage = self.usage[uses.target.name]
        empty = self._empty[host.kind.name]
        usage.machines += sign
        usage.processors += sign * uses.processors
        usage.work += sign * host.work(uses.processors)
        if not host.counts.total():
            empty.remove(host)
        host.counts[uses.target.name] += sign
        host.free = (placement.without if sign > 0 else placement.freed)(host.free, (uses,))
        if not host.counts.total():
            empty.append(host)
        if host.counts.total() and (host.free.processors > 0 or host.kept):
            self._partly_used[host] = None
        else:
            self._partly_used.pop(host, None)

    def count_as_leaving(self, host: Host, machine: Machine) -> None:
        self.leaving[machine] = host
        self.usage[machine.uses.target.name].work -= host.work(machine.uses.processors)

    def count_as_staying(self, host: Host, machine: Machine) -> None:
        if self.leaving.pop(machine, None):
            self.usage[machine.uses.target.name].work += host.work(machine.uses.processors)

    def note_failure(self, name: str) -> None:
        """Count a machine that has ended without a job."""
        usage = self.usage[name]
        queue = self.log.workloads[name].queue
        if queue.waiting(self.clock.now):
            taken = len(queue.taken_at)
            usage.failures = 1 + usage.failures * (taken == usage.taken_then)
            usage.taken_then = taken

    def processors_left(self, target: Target) -> int:
        """Return how many more processors the target's limit allows."""
        return (target.max_processors_running or UNLIMITED) - self.usage[target.name].processors

    def wanted(self, target: Target) -> int:
        """Return for how many more of its smallest machines a target has jobs, within its limits."""
        workload = self.log.workloads[target.name]
        usage = self.usage[target.name]
        machines = (target.max_machines_running or math.inf) - usage.machines
        allowed = min(machines, self.processors_left(target) // target.min_processors) + len(usage.kept)
        if usage.failures >= FAILURES_MAX and usage.taken_then == len(workload.queue.taken_at):
            allowed = min(allowed, 0 if workload.is_booting else 1)
        jobs = workload.unserved() if target.target_share else 0
        return math.ceil(min(allowed, jobs / workload.payload.slots(target.min_processors)))

    def divide(self) -> None:
        """Work out what is due to each target. As for vacnet, a group has the shares of its busy members."""
        capacity = sum(kind.count * kind.processors * kind.benchmark_per_processor for kind in self.up)
        factors = self.memory.factors(capacity, self.clock.now)
        contenders = []
        demands = {}
        for name, target in self.targets.items():
            usage = self.usage[name]
            fitting = [(kind.count * self.fitting[name][kind.name], kind) for kind in self.up]
            most = target.min_processors * sum(n * kind.benchmark_per_processor for n, kind in fitting)
            places = sum(n for n, _ in fitting) or 1
            more = (self.wanted(target) - len(usage.kept)) * most / places
            factor = factors.get(name, 1.0)
            size = most / places
            usage.share = target.target_share * factor
            usage.margin = size * rounds_down(factor, self.clock.now - usage.started_at)
            contenders.append(Contender(name, name, usage.share, usage.work))
            demands[name] = min(usage.work + more, max(most, usage.work))
        shares = sum(one.share for one in contenders if round(demands[one.target], 6) > 0)
        for name, due in fair_shares(contenders, demands, capacity).items():
            self.usage[name].due = due
            self.usage[name].own = capacity * self.usage[name].share / (shares or 1)
        if factors:
            plain = [replace(one, share=self.targets[one.target].target_share) for one in contenders]
            for name, due in fair_shares(plain, demands, capacity).items():
                self.usage[name].plain_due = due if due < self.usage[name].due else math.inf
