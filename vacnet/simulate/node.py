"""A simulated factory: the real agent with simulated machines, which consist only of times and codes.

Like the daemon, a `Node` carries out the agent's effects, reports events to it, and decides nothing itself.
Time advances only when the `Clock` is run, and all random numbers come from one seed, so runs are repeatable.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping
from random import Random
from typing import Any

import msgspec
from msgspec.structs import replace

from vacnet.agent.agent import Agent
from vacnet.agent.cpu_use import MEASURE_SECONDS
from vacnet.agent.events import (
    AgentSettings,
    AskQueue,
    AskToLeave,
    DatagramReceived,
    Event,
    GatherAnswer,
    HostChanged,
    KeysChanged,
    MachineEnded,
    MachineProved,
    MachinesMeasured,
    MachineStarted,
    PeersChanged,
    PersistEpoch,
    PersistHold,
    PersistMembers,
    PersistRestart,
    PersistRollout,
    PersistSuspicion,
    PersistUse,
    PersistWindow,
    QuestionAnswered,
    QueueAnswered,
    QueueChanged,
    Restored,
    RestoredMachine,
    Send,
    StartMachine,
    StopMachine,
)
from vacnet.agent.host_facts import HostFacts
from vacnet.agent.own_machine import REVOKE_FACTOR
from vacnet.agent.timer import Timer
from vacnet.agent.workers.news import REPORT_SECONDS, Results, WorkerReport, WorkersReported
from vacnet.config.model import Proof, Target
from vacnet.decide.host_failures import Suspicion
from vacnet.decide.rollout import RolloutStart
from vacnet.decide.use_ledger import UseLedger
from vacnet.gossip.core import Datagram
from vacnet.gossip.membership import MetMember
from vacnet.gossip.messages import Address
from vacnet.gossip.rows import BackoffWindow, Detail, Hold, QueryResult
from vacnet.outcomes import FOUND_NO_WORK, Ending, Outcome, Policy, judge
from vacnet.simulate.clock import Clock
from vacnet.simulate.payloads import EMPTY, START_SECONDS, Worker, Workload
from vacnet.simulate.site import NetworkConditions

ASK_SECONDS = 0.1
"""How long `work_command` takes."""
WALL_SECONDS = 1_700_000_000
"""Unix time at the start of a run."""
REBOOTED = "host rebooted"
REPORT_PERIODS = 0.4
"""Reports are read after this part of a long `work_seconds`, which keeps runs of days short."""
OLD_MEASURE_SECONDS = 30.0
"""How often the CPU time of a machine that is older than `fizzle_seconds` is measured."""


class Network(msgspec.Struct):
    """Carries datagrams between nodes, with delay and loss."""

    clock: Clock
    rng: Random
    conditions: NetworkConditions
    receivers: dict[Address, Callable[[bytes, Address], None]] = msgspec.field(default_factory=dict)
    sides: dict[Address, int] = msgspec.field(default_factory=dict)
    """The part of a split network that an address is in; 0 if it is not named."""

    def send(self, data: bytes, source: Address, target: Address) -> None:
        """Send a datagram, which may get lost."""
        if not self.conditions.loss or self.rng.random() >= self.conditions.loss:
            least, most = self.conditions.delay_seconds
            self.clock.after(least + (most - least) * self.rng.random(), self.deliver, data, source, target)

    def deliver(self, data: bytes, source: Address, target: Address) -> None:
        """Pass a datagram to its receiver, if there is one on the same side."""
        if (receive := self.receivers.get(target)) and self.sides.get(source, 0) == self.sides.get(target, 0):
            receive(data, source)


def outcome_of(
    message: str, lived_seconds: float, fizzle_seconds: float, *, stopped: str = "", showed_work: bool = False
) -> Outcome:
    """Return a simulated machine's outcome by the rules for real ones; `stopped` says who stopped it."""
    ending = Ending(
        lived_seconds=lived_seconds,
        message=message.encode() or None,
        stopped=stopped,
        showed_work=showed_work,
    )
    return judge(ending, Policy(fizzle_seconds=fizzle_seconds))


class Disk(msgspec.Struct):
    """What a factory keeps over a restart, besides its machines."""

    epoch: int = 0
    windows: dict[str, BackoffWindow] = msgspec.field(default_factory=dict)
    suspicions: dict[str, Suspicion] = msgspec.field(default_factory=dict)
    holds: dict[str, Hold] = msgspec.field(default_factory=dict)
    restarts: dict[str, int] = msgspec.field(default_factory=dict)
    rollouts: dict[str, RolloutStart | None] = msgspec.field(default_factory=dict)
    members: tuple[MetMember, ...] = ()
    use: UseLedger | None = None


