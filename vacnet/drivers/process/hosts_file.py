"""Writes an /etc/hosts in which a machine's own name resolves. All functions may block.

Workers of Spark, Ray or MPI tell others the address of their name. So on the host's network, that is an
address of the host. DNS is not asked: a slow server would delay every start.

Sources: hosts(5), proc_net(5).
"""

from __future__ import annotations

import os
import socket
from contextlib import suppress
from pathlib import Path

import psutil

from vacnet.config.text import is_loopback
from vacnet.drivers.process import processes
from vacnet.machines.spec import Spec

HOSTS = Path("/etc/hosts")
LOOPBACK = "127.0.1.1"
"""As on Debian. With 127.0.0.1, looking up the address would give `localhost`."""
_LINK_LOCAL = ("169.254.", "fe80:")


def with_own_name(hosts: bytes, spec: Spec) -> bytes:
    """Return the host's file with those forms of the machine's name that the site has not entered."""
    text = os.fsdecode(hosts).lower()
    names = dict.fromkeys((spec.host_name, spec.host_name.partition(".")[0]))
    missing = [name for name in names if not addresses_in(text, name.lower())]
    if not missing:
        return hosts
    address = LOOPBACK if spec.target.has_private_network else _host_address(text)
    return hosts + os.fsencode(f"\n{address} {' '.join(missing)}\n")


def addresses_in(hosts: str, name: str) -> list[str]:
    entries = (line.partition("#")[0].split() for line in hosts.splitlines() if name in line)
    return [words[0] for words in entries if name in words[1:]]


def _host_address(hosts: str) -> str:
    """Return the address at which other hosts most likely reach this one."""
    entered = filter(_is_reachable, addresses_in(hosts, socket.gethostname().lower()))
    return next(entered, "") or next(filter(_is_reachable, _interface_addresses()), LOOPBACK)


def _is_reachable(address: str) -> bool:
    return not (address.startswith(_LINK_LOCAL) or is_loopback(address))


def _interface_addresses() -> list[str]:
    """Return the host's addresses: first those of interfaces with a default route, and IPv4 before IPv6."""
    with suppress(OSError):  # the factory may not use netlink
        interfaces = psutil.net_if_addrs()
        return [
            one.address
            for name in (*_default_interfaces(), *interfaces)
            for one in interfaces.get(name, ())
            if one.family in {socket.AF_INET, socket.AF_INET6}
        ]
    return []


def _default_interfaces() -> list[str]:
    names = [row[0] for row in _routes("route") if row[7] == "00000000"]  # the mask
    # The kernel lists a default route through lo, which refuses everything.
    return names or [row[9] for row in _routes("ipv6_route") if row[1] == "00" and row[9] != "lo"]


def _routes(table: str) -> list[list[str]]:
    return [line.split() for line in processes.text(f"/proc/thread-self/net/{table}").splitlines()]
