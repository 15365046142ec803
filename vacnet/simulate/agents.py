"""Simulates a site with the real agent of every factory, connected by a simulated network.

Only time, network and machines are simulated. `run_agents` runs a site to its end.
"""

from __future__ import annotations

from collections.abc import Callable
from random import Random

from msgspec.structs import replace

from vacnet.agent.events import AgentSettings, KeysChanged, SettingsChanged
from vacnet.gossip.messages import Address
from vacnet.simulate.node import Clock, Network, Node
from vacnet.simulate.payloads import workloads
from vacnet.simulate.result import RunLog
from vacnet.simulate.scenario import Site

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
