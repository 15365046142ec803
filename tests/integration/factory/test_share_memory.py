"""Three real factories whose shares have a half-life of minutes."""

import os
import signal
import subprocess

import pytest

from tests.engines.loopback import only_loopback
from tests.integration.factory.test_accounting import run
from tests.releases import start_from
from tools.waiting import until
from vacnet.api.past_share import PLAIN_SHARES

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]

PATIENCE_SECONDS = 180
WITHOUT_MEMORY = "9313e08b"
WORK = """\
#!/bin/sh
touch "$JOBOUTPUTS/job_started"
sleep $((4 + $$ % 5))
echo "200 done" >"$JOBOUTPUTS/shutdown_message"
"""
NO_WORK = '#!/bin/sh\necho "300 no work" >"$JOBOUTPUTS/shutdown_message"\n'
TARGET = """
[targets.{name}]
target_share = 1
machine_model = "process"
user_data = "{work}"
backoff_seconds = 2
backoff_max_seconds = 4
memory_per_processor = "64 MiB"
"""
MEMORY = f"[defaults]\nshare_half_life_days = {5 / 1440}\n"


@pytest.fixture
def fragment(directory):
    (directory / "steady").write_text(WORK)
    (directory / "late").write_text(NO_WORK)
    return "".join(TARGET.format(name=name, work=directory / name) for name in ("steady", "late"))


@pytest.fixture
def own_network():
    with only_loopback():
        yield


def late(member):
    state = member.space()
    return next((one for one in state.targets if one.name == "late"), None) if state else None


def all_say(members, condition, what):
    def is_true():
        return all(one and one.past and condition(one) for one in map(late, members))

    until(is_true, PATIENCE_SECONDS, what)


def is_far_behind(target):
    return target.past.factor == 3 and target.past.had < 0.2


def is_empty(member, seen_by):
    """Return whether all know that a host has no machines. They would go on counting those of a lost one."""
    hosts = (host for one in seen_by for host in one.space().factories if host.name == member.name)
    return all(host.is_draining and not host.processors_by_target for host in hosts)


def firewall(action, member):
    for side in ("--sport", "--dport"):
        rule = ["INPUT", "-p", "udp", side, str(member.port), "-j", "DROP"]
        subprocess.run(["iptables", action, *rule], check=True)


@pytest.mark.engine("docker")  # for its iptables
@pytest.mark.usefixtures("own_network")
def test_a_target_gets_back_what_it_missed_through_restarts_a_split_and_a_lost_host(make_space, directory):
    space = make_space(3)
    space.settings("memory", MEMORY)
    space.start()
    first, second, third = space.members
    all_say(space.members, is_far_behind, "the target without work is due more")

    firewall("--append", third)
    until(lambda: [one.live() for one in space.members] == [2, 2, 1], PATIENCE_SECONDS, "the space is split")
    assert all(is_far_behind(late(one)) for one in space.members)
    firewall("--delete", third)
    space.wait_whole()

    run(first, "target", "hold", "steady", "--space", "--reason", "only the records shall know")
    until(lambda: not any(one.processors for one in first.space().targets), PATIENCE_SECONDS, "none runs")
    first.kill()
    space.stop()
    space.start()
    all_say(space.members, is_far_behind, "all remember")
    print(run(first, "targets"), run(first, "why", "late"))

    space.settings("work", f'targets.late.user_data = "{directory}/steady"')
    run(first, "target", "release", "steady", "--space")
    all_say(space.members, lambda one: one.due >= 9 and one.processors >= 9, "it has three quarters")
    print(run(second, "targets"))

    run(third, "drain", "--now", "--reason", "its machines are lost too")
    until(lambda: is_empty(third, seen_by=space.members), PATIENCE_SECONDS, "its machines are gone")
    os.kill(third.pid, signal.SIGKILL)
    until(lambda: first.live() == second.live() == 2, PATIENCE_SECONDS, "the host is lost")
    all_say([first, second], lambda one: one.past.had > 0.47, "it has caught up")
    all_say([first, second], lambda one: one.due == one.processors == 4, "it is back at its share")
    print(run(second, "targets"))


def test_shares_are_plain_until_the_last_factory_is_updated(make_space, tmp_path):
    space = make_space(3)
    *new, old = space.members
    space.settings("memory", MEMORY)
    (old.config / "conf.d" / "memory.toml").unlink()
    start_from(WITHOUT_MEMORY, old, tmp_path)
    space.start()
    all_say(new, lambda one: one.window_number > 5, "it has missed its share for a while")
    for member in new:
        assert (late(member).past.is_used, late(member).past.factor, late(member).due) == (False, 1, 6)
        for command in (["targets"], ["why", "late"]):
            assert PLAIN_SHARES in " ".join(run(member, *command).split())
    print(run(new[0], "targets"))

    old.stop()
    space.settings("memory", MEMORY)
    space.start()
    all_say(space.members, is_far_behind, "shares have a memory")
