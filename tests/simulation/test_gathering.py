"""News of others is gathered before the board is looked at, and never looked past."""

from __future__ import annotations

from collections import Counter

import pytest

from tests.simulation.decide_space import scheduler, target
from tests.simulation.payloads import Always
from tests.simulation.world import Scenario, run
from vacnet.agent import inbox
from vacnet.agent.agent import Agent
from vacnet.agent.events import HoldOrdered, HostChanged
from vacnet.agent.inbox import URGENT_DELAY_SECONDS
from vacnet.gossip.constants import heartbeat_seconds

ARRIVED = 0.01
"""Long after a datagram has arrived in this network, and before the board is looked at."""
FACTORIES = 30
SECONDS = 60.0
LEISURE_SECONDS = inbox.ROUTINE_DELAY_BEATS * heartbeat_seconds(FACTORIES)


def _said():
    """Return a space of two in which one has just ordered a hold, and the other has heard of it."""
    idle = target("idle", backoff=600)
    world = run(
        Scenario(factories=2, targets=(idle,), behaviours=lambda: {"idle": Always(300)}, seconds=60.0), 1
    )
    world.nodes[1].tell(HoldOrdered("idle", held=True, reason="bad image"))
    world.clock.run_until(world.clock.now + ARRIVED)
    return world


def test_news_is_looked_at_within_the_time_it_is_gathered():
    world = _said()
    assert not scheduler(world, 0).targets["idle"].local.hold.held
    world.clock.run_until(world.clock.now + URGENT_DELAY_SECONDS)
    assert scheduler(world, 0).targets["idle"].local.hold.held


def test_whatever_brings_a_look_about_takes_in_all_that_has_come():
    world = _said()
    world.nodes[0].tell(HostChanged(scheduler(world, 0).host.facts))
    assert scheduler(world, 0).targets["idle"].local.hold.held


def _looks(monkeypatch):
    """Return how often a factory of many looks at its board in a second, beside a target without work."""
    looks: Counter[str] = Counter()
    review = Agent._decide

    def counted(agent, now):
        looks[agent.settings.factory] += 1
        review(agent, now)

    monkeypatch.setattr(Agent, "_decide", counted)
    idle = target("idle", backoff=2)
    run(
        Scenario(
            factories=FACTORIES, targets=(idle,), behaviours=lambda: {"idle": Always(300)}, seconds=SECONDS
        ),
        1,
    )
    monkeypatch.undo()
    return looks.total() / FACTORIES / SECONDS


@pytest.mark.slow
def test_the_copies_that_all_make_of_a_window_are_looked_at_together(monkeypatch):
    gathered = _looks(monkeypatch)
    monkeypatch.setattr(inbox, "ROUTINE_DELAY_BEATS", 0.0)
    at_once = _looks(monkeypatch)
    assert gathered < 0.5 * at_once
    assert gathered < 1 / LEISURE_SECONDS + 3
