"""A host that suspects itself still does after a restart of its factory, and sits out its pause."""

from __future__ import annotations

import pytest

from tests.simulation.decide_space import HOUR, play, scheduler, target
from tests.simulation.payloads import Scripted, says, works
from vacnet.agent.agent import Agent
from vacnet.decide.host_failures import NOT_SUSPECTED, Suspicion
from vacnet.view.space import view_of

BROKEN = "factory1.sim.example.org"


def _fails_on_one(factory, _now, _rng):
    return says(500) if factory == BROKEN else works(1200)


def _told(world, number):
    """Return what the table of the space on a node says of the broken factory: its note and its flags."""
    node = world.nodes[number]
    assert isinstance(node.agent, Agent)
    factory = next(one for one in view_of(node.agent, node.now).factories if one.name == BROKEN)
    return factory.note, factory.flags


@pytest.mark.slow
def test_a_restart_forgets_no_suspicion():
    seen: list[Suspicion] = []
    told: list[tuple[str, tuple[str, ...]]] = []
    told_to_another: list[tuple[str, tuple[str, ...]]] = []
    notes_sent: list[str] = []

    def look(world):
        notes_sent.append(world.nodes[1].agent.gossip.table.me.row.note)
        seen.append(scheduler(world, 1).targets["work"].local.self_check.suspicion)
        told.append(_told(world, 1))
        told_to_another.append(_told(world, 2))

    def restart(world):
        look(world)
        world.nodes[1].crash()
        world.clock.after(5.0, world.nodes[1].boot)

    counts, _ = play(
        lambda: {"work": Scripted(_fails_on_one)},
        (target("work", gain=2),),
        factories=3,
        processors=4,
        faults=((HOUR, restart), (HOUR + 10.0, look)),
        seconds=1.5 * HOUR,
    )
    before, after = seen
    assert before == after != NOT_SUSPECTED
    assert told[0] == told[1]
    assert (told[0][0].split()[0], told[0][1]) == ("work", ("suspect",))
    assert [flags for _, flags in told_to_another] == [("suspect",)] * 2
    assert all(sent and sent in note for sent, (note, _) in zip(notes_sent, told_to_another, strict=True))
    (trial,) = [start.at for start in counts.starts if start.factory == BROKEN and start.at > HOUR]
    assert trial >= before.until
