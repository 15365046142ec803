"""Carries out a plan on simulated factories."""

from __future__ import annotations

import math
from collections import Counter
from random import Random

from msgspec.structs import replace

from tests.simulation.site_storms.checks import Checks
from tests.simulation.site_storms.faults import Kind, Push, facts_of, facts_of_push
from tests.simulation.site_storms.health_checks import HealthChecks
from tests.simulation.site_storms.host import DirectAgent, StormNode
from tests.simulation.site_storms.plan import definition
from tests.simulation.site_storms.worker_checks import WorkerChecks
from tests.simulation.site_storms.workers import StormWorkload
from tests.simulation.world import BASE_SECONDS_MAX, KEYS
from vacnet.agent import events
from vacnet.agent.agent import Agent
from vacnet.agent.host_facts import HostFacts
from vacnet.agent.members import RULE_VERSION
from vacnet.simulate.agents import address_of
from vacnet.simulate.clock import Clock
from vacnet.simulate.node import Network
from vacnet.simulate.site import SPACE, NetworkConditions, factory_name

LOSSY = NetworkConditions(loss=0.2, delay_seconds=(0.001, 1.0))
HEAL_SECONDS = 30.0
"""By then, the factories of a mended network have all news."""
WAKES = 40
LOOKS = 10
NOT_WHOLE = {Kind.SPLIT, Kind.LOSS, Kind.KILL, Kind.POWER_CUT}


