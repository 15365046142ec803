"""Two running factories of one name: both say so and stop starting, and neither ends a machine."""

from __future__ import annotations

from dataclasses import dataclass, field

import pytest
from msgspec.structs import replace

from tests.simulation.checkers import Checker
from tests.simulation.payloads import Queue
from tests.simulation.world import Scenario, factory_name, run
from vacnet.agent.agent import Agent
from vacnet.agent.events import MachineEnded, Notify, StartMachine
from vacnet.config.model import Proof, Target
from vacnet.gossip.rows import Flags
from vacnet.outcomes import Kind

TWIN_AT, NOTICED_AT, END = 100.0, 115.0, 200.0
WORK = Target(name="work", target_share=1.0, backoff_seconds=10, fizzle_seconds=60, proof=Proof.JOB_STARTED)


@dataclass(slots=True)
class Watch(Checker):
    """Notes what factories of the name want done, and when."""

    seen: list[tuple[float, object]] = field(default_factory=list)

    def see(self, world, node, what):
        if node.name == factory_name(1):
            self.seen.append((world.clock.now, what))


def _behaviours():
    return {"work": Queue(jobs=[(0.0, 10_000)], trial_seconds=1.0, work_seconds=20.0)}


def _clone(world):
    """Bring another host up under the name of one that runs."""
    host = world.nodes[2]
    host.crash(lose_disk=True)
    host.settings = replace(host.settings, factory=factory_name(1))
    host.boot()


@pytest.mark.medium
def test_both_say_so_both_stop_starting_and_no_machine_is_ended():
    watch = Watch()
    scenario = Scenario(
        targets=(WORK,), behaviours=_behaviours, faults=((TWIN_AT, _clone),), seconds=END, calm_seconds=0.0
    )
    world = run(scenario, 1, watch)
    starts = [at for at, what in watch.seen if isinstance(what, StartMachine)]
    assert max(starts) < NOTICED_AT
    assert [at for at in starts if TWIN_AT - 30.0 < at < TWIN_AT], "it was at work before"
    ends = {what.outcome.kind for _, what in watch.seen if isinstance(what, MachineEnded)}
    assert ends == {Kind.OK}, "each worked to its own end"
    told = [what for _, what in watch.seen if isinstance(what, Notify) and what.name == "factory.conflict"]
    for node in world.nodes[1:]:
        assert isinstance(node.agent, Agent)
        assert node.agent.host.is_conflicted
        assert node.agent.gossip.table.me.row.flags & Flags.CONFLICT
    assert len(told) >= 2
    others = world.nodes[0].machines.values()
    assert any(machine.ended_at is None for machine in others), "who is alone with its name works on"
