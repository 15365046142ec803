"""New Debian hosts, with systemd and ssh, on which a page's commands run as they are written. Needs root.

The hosts reach only each other. Lines that install packages use this machine's network instead; services
that they install are started by the host's systemd, and so stay inside.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from zlib import crc32

import psutil

from tests.engines.apptainer import mirror
from tests.guest.debian import cached, run
from tests.integration.pages.blocks import EVERY_HOST, Block
from tests.newcomer import NETWORK_FILES, NETWORK_VARIABLES, SUITE
from tools.space.space import CHECKOUT
from tools.waiting import until

SUBNET = "10.213.202"
SWITCH_ADDRESS = f"{SUBNET}.254"
"""For servers that run on none of the hosts."""
PACKAGES = "systemd-sysv,dbus,openssh-server,iproute2,ca-certificates,curl"
REPOSITORY = "/srv/vacnet.git"
"""Has the last commit of the checkout."""
SECONDS = 180.0
CGROUPS = Path("/sys/fs/cgroup")
_INSTALLS = re.compile(r"(apt-get|pip) install|make .* deb")
_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_SHELL = """
cd
. ./.exported
trap 'export -p >~/.exported' EXIT      # as if all blocks were pasted into one shell
set -eu -o pipefail
"""


class DebianHost:
    def __init__(self, site: DebianHosts, number: int) -> None:
        self.name, self.address = f"vac{number:02}", f"{SUBNET}.{number}"
        self.root, self.pid, self.boots = site.directory / self.name, 0, 0
        self._site, self._number, self._user = site, number, "root"

    def boot(self) -> None:
        """Start the host, also after it has shut down. It does not come back by itself from a reboot."""
        site = self._site
        self.boots += 1
        (self.root / "etc/hostname").write_text(f"{self.name}.example.org\n")
        groups = _make_cgroups(f"vacnet-page-{os.getpid()}-{self.name}-{self.boots}", site)
        enter = "".join(f"echo $$ >{group}/cgroup.procs; " for group in groups)
        command = [
            *("sh", "-ec", f'{enter}exec "$@"', "sh", "setpriv", "--pdeathsig", "TERM", "systemd-nspawn"),
            *("--boot", "--private-network", "--register=no", "--keep-unit", "--quiet", "--console=passive"),
            *("--resolv-conf=off", "--link-journal=no", "--kill-signal=SIGKILL"),
            *(f"--machine={groups[0].name}", f"--directory={self.root}", *site.nspawn_options),
        ]
        self._process = process = site.enter_context(
            subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL)
        )
        site.callback(process.terminate)

        def is_up() -> bool:
            assert process.poll() is None, f"{self.name} does not boot"
            children = psutil.process_iter(["ppid", "name"])
            self.pid = next(
                (one.pid for one in children if one.info == {"ppid": process.pid, "name": "systemd"}), 0
            )
            return bool(self.pid) and self.run("systemctl is-active ssh").returncode == 0

        until(is_up, SECONDS, f"{self.name} has booted")
        # The same hardware address after each boot, because the other hosts remember it.
        card = f"name eth0 address 02:00:00:00:00:{self._number:02x} netns {self.pid}"
        cable = f"ip link add v{self._number}-{self.boots} up master br0 type veth peer {card}"
        run(*site.on_switch(*cable.split()))
        self.shell(f"ip address add {self.address}/24 dev eth0 && ip link set eth0 up")

    @property
    def is_off(self) -> bool:
        return self._process.poll() is not None

    def power_off(self) -> None:
        self._process.terminate()
        self._process.wait()

    @contextmanager
    def as_new_user(self, name: str) -> Iterator[None]:
        """Run all commands within the `with` as an ordinary user."""
        self.shell(f"useradd --create-home {name}; install -o {name} -m 644 /dev/null ~{name}/.exported")
        self.shell(f"git config --system safe.directory {REPOSITORY}")
        self._user = name
        try:
            yield
        finally:
            self._user = "root"

    def run(self, script: str) -> subprocess.CompletedProcess[str]:
        is_online = "\n" not in script and _INSTALLS.search(script)
        spaces = ["--mount", "--uts", "--ipc", "--pid", *([] if is_online else ["--net"])]
        network = {name: value for name, value in os.environ.items() if NETWORK_VARIABLES.fullmatch(name)}
        user = ("setpriv", f"--reuid={self._user}", f"--regid={self._user}", "--init-groups")
        home = "/root" if self._user == "root" else f"/home/{self._user}"
        return subprocess.run(
            ["nsenter", f"--target={self.pid}", *spaces, *user, "bash", "-c", _SHELL + script],
            env=network | {"PATH": _PATH, "HOME": home, "LANG": "C.UTF-8"},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            encoding="utf-8",
            check=False,
        )

    def shell(self, script: str) -> str:
        done = self.run(script)
        assert done.returncode == 0, f"{self.name}: {script}\n{done.stdout[-4000:]}"
        return done.stdout

    def wait_for(self, script: str, pattern: str) -> str:
        """Run a script until it succeeds and prints the pattern; return what it printed."""
        runs = []

        def is_printed() -> bool:
            runs.append(self.run(script))
            return runs[-1].returncode == 0 and bool(re.search(pattern, runs[-1].stdout, re.DOTALL))

        try:
            until(is_printed, SECONDS, f"{script!r} prints {pattern!r}")
        except TimeoutError as error:
            raise AssertionError(runs[-1].stdout + self.run("vacnet why").stdout) from error
        return runs[-1].stdout

    def do(self, block: Block) -> str:
        """Write or run a block; return what it printed."""
        text = block.text.replace("REPOSITORY", REPOSITORY)
        if block.file:
            return self.shell(f"install -D -m 644 <(cat <<'END'\n{text}END\n) {block.file}")
        if _INSTALLS.search(text):
            return "".join(map(self.shell, text.splitlines()))
        return self.wait_for(text, block.until) if block.until else self.shell(text)


class DebianHosts(ExitStack):
    """At the end of a `with`, all that runs on the hosts is gone."""

    def __init__(self, directory: Path, count: int = 2, nspawn_options: Sequence[str] = ()) -> None:
        super().__init__()
        self.directory, self.nspawn_options, self._switch = directory, nspawn_options, 0
        self.all = [DebianHost(self, number) for number in range(1, count + 1)]
        self.first = self.all[0]

    @property
    def second(self) -> DebianHost:
        return self.all[1]

    def boot(self, *packages: str) -> None:
        """Install Debian, with these packages too, and start the hosts."""
        _install_debian(self.first.root, packages, self.all)
        for host in self.all[1:]:
            run("cp", "--archive", str(self.first.root), str(host.root))
        self._start_switch()
        for host in self.all:
            host.boot()

    def on_switch(self, *words: str) -> tuple[str, ...]:
        """Return the command that runs a program of this machine in the hosts' network."""
        return ("nsenter", f"--target={self._switch}", "--net", *words)

    def _start_switch(self) -> None:
        script = (
            f"ip link add br0 up address 02:00:00:00:00:fe type bridge; ip link set lo up\n"
            f"ip address add {SWITCH_ADDRESS}/24 dev br0; echo ready; exec sleep infinity"
        )
        command = ("setpriv", "--pdeathsig", "KILL", "unshare", "--net", "sh", "-ec", script)
        process = self.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE))
        self.callback(process.kill)
        assert process.stdout.readline()
        self._switch = process.pid

    def do(self, block: Block) -> str:
        hosts = [host for host in self.all if (block.host or self.first.name) in {host.name, EVERY_HOST}]
        assert hosts, block
        return "".join(host.do(block) for host in hosts)


