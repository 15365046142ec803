"""Runs a site the quick way."""

from __future__ import annotations

from collections.abc import Iterator
from random import Random

from msgspec.structs import replace

from vacnet.agent.cpu_use import MEASURE_SECONDS
from vacnet.simulate.agents import AgentSpace
from vacnet.simulate.clock import OnProgress, pass_time
from vacnet.simulate.node import Node
from vacnet.simulate.quick.direct_gossip import DirectGossip
from vacnet.simulate.quick.resting_agent import RestingAgent
from vacnet.simulate.result import RunLog
from vacnet.simulate.site import FULL_SECONDS_MAX, NetworkConditions, Site

MEASUREMENTS_PER_SLACK = 2
"""It takes two measurements to see that a machine is busy."""


class QuickSpace(AgentSpace):
    """A running quick simulation."""

    def _start(self, node: Node) -> None:
        restored = node.restore(self.clock.now)
        rng = Random(node.rng.random())
        agent = RestingAgent(node.settings, restored, node.keys, rng, node.now)
        agent.slack_seconds = self.site.slack_seconds
        if self.site.seconds > FULL_SECONDS_MAX:
            node.measure_seconds = max(MEASURE_SECONDS, self.site.slack_seconds / MEASUREMENTS_PER_SLACK)
        node.start(agent)

    def _reach_changed(self) -> None:
        sides: dict[int, list[DirectGossip]] = {}
        for node in self.nodes:
            if isinstance(node.agent, RestingAgent):
                node.agent.gossip.on_news = node.set_timer
                sides.setdefault(self.network.sides.get(node.address, 0), []).append(node.agent.gossip)
        for side in sides.values():
            for gossip in side:
                gossip.connect(side, self.clock.now)


def _with_fewer_asks(site: Site) -> Site:
    """Return the site with queues of long jobs asked less often; each costs as much as a decision."""
    targets = []
    for target in site.targets:
        least = int(site.payload(target.name).slack_seconds)
        is_slowed = target.has_count and least > target.work_seconds
        targets.append(replace(target, work_seconds=least) if is_slowed else target)
    return replace(site, targets=tuple(targets))


def _assumptions(site: Site, simulated: Site) -> Iterator[str]:
    ignored = ", and [network] is ignored" * (site.network != NetworkConditions())
    yield f"a quick run: factories read each other's rows without gossip{ignored}"
    for target in simulated.targets:
        if target not in site.targets:
            yield f"{target.name}: its queue is polled every {target.work_seconds} s, so jobs wait longer"


def run_quick(site: Site, seed: int, progress: OnProgress) -> RunLog:
    """Simulate the site and return the log of the run."""
    simulated = _with_fewer_asks(site)
    log = RunLog(assumed=tuple(_assumptions(site, simulated)))
    space = QuickSpace(simulated, seed, log.see)
    log.workloads = space.workloads
    pass_time(space.clock, site.seconds, progress)
    return log
