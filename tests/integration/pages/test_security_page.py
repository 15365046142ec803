"""The firewall rules of docs/operating/firewall.md, as real machines of each kind meet them.

There are two hosts in name spaces, with no way out. The first has the factory, its engines and the rules. The
second is its router, and has the addresses that stand for the site and for the outside world.
"""

from __future__ import annotations

import json
import os
import re
from pathlib import Path

import pytest

from tests.integration.hosts.site import SECONDS, SUBNET, Site
from tests.integration.pages.blocks import blocks_of
from tools.engine import remove_cgroups, tiny_archive
from tools.waiting import until

engine = pytest.mark.engine
pytestmark = [pytest.mark.slow, pytest.mark.timeout(600), engine("sshd"), engine("nftables")]
PAGE = Path(__file__).parents[3] / "docs/operating/firewall.md"
RULES = "/etc/vacnet/files/machines.nft"
MACHINE_SECONDS = 240

HOST = f"""
id vacpayload || useradd --system --no-log-init vacpayload
sed -i s/nobody/vacpayload/ /etc/vacnet/vacnet.toml
ip address add fd00::1/64 dev eth0 nodad
for address in 192.0.2.1 2001:db8:1::1; do ip address add $address dev lo; done
ip route add default via {SUBNET}.2
ip route add default via fd00::2
echo nameserver {SUBNET}.2 >/etc/resolv.new; mv /etc/resolv.new /etc/resolv.conf
echo 0 >/proc/sys/net/ipv6/conf/default/accept_dad
busybox httpd -p 8000 -h /srv
"""
ROUTER = f"""
for address in fd00::2 fd00::5; do ip address add $address/64 dev eth0 nodad; done
for address in 10.0.0.5 198.51.100.1 2001:db8:2::1 203.0.113.1 2001:db8:3::1; do
    ip address add $address dev lo
done
ip route add default via {SUBNET}.1
ip route add default via fd00::1
echo hello >/srv/index.html
for port in 8000 6379; do busybox httpd -p $port -h /srv; done
for port in 53 5300; do
    dnsmasq --conf-file=/dev/null --no-resolv --port=$port --host-record=queue.example.org,10.0.0.5
done
"""
OWN_SYS = """
mkdir /run/cgroup; mount --rbind /sys/fs/cgroup /run/cgroup
mount -t sysfs sysfs /sys; mount --rbind /run/cgroup /sys/fs/cgroup
"""
"""Engines look for their bridges in /sys, which shows the network of whoever mounted it."""
LIBVIRT = """
for folder in /var/log /var/cache; do mount -t tmpfs -o mode=755 tmpfs $folder; mkdir $folder/libvirt; done
echo 'cgroup_controllers = []' >>/etc/libvirt/qemu.conf
printf '[runtimes.libvirt]\nnetwork = "own"\ndomain_type = "qemu"\n' >>/etc/vacnet/vacnet.toml
virtlogd --daemon; libvirtd --daemon
"""
WITH_IPV6 = """
echo 'ipv6 = true' >>/etc/vacnet/vacnet.toml
"""
AWAIT_IPV6 = "until ip -6 address show scope global | grep inet6 | grep -qv tentative; do sleep 1; done"
TARGET = """
[targets.{name}]
target_share = 1
machine_model = "{model}"
root_image = "{image}"
user_data = "/etc/vacnet/files/payload"
max_machines_per_factory = 1
memory_per_processor = "128 MiB"
disk_gb_per_processor = 1
grace_seconds = 1
"""
PAYLOAD = """#!/bin/busybox sh
tcp() {{ busybox timeout 20 busybox wget -Y off -q -O - "http://$1/" | grep -q hello; }}
dns() {{ busybox nslookup -type=a queue.example.org "$1" | grep -q 10.0.0.5; }}
{first}
reached=$(for attempt in {attempts}; do $attempt && echo "$attempt"; done; echo end)
if [ "$JOBOUTPUTS" ]; then echo "$reached" >"$JOBOUTPUTS/reached"; else echo "$reached" | put reached; fi
exec sleep 600
"""

