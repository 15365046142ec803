"""`network = "private"`: what a process reaches, and that it lives and ends like any other."""

import asyncio
import os
import signal
import socket
import socketserver
import subprocess
import sys

import pytest

from tests import codes
from tests.integration.private import machines
from tests.integration.private.machines import WAIT, hold, output_of, release, with_network
from tests.integration.private.own_factory import TOP, after_mounting, run_in_factory
from tests.integration.private.world import HOST, OUTSIDE, OUTSIDE_V6, ROUTER_V6
from tests.integration.process.process_site import NOBODY, PATIENCE_SECONDS, interpreter_for_nobody
from vacnet.drivers.process import processes
from vacnet.machines.driver import StartFailedError

pytestmark = pytest.mark.engine("private-docker")

GET = "busybox wget -qO-"


async def test_two_machines_and_the_host_each_have_their_own_port(site, world):
    world.say("host", "127.0.0.1", 5432)
    script = f"echo $VACNET_MACHINE >name; busybox httpd -p 127.0.0.1:5432; {WAIT}; {GET} localhost:5432/name"
    specs = [with_network(site, script) for _ in range(2)]
    for spec in specs:
        await hold(site, spec)
    await release(site, *specs)
    assert [site.console(spec).split() for spec in specs] == [["ready", spec.id] for spec in specs]


async def test_the_outside_and_the_hosts_own_address_are_reached_over_both_ip_versions(site, world):
    world.say("host", HOST, 80)
    with world.outside():
        world.say("four", OUTSIDE, 80)
        world.say("six", OUTSIDE_V6, 80)
    spec = with_network(site, f"{GET} http://[{OUTSIDE_V6}]; {GET} {OUTSIDE}; {GET} {HOST}")
    assert await output_of(site, spec) == ["six", "four", "host"]


SEND_AROUND = f"""#!/usr/bin/python3
from contextlib import suppress
from socket import *
from time import sleep
own = ("127.0.0.1", "127.0.0.2", "0.0.0.1", "::1", "::ffff:127.0.0.1")
for address in (*own, "198.19.254.2", "198.19.254.3", "fd00::2", "fd00::3", "{HOST}"):
    for device in (b"", b"tap0"):
        with socket(AF_INET6 if ":" in address else AF_INET, SOCK_DGRAM) as sender, suppress(OSError):
            sender.setsockopt(SOL_SOCKET, SO_BINDTODEVICE, device)
            sender.sendto(address.encode(), (address, 5432))
print("ready", flush=True)
sleep(600)  # keeps its network until the test stops it
"""


async def test_nothing_reaches_the_hosts_loopback_even_if_it_is_sent_through_the_device(site):
    with socket.socket(socket.AF_INET6, socket.SOCK_DGRAM) as listener:
        listener.bind(("::", 5432))
        listener.setblocking(False)  # noqa: FBT003 (socket's own signature)
        await hold(site, with_network(site, SEND_AROUND.encode()))
        async with asyncio.timeout(PATIENCE_SECONDS):
            first = await asyncio.get_running_loop().sock_recv(listener, 100)
    assert first.decode() == HOST  # it was sent last


class NameServer(socketserver.BaseRequestHandler):
    """Knows one name, `outside.site.example`, and only its IPv4 address."""

    def handle(self):
        query, connection = self.request
        question = query[12 : query.index(b"\0", 12) + 5]
        is_known = question == b"\7outside\4site\7example\0\0\1\0\1"
        answer = b"\xc0\x0c\0\1\0\1\0\0\0\0\0\4" + socket.inet_aton(OUTSIDE) if is_known else b""
        counts = bytes([0, 1, 0, is_known, 0, 0, 0, 0])
        connection.sendto(query[:2] + b"\x81\x80" + counts + question + answer, self.client_address)


def with_resolver(root, address):
    """Return the words for a factory whose resolv.conf is a link into /run, as with systemd-resolved."""
    return after_mounting(f"""
        mkdir {root}/upper {root}/work {root}/state
        mount -t overlay -o lowerdir=/etc,upperdir={root}/upper,workdir={root}/work overlay /etc
        mount -t tmpfs -o mode=755 tmpfs /run
        mkdir /run/resolver
        printf '%s\\n' 'nameserver {address}' 'search site.example' >/run/resolver/stub.conf
        ln -sf ../run/resolver/stub.conf /etc/resolv.conf
    """)


class ServerForBothVersions(socketserver.UDPServer):
    address_family = socket.AF_INET6


LOOK_UP = "getent ahostsv4 outside | head -1"


