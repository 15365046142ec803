"""Hosts as name spaces, each with its own /etc, a real sshd, and a factory in the usual places. Needs root.

The network is a bridge in a name space of its own, so nothing here can reach anything but these hosts.
"""

from __future__ import annotations

import json
import os
import shlex
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import psutil

from tools.space.space import until

SUBNET = "10.213.201"
SPACE = "example.org"
SECONDS = 60.0
VACNET = Path(sys.executable).with_name("vacnet")
BOOT = """
mount -t overlay overlay -o lowerdir=/etc,upperdir=$HERE/etc,workdir=$HERE/work /etc
for private in /run /usr/local/sbin; do mount -t tmpfs -o mode=755 tmpfs $private; done
mount --bind $HERE/lib /var/lib
mount --bind $SITE/srv /srv
hostname $NAME
ip link set lo up
mkdir /run/sshd
ln -s $VACNET /usr/local/sbin/vacnet
/usr/sbin/sshd -f $SITE/sshd_config -E $HERE/sshd.log
touch /run/booted
trap exit TERM
while :; do sleep 3600 & wait; done
"""
SSHD = """
HostKey {site}/host_key
AuthorizedKeysFile {site}/admin.pub
PidFile none
StrictModes no
PasswordAuthentication no
KbdInteractiveAuthentication no
"""
SSH = """
Host *
    IdentityFile {site}/admin
    IdentitiesOnly yes
    HostKeyAlias site
    UserKnownHostsFile {site}/known_hosts
    StrictHostKeyChecking yes
"""
SETTINGS = """
[space]
name = "{space}"
listen = "0.0.0.0:{port}"
key_file = "/etc/vacnet/space.key"

[factory]
name = "{name}"
processors = 4
overload_per_processor = 1000

[runtimes.process]
process_user = "nobody"
"""


class Host:
    """One host."""

    def __init__(self, site: Site, number: int) -> None:
        self.name, self.address = f"wn{number:02}.{SPACE}", f"{SUBNET}.{number}"
        self.directory = site.directory / f"wn{number:02}"
        self._site, self._number, self._pid = site, number, 0

    def boot(self) -> None:
        site = self._site
        for folder in ("etc/ssh", "work", "lib"):
            (self.directory / folder).mkdir(parents=True)
        names = "".join(f"{one.address} {one.name} {one.name.partition('.')[0]}\n" for one in site.hosts)
        (self.directory / "etc/hosts").write_text(f"127.0.0.1 localhost\n{names}")
        (self.directory / "etc/ssh/ssh_config").write_text(SSH.format(site=site.directory))
        variables = {"HERE": self.directory, "SITE": site.directory, "NAME": self.name, "VACNET": VACNET}
        spaces = ("--net", "--mount", "--uts", "--pid", "--fork", "--kill-child", "--mount-proc")
        holder = site.start(("unshare", *spaces, "sh", "-ec", BOOT), variables)
        until(lambda: bool(psutil.Process(holder).children()), SECONDS, f"{self.name} begins")
        self._pid = psutil.Process(holder).children()[0].pid
        until(self.path("/run/booted").exists, SECONDS, f"{self.name} has booted")
        cable = f"v{self._number}"
        site.on_switch(f"ip link add {cable} up master br0 type veth peer name eth0 netns {self._pid}")
        self.shell(f"ip address add {self.address}/24 dev eth0 && ip link set eth0 up")

    def path(self, inside: str) -> Path:
        return Path(f"/proc/{self._pid}/root{inside}")

    def write(self, inside: str, text: str, mode: int = 0o644) -> None:
        self.path(inside).parent.mkdir(parents=True, exist_ok=True)
        self.path(inside).write_text(text)
        self.path(inside).chmod(mode)

    def command(self, *words: str) -> tuple[str, ...]:
        """Return the command that runs something on this host."""
        spaces = ("--net", "--mount", "--uts", "--pid")
        path = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
        return ("nsenter", "--target", str(self._pid), *spaces, "env", "-u", "VACNET_SOCKET", path, *words)

    def run(self, *words: str) -> subprocess.CompletedProcess[str]:
        command = self.command(*words)
        return subprocess.run(
            command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=SECONDS, check=False
        )

    def shell(self, script: str) -> str:
        done = self.run("sh", "-ec", script)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def json(self, *words: str):
        return json.loads(self.run("vacnet", *words, "--json").stdout)

    def add_factory(self, name: str, config: str = "/etc/vacnet", port: int = 8885) -> None:
        """Write the settings of a factory that has the first host as its peer."""
        state = f'state_directory = "/var/lib/{Path(config).name}"\n' if port != 8885 else ""
        self.write(f"{config}/vacnet.toml", state + SETTINGS.format(space=SPACE, port=port, name=name))
        self.write(f"{config}/peers.toml", f'peers = ["{self._site.hosts[0].name}"]\n')
        self.write("/etc/vacnet/space.key", self._site.key, 0o600)

    def start_factory(self, config: str = "/etc/vacnet") -> None:
        log = shlex.quote(str(self.directory / f"{Path(config).name}.log"))
        self.shell(
            f"setsid vacnet run --config {config} >>{log} 2>&1 & echo $! >/run/{Path(config).name}.pid"
        )
        until(lambda: self.run("vacnet", "space", "--config", config).returncode == 0, SECONDS, "it answers")

    def stop_factory(self, config: str = "/etc/vacnet") -> None:
        file = f"/run/{Path(config).name}.pid"
        self.shell(f"kill $(cat {file})")
        until(lambda: self.run("sh", "-c", f"kill -0 $(cat {file})").returncode != 0, SECONDS, "it has ended")


