"""What a host lacks for a target is reported, unless the target is not meant to run there."""

from random import Random

import pytest

from tests import wording
from vacnet.agent.agent import Agent
from vacnet.agent.events import AgentSettings, HostChanged, KeysChanged, QueueAnswered, Restored, Woke
from vacnet.agent.host_facts import HostFacts
from vacnet.api.rules import Rule
from vacnet.config.engines import Model
from vacnet.config.model import Target
from vacnet.factory.health.conditions import conditions
from vacnet.factory.health.warnings import Warnings
from vacnet.problems import Problem
from vacnet.view.why import why_of
from vacnet.view.work import queues_in_use

MISSING = {Rule.FILES_AWAY: {"shop": Problem("test.broken", "/srv/shop is missing; create it")}}
DECLINED = {Rule.HEALTH_NOT_HERE: {"shop": Problem("test.broken", "not here")}}
UNCHECKED = {Rule.HEALTH_UNCHECKED: {"shop": Problem("test.broken", "no result")}}


def agent_with(facts, waiting=0, **options):
    """Return an agent whose target's queue has answered; with `waiting` None, the poll has failed."""
    target = Target(name="shop", work_command="/count", **{"target_share": 1.0} | options)
    settings = AgentSettings(space="s", factory="f", processors=2, memory_bytes=1 << 40, targets=(target,))
    agent = Agent(settings, Restored(epoch=1, instance=bytes(8)), KeysChanged(()), Random(1), 0.0)
    for now, event in enumerate((HostChanged(facts), QueueAnswered("shop", waiting), Woke())):
        agent.handle(event, now)
    return agent


def warnings(agent):
    return {one.name: one.words for one in conditions(agent, Warnings(lambda _event: None), 2.0)}


@pytest.mark.parametrize(("blocked", "machines"), [({}, 2), (MISSING, 0)])
def test_a_host_offers_machines_only_if_it_has_the_targets_files(blocked, machines):
    why = why_of(agent_with(HostFacts(blocked=blocked)), "shop", 2.0)
    assert sum(one.can for one in why.has) == machines


def test_missing_files_are_reported_while_the_queue_is_empty():
    wording.check(warnings(agent_with(HostFacts(blocked=MISSING)))["not-made"])


@pytest.mark.parametrize(
    ("blocked", "options"), [(DECLINED, {}), (UNCHECKED, {}), ({}, {"gpus": 1}), ({}, {"target_share": 0.0})]
)
def test_missing_files_are_not_reported_where_the_target_would_not_run_anyway(blocked, options):
    assert warnings(agent_with(HostFacts(blocked=MISSING | blocked), **options)) == {}


@pytest.mark.parametrize(("blocked", "expected"), [({}, ["engine"]), (DECLINED, [])])
def test_a_missing_engine_is_reported_unless_the_host_declines_its_targets(blocked, expected):
    facts = HostFacts(blocked=blocked, engines_away={Model.DOCKER: Problem("test.broken", "not installed")})
    assert list(warnings(agent_with(facts))) == expected


@pytest.mark.parametrize(("blocked", "is_reported"), [({}, True), (DECLINED, False), (UNCHECKED, False)])
def test_a_failed_poll_is_reported_unless_the_host_declines_the_target(blocked, is_reported):
    agent = agent_with(HostFacts(blocked=blocked), waiting=None)
    assert bool(why_of(agent, "shop", 2.0).queue.fails_on) is is_reported
    assert bool(queues_in_use(agent)) is is_reported


def test_an_old_failure_is_forgotten_when_the_host_accepts_the_target():
    agent = agent_with(HostFacts(blocked=DECLINED), waiting=None)
    agent.handle(HostChanged(HostFacts()), 3.0)
    agent.handle(Woke(), 4.0)
    assert why_of(agent, "shop", 4.0).queue.fails_on == ()
