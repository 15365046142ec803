"""Every proof that an agent gives at any moment of its life follows from its own numbers."""

from __future__ import annotations

from collections import Counter

import msgspec
import pytest

from tests.simulation.payloads import Always, Queue
from tests.simulation.why_checker import wrong
from tests.simulation.world import Scenario, Weather, run
from vacnet.agent.agent import Agent
from vacnet.config.model import Proof, Target
from vacnet.view.why import why_of

SECONDS = 400.0
EVERY_SECONDS = 3.1


def _target(name, share, group=""):
    return Target(
        name=name,
        target_share=share,
        group=group,
        backoff_seconds=20,
        backoff_max_seconds=80,
        fizzle_seconds=60,
        proof=Proof.JOB_STARTED,
    )


def _behaviours():
    return {
        "idle": Always(300),
        "faulty": Always(500),
        "queue": Queue(jobs=[(0.0, 400), (250.0, 40)], work_seconds=20),
        "other": Queue(jobs=[(0.0, 60), (100.0, 300)], work_seconds=15),
    }


def _proofs(seed, check):
    """Run a space and have every proof of every factory checked every few seconds."""

    def look(world):
        for node in world.nodes:
            for target in scenario.targets:
                agent = node.agent
                why = why_of(agent, target.name, world.clock.now) if isinstance(agent, Agent) else None
                if why is not None:
                    check(msgspec.json.decode(msgspec.json.encode(why)))

    times = [EVERY_SECONDS * n for n in range(1, int(SECONDS / EVERY_SECONDS))]
    scenario = Scenario(
        factories=6,
        targets=(
            _target("idle", 1),
            _target("faulty", 1),
            _target("queue", 3, "work"),
            _target("other", 1, "work"),
        ),
        behaviours=_behaviours,
        weather=Weather(loss=0.05, delay_seconds=(0.001, 0.1)),
        faults=tuple((at, look) for at in times),
        seconds=SECONDS,
    )
    run(scenario, seed)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_every_number_of_a_proof_follows_from_the_others(seed):
    states = Counter()
    wrongs = Counter()

    def check(why):
        states[why["window"]["state"]] += 1
        wrongs[tuple(wrong(why))] += 1

    _proofs(seed, check)
    assert set(wrongs) == {()}
    assert {*states} == {"back-off", "probing", "growing", "open"}
