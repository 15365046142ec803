"""Simulates a site under the central scheduler.

Whenever anything changes, it starts a machine for each job that has none, for the target furthest below its
share first. It takes the fullest host that fits, and hosts that other targets depend on last, such as those
with GPUs or much memory. Kept room is lent to machines that should end before it is needed (backfill). It
needs no back-off, proofs or superslots, and ignores their options. It keeps no host in reserve.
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
from vacnet.simulate.jobs import LONGEST
from vacnet.simulate.node import outcome_of
from vacnet.simulate.payloads import Worker
from vacnet.simulate.result import RunLog, Span, without_reserve
from vacnet.simulate.site import Hosts, Site


class CentralSpace:
    """A running simulation of a site with a central scheduler."""

    def __init__(self, site: Site, seed: int) -> None:
        """Create all hosts, and decide for the first time at the start of the run."""
        self.site = site
        self.clock = Clock()
        self.ledger = Ledger(site, self.clock, seed)
        self.log = self.ledger.log
        self._is_due = False
        self.log.assumed = without_reserve(site, "central")
        for workload in self.log.workloads.values():
            workload.on_change = self._decide_soon
        outages = (at for kind in site.hosts for at in kind.down_hours.edges())
        for at in {0.0, *site.share_changes, *outages}:
            self.clock.at(at, self._site_changed)
        self._review_seconds = max(room.REVIEW_SECONDS, site.slack_seconds)
        self.clock.after(self._review_seconds, self._review)

    def _site_changed(self) -> None:
        ledger = self.ledger
        now = self.clock.now
        ledger.targets = {target.name: target for target in self.site.targets_at(now)}
        ledger.memory.set_targets(ledger.targets.values(), now)
        ledger.up = self.site.up(now)
        for host in (host for host in ledger.hosts if host.kind not in ledger.up):
            while host.kept:
                room.release(ledger, host.kept[-1])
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
        ledger = self.ledger
        self._is_due = False
        ledger.divide()
        room.release_unneeded(ledger)
        for ready, free in room.rooms_that_are_ready(ledger):
            target = ledger.targets[ready.uses.target.name]
            if ledger.wanted(target) > 0:  # a machine of a larger size may have served two rooms
                self._start(ready.host, target, free)
        wanting = list(ledger.targets.values())
        while wanting := [target for target in wanting if ledger.wanted(target) > 0]:
            target = min(wanting, key=self._need)
            if not (self._start_anywhere(target) or room.keep_room(ledger, target)):
                wanting.remove(target)

    def _review(self) -> None:
        room.review(self.ledger)
        self._decide_soon()
        self.clock.after(self._review_seconds, self._review)

    def _need(self, target: Target) -> tuple[float, int]:
        """Order targets by what they have for their share; of equals, large ones go first."""
        usage = self.ledger.usage[target.name]
        return (usage.work + usage.margin) / usage.share, -target.min_processors

    def _start_anywhere(self, target: Target) -> bool:
        """Start a machine on the host that others need least and that is fullest, if it fits on any."""
        ledger = self.ledger
        usage = self.ledger.usage[target.name]
        life = (
            target.max_wallclock_seconds
            if self.site.payload(target.name).stays
            else LONGEST * usage.usual_seconds
        )
        free = {host: host.free_until(self.clock.now + life) for host in ledger.hosts_with_room()}
        hosts = [host for host in free if placement.fits(target, free[host]) and host.allows(target)]
        if not hosts:
            return False
        needed = {kind.name: self._needed_by_others(kind, target) for kind in ledger.up}
        host = min(hosts, key=lambda host: (bool(host.kept), needed[host.kind.name], host.free.processors))
        if len(usage.kept) >= ledger.wanted(target):
            room.release(ledger, usage.kept[-1])
        self._start(host, target, free[host])
        return True

    def _needed_by_others(self, kind: Hosts, target: Target) -> float:
        """Return which part of their possible machines other targets have on one processor of such a host."""
        ledger = self.ledger
        needed = 0.0
        for name, fitting in ledger.fitting.items():
            if name != target.name and ledger.targets[name].target_share and fitting[kind.name]:
                everywhere = sum(one.count * fitting[one.name] for one in ledger.up)
                needed += fitting[kind.name] / kind.processors / everywhere
        return round(needed, 12)

    def _start(self, host: Host, target: Target, free: Resources) -> None:
        now = self.clock.now
        workload = self.log.workloads[target.name]
        processors = min(placement.fits(target, free), self.ledger.processors_left(target))
        if each := workload.payload.jobs_per_processor:  # no larger than what waits
            processors = max(target.min_processors, math.ceil(min(processors, workload.unserved() / each)))
        uuid = f"{target.name}.{len(self.log.spans)}"
        worker = Worker(
            factory=host.name,
            processors=processors,
            deadline_at=now + target.max_wallclock_seconds,
            extra_boot_seconds=host.kind.extra_boot_seconds,
            speed=self.site.speed(host.kind),
            on_end=lambda code: self._end(host, host.machines[uuid], code),
        )
        host.machines[uuid] = Machine(uuid, Allocation(target, processors), worker, now)
        self.ledger.count(host, host.machines[uuid].uses, 1)
        self.ledger.memory.add(target.name, host.work(processors), now)
        self.ledger.usage[target.name].started_at = now
        self.log.spans[uuid] = Span(target.name, processors, now, factory=host.name)
        workload.start(worker)

    def _end(self, host: Host, machine: Machine, code: int) -> None:
        lived = self.clock.now - machine.began
        outcome = outcome_of(f"{code} toy", lived, machine.uses.target.fizzle_seconds, showed_work=True)
        self._remove(host, machine, outcome.kind)
        if outcome.kind in {Kind.ERROR, Kind.NOWORK}:
            self.ledger.note_failure(machine.uses.target.name)
        self._decide_soon()

    def _remove(self, host: Host, machine: Machine, kind: Kind | None) -> None:
        del host.machines[machine.uuid]
        self.ledger.count_as_staying(host, machine)
        self.ledger.count(host, machine.uses, -1)
        self.ledger.memory.add(machine.uses.target.name, -host.work(machine.uses.processors), self.clock.now)
        self.log.end(machine.uuid, kind, self.clock.now)


def run_central(site: Site, seed: int, progress: OnProgress) -> RunLog:
    """Simulate the site and return the log of the run."""
    space = CentralSpace(site, seed)
    pass_time(space.clock, site.seconds, progress)
    return space.log