@pytest.mark.parametrize("address", ["127.0.0.53", pytest.param("::1", marks=pytest.mark.slow)])
def test_names_resolve_if_the_hosts_resolver_is_on_its_loopback(world, root, address):
    world.serve(ServerForBothVersions((address if ":" in address else f"::ffff:{address}", 53), NameServer))
    (said,) = run_in_factory(with_resolver(root, address), root / "state", LOOK_UP)
    assert said.split()[0] == OUTSIDE


@pytest.mark.slow
def test_names_resolve_if_the_hosts_resolver_has_a_link_local_address(world, root):
    with world.outside():
        world.serve(ServerForBothVersions((ROUTER_V6, 53, 0, socket.if_nametoindex("far")), NameServer))
    (said,) = run_in_factory(with_resolver(root, f"{ROUTER_V6}%cable"), root / "state", LOOK_UP)
    assert said.split()[0] == OUTSIDE


@pytest.mark.slow
def test_containers_use_the_resolver_on_the_hosts_loopback_too(world, root):
    world.serve(socketserver.UDPServer(("127.0.0.53", 53), NameServer))
    with world.outside():
        world.say("found", OUTSIDE, 80)
    ask = "tiny wget -qO- outside.site.example"
    script = f"docker network create job >/dev/null; docker run {ask}; docker run --network job {ask}"
    said = run_in_factory(with_resolver(root, "127.0.0.53"), root / "state", script, has_docker=True)
    assert said == ["found", "found"]


@pytest.mark.slow
def test_a_factory_that_is_not_root_gives_a_private_network_too(world, root):
    world.say("host", HOST, 80)
    world.say("the host's loopback", "127.0.0.1", 5432)
    os.chown(root, NOBODY, NOBODY)
    script = f"id -u; grep CapEff /proc/self/status; {GET} {HOST}; {GET} 127.0.0.1:5432 2>/dev/null"
    user = {"user": NOBODY, "group": NOBODY, "extra_groups": []}
    said = run_in_factory(interpreter_for_nobody(root), root, script, **user)
    assert said == [str(NOBODY), f"CapEff:\t{0:016}", "host"]


async def test_exit_code_variables_and_user_are_those_of_any_process(site):
    spec = with_network(
        site, 'echo "$SECRET" $(id -u); grep CapEff /proc/self/status; exit 7', environment={"SECRET": "a b"}
    )
    assert (await site.run(spec)).exit_code == 7
    assert site.console(spec).split() == ["a", "b", str(NOBODY), "CapEff:", "0" * 16]


async def test_the_network_outlasts_the_worker_that_was_asked_to_stop(site, world):
    world.say("still there", HOST, 80)
    spec = with_network(site, f"trap '{GET} {HOST}; exit 3' TERM; {WAIT}")
    await (await hold(site, spec)).stop(spec.id, PATIENCE_SECONDS)
    assert (await site.ended(site.driver(), spec.id)).exit_code == 3
    assert "still there" in site.console(spec)


async def test_a_machine_that_is_stopped_as_it_starts_gets_the_signal_and_does_not_blame_its_network(site):
    spec, driver = with_network(site, WAIT), site.driver()
    await driver.start(spec)
    await driver.stop(spec.id, PATIENCE_SECONDS)
    ended = await site.ended(driver, spec.id)
    assert (ended.exit_code, ended.failed) == (128 + signal.SIGTERM, "")


async def test_a_machine_fails_with_the_path_of_the_log_if_slirp4netns_dies(site):
    spec = with_network(site, WAIT)
    driver = await hold(site, spec)
    processes.send(machines.find(spec, "slirp4netns"), signal.SIGKILL)
    assert str(spec.directory / "network.log") in (await site.ended(driver, spec.id)).failed


async def test_a_start_fails_with_the_last_words_of_slirp4netns(site, root, monkeypatch):
    (root / "slirp4netns").write_text("#!/bin/sh\necho first; echo 'no such option' >&2; exit 1\n")
    (root / "slirp4netns").chmod(0o755)
    monkeypatch.setattr("vacnet.drivers.process.services.host.PATH", str(root))
    spec = with_network(site, "echo ran")
    with codes.raises(StartFailedError, "process.start-failed", "no such option"):
        await site.driver().start(spec)
    assert site.console(spec) == ""


def test_the_supervisors_of_other_machines_do_not_load_the_code_for_it():
    program = "import sys, vacnet.drivers.process.supervisor; print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-c", program], text=True, cwd=TOP)
    assert [name for name in loaded.split() if ".services" in name] == []
