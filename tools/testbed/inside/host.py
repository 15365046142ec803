"""Makes a node look like a real host: vacnet's usual paths, ssh, names, and the servers that it may reach."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path

import msgspec

from tools.testbed.containers import PATH as SYSTEM_PATH
from tools.testbed.node import Server
from vacnet.config.text import is_loopback, parse_ip

PATH = f"{Path(__file__).with_name('bin')}:{sys.prefix}/bin:{SYSTEM_PATH}"
"""For root's commands: it has the stand-in for systemctl, and this checkout's vacnet."""
CONFIG = "/etc/vacnet"
HOSTS = "hosts"
"""A file in the shared directory, with the addresses of all names."""
STARTED = "started"
"""The factory runs while this file is among those that end with the node. `bin/systemctl` makes it."""
WHEN_STARTED = ("sh", "-c", f'until [ -e /run/vacnet/{STARTED} ]; do sleep 0.5; done; exec "$@"', "sh")
"""Goes before the factory's command."""
NAME_SERVER = "10.201.0.1"
"""Not a loopback address, so that containers in the node can use it too. The names of servers follow it."""

_SSH = """\
IdentityFile {shared}/root_key
GlobalKnownHostsFile {shared}/known_hosts
"""
_SSHD = """\
ListenAddress {address}
HostKey {shared}/host_key
AuthorizedKeysFile {shared}/authorized_keys
PasswordAuthentication no
KbdInteractiveAuthentication no
PidFile none
StrictModes no
SetEnv "PATH={path}" LANG=C.UTF-8
"""


class HostConfig(msgspec.Struct, frozen=True, kw_only=True):
    """What a node needs to know to be a host of the user's site."""

    address: str
    shared: str
    """The directory that all nodes have."""
    servers: tuple[Server, ...]


def addresses_of(servers: Sequence[Server]) -> dict[str, str]:
    """Return the address in a node for the host of each server."""
    hosts = enumerate(dict.fromkeys(one.host for one in servers), start=1)
    return {host: str(parse_ip(host) or parse_ip(NAME_SERVER) + number) for number, host in hosts}


def socket_of(shared: Path, number: int) -> Path:
    """Return where the two relays of a server meet."""
    return shared / f"server-{number}.sock"


def prepare(config: HostConfig, directory: Path) -> None:
    """Set a node up, at each boot. `directory` has its files."""
    for own, usual in (("config", CONFIG), ("disk/vacnet", "/var/lib/vacnet"), ("run", "/run/vacnet")):
        Path(usual).mkdir(parents=True, exist_ok=True)
        _run("mount", "--bind", str(directory / own), usual)
    for address in {NAME_SERVER, *addresses_of(config.servers).values()}:
        if not is_loopback(address):
            _run("ip", "address", "add", f"{address}/32", "dev", "lo")
    for folder in ("/etc/ssh", "/run/sshd"):
        Path(folder).mkdir(exist_ok=True)
    files = {
        "/etc/resolv.conf": f"nameserver {NAME_SERVER}\n",
        "/etc/ssh/ssh_config": _SSH.format(shared=config.shared),
        "/etc/ssh/sshd_config": _SSHD.format(shared=config.shared, address=config.address, path=PATH),
    }
    if not Path("/etc/shadow").exists():  # sshd would take root's account for locked
        files["/etc/shadow"] = "root:*:::::::\n"
    for name, text in files.items():
        Path(name).write_text(text, encoding="utf-8")
    _run("groupadd", "--system", "--force", "vacnet")


def services(config: HostConfig) -> Iterator[tuple[str, list[str]]]:
    """Yield the name and the command of each service that a host has besides its engine and factory."""
    yield "sshd", ["/usr/sbin/sshd", "-D", "-e"]
    only_our_names = ["--no-resolv", "--no-hosts", f"--addn-hosts={config.shared}/{HOSTS}", "--address=/#/"]
    listen = [f"--listen-address={NAME_SERVER}", "--bind-interfaces"]
    yield "names", ["dnsmasq", "--keep-in-foreground", "--conf-file=/dev/null", *listen, *only_our_names]
    addresses = addresses_of(config.servers)
    for number, server in enumerate(config.servers):
        port = f"TCP-LISTEN:{server.port},bind={addresses[server.host]},fork,reuseaddr,nodelay,backlog=512"
        yield f"relay-{number}", ["socat", port, f"UNIX-CONNECT:{socket_of(Path(config.shared), number)}"]


def _run(*command: str) -> None:
    subprocess.run(command, check=True)
