"""A failed upgrade stops later pushes, on hosts with a real sshd. `test_packages.py` has real packages."""

from __future__ import annotations

import json

import pytest

from tests.integration.hosts.site import booted_site
from tests.unit.cli.test_site_logins import deb
from vacnet import __version__

pytestmark = [pytest.mark.slow, pytest.mark.engine("sshd"), pytest.mark.timeout(900)]
OLD, NEW = f"{__version__}+1", f"{__version__}+2"
VERSION = "/usr/lib/vacnet/environment/version"
REFUSED = "/etc/vacnet/conf.d/refused.local.toml"
FROM_PACKAGE = f"""
mkdir /run/upper /run/work
mount -t overlay overlay -o lowerdir=/usr/lib,upperdir=/run/upper,workdir=/run/work /usr/lib
mkdir -p $(dirname {VERSION}); echo {OLD} >{VERSION}
mount --bind /run/apt-get /usr/bin/apt-get
"""


def push(host):
    """Return the code of each host's problem, or None."""
    done = host.run("vacnet", "config", "push", "--yes", "--json", "--package", "/srv/new.deb")
    return [(one["problem"] or {}).get("code") for one in json.loads(done.stdout)["hosts"]]


def test_a_host_that_has_failed_stops_later_upgrades_until_it_is_fixed():
    with booted_site(4) as site:
        first, second, third, fourth = site.hosts
        first.write("/etc/vacnet/peers.toml", f"peers = {json.dumps([one.name for one in site.hosts])}\n")
        first.path("/srv/new.deb").write_bytes(deb(f"Package: vacnet\nVersion: {NEW}\n".encode()))
        for host in (second, third, fourth):
            damage = f"mkdir -p /etc/vacnet/conf.d; echo '[' >{REFUSED}" if host is third else ""
            host.write("/run/apt-get", f"#!/bin/sh\necho {NEW} >{VERSION}\n{damage}\n", 0o755)
            host.shell(FROM_PACKAGE)
        site.start_factories()
        second.set_ssh_option("Port 2")

        for _ in range(2):  # its factory stays live, with the settings that it had
            assert push(first) == [None, "ssh.failed", "host.step-failed", "upgrade.stopped"]
        third.shell("mv /etc/ssh/root.pub /run")
        assert push(first) == [None, "ssh.failed", "ssh.refused", "upgrade.stopped"]
        assert fourth.path(VERSION).read_text().strip() == OLD

        third.shell(f"mv /run/root.pub /etc/ssh; rm {REFUSED}")
        assert push(first) == [None, "ssh.failed", None, None]
        assert fourth.path(VERSION).read_text().strip() == NEW
        assert first.path("/etc/vacnet/failed-upgrades").read_text() == ""
