"""What the central scheduler knows: the machines and kept room of each host, and what each target has."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterator

import msgspec

from vacnet.config.model import Target
from vacnet.decide import placement
from vacnet.decide.placement import Allocation, Resources
from vacnet.decide.shares import Contender, fair_shares
from vacnet.simulate.clock import Clock
from vacnet.simulate.payloads import Worker, workloads
from vacnet.simulate.result import RunLog
from vacnet.simulate.site import UNLIMITED, Hosts, Site


class Machine(msgspec.Struct, eq=False):
    """A machine that has not ended."""

    uuid: str
    uses: Allocation
    worker: Worker

    @property
    def is_leaving(self) -> bool:
        return math.isfinite(self.worker.leave_by)


class Host(msgspec.Struct, eq=False):
    """One host, its machines, and the room that is kept on it."""

    name: str
    kind: Hosts
    free: Resources
    """What is neither used nor kept; below zero while kept room has not come free."""
    machines: dict[str, Machine] = msgspec.field(default_factory=dict)
    kept: list[Allocation] = msgspec.field(default_factory=list)
    """Oldest first."""
    counts: Counter[str] = msgspec.field(default_factory=Counter)
    """By target: machines, and those for which room is kept."""

    def allows(self, target: Target) -> bool:
        return self.counts[target.name] < (target.max_machines_per_factory or math.inf)

    def work(self, processors: int) -> float:
        """Return processors x weight, in which shares are counted."""
        return processors * self.kind.benchmark_per_processor


class Usage(msgspec.Struct):
    """What a target has across the site, with the room that is kept for it."""

    machines: int = 0
    processors: int = 0
    work: float = 0.0
    """Processors x weight, without machines that were asked to leave."""
    due: float = 0.0
    """Its fair share of the same."""
    kept: list[Host] = msgspec.field(default_factory=list)
    """A host for each machine for which room is kept, oldest first."""

    @property
    def surplus(self) -> float:
        return round(self.work - self.due, 6)


class Ledger:
    """The state of a whole site."""

    def __init__(self, site: Site, clock: Clock, seed: int) -> None:
        """Begin with empty hosts."""
        self.site, self.clock = site, clock
        self.log = RunLog(workloads(site, clock, seed))
        self.targets = {target.name: target for target in site.targets}
        self.usage = {name: Usage() for name in self.targets}
        self.up = list(site.hosts)
        """The kinds of hosts that are not down."""
        self.hosts = [Host(f"factory{n}", kind, kind.resources) for n, kind in enumerate(site.each())]
        self._empty = {kind.name: [host for host in self.hosts if host.kind is kind] for kind in site.hosts}
        self._partly_used: dict[Host, None] = {}

    def hosts_with_room(self) -> Iterator[Host]:
        """Yield the hosts with free processors. Empty hosts of a kind are alike, so one stands for all."""
        yield from self._partly_used
        yield from (self._empty[kind.name][0] for kind in self.up if self._empty[kind.name])

    def count(self, host: Host, uses: Allocation, sign: int) -> None:
        """Add a machine or kept room to the sums, or with a `sign` of -1 remove it."""
        usage, empty = self.usage[uses.target.name], self._empty[host.kind.name]
        usage.machines += sign
        usage.processors += sign * uses.processors
        usage.work += sign * host.work(uses.processors)
        if not host.counts.total():
            empty.remove(host)
        host.counts[uses.target.name] += sign
        host.free = (placement.without if sign > 0 else placement.freed)(host.free, (uses,))
        if not host.counts.total():
            empty.append(host)
        if host.counts.total() and host.free.processors > 0:
            self._partly_used[host] = None
        else:
            self._partly_used.pop(host, None)

    def processors_left(self, target: Target) -> int:
        """Return how many more processors the target's limit allows."""
        return (target.max_processors_running or UNLIMITED) - self.usage[target.name].processors

    def wanted(self, target: Target) -> int:
        """Return for how many more of its smallest machines a target has jobs, within its limits."""
        workload, usage = self.log.workloads[target.name], self.usage[target.name]
        machines = (target.max_machines_running or math.inf) - usage.machines
        allowed = min(machines, self.processors_left(target) // target.min_processors) + len(usage.kept)
        jobs = workload.unserved() if target.target_share else 0
        return math.ceil(min(allowed, jobs / workload.payload.slots(target.min_processors)))

    def divide(self) -> None:
        """Work out what is due to each target; none is due more than it can use."""
        contenders, demands = [], {}
        for name, target in self.targets.items():
            usage = self.usage[name]
            fitting = {
                kind: kind.count * placement.machines_that_fit(target, kind.resources) for kind in self.up
            }
            most = target.min_processors * sum(
                n * kind.benchmark_per_processor for kind, n in fitting.items()
            )
            more = (self.wanted(target) - len(usage.kept)) * most / (sum(fitting.values()) or 1)
            contenders.append(Contender(name, target.group or name, target.target_share, usage.work))
            demands[name] = min(usage.work + more, max(most, usage.work))
        capacity = sum(kind.count * kind.processors * kind.benchmark_per_processor for kind in self.up)
        for name, due in fair_shares(contenders, demands, capacity).items():
            self.usage[name].due = due
