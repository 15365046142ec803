"""Hosts as name spaces, each with its own /etc, a real sshd, and a factory in the usual places. Needs root.

The network is a bridge in a name space of its own, so nothing here can reach anything but these hosts.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path

import psutil

from tests.integration.hosts.site_cgroups import SiteCgroups
from tests.releases import export, python_for_releases
from tools.waiting import until

SUBNET = "10.213.201"
SPACE = "example.org"
SECONDS = 60.0
VACNET = Path(sys.executable).with_name("vacnet")
HOME = "/var/lib/root"
"""Root's home on each host. Python or the checkout may be in /root, so there all users may enter that."""
FILLER = "/etc/vacnet/filler"
BOOT = """
for own in etc usr/local root; do
    mkdir -p $HERE/$own $HERE/work/$own
    mount -t overlay overlay -o lowerdir=/$own,upperdir=$HERE/$own,workdir=$HERE/work/$own /$own
done
mount -t tmpfs -o mode=755 tmpfs /run
mount --bind $HERE/lib /var/lib
mount --bind $SITE/srv /srv
[ -z "$CGROUP" ] || mount --bind $CGROUP ${CGROUP%/*}
hostname $NAME
ip link set lo up
mkdir /run/sshd
sed -i "/^root:/s|:/root:|:$HOME:|" /etc/passwd
/usr/sbin/sshd -f $SITE/sshd_config -E $HERE/sshd.log
touch /run/booted
trap exit TERM
while :; do sleep 3600 & wait; done
"""
SSHD = """
HostKey {site}/host_key
AuthorizedKeysFile /etc/ssh/%u.pub
PidFile none
StrictModes no
PasswordAuthentication no
KbdInteractiveAuthentication no
"""
SSH = """
Include {site}/ssh_options
Host *
    IdentityFile {site}/admin
    IdentitiesOnly yes
    UserKnownHostsFile {site}/known_hosts
    StrictHostKeyChecking yes
"""
SUDO = """
useradd --no-log-init --password '*' --create-home --home-dir /var/lib/deploy --no-user-group deploy
mv /etc/ssh/root.pub /etc/ssh/deploy.pub
"""
PROGRAM = """#!{python}
from vacnet.cli import main
raise SystemExit(main())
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


def _program_of(commit: str, environment: Path) -> Path:
    """Return `vacnet` in a virtual environment that has the code of a commit and today's libraries."""
    program = environment / "bin/vacnet"
    if not program.exists():
        python = python_for_releases()
        subprocess.run([python, "-m", "venv", "--without-pip", environment], check=True)
        (packages,) = environment.glob("lib/python*/site-packages")
        (libraries,) = Path(python).parents[1].glob(f"lib/{packages.parent.name}/site-packages")
        export(commit, packages, "vacnet")
        (packages / "libraries.pth").write_text(str(libraries))
        program.write_text(PROGRAM.format(python=environment / "bin/python"))
        program.chmod(0o755)
    return program


