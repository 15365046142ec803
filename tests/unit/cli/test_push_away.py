"""A push succeeds without a host that is away, and remembers that it was meant."""

import pytest

from tests.unit.cli.push_site import check_wording, set_version, write
from tests.unit.cli.test_push import site  # noqa: F401 (a fixture)
from vacnet.host.pushes import read_push

# ruff: noqa: F811 (that fixture)


def test_a_push_succeeds_and_says_who_is_away(site):
    site.down = site.may_be_away = {site.hosts[2]}
    assert site.deploy(2) == {}
    assert [(one["away"], one["switched"]) for one in site.result["hosts"][1:]] == [
        (False, True),
        (True, False),
    ]
    assert read_push(site.hosts[1]).hosts == ("wn3",)
    set_version(site.hosts[0], 3)
    check_wording(site.run("--yes"))


def test_the_first_push_is_made_although_all_other_hosts_are_away(site):
    site.down = site.may_be_away = set(site.hosts[1:])
    assert (site.deploy(2), site.generations()) == ({}, [1, 0, 0])


@pytest.mark.parametrize("is_down", [False, True])
def test_other_failures_still_count(site, is_down):
    site.deploy(2)
    site.may_be_away = {site.hosts[2]}
    site.down = {site.hosts[1]} if is_down else set()
    set_version(site.hosts[2], 9)
    assert site.deploy(3) == {"wn3": "push.edited"} | ({"wn2": "ssh.failed"} if is_down else {})


@pytest.mark.parametrize(("state", "problems"), [("silent", {}), ("live", {"wn3": "ssh.failed"})])
def test_a_host_that_was_live_a_moment_ago_is_away_only_if_gossip_then_misses_it(site, state, problems):
    site.down = site.may_be_away = {site.hosts[2]}
    site.let_gossip_say(state)
    assert site.deploy(2) == problems


def test_a_push_warns_if_it_lets_all_hosts_be_away(site):
    site.deploy(2)
    write(site.hosts[0] / "conf.d/desk.toml", "[factory]\nmay_be_away = true\n")
    assert site.push() == {}
    warned = [any("may_be_away" in one for one in host["warnings"]) for host in site.result["hosts"][1:]]
    assert warned == [True, True]
