"""Three hosts with a real sshd: one of them shows what is wrong on the others, and gives them orders."""

from __future__ import annotations

import os
import pty
import re
import subprocess

import pytest

from tests.integration.hosts.site import SECONDS, booted_site
from tools.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.engine("sshd")]
SECOND = "/etc/second"
TARGET = """
[targets.{name}]
target_share = 1
machine_model = "process"
user_data = "/etc/vacnet/files/{name}"
proof = "job_started"
max_machines_per_factory = 1
memory_per_processor = "64 MiB"
"""
WORKS = '#!/bin/sh\necho "at work for $VACNET_UUID"; touch "$JOBOUTPUTS/job_started"; exec sleep 3000\n'
EXPIRED = (
    '#!/bin/sh\ntouch "$JOBOUTPUTS/job_started"; echo "600 token expired" >"$JOBOUTPUTS/shutdown_message"\n'
)
FINDS_NOTHING = '#!/bin/sh\necho "300 no tasks" >"$JOBOUTPUTS/shutdown_message"\n'


def add_target(hosts, name, program, more=""):
    for host in hosts:
        if program:
            host.write(f"/etc/vacnet/files/{name}", program, 0o755)
        host.write(f"/etc/vacnet/conf.d/{name}.toml", TARGET.format(name=name) + more)


@pytest.fixture(scope="module")
def site():
    """The second host also has a factory whose name is no host name, with its files in no usual place."""
    with booted_site(3) as made:
        add_target(made.hosts, "work", WORKS)
        made.hosts[1].add_factory("cloud-a.example.org", SECOND, 8886)
        made.hosts[2].shell("mkdir /var/lib/vacnet; mount -t tmpfs -o size=8g,mode=755 tmpfs /var/lib/vacnet")
        for host in made.hosts:
            host.start_factory()
        made.hosts[1].start_factory(SECOND)
        made.wait_whole(4)
        until(lambda: len(running(made)) == 3, SECONDS, "each host runs a machine")
        yield made


def running(site):
    machines = site.hosts[0].json("machines", "--space")["machines"]
    return {one["factory"]: one for one in machines if one["target"] == "work" and one["proven"]}


def on_a_terminal(host, *words):
    ours, theirs = pty.openpty()
    subprocess.run(host.command(*words), stdout=theirs, stderr=theirs, timeout=SECONDS, check=True)
    os.close(theirs)
    with os.fdopen(ours, "rb", buffering=0) as terminal:
        return terminal.read(4096).decode()


def test_the_log_of_another_host_comes_with_factory_and_on_a_terminal_by_itself(site):
    first, machine = site.hosts[0], running(site)["wn03.example.org"]
    assert machine["uuid"] in first.run("vacnet", "logs", machine["name"], "--factory", "wn03").stdout
    assert machine["uuid"] in on_a_terminal(first, "vacnet", "logs", machine["name"].partition(".")[0])
    assert first.run("vacnet", "logs", machine["name"]).returncode == 66


def test_the_output_of_a_target_comes_from_all_hosts(site):
    done = site.hosts[0].run("vacnet", "logs", "--target", "work", "--space", "--since", "1h")
    assert (done.returncode, done.stderr) == (0, "")
    for one in running(site).values():
        assert f"{one['name'].removesuffix('.example.org')} | at work for {one['uuid']}\n" in done.stdout


def test_a_followed_log_leaves_nothing_behind_on_the_other_host(site):
    first, third, machine = site.hosts[0], site.hosts[2], running(site)["wn03.example.org"]
    command = first.command("sh", "-c", f"echo $$; exec setsid vacnet logs {machine['id']} -f --factory wn03")
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as following:
        group = int(following.stdout.readline())
        try:
            assert any(machine["uuid"] in line for line in following.stdout)
        finally:
            first.run("kill", "-KILL", "--", f"-{group}")
    until(lambda: third.run("pgrep", "-f", "vacnet rela[y]").returncode == 1, SECONDS, "the relay has ended")


def test_a_machine_of_another_host_is_stopped_and_its_events_say_so(site):
    first, machine = site.hosts[0], running(site)["wn02.example.org"]
    as_shown = machine["name"].removesuffix(".example.org")
    assert first.json("stop", as_shown, "--factory", "wn02", "--reason", "x")["id"] == machine["id"]
    events = ("vacnet", "events", "machine.ended", "--machine", machine["id"], "--factory", "wn02")
    until(lambda: machine["id"] in first.run(*events).stdout, SECONDS, "it has ended")


def test_a_range_is_drained_with_a_result_for_each_host_and_the_reason_stays_text(site):
    first, reason = site.hosts[0], "-oProxyCommand=x $(touch /srv/run); `touch /srv/run` 'a\" | b"
    found = first.json("drain", "wn[02-04]", "cloud-a", f"--reason={reason}")["hosts"]
    assert [(one["drain"] or {}).get("reason") for one in found] == [reason, reason, None, reason]
    assert found[3]["factory"] == "cloud-a.example.org"
    assert not (site.directory / "srv/run").exists()
    assert first.run("vacnet", "undrain", "--factory", "wn[02-03],cloud-a").returncode == 0
    site.wait_whole(4)


def test_the_doctor_checks_the_second_factory_of_another_host(site):
    findings = site.hosts[0].json("doctor", "--factory", "cloud-a")["findings"]
    assert [one["code"] for one in findings if SECOND in one["words"]] == ["settings.valid"]


def test_without_access_the_message_says_what_to_type(site):
    third = site.hosts[2]
    before = third.path("/etc/ssh/ssh_config").read_text()
    third.write("/etc/ssh/ssh_config", before.replace("/admin", "/host_key"))
    done = third.run("vacnet", "drain", "--factory", "cloud-a", "--reason", "new DIMMs")
    third.write("/etc/ssh/ssh_config", before)
    assert done.returncode == 77
    assert f"vacnet drain '--reason=new DIMMs' --config {SECOND}" in done.stderr


@pytest.mark.timeout(400)
def test_the_first_host_shows_what_is_wrong_on_the_others(site):
    first, second, third = site.hosts
    until(lambda: first.run("vacnet", "health", "--space").returncode == 0, SECONDS, "all is well")
    add_target([first, third], "batch", WORKS)
    add_target([second], "batch", "")
    add_target(site.hosts, "ci", EXPIRED)
    add_target(site.hosts, "tasks", FINDS_NOTHING, 'work_command = "/bin/echo 10"\n')
    third.shell("mount -o remount,size=64m /var/lib/vacnet")
    expected = {("not-made", "batch"), ("machines", "ci"), ("untaken", "tasks"), ("disk", "")}

    def troubles():
        return {
            (one["name"], one["target"]): one for one in first.json("space")["troubles"] if one["said_by"]
        }

    until(lambda: expected <= troubles().keys(), 300, "all four are shown")
    found = troubles()
    assert found["not-made", "batch"]["factories"] == [second.name]
    assert found["disk", ""]["factories"] == [third.name]
    screen = first.run("vacnet", "space", "--once").stdout
    for key in expected:  # without figures, because the free disk space changes
        assert re.sub(r"\d", "", found[key]["problems"][0]["text"])[:20] in re.sub(r"\d", "", screen)
    assert "token expired" in first.run("vacnet", "why", "ci").stdout
    assert first.run("vacnet", "health", "--space").returncode in {1, 2}
    add_target([second], "batch", WORKS)
    until(lambda: ("not-made", "batch") not in troubles(), 30, "the warning ends with the repair")
