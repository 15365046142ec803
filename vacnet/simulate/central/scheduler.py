"""Simulates a site under the central scheduler.

Whenever anything changes, it starts a machine for each job that has none, for the target furthest below its
share first. It takes the fullest host that fits, and hosts with GPUs or much memory last. It needs no
back-off, proofs or superslots, and ignores their options.
"""

from __future__ import annotations

import math

from vacnet.config.model import Target
from vacnet.decide import placement
from vacnet.decide.placement import Allocation, Resources
from vacnet.outcomes import Kind
from vacnet.simulate.central import room
from vacnet.simulate.central.ledger import Host, Ledger, Machine
from vacnet.simulate.clock import Clock, OnProgress, pass_time
from vacnet.simulate.node import outcome_of
from vacnet.simulate.payloads import Worker
from vacnet.simulate.result import RunLog, Span
from vacnet.simulate.site import Site


class CentralSpace:
    """A running simulation of a site with a central scheduler."""

    def __init__(self, site: Site, seed: int) -> None:
        """Create all hosts, and decide for the first time at the start of the run."""
        self.site, self.clock = site, Clock()
        self.ledger = Ledger(site, self.clock, seed)
        self.log, self._is_due = self.ledger.log, False
        for workload in self.log.workloads.values():
            workload.on_change = self._decide_soon
        outages = (at for kind in site.hosts for at in kind.down_hours.edges())
        for at in {0.0, *site.share_changes, *outages}:
            self.clock.at(at, self._site_changed)

    def _site_changed(self) -> None:
        ledger, now = self.ledger, self.clock.now
        ledger.targets = {target.name: target for target in self.site.targets_at(now)}
        ledger.up = [kind for kind in self.site.hosts if not kind.down_hours.contains(now)]
        for host in (host for host in ledger.hosts if host.kind not in ledger.up):
            while host.kept:
                room.release(ledger, host, -1)
            for machine in list(host.machines.values()):
                self.log.workloads[machine.uses.target.name].stop(machine.worker)
                self._remove(host, machine, None)
        self._decide_soon()

    def _decide_soon(self) -> None:
        """Decide once for all that happens at this moment."""
        if not self._is_due:
            self._is_due = True
            self.clock.after(0.0, self._decide)

    def _decide(self) -> None:
        ledger, self._is_due = self.ledger, False
        ledger.divide()
        room.release_unneeded(ledger)
        for host, target, free in room.rooms_that_are_ready(ledger):
            if ledger.wanted(target) > 0:  # a machine of a larger size may have served two rooms
                self._start(host, target, free)
        wanting = list(ledger.targets.values())
        while wanting := [target for target in wanting if ledger.wanted(target) > 0]:
            target = min(wanting, key=self._need)
            if not (self._start_anywhere(target) or room.keep_room(ledger, target)):
                wanting.remove(target)

    def _need(self, target: Target) -> tuple[float, float, int]:
        """Order targets by what their group and they have for their share; of equals, large ones go first."""
        targets, usage = self.ledger.targets.values(), self.ledger.usage
        group = [one for one in targets if one.group == target.group] if target.group else [target]
        of_group = sum(usage[one.name].work for one in group) / sum(one.target_share for one in group)
        return of_group, usage[target.name].work / target.target_share, -target.min_processors

    def _start_anywhere(self, target: Target) -> bool:
        """Start a machine on the host that others need least, if it fits on any."""
        ledger = self.ledger
        hosts = [
            one for one in ledger.hosts_with_room() if placement.fits(target, one.free) and one.allows(target)
        ]
        if not hosts:
            return False
        host = min(hosts, key=lambda host: _preference(host, target))
        if len(ledger.usage[target.name].kept) >= ledger.wanted(target):
            room.release_newest(ledger, target)
        self._start(host, target, host.free)
        return True

    def _start(self, host: Host, target: Target, free: Resources) -> None:
        now, workload = self.clock.now, self.log.workloads[target.name]
        processors = min(placement.fits(target, free), self.ledger.processors_left(target))
        if each := workload.payload.jobs_per_processor:  # no larger than what waits
            processors = max(target.min_processors, math.ceil(min(processors, workload.unserved() / each)))
        uuid = f"{target.name}.{len(self.log.spans)}"
        worker = Worker(
            factory=host.name,
            processors=processors,
            deadline_at=now + target.max_wallclock_seconds,
            on_end=lambda code: self._end(host, host.machines[uuid], code),
        )
        host.machines[uuid] = Machine(uuid, Allocation(target, processors), worker)
        self.ledger.count(host, host.machines[uuid].uses, 1)
        self.log.spans[uuid] = Span(target.name, processors, now)
        workload.start(worker)

    def _end(self, host: Host, machine: Machine, code: int) -> None:
        lived = self.clock.now - self.log.spans[machine.uuid].began
        outcome = outcome_of(f"{code} toy", lived, machine.uses.target.fizzle_seconds, showed_work=True)
        self._remove(host, machine, outcome.kind)
        self._decide_soon()

    def _remove(self, host: Host, machine: Machine, kind: Kind | None) -> None:
        del host.machines[machine.uuid]
        self.ledger.count(host, machine.uses, -1)
        if machine.is_leaving:  # its work was already subtracted when it was asked
            self.ledger.usage[machine.uses.target.name].work += host.work(machine.uses.processors)
        self.log.end(machine.uuid, kind, self.clock.now)


def _preference(host: Host, target: Target) -> tuple[bool, int, int]:
    """Order the hosts on which a machine fits: lowest first."""
    wastes_gpus = bool(host.kind.gpus and not target.gpus)
    return wastes_gpus, host.kind.memory_bytes_per_processor, host.free.processors


def run_central(site: Site, seed: int, progress: OnProgress) -> RunLog:
    """Simulate the site and return the log of the run."""
    space = CentralSpace(site, seed)
    pass_time(space.clock, site.seconds, progress)
    return space.log