QUEUE = {"tcp 10.0.0.5:6379", "tcp [fd00::5]:6379"}
OUTSIDE = {"tcp 203.0.113.1:8000", "tcp [2001:db8:3::1]:8000"}
OPEN = {*QUEUE, *OUTSIDE, f"dns {SUBNET}.2", "dns [fd00::2]:53"}
CLOSED = {
    *(f"tcp {SUBNET}.1:8000", "tcp [fd00::1]:8000"),  # the host
    *("tcp 192.0.2.1:8000", "tcp [2001:db8:1::1]:8000"),  # its addresses in no listed network
    *(f"tcp {SUBNET}.2:6379", "tcp [fd00::2]:6379"),  # the queue's port on another server
    *("tcp 10.0.0.5:8000", "tcp [fd00::5]:8000"),  # another port of the queue's server
    *("tcp 198.51.100.1:8000", "tcp [2001:db8:2::1]:8000"),  # the site's public networks
    *(f"dns {SUBNET}.2:5300", "dns [fd00::2]:5300"),  # UDP
}
LOOPBACK = {"tcp 127.0.0.1:8000", "tcp 127.0.0.2:8000", "tcp [::1]:8000"}


@pytest.fixture
def site(home):
    with Site(home, 2) as made:
        made.callback(remove_cgroups, home.name)
        made.boot()
        made.hosts[0].shell(HOST)
        made.hosts[1].shell(ROUTER)
        (home / "srv/image.tar").write_bytes(tiny_archive())
        yield made


@pytest.fixture
def host(site):
    return site.hosts[0]


def follow_page(host):
    """Run the page's blocks, and edit the rules where it says so."""
    first, *others = blocks_of(PAGE)
    host.shell(first.text)
    rules = host.path(RULES).read_text().replace("# elements", "elements")
    rules = rules.replace("10.0.0.0/8", "10.0.0.0/8, 198.51.100.0/24")
    host.write(RULES, rules.replace("fc00::/7", "fc00::/7, 2001:db8:2::/48"))
    for block in others:
        if block.file:
            host.write(block.file, block.text)
        else:
            host.shell(block.text)


def reached_by_machine(host, name, model, image):
    """Start a machine of a new target, and return those of its attempts that succeeded."""
    host.write(f"/etc/vacnet/conf.d/{name}.toml", TARGET.format(name=name, model=model, image=image))

    host.shell("vacnet config check >&2")

    def report():
        files = host.path("/var/lib/vacnet/machines").glob(f"*_{name}_*/joboutputs/reached")
        return {line for file in files for line in file.read_text().splitlines()}

    until(lambda: "end" in report(), MACHINE_SECONDS, f"the machine of {name!r} reports")
    return report() - {"end"}


def check_rules(host, model, image, staying, closing, first=""):
    attempts = " ".join(f"'{one}'" for one in sorted(staying | closing))
    host.write("/etc/vacnet/files/payload", PAYLOAD.format(attempts=attempts, first=first), 0o755)
    host.start_factory()
    try:
        assert reached_by_machine(host, "before", model, image) == staying | closing
        follow_page(host)
        host.shell("ip neighbour flush all")  # neighbours must be found under the rules too
        assert reached_by_machine(host, "after", model, image) == staying
    finally:  # the factory removes its machines' cgroups, which would outlast the name spaces
        host.shell("vacnet drain --reason done --now --wait")
        host.stop_factory()


def test_processes_reach_only_what_is_allowed(host):
    check_rules(host, "process", "", OPEN, CLOSED | LOOPBACK)


@engine("apptainer")
def test_apptainer_containers_reach_only_what_is_allowed(host):
    host.shell("mkdir -p /srv/image /var/lib/apptainer/mnt/session; tar -xf /srv/image.tar -C /srv/image")
    check_rules(host, "apptainer", "/srv/image", OPEN, CLOSED | LOOPBACK)