PERSISTED: Mapping[type, Callable[[Disk, Any], None]] = {
    PersistEpoch: lambda disk, effect: setattr(disk, "epoch", effect.epoch),
    PersistMembers: lambda disk, effect: setattr(disk, "members", effect.members),
    PersistUse: lambda disk, effect: setattr(disk, "use", effect.ledger),
    PersistWindow: lambda disk, effect: disk.windows.update({effect.target: effect.window}),
    PersistSuspicion: lambda disk, effect: disk.suspicions.update({effect.target: effect.suspicion}),
    PersistHold: lambda disk, effect: disk.holds.update({effect.target: effect.hold}),
    PersistRestart: lambda disk, effect: disk.restarts.update({effect.target: effect.number}),
    PersistRollout: lambda disk, effect: disk.rollouts.update({effect.target: effect.start}),
}
"""How each effect for the record is written."""


class Node(msgspec.Struct, eq=False, kw_only=True):
    """One factory of a simulated space."""

    settings: AgentSettings
    keys: KeysChanged
    address: Address
    peers: tuple[Address, ...]
    workloads: Mapping[str, Workload]
    clock: Clock
    network: Network
    rng: Random
    watch: Callable[[str, object, float], None]
    """Called with the factory's name, an effect or the end of a machine, and the time."""
    extra_boot_seconds: float = 0.0
    speed: float = 1.0
    measures_cpu: bool = True
    measure_seconds: float = MEASURE_SECONDS
    """How often it measures the CPU time of young machines."""
    agent: Agent | None = None
    machines: dict[str, RestoredMachine] = msgspec.field(default_factory=dict)
    workers: dict[str, Worker] = msgspec.field(default_factory=dict)
    """Of the machines that have not ended."""
    moves: dict[str, int] = msgspec.field(default_factory=dict)
    """`Workload.moves` of each target, when this factory last asked its queue."""
    reporting: set[str] = msgspec.field(default_factory=set)
    """The targets whose workers' reports are being read."""
    measure_at: dict[str, float] = msgspec.field(default_factory=dict)
    """When each machine is measured next, while the agent may need its CPU time."""
    disk: Disk = msgspec.field(default_factory=Disk)
    timer: Timer = msgspec.field(default_factory=Timer)

    @property
    def name(self) -> str:
        return self.settings.factory

    @property
    def now(self) -> float:
        """Return the host's monotonic time."""
        return self.clock.now

    def boot(self) -> None:
        """Start the factory."""
        restored = self.restore(self.clock.now)
        self.start(Agent(self.settings, restored, self.keys, Random(self.rng.random()), self.now))

    def restore(self, wall_seconds: float) -> Restored:
        """Return what the factory finds on its disk; `wall_seconds` is its clock, 0 at the run's start."""
        disk = self.disk
        disk.epoch = max(disk.epoch + 1, WALL_SECONDS + int(wall_seconds))
        return Restored(
            epoch=disk.epoch,
            instance=self.rng.randbytes(8),
            machines=tuple(self.machines.values()),
            windows=dict(disk.windows),
            suspicions=dict(disk.suspicions),
            holds=dict(disk.holds),
            restarts=dict(disk.restarts),
            rollouts={name: start for name, start in disk.rollouts.items() if start},
            members=disk.members,
            use=disk.use,
        )

    def crash(self) -> None:
        """Stop the factory at once; its machines go on."""
        self.agent = None
        self.network.receivers.pop(self.address, None)

    def power_off(self) -> None:
        """Stop the factory and its machines at once."""
        self.crash()
        self.disk.rollouts.clear()  # as the record does after a reboot
        for uuid in list(self.workers):
            self.end_machine(uuid, "", 0.0, stopped=REBOOTED)

    def start(self, agent: Agent) -> None:
        """Connect an agent to the network and to this host."""
        self.agent = agent
        self.timer = Timer()
        self.network.receivers[self.address] = self.receive
        self.tell(PeersChanged(self.peers))
        self.tell(HostChanged(HostFacts()))

    def tell(self, event: Event) -> None:
        """Let the agent handle an event, and carry out the effects."""
        if self.agent is not None:
            self.agent.handle(event, self.now)
            self.carry_out()

    def receive(self, data: bytes, source: Address) -> None:
        self.tell(DatagramReceived(data, source))

    def carry_out(self) -> None:
        """Carry out the agent's effects, and schedule its timer."""
        if (agent := self.agent) is None:
            return
        for effect in agent.effects():
            if isinstance(effect, Datagram | Send):
                self.network.send(effect.data, self.address, effect.address)
            else:
                self.watch(self.name, effect, self.clock.now)
                self.do(effect)
        self.set_timer()

    def set_timer(self) -> None:
        if (agent := self.agent) and self.timer.move(due := agent.next_timer()):
            self.clock.at(self.run_time(due), self.wake, agent, due)

    def run_time(self, timer: float) -> float:
        """Convert a monotonic time of the host to the simulation's clock."""
        return timer

    def wake(self, agent: Agent, due: float) -> None:
        """Wake the agent, unless it has asked for another time meanwhile."""
        if agent is self.agent and due == self.timer.due:
            self.tell(self.timer.fire(self.now))

    def do(self, effect: object) -> None:
        """Carry out an effect. Those for people are ignored."""
        if isinstance(effect, StartMachine):
            self._start_machine(effect)
        elif isinstance(effect, AskQueue):
            self.clock.after(ASK_SECONDS, self.tell, self.ask(effect.target))
        elif isinstance(effect, AskToLeave):
            self._ask_to_leave(effect)
        elif isinstance(effect, StopMachine):
            self.clock.after(START_SECONDS, self._stop_if_idle, effect)
        elif isinstance(effect, GatherAnswer):  # a moment later, as the daemon does
            details = QueryResult(details=(Detail("factory", self.name),))
            self.clock.after(0.0, self.tell, QuestionAnswered(effect.question, details))
        elif persist := PERSISTED.get(type(effect)):
            persist(self.disk, effect)

    def ask(self, target: Target) -> QueueAnswered:
        """Count a target's jobs. A `queue` also reports new jobs and those that were taken, as Redis does."""
        name = target.name
        workload = self.workloads[target.name]
        running = workload.running if workload.payload.counts_running else None
        answer = QueueAnswered(name, workload.counted(), running)
        if target.queue is None:
            return answer
        if not answer.waiting:
            workload.on_job[self.name] = lambda: self.clock.after(ASK_SECONDS, self.tell, QueueChanged(name))
        before = self.moves.get(name, workload.moves)
        self.moves[name] = workload.moves
        return replace(answer, has_moved=workload.moves > before)

    # --- machines -----------------------------------------------------------------------------------------

    def _start_machine(self, effect: StartMachine) -> None:
        uuid = effect.uuid
        target = effect.target
        self.machines[uuid] = RestoredMachine(
            uuid=uuid,
            target=target.name,
            processors=effect.processors,
            created_at=self.now,
            started_at=None,
            proved_at=None,
            ticket=effect.ticket,
            deadline_at=effect.deadline_at,
            definition=target,
            gpus=effect.gpus,
        )
        self.workers[uuid] = Worker(
            factory=self.name,
            processors=effect.processors,
            deadline_at=math.inf if target.outlives_deadline else self.run_time(effect.deadline_at),
            extra_boot_seconds=self.extra_boot_seconds,
            stays=target.is_long_running,
            waits=target.spare_machines > 0,
            speed=self.speed,
            is_measured=self.measures_cpu,
            on_user_data=lambda: self._change(uuid, MachineStarted(uuid), silent=False),
            on_proof=lambda: self._prove(uuid),
            on_end=lambda code: self.end_machine(uuid, f"{code} toy", target.fizzle_seconds),
        )
        self.clock.after(START_SECONDS, self._started, uuid)
        self.workloads[target.name].start(self.workers[uuid])
        self.read_reports(target)

    def read_reports(self, target: Target) -> None:
        """Tell the agent regularly what a target's workers do, if they report it, until none is left."""
        reports_jobs = target.is_long_running and target.queue and target.queue.library.reports_done_jobs
        if reports_jobs and target.name not in self.reporting:
            self.reporting.add(target.name)
            self._report_later(target.name, max(REPORT_SECONDS, REPORT_PERIODS * target.work_seconds))

    def _report_later(self, target: str, seconds: float) -> None:
        self.clock.after(seconds, self._report, target, seconds)

    def _report(self, target: str, seconds: float) -> None:
        if uuids := [uuid for uuid in self.workers if self.machines[uuid].target == target]:
            self.tell(WorkersReported(target, tuple(filter(None, map(self.report_of, uuids)))))
            self._report_later(target, seconds)
        else:
            self.reporting.remove(target)

    def report_of(self, uuid: str) -> WorkerReport | None:
        worker = self.workers[uuid]
        if not worker.stays or not worker.has_booted:
            return None
        results = Results(succeeded=worker.jobs_done)
        return WorkerReport(uuid=uuid, running=worker.jobs, done=worker.jobs_done, results=results)

    def _ask_to_leave(self, effect: AskToLeave) -> None:
        if worker := self.workers.get(effect.uuid):
            machine = replace(self.machines[effect.uuid], is_leaving=True, leave_reason=effect.reason)
            self.machines[effect.uuid] = machine
            self.workloads[machine.target].ask_to_leave(worker, self.run_time(effect.leave_by))

    def _stop_if_idle(self, effect: StopMachine) -> None:
        worker = self.workers.get(effect.uuid)
        if worker is None or (worker.jobs and not worker.stays):
            return
        if effect.reason == FOUND_NO_WORK:
            worker.on_end(EMPTY)
        else:
            self.end_machine(effect.uuid, "", 0.0, stopped=effect.reason)

    def _started(self, uuid: str) -> None:
        if worker := self.workers.get(uuid):
            silent = worker.is_silent
            self._change(uuid, MachineStarted(uuid, silent), started_at=self.now, silent=silent)
            self._begin_measuring(uuid)

    def _begin_measuring(self, uuid: str) -> None:
        target = self.machines[uuid].definition
        if target and target.is_probed:
            if not self.measure_at:
                self.clock.after(self.measure_seconds, self._measure_regularly)
            self.measure_at[uuid] = self.now

    def _measure_regularly(self) -> None:
        self.measure()
        if self.measure_at:
            self.clock.after(self.measure_seconds, self._measure_regularly)

    def measure(self) -> None:
        """Tell the agent the CPU time of the machines whose turn it is."""
        now = self.now
        measured = {}
        for uuid in [uuid for uuid, at in self.measure_at.items() if at <= now]:
            worker = self.workers.get(uuid)
            if worker and worker.cpu and (pause := self._pause_in_measuring(uuid)) is not None:
                measured[uuid] = worker.cpu.read(self.clock.now)
                self.measure_at[uuid] = now + pause
            else:
                del self.measure_at[uuid]
        if measured:
            self.tell(MachinesMeasured(measured))

    def _pause_in_measuring(self, uuid: str) -> float | None:
        """Return for how long rounds leave a machine out; None if the agent needs no more measurements."""
        machine = self.machines[uuid]
        if machine.proved_at is not None or machine.definition is None:
            return None
        age = self.now - (machine.started_at or machine.created_at)
        fizzle_seconds = machine.definition.fizzle_seconds
        if age < fizzle_seconds:
            return 0.0
        if age > REVOKE_FACTOR * fizzle_seconds or self._is_proved_by_age(machine):
            return None
        return OLD_MEASURE_SECONDS - self.measure_seconds / 2

    def _is_proved_by_age(self, machine: RestoredMachine) -> bool:
        target = self.agent.scheduler.targets.get(machine.target) if self.agent else None
        own = target.local.machines.get(machine.uuid) if target else None
        return own is not None and own.proved_by_age

    def _prove(self, uuid: str) -> None:
        machine = self.machines.get(uuid)
        if machine is not None and machine.ended_at is None:
            self._change(uuid, MachineProved(uuid), proved_at=self.now)

    def end_machine(self, uuid: str, message: str, fizzle_seconds: float, stopped: str = "") -> None:
        """End a running machine with its own message, or because its host `stopped` it."""
        machine = self.machines.get(uuid)
        if machine is None or machine.ended_at is not None:
            return
        if worker := self.workers.pop(uuid, None):
            self.workloads[machine.target].stop(worker)
        lived = self.now - (machine.started_at or machine.created_at)
        by_age = {target.name for target in self.settings.targets if target.proof is Proof.FIZZLE}
        is_old = machine.target in by_age and lived >= fizzle_seconds and not machine.silent
        showed_work = machine.proved_at is not None or is_old
        outcome = outcome_of(message, lived, fizzle_seconds, stopped=stopped, showed_work=showed_work)
        cpu_seconds = worker.cpu.read(self.clock.now) if worker and worker.cpu else None
        event = MachineEnded(uuid, outcome, lived, cpu_seconds=cpu_seconds)
        self.watch(self.name, event, self.clock.now)
        self._change(uuid, event, ended_at=self.now, outcome=outcome)

    def _change(self, uuid: str, event: Event, **changes: Any) -> None:
        machine = self.machines.get(uuid)
        if machine is not None:
            self.machines[uuid] = replace(machine, **changes)
            self.tell(event)