class Site(ExitStack):
    """Some hosts that share /srv. At the end of a `with`, all that runs on them is gone."""

    def __init__(self, directory: Path, count: int) -> None:
        super().__init__()
        self.directory = directory
        self.hosts = [Host(self, number) for number in range(1, count + 1)]
        self.key, self._switch = "", 0

    def boot(self) -> None:
        """Start the hosts, and write the settings of their factories."""
        directory = self.directory
        (directory / "srv").mkdir(mode=0o755)
        for name in ("host_key", "admin"):
            subprocess.run(
                ("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", directory / name), check=True
            )
        (directory / "known_hosts").write_text(f"site {(directory / 'host_key.pub').read_text()}")
        (directory / "sshd_config").write_text(SSHD.format(site=directory))
        subprocess.run(
            (VACNET, "config", "init", "--config", directory / "c"), check=True, capture_output=True
        )
        self.key = (directory / "c/space.key").read_text()
        script = f"ip link add br0 up type bridge; touch {directory}/switch; exec sleep infinity"
        self._switch = self.start(("unshare", "--net", "sh", "-ec", script), {})
        until((directory / "switch").exists, SECONDS, "the switch is there")
        for host in self.hosts:
            host.boot()
            host.add_factory(host.name)

    def start(self, command: tuple[str, ...], variables: dict[str, object]) -> int:
        command = ("setpriv", "--pdeathsig", "KILL", *command)  # also if the tests are killed
        environment = os.environ | {name: str(value) for name, value in variables.items()}
        process = self.enter_context(subprocess.Popen(command, env=environment, stdin=subprocess.DEVNULL))
        self.callback(process.kill)
        return process.pid

    def on_switch(self, command: str) -> None:
        subprocess.run(("nsenter", "--target", str(self._switch), "--net", *command.split()), check=True)

    def wait_whole(self, count: int) -> None:
        """Wait until the first host sees so many factories, all live and settled."""

        def is_whole() -> bool:
            factories = self.hosts[0].json("space")["factories"]
            return sum(one["state"] == "live" and not one["flags"] for one in factories) == count

        until(is_whole, SECONDS, "all factories have met")
