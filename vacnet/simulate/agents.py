"""Simulates a site with the real agent of every factory, connected by a simulated network.

Only time, network and machines are simulated. `run_agents` runs a site to its end.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import accumulate
from random import Random

from msgspec.structs import replace

from vacnet.agent.events import AgentSettings, KeysChanged, SettingsChanged
from vacnet.gossip.messages import Address
from vacnet.simulate.clock import Clock, OnProgress, pass_time
from vacnet.simulate.node import Network, Node
from vacnet.simulate.payloads import workloads
from vacnet.simulate.result import RunLog
from vacnet.simulate.site import SPACE, Hosts, Site, factory_name

PORT = 8884
SECRET = bytes(range(32))
BOOT_SECONDS = 1.0
"""All factories start within this time."""


def address_of(number: int) -> Address:
    """Return the address of a simulated factory."""
    return f"10.{number >> 16 & 255}.{number >> 8 & 255}.{number & 255}", PORT


def _peers(site: Site) -> list[int]:
    """Return the factories that all list as peers: the first; if hosts fail, the first of each kind."""
    firsts = list(accumulate((kind.count for kind in site.hosts[:-1]), initial=0))
    has_faults = any(kind.down_hours.hours or kind.cut_off_hours.hours for kind in site.hosts)
    return firsts if has_faults else firsts[:1]


class AgentSpace:
    """A running simulation of a space with real agents."""

    def __init__(self, site: Site, seed: int, watch: Callable[[str, object, float], None]) -> None:
        """Create all factories; each starts within the first second. See `Node.watch` for `watch`."""
        rng = Random(seed)
        self.site = site
        self.clock = Clock()
        self.network = Network(self.clock, Random(rng.random()), site.network)
        self.workloads = workloads(site, self.clock, seed)
        peers = _peers(site)
        self.nodes = [
            Node(
                settings=AgentSettings(
                    space=SPACE,
                    factory=factory_name(number),
                    targets=site.targets,
                    processors=kind.processors,
                    memory_bytes=kind.resources.memory_bytes,
                    disk_bytes=kind.resources.disk_bytes,
                    gpus=kind.gpus,
                    machines_per_gpu=kind.machines_per_gpu,
                    weight=kind.benchmark_per_processor,
                    processors_per_superslot=kind.processors_per_superslot,
                    overflow_after_seconds=kind.overflow_after_seconds,
                ),
                keys=KeysChanged((("member", SECRET),)),
                address=address_of(number),
                peers=tuple(address_of(peer) for peer in peers if peer != number),
                workloads=self.workloads,
                clock=self.clock,
                network=self.network,
                rng=Random(rng.random()),
                watch=watch,
                extra_boot_seconds=kind.extra_boot_seconds,
                speed=site.speed(kind),
                measures_cpu=kind.measures_cpu,
            )
            for number, kind in enumerate(site.each())
        ]
        for node, kind in zip(self.nodes, site.each(), strict=True):
            delay = rng.uniform(0.0, BOOT_SECONDS)
            for at in {0.0, *kind.down_hours.edges()}:
                if kind.down_hours.contains(at):
                    self.clock.at(at, self._power_off, node)
                else:
                    self.clock.at(at + delay, self._boot, node, kind)
        for at in site.share_changes:
            self.clock.at(at, self._change_shares)
        for at in {at for kind in site.hosts for at in kind.cut_off_hours.edges()}:
            self.clock.at(at, self._split)

    def _boot(self, node: Node, kind: Hosts) -> None:
        if node.agent is None and not kind.down_hours.contains(self.clock.now):
            self._start(node)
            self._reach_changed()

    def _start(self, node: Node) -> None:
        node.boot()

    def _power_off(self, node: Node) -> None:
        node.power_off()
        self._reach_changed()

    def _reach_changed(self) -> None:
        """Do nothing: with real gossip, factories find out by themselves whom they can hear."""

    def _split(self) -> None:
        """Give each kind of host that is cut off now its own side of the network."""
        self.network.sides = {
            node.address: 1 + self.site.hosts.index(kind)
            for node, kind in zip(self.nodes, self.site.each(), strict=True)
            if kind.cut_off_hours.contains(self.clock.now)
        }
        self._reach_changed()

    def _change_shares(self) -> None:
        """Give all factories the targets with their current shares."""
        for node in self.nodes:
            node.settings = replace(node.settings, targets=self.site.targets_at(self.clock.now))
            node.tell(SettingsChanged(node.settings))


def run_agents(site: Site, seed: int, progress: OnProgress) -> RunLog:
    """Simulate the site and return the log of the run."""
    log = RunLog()
    space = AgentSpace(site, seed, log.see)
    log.workloads = space.workloads
    pass_time(space.clock, site.seconds, progress)
    return log