def _plain_debian(packages: Sequence[str]) -> Path:
    """Return the files of a Debian with these packages, which is built once."""
    include = ",".join((PACKAGES, *packages))
    command = ("mmdebstrap", "--mode=root", "--variant=minbase", f"--include={include}", SUITE)
    name = f"host-{crc32(repr((command, mirror())).encode()):08x}"
    return cached(name, lambda home: run(*command, str(home / "image"), mirror()))


def _install_debian(root: Path, packages: Sequence[str], hosts: Sequence[DebianHost]) -> None:
    run("cp", "--archive", "--no-target-directory", str(_plain_debian(packages)), str(root))
    for file in filter(os.path.exists, NETWORK_FILES):
        shutil.copyfile(file, f"{root}{file}")
    with (root / "etc/hosts").open("a") as names:
        names.writelines(f"\n{host.address} {host.name}.example.org {host.name}\n" for host in hosts)
    (root / "root/.exported").touch()
    ssh = root / "root/.ssh"
    ssh.mkdir(mode=0o700, exist_ok=True)
    run("chroot", str(root), "ssh-keygen", "-t", "ed25519", "-N", "", "-f", "/root/.ssh/id_ed25519")
    shutil.copy(ssh / "id_ed25519.pub", ssh / "authorized_keys")
    (ssh / "known_hosts").write_text(f"* {(root / 'etc/ssh/ssh_host_ed25519_key.pub').read_text()}")
    git = ("git", "-C", f"{root}{REPOSITORY}")
    run("git", "init", "--bare", "--initial-branch=main", git[-1])
    run(*git, "fetch", "--depth=1", str(CHECKOUT), "HEAD:main")


def _make_cgroups(name: str, stack: ExitStack) -> list[Path]:
    """Return new groups for a systemd; two hosts in one would end each other's units."""
    tops = [CGROUPS / part for part in ("", "systemd", "unified")]
    # With version 1, an engine on the host also writes to the tree of each controller.
    own = (line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines())
    tops += [CGROUPS / controller / path.lstrip("/") for _, controller, path in own if controller]
    groups = [top / name for top in tops if (top / "cgroup.procs").exists()]
    for group in groups:
        group.mkdir()
        if (group / "cpuset.mem_exclusive").exists():  # version 1 begins without processors and memory
            for file in ("cpuset.cpus", "cpuset.mems"):
                (group / file).write_text((group.parent / file).read_text())
        stack.callback(run, "find", str(group), "-depth", "-type", "d", "-delete")
    return groups
