"""A simulated factory, which suffers the faults of a storm."""

from __future__ import annotations

from typing import Any

import msgspec
from msgspec.structs import replace

from tests.simulation.judge import Needs
from tests.simulation.releases import rule_version
from tests.simulation.site_storms.faults import Flaw, Kind
from tests.simulation.site_storms.plan import epilog_seconds
from tests.simulation.world import FaultyNode
from vacnet.agent import events
from vacnet.agent.agent import Agent
from vacnet.agent.host_facts import HostFacts
from vacnet.agent.members import RULE_VERSION
from vacnet.agent.queues.asking import TIMEOUT_SECONDS
from vacnet.agent.workers.news import Results, WorkerChecked, WorkersReported
from vacnet.decide.placement import Allocation
from vacnet.gossip.rows import initial_window
from vacnet.machines.machine import RETRY_SECONDS_MAX, RETRY_SECONDS_MIN
from vacnet.outcomes import FOUND_NO_WORK
from vacnet.simulate.node import ASK_SECONDS
from vacnet.simulate.payloads import START_SECONDS
from vacnet.simulate.quick.direct_gossip import DirectGossip

FAILS_EVERY = {Flaw.FAILS_JOBS: 1, Flaw.FAILS_SOME_JOBS: 4}


class DirectAgent(Agent):
    """Reads the rows of others without datagrams, but never puts off a decision as quick simulations do."""

    gossip_type = DirectGossip


