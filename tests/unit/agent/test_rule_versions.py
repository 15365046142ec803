"""The version of the rules by which a space decides."""

from random import Random

import pytest
from msgspec.structs import replace

from tests import wording
from tests.simulation.gossip_only import GossipOnly
from tests.simulation.world import Scenario, World
from tests.unit.gossip.net import space
from vacnet.agent.events import AgentSettings
from vacnet.agent.members import RULE_VERSION
from vacnet.agent.readiness import Host
from vacnet.agent.scheduler import Scheduler
from vacnet.gossip.activity import RecentActivity
from vacnet.gossip.rows import FactoryRow
from vacnet.view.rule_versions import rule_version_trouble
from vacnet.view.space import ViewBuilder

SETTINGS = AgentSettings(space="s", factory="f0", processors=4)


def announce(net, name, version):
    row = FactoryRow(name=name, instance=net.gossip(name).table.me.row.instance, rule_version=version)
    net.gossip(name).set_factory_row(row, net.now)
    net.collect(net.nodes[name])
    net.run(3.0)


@pytest.fixture
def net():
    made = space(3)
    for name in made.nodes:
        announce(made, name, RULE_VERSION)
    return made


def scheduler_of(net, settings=SETTINGS):
    return Scheduler(Host(settings, net.now), net.gossip("f0").table, Random(0))


def followed(net):
    return scheduler_of(net).members(net.now).rules.version


def view(net):
    return ViewBuilder(scheduler_of(net), RecentActivity(), {}, net.now).view()


def test_one_factory_that_was_not_updated_holds_the_space_to_its_version_until_it_is(net):
    assert followed(net) == RULE_VERSION
    announce(net, "f2", 1)
    assert followed(net) == 1
    announce(net, "f2", RULE_VERSION)
    assert followed(net) == RULE_VERSION


def test_a_factory_that_is_silent_departed_or_without_a_row_holds_nobody_back(net):
    announce(net, "f1", 1)
    announce(net, "f2", 1)
    net.stop("f1")
    net.gossip("f2").goodbye(net.now)
    net.collect(net.nodes["f2"])
    net.run(20.0)
    assert followed(net) == RULE_VERSION
    late = net.gossip("f0").table.add("late", 1, net.now)
    assert (late.row_version, late.row.rule_version) == (0, 1)
    assert followed(net) == RULE_VERSION


def test_newer_factories_are_followed_as_far_as_this_release_can(net):
    announce(net, "f1", RULE_VERSION + 1)
    announce(net, "f2", RULE_VERSION + 1)
    assert followed(net) == RULE_VERSION


def test_the_view_shows_the_version_and_who_holds_it_back(net):
    assert view(net).rule_version == RULE_VERSION
    assert not any(one.note for one in view(net).factories)
    announce(net, "f1", 1)
    seen = {one.name: one for one in view(net).factories}
    assert view(net).rule_version == 1
    assert [seen[name].rule_version for name in ("f0", "f1", "f2")] == [RULE_VERSION, 1, RULE_VERSION]
    assert not seen["f2"].note
    wording.check(seen["f1"].note)


def test_only_a_version_that_this_release_lacks_is_a_warning(net):
    assert not any(rule_version_trouble(version) for version in range(1, RULE_VERSION + 1))
    announce(net, "f1", 0)
    wording.check(rule_version_trouble(view(net).rule_version))


def test_an_agent_changes_its_rules_when_another_announces_a_new_version():
    world = World(Scenario(factories=2), 1, ())
    here, there = world.nodes
    there.make = GossipOnly
    for node in world.nodes:
        node.boot()
    for version in (1, 2, 1):
        there.agent.restate(there.now, version)
        there.carry_out()
        world.clock.run_until(world.clock.now + 10.0)
        assert here.agent.gossip.table.me.row.rule_version == RULE_VERSION
        assert here.agent.scheduler.rules.by_size is (version == 2)


@pytest.mark.parametrize(("version", "seconds"), [(0, 1.0), (1, 1.0), (2, 1 / 32)])
def test_from_version_2_a_large_host_chooses_more_often(net, version, seconds):
    announce(net, "f1", version)
    scheduler = scheduler_of(net, replace(SETTINGS, processors=128))
    scheduler.schedule(net.now)
    assert scheduler.pause == seconds
