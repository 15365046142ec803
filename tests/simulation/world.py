"""The simulator of these tests: real factories over a network with faults, watched by checkers.

Everything random comes from the seed, so that a failing run is repeated by the same call. It builds on the
factories of `vacnet simulate`, and adds what those never meet: pauses, damaged datagrams, wrong clocks.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from itertools import count
from random import Random
from typing import Any

import msgspec

from tests.simulation.checkers import Checker
from tests.simulation.payloads import StandIn
from tests.unit.gossip.tables import fingerprint
from vacnet.agent.agent import Agent
from vacnet.agent.events import AgentSettings, KeysChanged, PeersChanged
from vacnet.config.model import Target
from vacnet.gossip.constants import BUCKETS
from vacnet.simulate.agents import SECRET, address_of
from vacnet.simulate.clock import Clock
from vacnet.simulate.node import Disk, Network, Node
from vacnet.simulate.site import SPACE, NetworkConditions

KEYS = KeysChanged((("member", SECRET), ("observe", bytes(range(32, 64)))))
BASE_SECONDS_MAX = 1e6
"""Monotonic clocks begin anywhere below."""
SOCKET_DATAGRAMS = 256
"""What Linux' default receive buffer of 212,992 bytes holds of small datagrams (measured)."""
RECORDED_MAX = 512
"""Delivered datagrams that can be replayed: a sample of all, each equally likely."""
ARRIVAL_SECONDS = 10.0
"""Rows that wait to be told together wait two seconds; a sync repairs what was lost within a few more."""
STEP_SECONDS = 0.5


# --- the network -------------------------------------------------------------------------------------------


class Weather(NetworkConditions, frozen=True):
    """Network conditions with every fault; fractions are of all datagrams."""

    delay_seconds: tuple[float, float] = (0.000_2, 0.002)
    duplicates: float = 0.0
    late: float = 0.0
    """Fraction that takes up to `late_seconds` more, and is overtaken by others."""
    late_seconds: float = 0.0
    flips: float = 0.0
    """Fraction of which one bit is turned over."""

    @property
    def longest_seconds(self):
        """Return the longest that a datagram can be on its way."""
        return self.delay_seconds[1] + (self.late_seconds if self.late else 0.0)