class Storm:
    """A site. Its hosts are always what the plan and the present faults make them."""

    def __init__(self, plan, trace=None):
        """Start all factories. `trace` is called with the time, a host and each thing that happens there."""
        self.plan, self.clock, self.rng = plan, Clock(), Random(plan.seed)
        self.trace = trace or (lambda *_: None)
        self.network = Network(self.clock, Random(plan.seed), NetworkConditions())
        self.targets = {name: definition(name, one.options) for name, one in plan.targets.items()}
        self.workloads = {
            name: StormWorkload(self, self.targets[name], one.payload) for name, one in plan.targets.items()
        }
        self.checks, self.worker_checks = Checks(self), WorkerChecks(self)
        self.health_checks = HealthChecks(self)
        self.active = []
        self.whole_from = 0.0
        """From when all factories run and hear each other; infinity while they do not."""
        self._hits, self._restarts = Counter(), Counter()
        edits = (fault for fault in plan.faults if fault.kind is Kind.EDIT)
        self._edited = {fault.at: definition(fault.target, fault.detail) for fault in edits}
        self.push = next((fault for fault in plan.faults if fault.kind is Kind.MISSED_PUSH), None)
        self._numbers = {factory_name(number): number for number in range(len(plan.hosts))}
        self.nodes = {name: self._node(name, number) for name, number in self._numbers.items()}
        self._apply()

    def _node(self, name, number):
        return StormNode(
            storm=self,
            settings=self._settings(name),
            keys=KEYS,
            address=address_of(number),
            peers=tuple(address_of(other) for other in self._numbers.values() if other != number),
            workloads=self.workloads,
            clock=self.clock,
            network=self.network,
            rng=Random(self.rng.random()),
            watch=self._see,
            speed=min(1.0, self.plan.hosts[number].get("weight", 1.0)),
            measures_cpu=number not in self.plan.clouds,
            make=Agent if self.plan.has_datagrams else DirectAgent,
            base=self.rng.uniform(0, BASE_SECONDS_MAX) * self.plan.has_datagrams,
        )

    def _see(self, host, what, now):
        self.trace(now, host, what)
        self.checks.see(self.nodes[host], what)
        self.worker_checks.see(self.nodes[host], what)

    def up(self):
        return [node for node in self.nodes.values() if node.agent]

    def begin(self):
        """Schedule all jobs and faults."""
        for name, target in self.plan.targets.items():
            for at, jobs in target.arrivals:
                self.clock.at(at, self.workloads[name].submit, jobs)
        for fault in self.plan.faults:
            self.clock.at(fault.at, self._begin, fault)
            self.clock.at(fault.until, self._end, fault)

    def rage(self):
        """Run through all faults. Then end what they left: holds, jobs that wait, and jobs that run."""
        self.begin()
        self.health_checks.begin()
        for look in range(1, LOOKS + 1):
            self.clock.run_until(look / LOOKS * (self.plan.seconds + HEAL_SECONDS))
            self.checks.look()
            self.worker_checks.look()
        for name, target in self.plan.targets.items():
            node = self.nodes[factory_name(target.hosts[0])]
            if node.agent.scheduler.targets[name].local.hold.held:  # its release went to a host that was down
                node.tell(events.HoldOrdered(name, held=False, reason=""))
        self.finish_jobs()

    def finish_jobs(self):
        for workload in self.workloads.values():
            workload.queue.jobs = 0
        for node in self.nodes.values():
            for uuid in [uuid for uuid, worker in node.workers.items() if worker.jobs]:
                node.end(uuid, "200 done")
            for target in node.agent.scheduler.targets.values() if node.agent else ():
                target.rollout.verdicts.forget_failures(since=node.now)  # those on trial did not fail

    # --- faults -----------------------------------------------------------------------------------------

    def _faults(self, host):
        return (one for one in self.active if host is None or self._numbers[host] in one.hosts)

    def suffer(self, kind, host=None, target=None, times=math.inf):
        """Return the fault of this kind that applies now, if any. Each is returned only so many `times`."""
        for fault in self._faults(host):
            if fault.kind is kind and target in (None, fault.target) and self._hits[fault.at] < times:
                self._hits[fault.at] += 1
                return fault
        return None

    def _begin(self, fault):
        self.trace(self.clock.now, "begins", fault)
        self.active.append(fault)
        self._restarts[fault.target] += fault.kind is Kind.RESTART
        self._apply()
        nodes = [self.nodes[factory_name(number)] for number in fault.hosts]
        if fault.kind is Kind.HOLD:
            nodes[0].tell(events.HoldOrdered(fault.target, held=True, reason="a storm"))
        elif fault.kind is Kind.RESTART:
            nodes[0].tell(events.RestartOrdered(fault.target))
        elif fault.kind is Kind.WAKES:
            for _ in range(WAKES):
                at = self.rng.uniform(fault.at, fault.until)
                self.clock.at(at, self.rng.choice(nodes).tell, events.WakeOrdered(fault.target))
        elif fault.kind in (Kind.FROZEN, Kind.QUIET):
            for node in nodes:
                node.stand_still(fault)
        elif fault.kind is Kind.OLDEST_JOB_FAILS:
            for node in nodes:
                for machine in node.running(fault.target)[:1]:
                    node.end(machine.uuid, fault.detail)

    def _end(self, fault):
        self.trace(self.clock.now, "ends", fault)
        self.active.remove(fault)
        self._apply()
        self.workloads[fault.target].reconnect()
        if fault.kind is Kind.HOLD:
            self.nodes[factory_name(fault.hosts[-1])].tell(
                events.HoldOrdered(fault.target, held=False, reason="")
            )

    def _apply(self):
        self.worker_checks.disturbed()
        kinds = NOT_WHOLE if self.plan.has_datagrams else NOT_WHOLE - {Kind.LOSS}
        is_whole = not any(fault.kind in kinds for fault in self.active)
        self.whole_from = min(self.whole_from, self.clock.now + HEAL_SECONDS) if is_whole else math.inf
        self.network.conditions = LOSSY if self.suffer(Kind.LOSS) else NetworkConditions()
        for name, node in self.nodes.items():
            self.network.sides[node.address] = [
                one.at for one in self._faults(name) if one.kind is Kind.SPLIT
            ]
            self._apply_to(node)
        if not self.plan.has_datagrams:
            self._connect()

    def _apply_to(self, node):
        old = self.suffer(Kind.OLD_RULES, node.name)
        version = old.detail if old else RULE_VERSION
        is_off, is_killed = self.suffer(Kind.POWER_CUT, node.name), self.suffer(Kind.KILL, node.name)
        if is_off:
            node.power_off()
        elif is_killed or version != node.rule_version:
            node.crash()
        node.rule_version = version
        if (settings := self._settings(node.name)) != node.settings:
            node.settings = settings
            self.checks.edited_at = self.clock.now
            node.tell(events.SettingsChanged(settings))
        if (facts := self._facts(node)) != node.facts:
            node.facts = facts
            node.tell(events.HostChanged(facts))
        if not (node.agent or is_off or is_killed):
            node.boot()

    def _settings(self, host):
        number, targets = self._numbers[host], []
        for name, target in self.plan.targets.items():
            if number in target.hosts and not self.suffer(Kind.TARGET_REMOVED, host, name):
                targets.append(self._version(host, name))
        resized = self.suffer(Kind.HOST_RESIZED, host)
        fields = resized.detail if resized else self.plan.hosts[number]
        return events.AgentSettings(space=SPACE, factory=host, targets=tuple(targets), **fields)

    def _version(self, host, name):
        """Return a target as a host has it. The daemon, too, mixes the number of restarts into a revision."""
        edit = self.suffer(Kind.EDIT, host, name)
        target = self._edited[edit.at] if edit else self.targets[name]
        is_broken = bool(self.suffer(Kind.BROKEN_VERSION, host, name))
        revision = target.revision + bytes([is_broken, self._restarts[name]])
        if self.has_push(host) and self.push.target == name and self.push.detail is not Push.SAME_FILES:
            revision += b"pushed"
        return replace(target, revision=revision)

    def has_push(self, host):
        is_made = self.push is not None and self.clock.now >= self.push.at
        return is_made and not self.suffer(Kind.MISSED_PUSH, host)

    def _facts(self, node):
        fields = {}
        if self.push:
            fields = facts_of_push(self.push, self.targets, has_got_it=self.has_push(node.name))
        vetoes = {}
        for fault in self._faults(node.name):
            fields |= facts_of(fault, fault.until + node.base)
            vetoes |= fields.pop("vetoes", {})
        return HostFacts(**fields, vetoes=vetoes)

    def _connect(self):
        sides = self.network.sides
        for node in self.up():
            node.agent.gossip.on_news = node.set_timer
            reachable = [one.agent.gossip for one in self.up() if sides[one.address] == sides[node.address]]
            node.agent.gossip.connect(reachable, self.clock.now)
