"""`vacnet config push` through real sshd: to hosts that are down, old, full or strict, and killed."""

import json
import subprocess
import sys

import pytest

from tests.integration.hosts.site import FILLER, SECONDS, booted_site
from tools.waiting import until
from vacnet.exits import Exit
from vacnet.host.pushes import read_push

pytestmark = [pytest.mark.slow, pytest.mark.engine("sshd")]

CONFIG = "/etc/vacnet"
APP = '[targets.app]\nmachine_model = "process"\nuser_data = "run.sh"\ntarget_share = 0\ngrace_seconds = {}\n'
PUSH = ("vacnet", "config", "push", "--yes", "--json")
KILLED_AT = """
import os, signal, sys
from vacnet.cli import main
from vacnet.site.push import destination

ask, left = destination.Destination.ask, iter(range(int(sys.argv.pop(1)), -1000, -1))
def ask_or_die(host, request):
    if type(request).__name__ in {"Begin", "Write", "Stage", "Switch"} and next(left) <= 0:
        os.kill(os.getpid(), signal.SIGKILL)
    return ask(host, request)
destination.Destination.ask = ask_or_die
main()
"""
"""The command, killed before one of its requests that change something."""


@pytest.fixture
def site():
    """Four hosts with version 1, all in each other's peer list."""
    with booted_site(4) as site:
        for host in site.hosts:
            host.write(f"{CONFIG}/peers.toml", f"peers = {json.dumps([one.name for one in site.hosts])}\n")
            set_version(host, 1)
        yield site


def set_version(host, number):
    host.write(f"{CONFIG}/conf.d/app.toml", APP.format(number))
    host.write(f"{CONFIG}/files/app/run.sh", f"#!/bin/sh\necho {number}\n", 0o755)


def version(host, config=CONFIG):
    (number,) = {
        host.path(f"{config}/{one}").read_text().split()[-1]
        for one in ("conf.d/app.toml", "files/app/run.sh")
    }
    return int(number)


def versions(site):
    return list(map(version, site.hosts))


def push(host, *words):
    """Return the exit code, and the code of each host's problem."""
    done = host.run(*PUSH, *words)
    assert done.stdout, done.stderr
    failed = (one for one in json.loads(done.stdout)["hosts"] if one["problem"])
    return done.returncode, {one["factory"][:4]: one["problem"]["code"] for one in failed}


def pushes_logged(host):
    lines = host.run("vacnet", "events", "settings.pushed", "--json").stdout.splitlines()
    return [json.loads(line)["event"]["fields"] for line in lines]


def test_a_push_and_its_undo_reach_an_old_release_a_login_with_sudo_and_a_second_factory(site):
    first, old, strict, double = site.hosts
    old.install("45ed7499")
    strict.require_sudo()
    double.add_factory("second.example.org", f"{CONFIG}-second", port=8886)
    first.write(
        f"{CONFIG}/peers.toml", f"peers = {json.dumps([*(one.name for one in site.hosts), 'wn04:8886'])}\n"
    )
    for host in site.hosts:
        host.start_factory()
    double.start_factory(f"{CONFIG}-second")

    def in_force_on_old():
        return old.json("config", "check")["good"] and old.json("targets")["targets"][0]["name"]

    set_version(first, 2)
    first.write(f"{CONFIG}/conf.d/a.toml", APP.format(2).replace("app", "added"))
    first.write(f"{CONFIG}/files/added/run.sh", "#!/bin/sh\n", 0o750)
    assert push(first) == (0, {})
    assert versions(site) == [2] * 4
    assert version(double, f"{CONFIG}-second") == 2
    assert strict.shell(f"stat -c '%U %a' {CONFIG}/files/added/run.sh") == "root 750\n"
    until(lambda: in_force_on_old() == "added", SECONDS, "the old factory has the new target")
    until(lambda: bool(pushes_logged(strict)), SECONDS, "the push is logged")

    assert push(double, "--undo") == (Exit.NO_PERMISSION, {"seco": "host.unconfirmed"})
    assert versions(site) == [1] * 4
    until(lambda: in_force_on_old() == "app", SECONDS, "the old factory has lost it")
    until(lambda: len(pushes_logged(strict)) == 2, SECONDS, "the undo is logged")
    told = [(one["by"], one["undo"], one["changed"]) for one in pushes_logged(strict)]
    changed = "conf.d/app.toml, files/app/run.sh"
    assert told == [(f"root@{first.name}", False, changed), (f"root@{double.name}", True, changed)]


