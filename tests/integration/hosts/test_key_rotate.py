"""`vacnet key rotate` on hosts with a real sshd."""

from __future__ import annotations

import json
import subprocess

import pytest

from tests.integration.hosts.site import SECONDS, VACNET, booted_site
from tools.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.engine("sshd"), pytest.mark.timeout(900)]
KEYS = "/etc/vacnet/space.key"
ROTATE = ("vacnet", "key", "rotate", "--json")


@pytest.fixture
def site():
    with booted_site(3) as made:
        first, *others = made.hosts
        first.write("/etc/vacnet/peers.toml", f"peers = {json.dumps([one.name for one in others])}\n")
        yield made


def keys(host, role="member"):
    return [line for line in host.path(KEYS).read_text().splitlines() if line.startswith(role)]


def start(host, *flags):
    return subprocess.Popen(host.command(*ROTATE, *flags), stdin=subprocess.DEVNULL, stdout=subprocess.PIPE)


def rotate(host, *flags):
    with start(host, *flags) as process:
        return json.loads(process.communicate()[0]), process.returncode


def codes(result):
    return {name: problem["code"] for name, problem in result["failed"].items()}


def assert_one_new_key(site, old):
    (new,) = keys(site.hosts[0])
    assert new not in old
    assert all(keys(host) == [new] for host in site.hosts)
    site.wait_whole(len(site.hosts))


def test_unlike_hosts_get_a_new_key_and_keep_their_observe_keys(site):
    first, second, third = site.hosts
    second.install("45ed7499")
    third.require_sudo()
    second.shell("vacnet key new --role observe | vacnet key add -")
    third.shell("echo 'no key' >>/etc/vacnet/space.key")
    site.start_factories()
    third.write("/etc/vacnet/conf.d/broken.toml", "[targets\n")
    old, observe = keys(first), keys(second, "observe")

    command = first.command("sh", "-c", "vacnet key rotate 2>&1")
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)

    assert done.returncode == 0, done.stdout
    assert_one_new_key(site, old)
    assert keys(first)[0].split()[1] not in done.stdout
    assert (keys(first, "observe"), keys(second, "observe")) == ([], observe)
    for host in site.hosts:  # the factories have read it by the time that the command ends
        assert sum(key["role"] == "member" for key in host.json("peers", "list")["keys"]) == 1


def test_nothing_changes_until_every_member_is_reached(site):
    first, second, third = site.hosts
    first.write("/etc/vacnet/peers.toml", f'peers = ["{second.name}"]\n')
    site.start_factories()
    old = keys(first)
    second.stop_factory()
    second.power_off()

    result, code = rotate(first)

    assert (code != 0, codes(result)) == (True, {second.name: "ssh.failed", third.name: "host.unconfirmed"})
    assert keys(first) == keys(third) == old
    first.shell(f"vacnet peers add {third.name}")
    second.boot()
    assert rotate(first)[1] == 0, "a stopped factory gets the key too"
    second.start_factory()
    assert_one_new_key(site, old)


def test_a_host_that_is_shut_out_does_not_get_the_key(site):
    first, second, third = site.hosts
    site.start_factories()
    old = keys(first)
    for host in (first, second):
        host.write("/etc/vacnet/conf.d/out.toml", f'space.exclude = ["{third.name}"]\n')
    result, code = rotate(first)
    assert (code, result["factories"]) == (0, [first.name, second.name])
    assert keys(third) == old != keys(first) == keys(second)
    assert list(result["left_out"]) == [third.name]


def test_a_peer_that_was_never_heard_is_left_out_only_if_it_is_bare(site):
    first, second, third = site.hosts
    first.start_factory()
    second.start_factory()
    site.wait_whole(2)
    old = keys(first)
    for change in ("mv /etc/vacnet /var/lib/vacnet-settings", f"mount --bind /dev/null {VACNET}"):
        third.shell(change)
        result, code = rotate(first)
        assert (code, codes(result), keys(first)) == (1, {third.name: "rotate.maybe-member"}, old)

    third.shell("rm -r /var/lib/vacnet-settings")
    result, code = rotate(first)
    assert (code, result["left_out"][third.name]["code"]) == (0, "rotate.bare")
    assert keys(first) == keys(second) != old
    assert third.name in first.shell("vacnet key rotate")


