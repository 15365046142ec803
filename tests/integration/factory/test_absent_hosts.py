"""A host that stays away is named until the admin removes it, unless it may be away."""

import json
import shutil
import sys

import pytest

from tests.integration.factory.test_drain import PATIENCE_SECONDS, vacnet
from tests.releases import RELEASES, start_from
from tools.space import settings
from tools.space.space import COMMAND, free_ports
from tools.waiting import until

pytestmark = pytest.mark.slow

NO_LOAD = ("--level", "overload=ok")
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
    assert dead.name in (third.config / "peers.toml").read_text()
    assert (is_missed(third), is_missed(third, "--space")) == (False, False)
    assert vacnet(third, "peers", "check", "--config", str(third.config)).returncode == 0

    dead.start()
    space.wait_whole()
    dead.kill()
    until(lambda: is_missed(third), PATIENCE_SECONDS, "it is expected again")


def list_all(space, *more):
    for member in space.members:
        names = {f"127.0.0.1:{one.port}": one.name for one in space.members if one is not member}
        settings.write_peers(member.config, names | dict.fromkeys(more, ""))


@pytest.fixture
def listed_pair(make_space):
    """Two running factories that list each other."""
    space = make_space(2)
    list_all(space)
    space.start()
    return space


def forget_gossip(members):
    """Restart all at once, so that they know as little as a day later."""
    for member in members:
        member.stop()
    for member in members:
        member.start()
    for member in members:
        until(lambda one=member: one.live() == len(members), PATIENCE_SECONDS, "they have met again")


def wait_until_ok(member):
    def is_ok():
        return not any(vacnet(member, "health", *NO_LOAD, *more).returncode for more in ((), ("--space",)))

    until(is_ok, PATIENCE_SECONDS, f"{member.name} is healthy")


def test_deleting_the_line_of_a_dead_host_removes_it_everywhere_for_good(make_space):
    space = make_space(3)
    first, second, dead = space.members
    list_all(space)
    space.start()
    dead.kill()
    until(lambda: is_missed(first) and is_missed(second), PATIENCE_SECONDS, "it is silent")
    settings.write_peers(first.config, {f"127.0.0.1:{second.port}": second.name})
    wait_until_ok(second)
    forget_gossip((first, second))
    assert not is_missed(second)


def test_a_typing_mistake_in_the_list_removes_no_host(listed_pair):
    first, dead = listed_pair.members
    dead.kill()
    until(lambda: is_missed(first), PATIENCE_SECONDS, "it is silent")
    settings.write_peers(first.config, {f"127.0.0.1;{dead.port}": dead.name})
    until(lambda: first.client().peers().warnings, PATIENCE_SECONDS, "it has read the file")
    assert states(first)[dead.name] == "silent"


def test_a_peer_that_never_responded_is_removed_everywhere_and_can_be_added_again(make_space):
    space = make_space(2)
    first, second = space.members
    list_all(space, unheard := f"127.0.0.1:{free_ports(1)[0]}")
    for member in space.members:
        member.start()
    until(lambda: first.live() == 2 and is_missed(second), PATIENCE_SECONDS, "they miss the third")
    assert remove(first, unheard).returncode == 0
    wait_until_ok(second)
    assert [one.name for one in second.client().peers().peers if one.removed] == [unheard]
    assert vacnet(first, "peers", "add", unheard, "--config", str(first.config)).returncode == 0
    until(lambda: is_missed(first), PATIENCE_SECONDS, "it is expected again")


def test_a_host_that_is_removed_and_added_at_once_is_expected(listed_pair):
    first, dead = listed_pair.members
    dead.stop()
    until(lambda: first.live() == 1, PATIENCE_SECONDS, "it has said goodbye")
    settings.write_peers(first.config, {})
    first.client().remove_factory(dead.name)
    list_all(listed_pair)  # quicker than two commands, and than the factory's next look at the file
    until(lambda: is_missed(first), PATIENCE_SECONDS, "its successor is expected")


def test_a_host_that_may_be_away_raises_no_warning_even_on_a_host_that_never_met_it(make_space):
    space = make_space(3)
    first, new, desk = space.members
    list_all(space)
    settings.add(desk, "desk.local", "[factory]\nmay_be_away = true\n")
    for member in (first, desk):
        member.start()
    until(lambda: first.live() == 2, PATIENCE_SECONDS, "they have met")
    until(
        lambda: any(one.may_be_away for one in first.client().peers().peers), PATIENCE_SECONDS, "it is known"
    )
    desk.kill()
    until(lambda: first.live() == 1, PATIENCE_SECONDS, "it is silent")
    new.start()
    wait_until_ok(first)
    new.stop()
    shutil.rmtree(new.state)
    new.state.mkdir()
    forget_gossip((first, new))
    for member in (first, new):
        wait_until_ok(member)
        assert [one.address for one in member.client().space().factories if one.is_away] == [
            f"127.0.0.1:{desk.port}"
        ]
    assert vacnet(new, "peers", "check", "--config", str(new.config)).returncode == 0


def test_a_host_whose_only_peer_is_away_is_not_isolated(make_space):
    space = make_space(2)
    first, desk = space.members
    list_all(space)
    settings.add(desk, "desk.local", "[factory]\nmay_be_away = true\n")
    space.start()
    desk.kill()
    until(lambda: first.live() == 1, PATIENCE_SECONDS, "it is silent")
    for _ in range(2):
        wait_until_ok(first)
        until(lambda: not first.client().space().factories[0].flags, PATIENCE_SECONDS, "it has settled")
        forget_gossip([first])
