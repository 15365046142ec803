"""Both shells carry out every effect an agent may want; a question of the space is answered by either."""

from __future__ import annotations

from random import Random
from types import SimpleNamespace

from tests.simulation.world import Scenario, factory_name, run
from vacnet.agent.events import (
    AskQueue,
    AskToLeave,
    Decided,
    Effect,
    GatherAnswer,
    Notify,
    ReportBug,
    Send,
    StartMachine,
    StopMachine,
)
from vacnet.factory.event_loop import handlers
from vacnet.gossip.core import Datagram
from vacnet.gossip.messages import Topic
from vacnet.gossip.observer import QueryClient
from vacnet.gossip.security import KeyRing
from vacnet.simulate.agents import SECRET, address_of
from vacnet.simulate.node import PERSISTED

ALL = frozenset(Effect.__args__)
SOURCE = ("10.9.9.9", 4000)


def test_the_factory_has_a_hand_for_every_effect():
    anything = SimpleNamespace(start=None, ask_to_leave=None)
    assert set(handlers(*[anything] * 8)) == ALL


def test_the_simulation_has_a_hand_for_every_effect():
    carried_out, for_people = (
        {Send, StartMachine, GatherAnswer, AskQueue, AskToLeave, StopMachine},
        {Decided, Notify, ReportBug},
    )
    assert PERSISTED.keys() | carried_out | for_people == ALL


def test_a_simulated_factory_answers_who_asks_for_its_details():
    seen = []
    world = run(Scenario(factories=2, seconds=20.0), 1)
    assert world is not None
    ring = KeyRing([("member", SECRET)], world.nodes[0].settings.space)
    inquiry = QueryClient(ring.keys[0], Topic.DETAILS, address_of(1), Random(1), world.clock.now)
    world.nodes[1].watch = lambda _factory, what, _now: seen.append(what)
    world.network.receivers[SOURCE] = lambda data, _source: inquiry.receive(data, world.clock.now)
    inquiry.wake(world.clock.now)
    for datagram in inquiry.drain():
        assert isinstance(datagram, Datagram)
        world.network.send(datagram.data, SOURCE, datagram.address)
    world.clock.run_until(world.clock.now + 1.0)
    assert [detail.value for detail in inquiry.details] == [factory_name(1)]
    assert [what for what in seen if isinstance(what, GatherAnswer)]