@pytest.mark.parametrize("old", [0, 1], ids=["from the older release", "to the older release"])
def test_a_push_between_releases_is_applied_unless_it_renames_a_factory(site, old):
    first, second, *_ = site.hosts
    site.hosts[old].install("951e21c9")
    set_version(first, 2)
    assert push(first, second.name) == (Exit.OK, {})
    assert version(second) == 2

    first.write(f"{CONFIG}/conf.d/name.toml", f'[factory]\nname = "{first.name}"\n')
    assert push(first, second.name) == (Exit.BAD_SETTINGS, {"wn02": "push.refused"})


def test_an_option_that_an_old_release_lacks_stops_the_push_on_all_hosts(site):
    first, old, *_ = site.hosts
    old.install("45ed7499")
    set_version(first, 2)
    first.write(f"{CONFIG}/conf.d/new.toml", '[defaults]\nstop_signal = "SIGINT"\n')
    assert push(first) == (Exit.BAD_SETTINGS, {"wn02": "push.refused"})
    assert versions(site) == [2, 1, 1, 1]


def test_hosts_that_are_down_or_full_keep_their_settings_and_catch_up(site):
    first, down, full, _ = site.hosts
    down.power_off()
    full.use_small_disk()
    set_version(first, 2)
    first.write(f"{CONFIG}/files/large", "x" * 100_000)
    for free_bytes in (0, 150_000):  # room for nothing, and for receiving but not for staging
        full.fill_disk(free_bytes)
        assert push(first) == (Exit.FAILED, {"wn02": "ssh.failed", "wn03": "push.disk-full"})
        assert version(full) == 1
        assert not full.path(f"{CONFIG}/.push").exists()
        full.path(FILLER).unlink()
    down.boot()
    assert versions(site) == [2, 1, 1, 2]
    assert push(first) == (0, {})
    assert versions(site) == [2] * 4
    assert push(first, "--undo") == (0, {})
    assert versions(site) == [1] * 4


def test_mounts_are_neither_moved_nor_emptied(site):
    first, below, user, _ = site.hosts
    assert push(first) == (0, {})
    below.shell(f"mkdir {CONFIG}/files/data; mount -t tmpfs tmpfs {CONFIG}/files/data")
    user.shell(f"mkdir /run/machine; mount --bind {CONFIG}/files/app /run/machine")
    for number in (2, 3, 4):
        set_version(first, number)
        assert push(first) == (Exit.FAILED, {"wn02": "push.mount"})
    assert versions(site) == [4, 1, 4, 4]
    assert user.shell("/bin/sh /run/machine/run.sh") == "1\n"


def test_of_two_pushes_at_once_at_most_one_reaches_the_other_hosts(site):
    first, second, *_ = site.hosts
    assert push(first) == (0, {})
    set_version(first, 2)
    set_version(second, 3)
    quiet = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.DEVNULL)
    both = [subprocess.Popen(host.command(*PUSH), **quiet) for host in (first, second)]
    assert [one.wait(SECONDS) for one in both] == [Exit.FAILED] * 2  # each leaves the other's edit alone
    assert versions(site) in ([2, 3, 2, 2], [2, 3, 3, 3])
    assert push(first, "--force") == (0, {})
    assert versions(site) == [2] * 4


@pytest.mark.timeout(900)
def test_a_push_that_is_killed_at_any_step_leaves_whole_hosts_and_can_be_repeated(site):
    first, seen = site.hosts[0], set()
    for steps in range(17):
        set_version(first, new := steps + 2)
        done = first.run(sys.executable, "-c", KILLED_AT, str(steps), *PUSH[1:])
        now = versions(site)
        assert set(now) <= {new - 1, new}
        seen.add((done.returncode == 0, len(set(now[1:]))))
        assert push(first) == (0, {})
        assert versions(site) == [new] * 4
    assert seen == {(False, 1), (False, 2), (True, 1)}


def test_waiting_fails_for_a_push_that_is_undone_meanwhile(site):
    first, second, *_ = site.hosts
    assert push(first) == (0, {})
    set_version(first, 2)
    quiet = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.DEVNULL)
    waiting = subprocess.Popen(first.command(*PUSH, "--wait"), **quiet)  # until this host's factory runs
    until(
        lambda: all(read_push(one.path(CONFIG)).generation == 2 for one in site.hosts), SECONDS, "all switch"
    )
    assert push(second, "--undo") == (0, {})
    site.start_factories()
    assert waiting.wait(SECONDS) == Exit.FAILED
    set_version(first, 3)
    assert push(first, "--wait") == (0, {})
