"""Storms: what one seed asks for (`Plan`), carried out over a world of factories with every promise watched.

A plan is drawn from its seed alone. Each kind of fault draws from a generator of its own, so that leaving
one out changes nothing of the others: that is what makes a failing plan shrink. Each seed enables each fault
by the toss of a coin, because a run with every fault at once hides what a run with some of them shows (swarm
testing: Groce, Zhang, Eide, Chen, Regehr, ISSTA 2012).

Faults come first, then calm: good weather, no cut, everybody up, nothing written; then there are two
heartbeats and ten seconds until all tables have to be the same.
"""

from __future__ import annotations

import math
from collections import Counter
from dataclasses import dataclass, replace
from random import Random

from tests.simulation import faults
from tests.simulation.checkers import BrokenPromiseError
from tests.simulation.gossip_only import GossipOnly
from tests.simulation.payloads import Always, Queue
from tests.simulation.world import Scenario, Weather, World
from vacnet.agent.agent import Agent
from vacnet.agent.events import KeysChanged
from vacnet.config.model import Proof, Target
from vacnet.gossip.constants import LIVE_BEATS, heartbeat_seconds

FACTORIES = (3, 200)
"""Least and most, drawn log-uniformly."""
AGENTS_MAX = 24
"""Of whole agents fewer: each decides, which costs ten times the gossip."""
AGENTS_EVERY = 4
"""One seed in so many is of whole agents, the others of factories that only gossip."""
CHAOS_SECONDS = 600.0
SHORTEST_SECONDS = 60.0
"""Of chaos, when a plan is narrowed."""
WEATHERS = ("loss", "duplicates", "delay", "reordering", "flips")
EVENTS = tuple(faults.EVENTS)
KINDS = (*WEATHERS, *EVENTS)
"""Every kind of fault, by its name on the command line."""
GOSSIP_ONLY_FAULTS = frozenset({"rule-versions"})
"""What a whole agent cannot be told to do: its rule version is its release's."""
UNTIMELY = frozenset({
    "loss", "flips", "reordering", "partition", "one-way", "pause", "twin", "rename", "new-address",
    "wiped-disk", "key-rotation", "clock-step",
})  # fmt: skip
"""Faults under which two factories may each not hear the other's claim in time."""
BACK_OFF_SECONDS = 20
JOBS = [(0.0, 20), (300.0, 20)]
"""When how many enter the queue of the agents."""
STEP_SECONDS = 0.25
CALM_SECONDS = 10.0
"""And two beats: how long tables may differ after the last fault."""
TWIN_SECONDS = 16.0
"""Until who was told of a twin again and again asks once more: the wait doubles with each jump."""


@dataclass(frozen=True, slots=True)
class Plan:
    """One run."""

    seed: int
    factories: int
    faults: frozenset[str]
    seconds: float = CHAOS_SECONDS
    agents: bool = False
    """Whole agents with toy machines; else factories that only gossip."""

    def rng(self, purpose):
        """Return the generator of a purpose: the same whatever else the plan holds."""
        return Random(f"{self.seed} {purpose}")

    def cost(self):
        """Return about how many datagrams it takes, one of a whole agent counted as ten."""
        each = self.factories / 5 + 6  # a beat of five seconds to each other, syncs, and what faults bring
        return self.seconds * self.factories * each * (10 if self.agents else 1)

    def command(self):
        """Return the command that replays it."""
        kinds = ",".join(kind for kind in KINDS if kind in self.faults) or "none"
        size = f"--factories {self.factories} --chaos {self.seconds:g}"
        of = "agents" if self.agents else "gossip"
        return f"python -m tests.simulation.swarm --seeds {self.seed} {size} --of {of} --faults {kinds}"


def draw(seed):
    """Return the plan of a seed."""
    rng = Random(f"plan {seed}")
    agents = seed % AGENTS_EVERY == 0
    least, most = FACTORIES[0], AGENTS_MAX if agents else FACTORIES[1]
    factories = round(least * (most / least) ** rng.random())
    tossed = frozenset(kind for kind in KINDS if rng.random() < 1 / 2)
    return Plan(seed, factories, tossed - GOSSIP_ONLY_FAULTS if agents else tossed, agents=agents)