def test_a_run_that_is_killed_at_each_step_leaves_a_common_key_and_can_be_repeated(site):
    first = site.hosts[0]
    site.start_factories()
    seen = set(keys(first))
    steps = (
        lambda now, before: len(now) > len(before),
        lambda now, before: now[0] != before[0],
        lambda now, before: not set(before) <= set(now),
    )
    for has_begun in steps:
        before = {host: keys(host) for host in site.hosts}
        with subprocess.Popen(
            first.command("sh", "-c", "echo $$; exec vacnet key rotate"), stdout=subprocess.PIPE, text=True
        ) as process:
            number = process.stdout.readline().strip()
            until(
                lambda: any(has_begun(keys(one), old) for one, old in before.items()),  # noqa: B023
                5 * SECONDS,
                "the step has begun",
            )
            first.run("kill", "-KILL", number)
        for host in site.hosts:
            host.shell("flock /etc/vacnet/.rotate-lock true")  # its last command has ended
        rings = [keys(host) for host in site.hosts]
        assert all(one[0] in other for one in rings for other in rings)
        seen.update(*rings)
    assert rotate(first)[1] == 0
    assert_one_new_key(site, seen)


def test_a_key_file_that_interrupted_runs_have_filled_is_no_obstacle(site):
    first, second, _ = site.hosts
    more = "".join(f"member {number:02x}{'ab' * 31}\n" for number in range(15))
    second.write(KEYS, second.path(KEYS).read_text() + more, 0o600)
    site.start_factories()
    old = keys(second)
    assert rotate(first)[1] == 0
    assert_one_new_key(site, old)


def test_a_second_run_is_refused_while_the_first_is_at_work(site):
    first, second, _ = site.hosts
    site.start_factories()
    old = keys(first)
    holds = second.command("flock", "/etc/vacnet/.rotate-lock", "sh", "-c", "echo locked; cat")
    with subprocess.Popen(holds, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as other:
        other.stdout.readline()
        result, code = rotate(first)
    assert (code, codes(result), keys(first)) == (1, {second.name: "rotate.busy"}, old)


def test_an_unknown_ssh_key_or_a_password_for_sudo_stops_it_whatever_ssh_allows(site):
    first, second, third = site.hosts
    second.forget_ssh_key("no")
    third.require_sudo("ALL")
    site.start_factories()
    result, code = rotate(first)
    assert (code, codes(result)) == (77, {second.name: "ssh.unknown-key", third.name: "ssh.no-sudo"})


def test_encryption_waits_for_each_old_member_is_kept_and_can_be_ended(site):
    first, second, third = site.hosts
    second.install("ac75c9c5")
    third.install("45ed7499")
    site.start_factories()
    old = keys(first)
    second.install(None)  # upgraded, but not restarted
    third.shell("kill -KILL $(cat /run/vacnet.pid)")
    site.wait_whole(2)

    result, code = rotate(first, "--encrypt")

    assert (code, codes(result)) == (1, dict.fromkeys((second.name, third.name), "rotate.too-old"))
    assert all(keys(host) == old for host in site.hosts)
    second.stop_factory()
    second.start_factory()
    third.install(None)
    assert rotate(first, "--encrypt")[1] == 0, "what a silent member has installed counts"
    third.start_factory()
    for flags, encrypts in (((), True), (("--no-encrypt",), False)):
        old = keys(first)
        assert "encrypted" in old[0]
        assert rotate(first, *flags)[0]["encrypts"] == encrypts
        assert_one_new_key(site, old)
    assert "encrypted" not in keys(first)[0]


def test_ending_encryption_brings_back_a_host_that_was_rolled_back_too_early(site):
    first, second, _ = site.hosts
    site.start_factories()
    assert rotate(first, "--encrypt")[1] == 0
    second.stop_factory()
    second.install("ac75c9c5")
    second.start_factory()
    old = keys(first)

    assert codes(rotate(first)[0]) == {second.name: "rotate.too-old"}
    assert keys(first) == old
    assert codes(rotate(first, "--no-encrypt")[0]) == {}
    site.wait_whole(len(site.hosts))


def test_a_new_host_whose_release_cannot_encrypt_is_not_added_to_a_space_that_does(site):
    first, second, third = site.hosts
    for host in (second, third):
        host.shell("rm -r /etc/vacnet")
    third.install("45ed7499")
    first.shell(f"rm {KEYS}; vacnet key new --encrypt {KEYS}")
    first.start_factory()

    planned = first.json("config", "push", "--dry-run")["hosts"]

    assert [(one["problem"] or {}).get("code") for one in planned] == [None, None, "host.too-old"]
