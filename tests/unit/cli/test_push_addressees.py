"""What a push records about the hosts that it was meant for."""

import pytest

from tests.unit.cli.test_push import site  # noqa: F401 (a fixture)
from vacnet.api.deliveries import Deliveries
from vacnet.host.pushes import read_push

# ruff: noqa: F811 (that fixture)


def addressees(config):
    push = read_push(config)
    return push.generation, push.is_for_all, push.hosts


def test_a_push_records_whether_it_was_for_all_hosts_or_which_were_named(site):
    site.deploy(2)
    assert addressees(site.hosts[1]) == (1, True, ())
    site.deploy(3, "wn2")
    assert addressees(site.hosts[1]) == (2, False, ("wn2",))
    site.deploy(4, "wn2", "wn3")
    assert addressees(site.hosts[1]) == (3, False, ("wn2", "wn3"))


def test_a_push_is_recorded_although_all_other_hosts_are_down(site):
    site.deploy(2)
    site.down = set(site.hosts[1:])
    site.deploy(3)
    assert addressees(site.hosts[0]) == (2, True, ("wn2", "wn3"))


@pytest.mark.parametrize(("state", "generation"), [("silent", 2), ("live", 1)])
def test_a_push_that_reaches_nobody_is_recorded_if_the_network_has_just_failed(site, state, generation):
    site.deploy(2)
    site.down = set(site.hosts[1:])
    site.let_gossip_say(state)
    site.deploy(3)
    assert site.generations() == [generation, 1, 1]


@pytest.mark.parametrize(("deliverer", "generation"), [("wn1", 2), ("wn2", 1)])
def test_a_push_that_reaches_no_live_host_is_recorded_if_this_host_can_deliver_it(
    site, deliverer, generation
):
    site.deploy(2)
    site.down = set(site.hosts[1:])
    site.let_gossip_say("live")
    site.client.deliveries = lambda **_: Deliveries(factory="wn1", time=0, push="", deliverers=(deliverer,))
    site.deploy(3)
    assert site.generations() == [generation, 1, 1]


def test_a_push_that_is_repeated_for_all_hosts_tells_one_that_is_down(site):
    site.deploy(2, "wn2")
    site.down = {site.hosts[2]}
    site.push()
    assert addressees(site.hosts[0]) == (1, True, ("wn2", "wn3"))