def narrower(plan):
    """Yield plans that ask for less: fewer factories, fewer faults, less time."""
    for factories in (3, plan.factories // 4, plan.factories // 2):
        if 3 <= factories < plan.factories:
            yield replace(plan, factories=factories)
    for kind in sorted(plan.faults):
        yield replace(plan, faults=plan.faults - {kind})
    for seconds in (SHORTEST_SECONDS, plan.seconds / 2):
        if SHORTEST_SECONDS <= seconds < plan.seconds:
            yield replace(plan, seconds=math.ceil(seconds))


def weather(plan):
    """Return the weather of a plan's faults."""
    rng = plan.rng("weather")
    loss, late, flips = rng.choice((0.01, 0.05, 0.2)), rng.choice((0.01, 0.1)), rng.choice((0.001, 0.02))
    duplicates, delay, late_seconds = rng.choice((0.01, 0.2)), rng.choice((0.05, 0.4)), rng.choice((0.1, 1.0))
    on = plan.faults
    return Weather(
        loss=loss if "loss" in on else 0.0,
        duplicates=duplicates if "duplicates" in on else 0.0,
        delay_seconds=(0.001, delay) if "delay" in on else (0.000_2, 0.002),
        late=late if "reordering" in on else 0.0,
        late_seconds=late_seconds,
        flips=flips if "flips" in on else 0.0,
    )


def worked_on(plan):
    """Return the targets: agents work on one without work and on a queue that is filled twice.

    The others only gossip of theirs: few or many, with names short or long, so that tables take one
    datagram or several.
    """
    if plan.agents:
        return tuple(
            Target(
                name=name,
                target_share=1.0,
                backoff_seconds=BACK_OFF_SECONDS,
                backoff_max_seconds=2 * BACK_OFF_SECONDS,
                fizzle_seconds=30,
                proof=Proof.JOB_STARTED,
            )
            for name in ("idle", "queue")
        )
    rng = plan.rng("targets")
    count, length = rng.choice((1, 5, 10, 25)), rng.choice((8, 63))
    return tuple(Target(name=f"target{number}".ljust(length, "x")) for number in range(count))


class Storm(World):
    """A world while a plan is carried out over it."""

    def __init__(self, plan, guards, targets=None):
        self.plan = plan
        self.twins = []
        self.moved = {}
        """Addresses that were given up, and where who had them is now."""
        scenario = Scenario(
            factories=plan.factories,
            targets=worked_on(plan) if targets is None else targets,
            behaviours=lambda: {"idle": Always(300), "queue": Queue(JOBS, work_seconds=30)},
            weather=weather(plan),
            seconds=plan.seconds,
            make=Agent if plan.agents else GossipOnly,
            random_hosts=True,
        )
        super().__init__(scenario, plan.seed, guards, plan.rng("space"), plan.rng("network"))
        self.untimely = bool(UNTIMELY & plan.faults)
        self.encryption = plan.rng("encryption")
        """Tosses the coins for whether the first keys encrypt, and each later one."""
        encrypts = self.encryption.random() < 1 / 2
        self.keys = KeysChanged(tuple((*key, encrypts) for key in self.keys.keys))
        for node in self.nodes:
            node.keys = self.keys

    def carry_out(self):
        """Run the plan to its end; return how long its tables took to be the same.

        Raises:
            BrokenPromiseError: a promise was broken.
        """
        rng = self.plan.rng("starts")
        for node in self.nodes:
            self.clock.after(rng.uniform(0.0, 1.0), node.boot)
        faults.schedule(self)
        self.watch()
        self.clock.run_until(self.plan.seconds)
        self.calm = True
        self.network.conditions = Weather()
        self.network.partition()
        faults.end(self)
        healed = self._heal()
        for guard in self.checkers:
            guard.finish(self)
        self.did["delay"] = int("delay" in self.plan.faults)
        return healed

    def _heal(self):
        """Wait until all tables are the same, and return how long that took.

        Raises:
            BrokenPromiseError: it took more than two beats and ten seconds, counted from when the last
                twin can have been found silent.
        """
        clock, beat = self.clock, heartbeat_seconds(len(self.names))
        began = clock.now
        within = 2 * beat + CALM_SECONDS + (LIVE_BEATS * beat + TWIN_SECONDS if self.twinned else 0.0)
        while clock.now - began < within:
            clock.run_until(clock.now + STEP_SECONDS)
            if self.same():
                return clock.now - began
        raise BrokenPromiseError(f"tables differ {within:g} s into the calm: {self.differing()}")


@dataclass(frozen=True, slots=True)
class Report:
    """What a run was."""

    plan: Plan
    did: Counter[str]
    """How often each fault took effect."""
    datagrams: int
    healed_seconds: float
    """Of calm, until all tables were the same."""


def run_plan(plan, guards):
    """Carry out a plan with fresh guards, and return what it was.

    Raises:
        BrokenPromiseError: a promise was broken; the message ends with the command that replays it.
    """
    storm = Storm(plan, guards())
    try:
        healed = storm.carry_out()
    except BrokenPromiseError as broken:
        at = f"at {storm.clock.now:.1f} s of"
        raise BrokenPromiseError(f"{broken}\n{at} {plan.command()}") from broken
    return Report(plan, storm.did + storm.network.did, storm.network.sent, healed)
