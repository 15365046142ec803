"""A host that stays away is named until the admin removes it, in a space with an older release too."""

import json
import sys

import pytest

from tests.integration.factory.test_drain import PATIENCE_SECONDS, vacnet
from tests.releases import RELEASES, start_from
from tools.space import settings
from tools.space.space import COMMAND
from tools.waiting import until

pytestmark = pytest.mark.slow

LATER = """
import os, time
real = time.clock_gettime
time.clock_gettime = lambda clock: real(clock) + 660 * (clock == time.CLOCK_BOOTTIME and os.path.exists({!r}))
"""
"""Puts a factory's clock forward by eleven minutes once a file exists."""


@pytest.fixture
def fragment():
    return "# no targets\n"


def states(member):
    return {one.name: one.state for one in member.client().space().factories}


def is_missed(member, *options):
    findings = json.loads(vacnet(member, "health", "--json", *options).stdout)["findings"]
    return any(one["name"] == "silent" for one in findings)


def missing_in_report(member):
    return json.loads(vacnet(member, "accounting", "--space", "--json").stdout)["missing"]


def remove(member, name):
    return vacnet(member, "peers", "remove", name, "--config", str(member.config))


def test_a_stopped_host_is_missed_after_ten_minutes_until_it_is_removed(make_space, directory):
    space = make_space(2)
    first, second = space.members
    first.start((sys.executable, "-c", LATER.format(f"{directory}/later") + COMMAND[2], *COMMAND[3:]))
    space.start()
    second.stop()
    until(lambda: first.live() == 1, PATIENCE_SECONDS, "the second has said goodbye")
    assert (is_missed(first), is_missed(first, "--space")) == (False, False)

    (directory / "later").touch()
    assert (is_missed(first), is_missed(first, "--space")) == (True, True)
    assert missing_in_report(first) == {second.name: "remote.departed"}

    assert remove(first, "factory2").returncode == 0
    assert (is_missed(first), is_missed(first, "--space"), missing_in_report(first)) == (False, False, {})


def test_a_dead_host_is_removed_everywhere_and_is_back_when_it_starts(make_space, directory):
    space = make_space(4)
    first, old, third, dead = space.members
    for member in (first, third):
        settings.write_peers(member.config, {f"127.0.0.1:{one.port}": one.name for one in (first, dead)})
    start_from(RELEASES[3].commit, old, directory)
    space.start()
    assert remove(first, dead.name).returncode == 0
    assert (dead.name in (first.config / "peers.toml").read_text(), first.live()) == (False, 4)

    dead.kill()
    until(lambda: first.live() == 3, PATIENCE_SECONDS, "it is silent")
    assert remove(first, dead.name).returncode == 0
    others = (first, old, third)
    until(
        lambda: not any(dead.name in states(one) for one in others), PATIENCE_SECONDS, "all have dropped it"
    )
    assert is_missed(third), "its peers file still lists it"
    assert remove(third, f"127.0.0.1:{dead.port}").returncode == 0
    until(lambda: not is_missed(third), PATIENCE_SECONDS, "it has read the file")

    dead.start()
    space.wait_whole()