class StormNode(FaultyNode, kw_only=True):
    """One host."""

    storm: Any
    facts: HostFacts = HostFacts()
    rule_version: int = RULE_VERSION
    retry_seconds: dict[str, float] = msgspec.field(default_factory=dict)
    in_epilog: dict[str, events.RestoredMachine] = msgspec.field(default_factory=dict)
    """Ended machines that still have their room."""

    @property
    def whole(self):
        host = self.settings
        return Needs(host.processors, host.memory_bytes, host.disk_bytes, host.gpus * host.machines_per_gpu)

    def boot(self):
        with rule_version(self.rule_version):
            super().boot()

    def tell(self, event):
        if isinstance(event, WorkersReported) and not self._reaches(event.target):
            event = replace(event, reports=None)
        with rule_version(self.rule_version):
            super().tell(events.HostChanged(self.facts) if isinstance(event, events.HostChanged) else event)

    def _reaches(self, target):
        return not any(
            self.storm.suffer(kind, self.name, target) for kind in (Kind.FAILING_QUEUE, Kind.CUT_OFF)
        )

    def stand_still(self, fault):
        """Freeze the running workers of a target, or make them quiet."""
        workload = self.workloads[fault.target]
        for machine in self.running(fault.target):
            worker = self.workers[machine.uuid]
            if not (worker.stays and worker.has_booted):
                continue
            (workload.frozen if fault.kind is Kind.FROZEN else workload.quiet).add(worker)
            if fault.kind is Kind.FROZEN:
                self.clock.at(fault.until, self.end, machine.uuid, "", "stopped by an admin")
            if fault.detail:
                self.clock.after(30, self.tell, WorkerChecked(machine.uuid, is_healthy=False))

    def wake(self, agent, due):
        if agent is self.agent and due == self.timer.due:
            self.storm.checks.woken(self, due)
        super().wake(agent, due)

    def restore(self, wall_seconds):
        """Return what the record would: of ended machines only those of the newest window."""
        ended = sorted((one for one in self.machines.values() if one.outcome), key=lambda one: one.ended_at)
        ends = [
            events.PastEnd(target=one.target, code=one.outcome.wire_code, at=one.ended_at) for one in ended
        ]
        machines = [replace(one, definition=None) for one in ended if self._is_in_newest_window(one)]
        machines += self.running()
        epilogs = {
            uuid: Allocation(one.definition, one.processors, self.now, gpus=one.gpus)
            for uuid, one in self.in_epilog.items()
        }
        restored = super().restore(wall_seconds)
        return replace(restored, machines=tuple(machines), ends=tuple(ends), epilogs=epilogs)

    def _is_in_newest_window(self, machine):
        window = self.disk.windows.get(machine.target, initial_window(0.0))
        return window.identity == (machine.ticket.window_number, machine.ticket.window_opener)

    def running(self, target=None):
        """Return the unfinished machines, oldest first."""
        return [self.machines[uuid] for uuid in self.workers if target in (None, self.machines[uuid].target)]

    def with_room(self, target=None):
        """Return the machines that have not ended, or whose epilog runs."""
        ended = [one for one in self.in_epilog.values() if target in (None, one.target)]
        return self.running(target) + ended

    def _change(self, uuid, event, **changes):
        machine = self.machines.get(uuid)
        if isinstance(event, events.MachineEnded) and machine.definition.epilog_command:
            event, self.in_epilog[uuid] = replace(event, has_epilog=True), machine
            self.clock.after(epilog_seconds(machine.definition), self._end_epilog, uuid)
        super()._change(uuid, event, **changes)

    def _end_epilog(self, uuid):
        del self.in_epilog[uuid]
        self.tell(events.RoomFreed(uuid))

    def end(self, uuid, message, stopped=""):
        self.end_machine(uuid, message, self.machines[uuid].definition.fizzle_seconds, stopped)

    def do(self, effect):
        if isinstance(effect, events.AskQueue):
            self._ask(effect.target)
        elif isinstance(effect, events.StartMachine):
            self._make(effect)
        else:
            super().do(effect)

    def _tell_later(self, seconds, event):
        """Tell the present agent. What it has asked for dies with it."""
        agent = self.agent
        self.clock.after(seconds, lambda: agent is self.agent and self.tell(event))

    def _ask(self, target):
        name, answer = target.name, self.ask(target)

        def has(kind):
            return self.storm.suffer(kind, self.name, name)

        seconds = (
            self.rng.choice((0.1, self.rng.uniform(0, TIMEOUT_SECONDS)))
            if has(Kind.SLOW_QUEUE)
            else ASK_SECONDS
        )
        if target.queue and target.queue.management_url:  # Celery's held messages count as one job
            answer = replace(answer, running=min(1, answer.running))
        stuck = self.storm.suffer(Kind.STUCK_JOBS, target=name)
        count = 0 if has(Kind.COUNTS_ZERO) else answer.waiting + (stuck.detail if stuck else 0)
        if not has(Kind.SILENT_QUEUE):
            self._tell_later(seconds, replace(answer, waiting=count if self._reaches(name) else None))

    def _spoil(self, uuid, target, flaw):
        if target.is_long_running:
            self.workloads[target.name].flaws[self.workers[uuid]] = flaw
        if target.is_long_running and flaw is Flaw.UNHEALTHY:
            self.clock.after(20, self.tell, WorkerChecked(uuid, is_healthy=False))

    def report_of(self, uuid):
        report, workload = super().report_of(uuid), self.workloads[self.machines[uuid].target]
        worker = self.workers[uuid]
        if report and worker in workload.frozen:
            return replace(report, is_silent=True)
        if report and worker in workload.quiet:
            return replace(report, is_paused=True, is_paused_for_good=True)
        if report and (every := FAILS_EVERY.get(workload.flaws.get(worker))):
            failed = report.done // every
            return replace(report, results=Results(report.done - failed, failed))
        return report

    def _make(self, order):
        uuid, target = order.uuid, order.target
        last_retry = self.retry_seconds.pop(target.name, 0.0)
        if self.storm.suffer(Kind.NOT_MADE, self.name, target.name):
            retry = self.retry_seconds[target.name] = min(
                RETRY_SECONDS_MAX, 2 * last_retry or RETRY_SECONDS_MIN
            )
            self._tell_later(START_SECONDS, events.MachineNotMade(uuid, "its prolog failed", retry))
            return
        super().do(order)
        if not target.outlives_deadline:
            self.clock.at(self.run_time(order.deadline_at), self.end, uuid, "", "its time is up")
        if target.find_work_seconds and not target.spare_machines:
            self.clock.after(
                target.find_work_seconds, self._stop_if_idle, events.StopMachine(uuid, FOUND_NO_WORK)
            )
        if target.worker_health_command:
            self.clock.after(5, self.tell, WorkerChecked(uuid, is_healthy=True))
        broken = self.storm.suffer(Kind.BROKEN_VERSION, self.name, target.name)
        if broken and isinstance(broken.detail, Flaw):
            self._spoil(uuid, target, broken.detail)
        elif broken:
            self.clock.after(broken.detail, self.end, uuid, "700 crashed")
        if self.storm.suffer(Kind.STOPS, self.name, target.name, times=8):
            self.clock.after(self.rng.uniform(0, 20), self.end, uuid, "", "stopped by an admin")
