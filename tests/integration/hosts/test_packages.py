"""`vacnet config push --package` on Debian hosts with systemd: adding bare hosts, and upgrading old ones."""

from __future__ import annotations

import json
import shutil
import subprocess
import tempfile
import tomllib
from pathlib import Path

import pytest

from tests.integration.pages.blocks import Block
from tests.integration.pages.debian_hosts import DebianHosts
from tests.package import built_package
from tests.releases import export
from tools.space.space import CHECKOUT
from vacnet import __version__

pytestmark = [pytest.mark.slow, pytest.mark.engine("nspawn"), pytest.mark.timeout(2400)]

OLD, BROKEN, FIXED = "0.25.0+0", f"{__version__}+1", f"{__version__}+999999"
FIRST_HOST = """
vacnet config init --space vac.example.org
useradd --system --uid 950 work
printf '[runtimes.process]\\nprocess_user = "work"\\n' >>/etc/vacnet/vacnet.toml
cd /etc/vacnet; mkdir files/hello
printf '#!/bin/sh\\ntouch "$JOBOUTPUTS/job_started"; exec sleep 9999\\n' >files/hello/hello.sh
echo 'targets.hello = { target_share = 1, machine_model = "process", user_data = "hello.sh" }' >conf.d/a.toml
printf 'Host vac02\\n  User deploy\\n' >~/.ssh/config
systemctl enable --now vacnet
"""
NEEDS_SUDO = """
useradd --create-home deploy
mv ~/.ssh /home/deploy/; chown -R deploy /home/deploy
echo 'deploy ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/deploy
"""
REPACK = """
dpkg-deb --raw-extract /srv/today.deb /tmp/{name}; cd /tmp/{name}
sed -i 's/^Version: .*/Version: {version}/' DEBIAN/control; echo {version} >usr/lib/vacnet/version
{change}
dpkg-deb -Zgzip -z1 --build . /srv/{name}.deb
"""
BREAK = "sed -i 's|^ExecStart=.*|ExecStart=/bin/sh -c \"exit 78\"|' usr/lib/systemd/system/vacnet.service"


def build(source, to):
    made = subprocess.run(
        ("env", "PYTHONS=3.11", source / "tools/deb/build", to.parent),
        capture_output=True,
        text=True,
        check=True,
    )
    Path(made.stdout.strip()).rename(to)


@pytest.fixture
def hosts():
    """The first has today's package and a target. The others have no Python, and one needs sudo."""
    home = Path(tempfile.mkdtemp(prefix="vn-", dir="/var/tmp"))
    with DebianHosts(home, 3) as made:
        made.callback(shutil.rmtree, home)  # runs last
        made.boot("sudo")
        first = made.first
        export("45ed7499", home / "old")
        (home / "old/.venv").symlink_to(CHECKOUT / ".venv")
        build(home / "old", first.root / "srv/old.deb")
        shutil.copy(built_package(), first.root / "srv/today.deb")
        first.shell(REPACK.format(name="broken", version=BROKEN, change=BREAK))
        first.shell(REPACK.format(name="fixed", version=FIXED, change=""))
        first.shell("apt-get update && apt-get install --yes /srv/today.deb")
        for host in made.all[1:]:  # what comes through ssh cannot reach this machine's network
            host.shell("apt-get update && apt-get install --yes --download-only python3-venv bubblewrap")
        made.do(Block("factory.overload_per_processor = 1000\n", "/run/vacnet/override.toml", host="every"))
        made.second.shell(NEEDS_SUDO)
        first.shell(FIRST_HOST)
        yield made


def push(hosts, options=""):
    """Return the code of each host's problem, or None."""
    done = hosts.first.run(f"vacnet config push --yes --json {options} >result")
    print(done.stdout)
    result = json.loads(hosts.first.shell("cat result"))
    codes = [(one["problem"] or {}).get("code") for one in result["hosts"]]
    assert (done.returncode == 0) == (not any(codes))
    return codes


def versions(hosts):
    return [host.shell("dpkg-query --show --showformat='${Version}' vacnet") for host in hosts.all]


def machines(host):
    return {
        one["id"] for one in json.loads(host.shell("vacnet machines --json"))["machines"] if one["proven"]
    }


def live(host):
    factories = json.loads(host.shell("vacnet factories --json"))["factories"]
    return [one["version"] for one in factories if one["state"] == "live"]


def test_bare_hosts_are_added_and_then_upgraded_until_one_does_not_come_back(hosts):
    first, second, third = hosts.all
    first.shell("vacnet peers add vac02.example.org; vacnet peers add vac03.example.org")
    assert push(hosts) == [None, "host.needs-package", "host.needs-package"]

    third.shell("mkdir /etc/vacnet; echo theirs >/etc/vacnet/space.key")
    assert push(hosts, "--package /srv/old.deb") == [None, None, "host.not-bare"]
    assert len(live(first)) == 2
    assert third.shell("cat /etc/vacnet/*; command -v vacnet python3 || true") == "theirs\n"
    assert second.shell("id --user work; stat -c %a /etc/vacnet/space.key") == "950\n600\n"

    third.shell("rm -r /etc/vacnet; ip route add blackhole default table 9")
    third.shell("ip rule add ipproto 17 table 9")
    assert push(hosts, "--package /srv/old.deb") == [None, None, "host.not-live"]
    third.shell("ip rule del ipproto 17 table 9")
    assert push(hosts) == [None, None, None]
    assert (len(live(first)), versions(hosts)[1:]) == (3, [OLD, OLD])
    third.wait_for("vacnet machines --json", '"proven":true')
    before = machines(third)

    assert push(hosts, "--package /srv/broken.deb") == [None, "host.step-failed", "upgrade.stopped"]
    assert push(hosts, "--package /srv/broken.deb") == [None, "host.step-failed", "upgrade.stopped"]
    assert versions(hosts)[1:] == [BROKEN, OLD]

    first.shell("echo '# new' >>/etc/vacnet/conf.d/a.toml")
    assert push(hosts, "--package /srv/fixed.deb") == [None, None, None]
    assert (versions(hosts), live(first)) == ([FIXED] * 3, [__version__] * 3)
    assert before <= machines(third)
    assert "# new" in third.shell("cat /etc/vacnet/conf.d/a.toml")


def test_an_added_host_offers_its_real_memory(hosts):
    hosts.first.shell("vacnet peers add vac02.example.org")
    assert push(hosts, "--package /srv/today.deb") == [None, None]
    assert tomllib.loads(hosts.second.shell("cat /etc/vacnet/vacnet.toml"))["factory"]["memory"] == "auto"
    assert len(live(hosts.first)) == 2
