"""The dashboard of the Debian package, on two hosts with systemd and sshd."""

import shutil
import tempfile
from pathlib import Path

import pytest

from tests.integration.pages.blocks import Block
from tests.integration.pages.debian_hosts import DebianHosts
from tests.package import built_package

pytestmark = [pytest.mark.slow, pytest.mark.engine("nspawn"), pytest.mark.timeout(2400)]

SITE = """
vacnet config init --space vac.example.org
printf '[runtimes.process]\\nprocess_user = "vacpayload"\\n' >/etc/vacnet/conf.d/site.toml
printf '#!/bin/sh\\nwhile :; do echo "hello from $(hostname)"; sleep 1; done\\n' >/etc/vacnet/files/hello
chmod 755 /etc/vacnet/files/hello
cat >/etc/vacnet/conf.d/hello.toml <<'END'
[targets.hello]
target_share = 1
command = "/etc/vacnet/files/hello"
min_machines_running = 2
END
systemctl enable --now vacnet
vacnet peers add vac02.example.org
vacnet config push --yes --package /srv/today.deb
"""
ONE_WORKER = "factory.overload_per_processor = 1000\nfactory.processors = 1\n"
SCREEN = "tmux capture-pane -p"


@pytest.fixture(scope="module")
def admin():
    """Return the first host. Each host runs one worker."""
    home = Path(tempfile.mkdtemp(prefix="vn-", dir="/var/tmp"))
    with DebianHosts(home) as hosts:
        hosts.callback(shutil.rmtree, home)
        hosts.boot("tmux", "python3-venv", "bubblewrap")
        shutil.copy(built_package(), hosts.first.root / "srv/today.deb")
        hosts.first.shell("apt-get update && apt-get install --yes /srv/today.deb")
        hosts.do(Block(ONE_WORKER, "/run/vacnet/override.toml", host="every"))
        hosts.first.shell(SITE)
        hosts.first.wait_for("vacnet machines --space", "vac02 +hello +running")
        yield hosts.first


def test_the_web_dashboard_needs_nothing_but_the_package(admin):
    admin.shell("systemd-run vacnet space --web")
    admin.wait_for("curl --silent --fail http://127.0.0.1:8884", "<title>.*vacnet")


def test_keys_follow_a_targets_logs_on_another_host_and_restart_it(admin):
    admin.shell("tmux new-session -d -x 120 -y 40 vacnet space --write >/dev/null 2>&1")
    admin.wait_for(SCREEN, "hello")
    admin.shell("tmux send-keys 1 l")
    admin.wait_for(SCREEN, "hello from vac02")
    admin.shell("tmux send-keys q")
    admin.wait_for(SCREEN, "^(?!.*hello from)")
    admin.shell("tmux send-keys r")
    admin.wait_for(SCREEN, "all hosts")
    admin.shell("tmux send-keys Enter")
    admin.wait_for("vacnet history --space --since 1h", "hello +restarted")
