"""Finds what keeps this host from giving IPv6 to virtual machines.

The kernel's files are read below `root`, so that tests can simulate another host. All functions block.

Sources: Linux, "IP Sysctl" (`accept_ra`) and `ipv6_route_native_seq_show`; libvirt,
`virNetDevIPCheckIPv6Forwarding`.
"""

from __future__ import annotations

from ipaddress import IPv6Address
from pathlib import Path

import msgspec

from vacnet.drivers.process import processes
from vacnet.problems import Problem

TURN_OFF = "set ipv6 = false in [runtimes.libvirt]"

_FROM_ADVERTISEMENT = 0x40000
"""RTF_ADDRCONF: the kernel itself has learned the route from a router."""
_REJECT = 0x200
_UNLESS_FORWARDING = "1"
"""The value of `accept_ra` with which the kernel ignores routers once the host forwards packets."""
_HOST = Path("/")


class _Route(msgspec.Struct, frozen=True):
    is_default: bool
    flags: int
    interface: str


def _read(root: Path, path: str) -> str:
    return processes.text(str(root / path))


def _routes(root: Path) -> list[_Route]:
    rows = map(str.split, _read(root, "proc/net/ipv6_route").splitlines())
    return [_Route(row[1] == "00", int(row[8], 16), row[-1]) for row in rows]


def host_addresses(root: Path = _HOST) -> list[IPv6Address]:
    """Return all IPv6 addresses of the host, including that of its loopback interface."""
    lines = _read(root, "proc/net/if_inet6").splitlines()
    return [IPv6Address(int(line.split()[0], 16)) for line in lines]


def find_obstacle(*, forwards: bool, root: Path = _HOST) -> Problem | None:
    """Return why machines cannot get IPv6. The host `forwards` unless they use user-mode networking."""
    if not host_addresses(root):
        return Problem(
            "ipv6.disabled",
            "virtual machines cannot get IPv6, because it is disabled on this host",
            "enable it (see `sysctl net.ipv6.conf.all.disable_ipv6`, and ipv6.disable on the kernel command "
            f"line), or {TURN_OFF}",
        )
    learning = {route.interface for route in _routes(root) if route.flags & _FROM_ADVERTISEMENT}
    # With slashes, sysctl also understands an interface that has a dot in its name.
    keys = (f"net/ipv6/conf/{interface}/accept_ra" for interface in sorted(learning))
    wrong = [key for key in keys if _read(root, f"proc/sys/{key}").strip() == _UNLESS_FORWARDING]
    if not (forwards and wrong):
        return None
    return Problem(
        "ipv6.accept-ra",
        "virtual machines cannot get IPv6, because this host would lose its own routes: they come from "
        "router advertisements, which it ignores once it forwards packets",
        f"run `sysctl -w {' '.join(f'{key}=2' for key in wrong)}` and add that to a file in /etc/sysctl.d, "
        f"or {TURN_OFF}",
    )


def find_missing_route(root: Path = _HOST) -> Problem | None:
    """Return a problem if machines would get IPv6, but reach no other network with it."""
    if any(route.is_default and not route.flags & _REJECT for route in _routes(root)):
        return None
    return Problem(
        "ipv6.no-route",
        "this host has no default route for IPv6, so virtual machines cannot reach other networks with it",
        f"connect the host to IPv6 (`ip -6 route` shows its routes), or {TURN_OFF}",
    )