@engine("docker")
def test_docker_containers_reach_only_what_is_allowed(host, home):
    network = "--bip=172.17.0.1/16 --ipv6 --fixed-cidr-v6=fd01::/64"
    host.shell(
        f"{OWN_SYS}dockerd {network} --cgroup-parent=/{home.name} --oom-score-adjust=0 >/run/log 2>&1 &"
    )
    docker = ("docker", "--host", "unix:///run/docker.sock")
    until(lambda: host.run(*docker, "version").returncode == 0, SECONDS, "Docker answers")
    host.run(*docker, "import", "/srv/image.tar", "tiny:1").check_returncode()
    bridge = {"tcp 172.17.0.1:8000", "tcp [fd01::1]:8000"}
    check_rules(host, "docker", "docker://tiny:1", OPEN, CLOSED | bridge)


@engine("libvirt")
def test_virtual_machines_reach_only_what_is_allowed(host):
    """By default they have no IPv6. Without DHCP and the metadata service they could not report."""
    host.shell(OWN_SYS + LIBVIRT)
    staying = {one for one in OPEN if "[" not in one} | {"dns 169.254.169.253"}
    closing = {one for one in CLOSED if "[" not in one} | {"tcp 169.254.169.253:8000"}
    check_rules(host, "vm", os.environ["VACNET_TEST_GUEST"], staying, closing)


@engine("libvirt")
def test_virtual_machines_with_ipv6_reach_only_what_is_allowed(host):
    host.shell(OWN_SYS + LIBVIRT + WITH_IPV6)
    closing = CLOSED | {"tcp 169.254.169.253:8000"}
    check_rules(host, "vm", os.environ["VACNET_TEST_GUEST"], OPEN, closing, first=AWAIT_IPV6)


def ipv6_findings(host):
    findings = json.loads(host.run("vacnet", "doctor", "--json").stdout)["findings"]
    return [one["code"] for one in findings if one["about"] == "ipv6"]


def test_doctor_says_what_the_rules_lack_for_virtual_machines_with_ipv6(host):
    host.shell("echo [runtimes.libvirt] >>/etc/vacnet/vacnet.toml" + WITH_IPV6)
    host.write("/etc/vacnet/conf.d/vm.toml", TARGET.format(name="vm", model="vm", image="/srv/image.tar"))
    host.shell("vacnet files machines.nft | grep -v nd-router-solicit | nft -f -")
    assert ipv6_findings(host) == ["ipv6.old-firewall", "ipv6.site-open"]
    host.shell("vacnet files machines.nft | sed 's,fc00::/7,&\\, 2001:db8:1::/48,' | nft -f -")
    assert ipv6_findings(host) == []


def test_other_users_and_connections_to_a_machine_are_left_alone(site, host):
    follow_page(host)
    host.shell("setpriv --reuid vacpayload busybox httpd -p 8001 -h /srv")
    get = "busybox wget -Y off -q -O - http://"
    assert site.hosts[1].shell(f"{get}{host.address}:8001") == "hello\n"
    assert host.shell(f"{get}127.0.0.1:8000; setpriv --reuid nobody {get}10.0.0.5:8000") == "hello\n" * 2


def test_the_rules_load_unedited_and_replace_only_themselves(host):
    host.shell("nft add table inet other; vacnet files machines.nft >/run/rules")
    once, twice = (host.shell("nft -f /run/rules; nft list ruleset") for _ in range(2))
    assert once == twice
    assert host.shell("nft list tables") == "table inet other\ntable inet vacnet\n"


def test_the_commands_of_both_services_bring_the_rules_back(host):
    follow_page(host)
    show = "nft list table inet vacnet"
    loaded = host.shell(show)
    for unit in ("/etc/systemd/system/vacnet.service.d/rules.conf", "/lib/systemd/system/nftables.service"):
        (command,) = re.findall(r"ExecStart(?:Pre)?=(.*)", host.shell(f"cat {unit}"))
        assert host.shell(f"nft flush ruleset; {command}; {show}") == loaded
