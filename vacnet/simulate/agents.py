"""Simulates a site with the real agent of every factory, connected by a simulated network.

Only time, network and machines are simulated. `run_agents` runs a site to its end. `WatchedAgents` runs it
for the dashboard, which shows the view of the first factory.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from random import Random
from typing import Protocol

import msgspec
from msgspec.structs import replace

from vacnet.agent.agent import Agent
from vacnet.agent.events import (
    AgentSettings,
    Decided,
    Decision,
    KeysChanged,
    MachineEnded,
    Notify,
    RestoredMachine,
    SettingsChanged,
    StartMachine,
)
from vacnet.config.model import Target
from vacnet.gossip.messages import Address
from vacnet.simulate.node import Clock, Network, Node
from vacnet.simulate.result import RunLog
from vacnet.simulate.scenario import Site, workloads
from vacnet.view.space import view_of
from vacnet.view.types import SpaceView, Why
from vacnet.view.why import why_of

SPACE = "sim.example.org"
PORT = 8884
SECRET = bytes(range(32))
BOOT_SECONDS = 1.0
"""All factories start within this time."""
STEP_SECONDS = 5.0
"""Simulated time between two reports of progress."""
GB = 10**9
UNLIMITED = 1 << 62

OnProgress = Callable[[float], None]
"""Called regularly with the completed part of the run, from 0 to 1."""


def address_of(number: int) -> Address:
    """Return the address of a simulated factory."""
    return f"10.{number >> 16 & 255}.{number >> 8 & 255}.{number & 255}", PORT


class AgentSpace:
    """A running simulation of a space with real agents."""

    def __init__(self, site: Site, seed: int, watch: Callable[[str, object, float], None]) -> None:
        """Create all factories; each starts within the first second. See `Node.watch` for `watch`."""
        rng = Random(seed)
        self.site, self.clock = site, Clock()
        network = Network(self.clock, Random(rng.random()), site.network)
        machines = workloads(site, seed)
        self.nodes = [
            Node(
                settings=AgentSettings(
                    space=SPACE,
                    factory=f"factory{number}.{SPACE}",
                    targets=site.targets,
                    processors=kind.processors,
                    memory_bytes=kind.processors * kind.memory_bytes_per_processor,
                    disk_bytes=kind.processors * kind.disk_gb_per_processor * GB or UNLIMITED,
                    gpus=kind.gpus,
                    weight=kind.benchmark_per_processor,
                    processors_per_superslot=kind.processors_per_superslot,
                ),
                keys=KeysChanged((("member", SECRET),)),
                address=address_of(number),
                peers=(address_of(0),) if number else (),
                workloads=machines,
                clock=self.clock,
                network=network,
                rng=Random(rng.random()),
                watch=watch,
            )
            for number, kind in enumerate(site.each())
        ]
        for node in self.nodes:
            self.clock.after(rng.uniform(0.0, BOOT_SECONDS), node.boot)
        for at in site.share_changes:
            self.clock.at(at, self._change_shares)

    def _change_shares(self) -> None:
        """Give all factories the targets with their current shares."""
        for node in self.nodes:
            node.settings = replace(node.settings, targets=self.site.targets_at(self.clock.now))
            node.tell(SettingsChanged(node.settings))


def run_agents(site: Site, seed: int, progress: OnProgress) -> RunLog:
    """Simulate the site and return the log of the run."""
    log = RunLog()
    pass_time(AgentSpace(site, seed, log.see).clock, site.seconds, progress)
    return log


def pass_time(clock: Clock, seconds: float, progress: OnProgress) -> None:
    """Run a simulation for `seconds` of virtual time. Report progress, as a large space takes a while."""
    while clock.now < seconds:
        clock.run_until(min(seconds, clock.now + STEP_SECONDS))
        progress(clock.now / seconds)


# --- to be watched -----------------------------------------------------------------------------------------

FACTORIES_MAX = 60
"""The most real agents that one core can simulate at ten times real speed (measured)."""
EVENTS_KEPT = 2_000


class WatchedMachine(msgspec.Struct, frozen=True, kw_only=True):
    """A simulated machine. Times are in virtual seconds."""

    id: str
    name: str
    target: Target
    processors: int
    created_at: float
    started_at: float | None
    deadline_at: float
    ticket: int
    proven: bool
    ended_at: float | None = None
    outcome: str = ""
    message: str = ""


class Watched(Protocol):
    """A running simulation for the dashboard: of real agents, or a `Sketch` of a large site."""

    here: str
    """The factory whose view is shown."""
    clock: Clock
    """Virtual time, in seconds since the start."""

    def view(self) -> SpaceView:
        """Return the space."""

    def machines(self, factory: str) -> list[WatchedMachine]:
        """Return the machines of a factory, including those that ended recently."""

    def events(self) -> list[tuple[float, Notify]]:
        """Return the events since the last call, with their times."""

    def decision(self) -> tuple[float, Decision] | None:
        """Return the last decision of the factory `here`, with its time."""

    def why(self, target: str) -> Why | None:
        """Return why the factory `here` starts machines of a target or not, or None if unknown."""


class WatchedAgents:
    """A simulation with real agents; see `Watched`."""

    def __init__(self, site: Site, seed: int) -> None:
        """Start all factories."""
        self._targets = {target.name: target for target in site.targets}
        self._events: deque[tuple[float, Notify]] = deque(maxlen=EVENTS_KEPT)
        self._decision: tuple[float, Decision] | None = None
        self._space = AgentSpace(site, seed, self._see)
        self.here = self._space.nodes[0].name
        self.clock = self._space.clock
        self.clock.run_until(BOOT_SECONDS)

    def _see(self, factory: str, what: object, now: float) -> None:
        """Keep the events and decisions of the first factory."""
        if factory != self._space.nodes[0].name:
            return
        if isinstance(what, Decided):
            self._decision = (now, what.decision)
        elif isinstance(what, Notify):
            self._events.append((now, what))
        elif isinstance(what, StartMachine):
            fields: dict[str, object] = {"target": what.target.name, "machine": what.uuid}
            self._events.append((now, Notify("machine.starting", fields)))
        elif isinstance(what, MachineEnded):
            kind, code = what.outcome.kind.value, what.outcome.message.code
            fields = {"outcome": kind, "message": str(code), "machine": what.uuid}
            self._events.append((now, Notify("machine.ended", fields)))

    def view(self) -> SpaceView:
        """Return the space as the first factory sees it."""
        return view_of(self._agent(), self.clock.now)

    def machines(self, factory: str) -> list[WatchedMachine]:
        """Return the machines of a factory."""
        return [
            self._machine(factory, number, machine)
            for node in self._space.nodes
            if node.name == factory
            for number, machine in enumerate(node.machines.values())
        ]

    def events(self) -> list[tuple[float, Notify]]:
        """Return the events of the first factory since the last call."""
        seen = list(self._events)
        self._events.clear()
        return seen

    def decision(self) -> tuple[float, Decision] | None:
        """Return the last decision of the first factory, with its time."""
        return self._decision

    def why(self, target: str) -> Why | None:
        """Return why the first factory starts machines of a target or not."""
        return why_of(self._agent(), target, self.clock.now)

    def _agent(self) -> Agent:
        agent = self._space.nodes[0].agent
        if agent is None:
            raise RuntimeError("the first factory of a watched site must never be down")
        return agent

    def _machine(self, factory: str, number: int, machine: RestoredMachine) -> WatchedMachine:
        host, _, domain = factory.partition(".")
        outcome = machine.outcome
        return WatchedMachine(
            id=machine.uuid,
            name=f"{host}-{number:02}.{domain}",
            target=self._targets[machine.target],
            processors=machine.processors,
            created_at=machine.created_at,
            started_at=machine.started_at,
            deadline_at=machine.deadline_at,
            ticket=machine.ticket.number,
            proven=machine.proved_at is not None,
            ended_at=machine.ended_at,
            outcome=outcome.kind.value if outcome else "",
            message=str(outcome.message.code) if outcome else "",
        )
