"""A CI runner beside a site: an ordinary user with vacnet, an ssh key and a checkout, and nothing else."""

import json
import subprocess

from tests.integration.hosts.site import Host, Site

HOME = "/var/lib/ci"
CHECKOUT = f"{HOME}/checkout"
_SET_UP = """
rm -r /etc/vacnet
useradd --no-log-init --create-home --home-dir {home} ci
install -D -o ci -m 600 {site}/admin {home}/.ssh/id_ed25519
sed -i '/IdentityFile/d' /etc/ssh/ssh_config
install -d -o ci {home}/checkout
"""
_AS_USER = ("setpriv", "--reuid=ci", "--regid=ci", "--clear-groups")


class Runner:
    """Turns the last host of a site into the runner, and lists the others as peers on the first."""

    def __init__(self, site: Site) -> None:
        self.host: Host = site.hosts.pop()
        self.host.shell(_SET_UP.format(home=HOME, site=site.directory))
        peers = f"peers = {json.dumps([one.name for one in site.hosts])}\n"
        site.hosts[0].write("/etc/vacnet/peers.toml", peers)

    def write(self, path: str, text: str, mode: int = 0o664) -> None:
        self.host.write(f"{CHECKOUT}/{path}", text, mode)
        self.host.shell(f"chown -R ci:ci {CHECKOUT}")

    def start(self, script: str) -> subprocess.Popen[str]:
        """Start commands in the checkout."""
        words = (*_AS_USER, "env", f"--chdir={CHECKOUT}", f"HOME={HOME}", "sh", "-ec", script)
        pipes = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        return subprocess.Popen(self.host.command(*words), text=True, **pipes)

    def run(self, script: str) -> subprocess.CompletedProcess[str]:
        with self.start(script) as process:
            printed = process.communicate()
        return subprocess.CompletedProcess(script, process.returncode, *printed)
