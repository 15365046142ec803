"""An order for a range of hosts keeps a host's own drain. A stand-in for ssh runs the relay on this host."""

import json
import os
import shlex
import time

import pytest

from tests.integration.factory.test_drain import PATIENCE_SECONDS, VACNET, due, ended, running, vacnet
from tests.releases import RELEASES, start_from
from tools.waiting import until

pytestmark = pytest.mark.slow

RANGE = "factory[1-2]"


@pytest.fixture(autouse=True)
def _ssh(tmp_path, monkeypatch):
    (program := tmp_path / "ssh").write_text(
        f'#!/bin/sh\n[ "$1" != -G ] || {{ echo hostname here; exit; }}\nexec {shlex.join(VACNET)} relay\n'
    )
    program.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")


def order(member, *words):
    done = vacnet(member, *words)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def reasons(space):
    return [member.client().drain_state().reason for member in space.members]


def test_a_broken_host_follows_the_deadlines_of_the_range_and_stays_drained(make_space):
    space = make_space(2)
    first, broken = space.members
    space.start()
    until(lambda: len(running(broken)) == 2, PATIENCE_SECONDS, "two machines run")
    order(first, "drain", "factory2", "--reason", "bad memory")
    machine = running(broken)[0]

    order(first, "drain", RANGE, "--reason", "new switch", "--by", "2h")
    until(lambda: due(machine) <= time.time() + 7200, PATIENCE_SECONDS, "it has the range's deadline")
    printed = order(first, "undrain", RANGE)
    until(lambda: due(machine) > time.time() + 7200, PATIENCE_SECONDS, "it has its time back")
    assert (reasons(space), "bad memory" in printed) == (["", "bad memory"], True)

    order(first, "drain", RANGE, "--reason", "new switch")
    order(first, "drain", RANGE, "--reason", "hurry", "--now", "--wait")
    assert ended(broken) == ["100 hurry"] * 2
    broken.kill()
    space.start()
    for _ in range(2):
        order(first, "undrain", RANGE)
        assert reasons(space) == ["", "bad memory"]
    order(first, "undrain", "factory2")
    assert reasons(space) == ["", ""]


def test_a_reboot_ends_only_the_drain_that_was_ordered_until_then(make_space):
    space = make_space(2)
    first, broken = space.members
    space.start()
    order(first, "drain", "factory2", "--reason", "bad memory")
    order(first, "drain", RANGE, "--reason", "new kernel", "--until-reboot")
    broken.stop()
    reboot = "import vacnet.factory.host as host; host.boot_id = lambda: 'another boot'; "
    broken.start((*VACNET[:2], reboot + VACNET[2], "run", "--config"))
    space.wait_whole()
    assert reasons(space) == ["new kernel", "bad memory"]


def test_an_older_host_is_refused_only_if_it_would_lose_its_drain(make_space, directory):
    space = make_space(2)
    first, old = space.members
    start_from(RELEASES[3].commit, old, directory)
    space.start()
    order(first, "drain", RANGE, "--reason", "new switch")
    order(first, "drain", RANGE, "--reason", "new switch", "--now")
    assert old.client().drain_state().now
    order(first, "undrain", RANGE)
    assert reasons(space) == ["", ""]

    order(first, "drain", "factory2", "--reason", "bad memory")
    done = vacnet(first, "drain", RANGE, "--reason", "new switch", "--json")
    problem = json.loads(done.stdout)["hosts"][1]["problem"]
    assert (done.returncode, problem["code"]) == (1, "drain.would-replace")
    assert reasons(space) == ["new switch", "bad memory"]
