"""A simulated factory: the real agent with simulated machines, which consist only of times and codes.

Like the daemon, a `Node` carries out the agent's effects, reports events to it, and decides nothing itself.
Time advances only when the `Clock` is run, and all random numbers come from one seed, so runs are repeatable.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable, Mapping
from itertools import count
from random import Random
from typing import Any

import msgspec
from msgspec.structs import replace

from vacnet.agent.agent import Agent
from vacnet.agent.events import (
    AgentSettings,
    AskQueue,
    AskToLeave,
    DatagramReceived,
    Event,
    GatherAnswer,
    HostChanged,
    HostFacts,
    KeysChanged,
    MachineEnded,
    MachineProved,
    MachineStarted,
    PeersChanged,
    QuestionAnswered,
    QueueAnswered,
    Restored,
    RestoredMachine,
    Send,
    StartMachine,
)
from vacnet.agent.timer import Timer
from vacnet.config.model import Proof
from vacnet.gossip.core import Datagram
from vacnet.gossip.messages import Address
from vacnet.gossip.rows import Detail, QueryResult
from vacnet.outcomes import Ending, Outcome, Policy, judge
from vacnet.simulate.payloads import Fate, Workload
from vacnet.simulate.scenario import NetworkConditions

START_SECONDS = 0.2
"""How long a machine takes to start."""
ASK_SECONDS = 0.1
"""How long `work_command` takes."""
ENDLESS_JOBS = 1_000_000
"""What it prints for a queue that never runs dry."""
WALL_SECONDS = 1_700_000_000
"""Unix time at the start of a run."""


class Clock(msgspec.Struct):
    """Virtual time in seconds. Actions that are due at the same time run in the order of scheduling."""

    now: float = 0.0
    _heap: list[tuple[float, int, Callable[..., None], tuple[Any, ...]]] = msgspec.field(default_factory=list)
    _serial: count[int] = msgspec.field(default_factory=count)

    def at(self, time: float, action: Callable[..., None], *arguments: Any) -> None:
        """Schedule an action at a time. If that time has passed, it runs next."""
        heapq.heappush(self._heap, (max(time, self.now), next(self._serial), action, arguments))

    def after(self, seconds: float, action: Callable[..., None], *arguments: Any) -> None:
        """Schedule an action in `seconds` from now."""
        heapq.heappush(self._heap, (self.now + seconds, next(self._serial), action, arguments))

    def run_until(self, time: float) -> None:
        """Run all actions that are due up to `time`."""
        heap, pop = self._heap, heapq.heappop
        while heap and heap[0][0] <= time:
            self.now, _, action, arguments = pop(heap)
            action(*arguments)
        self.now = time

    def run_next(self, until: float) -> bool:
        """Run one action that is due up to `until`. If there is none, advance to then and return False."""
        if not self._heap or self._heap[0][0] > until:
            self.now = max(self.now, until)
            return False
        self.now, _, action, arguments = heapq.heappop(self._heap)
        action(*arguments)
        return True


class Network(msgspec.Struct):
    """Carries datagrams between nodes, with delay and loss."""

    clock: Clock
    rng: Random
    conditions: NetworkConditions
    receivers: dict[Address, Callable[[bytes, Address], None]] = msgspec.field(default_factory=dict)

    def send(self, data: bytes, source: Address, target: Address) -> None:
        """Send a datagram, which may get lost."""
        if not self.conditions.loss or self.rng.random() >= self.conditions.loss:
            least, most = self.conditions.delay_seconds
            self.clock.after(least + (most - least) * self.rng.random(), self.deliver, data, source, target)

    def deliver(self, data: bytes, source: Address, target: Address) -> None:
        """Pass a datagram to its receiver, if there is one."""
        if receive := self.receivers.get(target):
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
    agent: Agent | None = None
    machines: dict[str, RestoredMachine] = msgspec.field(default_factory=dict)
    leave_by: dict[str, float] = msgspec.field(default_factory=dict)
    """The `shutdowntime` of machines that were asked to leave."""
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
        restored = Restored(epoch=WALL_SECONDS + int(self.clock.now), instance=self.rng.randbytes(8))
        self.start(Agent(self.settings, restored, self.keys, Random(self.rng.random()), self.now))

    def start(self, agent: Agent) -> None:
        """Connect an agent to the network and to this host."""
        self.agent, self.timer = agent, Timer()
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
        if self.timer.move(due := agent.next_timer()):
            self.clock.at(self.run_time(due), self.wake, agent, due)

    def run_time(self, timer: float) -> float:
        """Convert a monotonic time of the host to the simulation's clock."""
        return timer

    def wake(self, agent: Agent, due: float) -> None:
        """Wake the agent, unless it has asked for another time meanwhile."""
        if agent is self.agent and due == self.timer.due:
            self.tell(self.timer.fire(self.now))

    def do(self, effect: object) -> None:
        """Carry out an effect. Those for the record and for people are ignored."""
        if isinstance(effect, StartMachine):
            self._start_machine(effect)
        elif isinstance(effect, AskQueue):
            waiting = min(ENDLESS_JOBS, self.workloads[effect.target.name].jobs_left(self.clock.now))
            self.clock.after(ASK_SECONDS, self.tell, QueueAnswered(effect.target.name, int(waiting)))
        elif isinstance(effect, AskToLeave):
            self.leave_by[effect.uuid] = effect.leave_by
        elif isinstance(effect, GatherAnswer):  # a moment later, as the daemon does
            details = QueryResult(details=(Detail("factory", self.name),))
            self.clock.after(0.0, self.tell, QuestionAnswered(effect.question, details))

    # --- machines -----------------------------------------------------------------------------------------

    def _start_machine(self, effect: StartMachine) -> None:
        self.machines[effect.uuid] = RestoredMachine(
            uuid=effect.uuid,
            target=effect.target.name,
            processors=effect.processors,
            created_at=self.now,
            started_at=None,
            proved_at=None,
            ticket=effect.ticket,
            deadline_at=effect.deadline_at,
        )
        self.clock.after(START_SECONDS, self._started, effect)

    def _started(self, effect: StartMachine) -> None:
        self._change(effect.uuid, MachineStarted(effect.uuid), started_at=self.now)
        self.clock.after(self.workloads[effect.target.name].trial_seconds, self._try_work, effect)

    def _try_work(self, effect: StartMachine) -> None:
        self._live(effect, self.workloads[effect.target.name].try_work(self.name, self.clock.now))

    def _live(self, effect: StartMachine, fate: Fate) -> None:
        if fate.proves and fate.proves_after_seconds:
            self.clock.after(fate.proves_after_seconds, self._prove, effect.uuid)
        elif fate.proves:
            self._prove(effect.uuid)
        if fate.stays:
            self.clock.after(fate.lives_on_seconds, self._next_job, effect)
        else:
            message, fizzle_seconds = f"{fate.code} toy", effect.target.fizzle_seconds
            self.clock.after(fate.lives_on_seconds, self.end_machine, effect.uuid, message, fizzle_seconds)

    def _next_job(self, effect: StartMachine) -> None:
        left = self.leave_by.get(effect.uuid, effect.deadline_at) - self.now
        self._live(effect, self.workloads[effect.target.name].next_job(self.clock.now, left))

    def _prove(self, uuid: str) -> None:
        machine = self.machines.get(uuid)
        if machine is not None and machine.ended_at is None:
            self._change(uuid, MachineProved(uuid), proved_at=self.now)

    def end_machine(self, uuid: str, message: str, fizzle_seconds: float, stopped: str = "") -> None:
        """End a running machine with its own message, or because its host `stopped` it."""
        machine = self.machines.get(uuid)
        if machine is None or machine.ended_at is not None:
            return
        lived = self.now - (machine.started_at or machine.created_at)
        by_age = {target.name for target in self.settings.targets if target.proof is Proof.FIZZLE}
        showed_work = machine.proved_at is not None or (machine.target in by_age and lived >= fizzle_seconds)
        outcome = outcome_of(message, lived, fizzle_seconds, stopped=stopped, showed_work=showed_work)
        event = MachineEnded(uuid, outcome, lived)
        self.watch(self.name, event, self.clock.now)
        self._change(uuid, event, ended_at=self.now, outcome=outcome)

    def _change(self, uuid: str, event: Event, **changes: Any) -> None:
        machine = self.machines.get(uuid)
        if machine is not None:
            self.machines[uuid] = replace(machine, **changes)
            self.tell(event)