class FaultyNetwork(Network):
    """Loses, delays, doubles, damages, repeats and cuts, and counts what it did."""

    one_way: bool = False
    """True: a part still hears the parts of higher numbers, which do not hear it."""
    did: Counter[str] = msgspec.field(default_factory=Counter)
    sent: int = 0
    bytes_sent: int = 0
    longest: int = 0
    """Bytes of the longest datagram."""
    recording: bool = False
    recorded: list[Any] = msgspec.field(default_factory=list)
    """Datagrams, each with its source and target."""
    _offered: int = 0

    def send(self, data, source, target):
        weather, draw = self.conditions, self.rng.random
        self.sent += 1
        self.bytes_sent += len(data)
        self.longest = max(self.longest, len(data))
        if weather.loss and draw() < weather.loss:
            self.did["loss"] += 1
            return
        if weather.duplicates and draw() < weather.duplicates:
            self.did["duplicates"] += 1
            self._carry(data, source, target)
        self._carry(data, source, target)

    def _carry(self, data, source, target):
        weather, draw = self.conditions, self.rng.random
        least, most = weather.delay_seconds
        delay = least + (most - least) * draw()
        if weather.late and draw() < weather.late:
            self.did["reordering"] += 1
            delay += weather.late_seconds * draw()
        if weather.flips and draw() < weather.flips:
            self.did["flips"] += 1
            bit = self.rng.randrange(8 * len(data))
            data = bytes(byte ^ (1 << bit % 8 if at == bit // 8 else 0) for at, byte in enumerate(data))
        self.clock.after(delay, self.deliver, data, source, target)

    def deliver(self, data, source, target):
        here, there = self.sides.get(source, 0), self.sides.get(target, 0)
        if here < there if self.one_way else here != there:
            self.did["one-way" if self.one_way else "partition"] += 1
        elif receive := self.receivers.get(target):
            receive(data, source)
            if self.recording:
                self._record((data, source, target))

    def _record(self, datagram):
        """Keep a sample of what was delivered (Vitter's algorithm R)."""
        self._offered += 1
        if len(self.recorded) < RECORDED_MAX:
            self.recorded.append(datagram)
        elif (at := self.rng.randrange(self._offered)) < RECORDED_MAX:
            self.recorded[at] = datagram

    def partition(self, *sides, one_way=False):
        """Cut the network into parts; without any, heal it."""
        self.sides = {address: number for number, side in enumerate(sides) for address in side}
        self.one_way = one_way


# --- factories ---------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Booted:
    """A factory began a life."""

    epoch: int
    instance: bytes


class FaultyNode(Node, kw_only=True):
    """A factory that can crash, pause and move; its machines live on while it is down."""

    make: Callable[..., Any] = Agent
    base: float = 0.0
    """Its monotonic clock at the beginning of the run: no time of it may mean anything elsewhere."""
    wall_step: float = 0.0
    """How far its wall clock is off."""
    stopped_at: float = 0.0
    """When it went down last, on the clock of the run."""
    waiting: list[Any] | None = None
    """Datagrams in the socket while it is paused."""

    @property
    def now(self):
        return self.clock.now + self.base

    @property
    def paused(self):
        return self.waiting is not None

    def boot(self):
        """Start the factory from its disk."""
        restored = self.restore(self.clock.now + self.wall_step)
        self.watch(self.name, Booted(restored.epoch, restored.instance), self.clock.now)
        self.waiting = None
        self.start(self.make(self.settings, restored, self.keys, Random(self.rng.random()), self.now))

    def crash(self, *, lose_disk=False):
        """Stop the factory at once; its machines go on."""
        super().crash()
        self.stopped_at = self.clock.now
        if lose_disk:
            self.disk = Disk()

    def pause(self):
        """Let it do nothing until `resume`: a starved host, a stopped process."""
        if self.agent is not None and self.waiting is None:
            self.waiting = []

    def resume(self):
        """Let it take what its socket holds, then the timers that it missed."""
        waiting, self.waiting = self.waiting, None
        if waiting is None:
            return
        missed = self.timer.fire(self.now) if self.timer.due <= self.now else None
        for data, source in waiting:
            self.receive(data, source)
        if missed is not None:
            self.tell(missed)

    def receive(self, data, source):
        if self.waiting is None:
            super().receive(data, source)
        elif len(self.waiting) < SOCKET_DATAGRAMS:
            self.waiting.append((data, source))

    def wake(self, agent, due):
        if self.waiting is None:
            super().wake(agent, due)

    def measure(self):
        if self.waiting is None:
            super().measure()

    def move(self, address):
        """Give it another address, whether it runs or not."""
        receive = self.network.receivers.pop(self.address, None)
        self.address = address
        if receive is not None:
            self.network.receivers[address] = receive

    def configure(self, peers):
        """Edit its peer list."""
        if peers != self.peers:
            self.peers = peers
            self.tell(PeersChanged(peers))

    def give_keys(self, keys):
        """Edit its key file."""
        self.keys = keys
        self.tell(keys)

    def run_time(self, timer):
        return woken_at(timer, self.base)


def woken_at(timer, base):
    """Return the virtual time at which a clock that began at `base` shows `timer`, and not a rounding less.

    Woken so little too early a factory does nothing and asks for the same moment, and time would stand still.
    """
    due = timer - base
    while due + base < timer:
        due = math.nextafter(due, math.inf)
    return due


# --- a whole space -----------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True, kw_only=True)
class Scenario:
    """What happens in a simulated space."""

    factories: int = 3
    processors: int = 4
    targets: tuple[Target, ...] = ()
    behaviours: Callable[[], dict[str, Any]] = dict
    """Makes fresh payloads for each run, by target."""
    weather: Weather = field(default_factory=Weather)
    faults: tuple[tuple[float, Callable[[World], None]], ...] = ()
    """When and what."""
    seconds: float = 300.0
    calm_seconds: float = 30.0
    """At the end, with good weather and no partition."""
    make: Callable[..., Any] = Agent
    """What a factory is: an agent, or one that only gossips."""
    random_hosts: bool = False
    """Factories list any one before them, and their monotonic clocks begin anywhere."""


def factory_name(number):
    return f"factory{number}.{SPACE}"


class World:
    """A simulated space while it runs."""

    def __init__(self, scenario, seed, checkers=(), rng=None, network_rng=None):
        """Build all factories; nothing runs yet."""
        self.scenario, self.seed, self.checkers = scenario, seed, checkers
        self.rng = rng or Random(seed)
        self.clock = Clock()
        network_rng = network_rng or Random(self.rng.random())
        self.network = FaultyNetwork(self.clock, network_rng, scenario.weather)
        self.behaviours = scenario.behaviours()
        self.keys = KEYS
        self.did = Counter()
        """How often each fault befell a factory; the network counts its own."""
        self.calm = False
        self.untimely = False
        """Claims may come late or not at all."""
        self.twinned = set()
        """Names that two factories bore for a while."""
        self.gone = {}
        """When a factory gave up a name: it was renamed, or it was a twin."""
        self.waited_seconds = scenario.weather.longest_seconds
        """The longest that a datagram can have been on its way, a paused socket included."""
        self._hosts = count()
        self.nodes = []
        for number in range(scenario.factories):
            self.add(factory_name(number))

    def add(self, name):
        """Build a factory that lists one before it."""
        scenario, rng = self.scenario, self.rng
        listed = self.nodes[:1]
        if listed and scenario.random_hosts:
            listed = [rng.choice(self.nodes)]
        node = FaultyNode(
            settings=AgentSettings(
                space=SPACE, factory=name, processors=scenario.processors, targets=scenario.targets
            ),
            keys=self.keys,
            address=self.new_address(),
            peers=tuple(one.address for one in listed),
            workloads={name: StandIn(one, self.clock) for name, one in self.behaviours.items()},
            clock=self.clock,
            network=self.network,
            rng=Random(rng.random()),
            watch=lambda _name, what, _now: self._see(node, what),
            make=scenario.make,
            base=rng.uniform(0.0, BASE_SECONDS_MAX) if scenario.random_hosts else 0.0,
        )
        self.nodes.append(node)
        return node

    def new_address(self):
        """Return an address that nobody has had."""
        return address_of(next(self._hosts))

    def _see(self, node, what):
        for checker in self.checkers:
            checker.see(self, node, what)

    def watch(self):
        """Have every checker look at the space now and then, from now on."""
        for checker in self.checkers:
            if type(checker).look is not Checker.look:
                self._look(checker)

    def _look(self, checker):
        checker.look(self)
        self.clock.after(checker.look_seconds, self._look, checker)

    # --- who is there, and what they know -----------------------------------------------------------------

    def up(self):
        """Return the factories that run."""
        return [node for node in self.nodes if node.agent is not None]

    @property
    def names(self):
        """Return all names that a factory bears or bore."""
        return {node.name for node in self.nodes} | self.gone.keys()

    def retire(self, node):
        """Note that a factory that is down does not come back under its name."""
        self.gone[node.name] = node.stopped_at

    def last_seconds(self):
        """Return when each name that nobody bears at the moment was borne last."""
        last = dict(self.gone)
        for node in self.nodes:
            last[node.name] = max(last.get(node.name, 0.0), node.stopped_at)
        for node in self.up():
            last.pop(node.name, None)
        return last

    def tables(self):
        """Return what each running factory knows of all, by its name."""
        return {node.name: list(node.agent.gossip.table.factories.values()) for node in self.up()}

    def same(self):
        """Return whether all know the same, and that all others live."""
        marks = {tuple(node.agent.gossip.table.bucket_hashes(BUCKETS)) for node in self.up()}
        return len(marks) == 1 and not self._unheard()

    def _unheard(self):
        """Return the factories that do not know every other as live."""
        names = {node.name for node in self.up()}
        return [
            node.name
            for node in self.up()
            if not names <= {known.name for known in node.agent.gossip.table.live(node.now)}
        ]

    def differing(self):
        """Return a few names that are not known alike, and how."""
        held = {}
        for table in self.tables().values():
            for known in table:
                held.setdefault(known.name, Counter())[known.epoch, known.version] += 1
        everybody = len(self.up())
        apart = [f"{name}: {dict(of)}" for name, of in held.items() if list(of.values()) != [everybody]]
        return apart[:3] or [f"not live to {name}" for name in self._unheard()][:3]

    def fingerprints(self):
        """Return a digest of each running factory's table."""
        return {node.name: fingerprint(node.agent.gossip.table) for node in self.up()}


def run(scenario, seed, *checkers):
    """Run a scenario and return the world as it is in the end.

    Raises:
        BrokenPromiseError: a checker has seen a promise broken; the message names the seed.
    """
    world = World(scenario, seed, checkers)
    for node in world.nodes:
        world.clock.after(world.rng.uniform(0.0, 1.0), node.boot)
    for time, fault in scenario.faults:
        world.clock.at(time, partial(fault, world))
    world.watch()
    world.clock.run_until(scenario.seconds)
    world.network.conditions = Weather()
    world.network.partition()
    for node in world.nodes:
        if node.agent is None:
            node.boot()
    world.clock.run_until(scenario.seconds + scenario.calm_seconds)
    _let_arrive(world)
    for checker in checkers:
        checker.finish(world)
    return world


def _let_arrive(world):
    """Let what is on its way arrive: a space at work changes rows at every moment."""
    for _ in range(round(ARRIVAL_SECONDS / STEP_SECONDS)):
        if len(set(world.fingerprints().values())) <= 1:
            return
        world.clock.run_until(world.clock.now + STEP_SECONDS)