class Host:
    """One host."""

    SPACES: tuple[str, ...] = ("--net", "--mount", "--uts", "--pid")

    def __init__(self, site: Site, number: int) -> None:
        self.name, self.address = f"wn{number:02}.{SPACE}", f"{SUBNET}.{number}"
        self.directory = site.directory / f"wn{number:02}"
        self.names = (self.name, self.directory.name, self.address)
        self._site, self._number, self._pid = site, number, 0

    def make_disk(self) -> None:
        """Write the files that the host has before it first boots."""
        site = self._site
        for folder in ("etc/ssh", "usr/local/bin", "lib/root"):
            (self.directory / folder).mkdir(parents=True)
        names = "".join(f"{one.address} {one.name} {one.directory.name}\n" for one in site.hosts)
        (self.directory / "etc/hosts").write_text(f"127.0.0.1 localhost\n{names}")
        (self.directory / "etc/ssh/ssh_config").write_text(SSH.format(site=site.directory))
        shutil.copy(site.directory / "admin.pub", self.directory / "etc/ssh/root.pub")
        (self.directory / "usr/local/bin/vacnet").symlink_to(VACNET)

    def boot(self, *options: str) -> None:
        """Start the host, also after `power_off`, with options of `unshare`. No factory is started."""
        site = self._site
        variables = {"HERE": self.directory, "SITE": site.directory, "NAME": self.name, "HOME": HOME}
        variables["CGROUP"] = site.cgroups.version_2
        spaces = (*self.SPACES, *options, "--fork", "--kill-child", "--mount-proc")
        holder = site.start((*site.cgroups.enter, "unshare", *spaces, "sh", "-ec", BOOT), variables)
        until(lambda: bool(psutil.Process(holder).children()), SECONDS, f"{self.name} begins")
        self._pid = psutil.Process(holder).children()[0].pid
        until(self.path("/run/booted").exists, SECONDS, f"{self.name} has booted")
        # The same hardware address after each boot, because the other hosts remember it.
        card = f"name eth0 address 02:00:00:00:00:{self._number:02x} netns {self._pid}"
        site.on_switch(f"ip link add v{self._number} up master br0 type veth peer {card}")
        self.shell(f"ip address add {self.address}/24 dev eth0 && ip link set eth0 up")

    def power_off(self) -> None:
        """Kill all that runs on the host. /etc, /usr/local and /var/lib are kept for the next boot."""
        self._site.on_switch(f"ip link delete v{self._number}")
        first = psutil.Process(self._pid)
        first.parent().kill()  # unshare, which takes its child with it
        first.wait(SECONDS)

    def install(self, commit: str | None) -> None:
        """Make `vacnet` the release of a commit, or with None today's. A factory that runs is left alone."""
        link = self.path("/usr/local/bin/vacnet")
        link.unlink()
        link.symlink_to(_program_of(commit, self._site.directory / commit) if commit else VACNET)

    def use_small_disk(self, size: str = "1m") -> None:
        """Put /etc/vacnet on a disk of its own until the next boot."""
        self.shell(
            f"cp -a /etc/vacnet /run/before; mount -t tmpfs -o size={size},mode=755 tmpfs /etc/vacnet\n"
            "cp -a /run/before/. /etc/vacnet; rm -r /run/before"
        )

    def fill_disk(self, free_bytes: int = 0) -> None:
        """Fill the small disk. Removing FILLER makes room again."""
        assert self.run("mountpoint", "/etc/vacnet").returncode == 0, "call use_small_disk first"
        free = shutil.disk_usage(self.path("/etc/vacnet")).free
        self.path(FILLER).write_bytes(bytes(free - free_bytes))

    def require_sudo(self, rule: str = "NOPASSWD: ALL") -> None:
        """Refuse root's login, and let the other hosts log in as a user with this rule in sudoers."""
        self.shell(SUDO)
        self.write("/etc/sudoers.d/deploy", f"deploy ALL=(ALL) {rule}\n", 0o440)
        self.set_ssh_option("User deploy")

    def forget_ssh_key(self, checking: str = "accept-new") -> None:
        """Make this host's key unknown to all hosts, whose ssh then has this StrictHostKeyChecking."""
        file = self._site.directory / "known_hosts"
        lines = file.read_text().splitlines(keepends=True)
        file.write_text("".join(line for line in lines if not line.startswith(self.name)))
        self.set_ssh_option(f"StrictHostKeyChecking {checking}")

    def set_ssh_option(self, line: str) -> None:
        """Add a line to what ssh's configuration on all hosts says about this one."""
        with (self._site.directory / "ssh_options").open("a") as options:
            options.write(f"Host {' '.join(self.names)}\n    {line}\n")

    def path(self, inside: str) -> Path:
        """Return a file of the host as the test sees it. An absolute link in it leads out of the host."""
        return Path(f"/proc/{self._pid}/root{inside}")

    def write(self, inside: str, text: str, mode: int = 0o644) -> None:
        self.path(inside).parent.mkdir(parents=True, exist_ok=True)
        self.path(inside).write_text(text)
        self.path(inside).chmod(mode)

    def command(self, *words: str) -> tuple[str, ...]:
        """Return the command that runs something on this host."""
        path = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
        environment = ("env", "-u", "VACNET_SOCKET", path, f"HOME={HOME}")
        nsenter = ("nsenter", "--target", str(self._pid), *self.SPACES)
        return (*self._site.cgroups.enter, *nsenter, *environment, *words)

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
        name = Path(config).name
        log = self.directory / f"{name}.log"
        self.shell(f"setsid vacnet run --config {config} >>{log} 2>&1 & echo $! >/run/{name}.pid")

        def answers() -> bool:
            assert self.run("sh", "-c", f"kill -0 $(cat /run/{name}.pid)").returncode == 0, log.read_text()
            return self.run("vacnet", "space", "--config", config).returncode == 0

        until(answers, SECONDS, f"the factory on {self.name} answers")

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
        self.cgroups = SiteCgroups(directory.name)

    def boot(self) -> None:
        """Start the hosts, and write the settings of their factories."""
        directory = self.directory
        self.enter_context(self.cgroups.made())
        (directory / "srv").mkdir(mode=0o755)
        for name in ("host_key", "admin"):
            subprocess.run(
                ("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", directory / name), check=True
            )
        host_key = (directory / "host_key.pub").read_text()
        known = (f"{','.join(host.names)} {host_key}" for host in self.hosts)
        (directory / "known_hosts").write_text("".join(known))
        (directory / "sshd_config").write_text(SSHD.format(site=directory))
        subprocess.run(
            (VACNET, "config", "init", "--config", directory / "c"), check=True, capture_output=True
        )
        self.key = (directory / "c/space.key").read_text()
        script = f"ip link add br0 up type bridge; touch {directory}/switch; exec sleep infinity"
        self._switch = self.start(("unshare", "--net", "sh", "-ec", script), {})
        until((directory / "switch").exists, SECONDS, "the switch is there")
        for host in self.hosts:
            host.make_disk()
            host.boot()
            host.add_factory(host.name)

    def start_factories(self) -> None:
        """Start the usual factory of each host, and wait until all have met."""
        with ThreadPoolExecutor(4) as threads:
            list(threads.map(Host.start_factory, self.hosts))
        self.wait_whole(len(self.hosts))

    def start(self, command: tuple[str, ...], variables: dict[str, object]) -> int:
        command = ("setpriv", "--pdeathsig", "KILL", *command)  # also if the tests are killed
        environment = os.environ | {name: str(value) for name, value in variables.items()}
        process = self.enter_context(subprocess.Popen(command, env=environment, stdin=subprocess.DEVNULL))
        self.callback(process.kill)
        return process.pid

    def on_switch(self, command: str) -> None:
        subprocess.run(("nsenter", "--target", str(self._switch), "--net", *command.split()), check=True)

    def start_on_switch(self, *words: str) -> int:
        return self.start(("nsenter", "--target", str(self._switch), "--net", *words), {})

    def wait_whole(self, count: int) -> None:
        """Wait until the first host sees so many factories, all live and settled."""

        def is_whole() -> bool:
            factories = self.hosts[0].json("space")["factories"]
            return sum(one["state"] == "live" and not one["flags"] for one in factories) == count

        until(is_whole, SECONDS, "all factories have met")


@contextmanager
def booted_site(count: int) -> Iterator[Site]:
    """Yield up to 254 hosts in a temporary directory. Their factories have settings but do not run yet."""
    directory = Path(tempfile.mkdtemp(prefix="vn-"))
    directory.chmod(0o755)
    with Site(directory, count) as site:
        site.callback(shutil.rmtree, directory)  # runs last
        site.boot()
        yield site
