"""`vacnet config push --from . --via HOST` from a computer outside the site, through real sshd."""

import json

import pytest

from tests.integration.hosts.runner import Runner
from tests.integration.hosts.site import SUDO, booted_site
from tests.integration.pages.blocks import ROOT, blocks_of
from vacnet.exits import Exit

pytestmark = [pytest.mark.slow, pytest.mark.engine("sshd"), pytest.mark.timeout(600)]

APP = '[targets.app]\ncommand = "sleep {}"\ntarget_share = 0\nenvironment_file = "app.env"\n'
CRASHING = """[targets.app]
command = ["sh", "-c", "expr 40 + 2; exit 1"]
target_share = 1
work_command = "/bin/echo 0"
stop_signal = "SIGTERM"
"""
PUSH = "vacnet config push --from . --yes --json"


@pytest.fixture
def site():
    """Three hosts with version 1 and its secret, and a runner whose checkout has version 2."""
    with booted_site(4) as site:
        site.runner = Runner(site)
        site.runner.write("conf.d/app.toml", APP.format(2))
        for host in site.hosts:
            host.write("/etc/vacnet/conf.d/app.toml", APP.format(1))
            host.write("/etc/vacnet/conf.d/app.env", "PASSWORD=1\n", 0o600)
        site.start_factories()
        site.hosts[0].shell("vacnet config push --yes")
        yield site


def versions(site):
    files = (host.path("/etc/vacnet/conf.d/app.toml").read_text() for host in site.hosts)
    return [int(text.split("sleep ")[1][0]) for text in files]


def push(site, words):
    """Return the exit code, and the code of each host's problem."""
    done = site.runner.run(f"{PUSH} {words}")
    assert done.stdout, done.stderr
    failed = (one for one in json.loads(done.stdout)["hosts"] if one["problem"])
    return done.returncode, {one["factory"][:4]: one["problem"]["code"] for one in failed}


def test_the_commands_of_the_page_deploy_and_roll_back_with_sudo_and_without_the_agent(site):
    for host in site.hosts:
        host.require_sudo()
        host.set_ssh_option("ForwardAgent yes")
        host.write("/etc/ssh/sshrc", 'echo "$SSH_AUTH_SOCK" >>/run/lock/agents\n')
        host.shell("mkdir -m 777 /run/lock")
    for block, version in zip(blocks_of(ROOT / "docs/operating/pipeline.md"), (2, 1), strict=True):
        done = site.runner.run(f"ssh-agent sh -ec '{block.text.replace('vac01', 'wn01')}'")
        print(done.stdout, done.stderr)
        assert (done.returncode, versions(site)) == (0, [version] * 3)
        for host in site.hosts:
            assert host.shell("stat -c '%U %a' /etc/vacnet/conf.d/app.*") == "root 600\nroot 644\n"
            assert set(host.path("/run/lock/agents").read_text()) == {"\n"}


def test_named_hosts_an_old_release_and_hosts_that_are_down_or_not_approved(site):
    first, second, third = site.hosts
    assert push(site, "--via root@wn01 wn03 --wait") == (0, {})
    assert versions(site) == [1, 1, 2]
    for host in site.hosts:
        host.set_ssh_option("User root")
    assert push(site, "--via wn01 wn03 --undo") == (0, {})
    assert versions(site) == [1, 1, 1]

    assert push(site, "--via wn02") == (Exit.NO_PERMISSION, {"wn03": "host.unconfirmed"})
    assert versions(site) == [2, 2, 1]
    second.write("/etc/vacnet/confirmed-hosts", f"{third.name}\n")
    second.install("951e21c9")
    assert push(site, "--via wn02 --wait") == (0, {})

    site.runner.write("conf.d/app.toml", APP.format(3))
    second.stop_factory()
    refused = site.runner.run(f"{PUSH} --via wn02 --wait")
    assert (refused.returncode, versions(site)) == (Exit.NO_DAEMON, [2, 2, 2])
    site.hosts.pop().power_off()
    assert site.runner.run(f"{PUSH} --via wn03").returncode == Exit.NO_DAEMON
    assert push(site, f"--via {first.address} --undo-on-failure") == (Exit.NO_DAEMON, {"wn03": "ssh.failed"})
    assert versions(site) == [3, 3]


def test_a_target_that_no_host_could_start_is_refused_unless_an_old_release_cannot_tell(site):
    job = '[targets.job]\ntarget_share = 1\nwork_command = "/bin/echo 0"\ncommand = "/etc/vacnet/files/{}"\n'
    for host in site.hosts:
        host.require_sudo()
        host.write("/etc/vacnet/conf.d/user.local.toml", '[runtimes.process]\nprocess_user = "nobody"\n')
    site.runner.write("conf.d/job.toml", job.format("job/run"))
    refused = dict.fromkeys(("wn01", "wn02", "wn03"), "push.cannot-start")
    assert (push(site, "--via wn01 --wait"), versions(site)) == ((Exit.BAD_SETTINGS, refused), [1, 1, 1])

    site.runner.write("files/job/run", "#!/bin/sh\n")
    assert site.runner.run("chmod 755 files/job/run").returncode == 0
    done = site.runner.run(f"{PUSH} --via wn01")
    assert [one["warnings"] for one in json.loads(done.stdout)["hosts"]] == [[]] * 3

    site.hosts[1].install("951e21c9")
    site.runner.write("conf.d/job.toml", job.format("job/typo"))
    assert push(site, "--via wn01") == (0, {})


def test_a_version_that_crashes_on_a_named_host_shows_its_last_lines_and_is_undone(site):
    for host in site.hosts:
        host.shell(SUDO)
        host.write("/etc/sudoers.d/deploy", "deploy ALL=(ALL) NOPASSWD: ALL\n", 0o440)
    site.runner.write("conf.d/app.toml", CRASHING)
    done = site.runner.run(f"{PUSH} --via deploy@wn01 wn03 --undo-on-failure --timeout 200")
    print(done.stderr)
    assert (done.returncode, json.loads(done.stdout)["rolled_back_to"]) == (Exit.FAILED, 1)
    assert "| 42" in done.stderr
    assert versions(site) == [1, 1, 1]
