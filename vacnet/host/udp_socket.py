"""Opens the UDP socket of a factory, or says why that is not possible."""

from __future__ import annotations

import errno
import ipaddress
import socket

from vacnet.gossip.messages import Address
from vacnet.problems import ProblemError

RECEIVE_BUFFER_BYTES = 4 << 20
"""Room for about 2,000 datagrams: what 1,000 factories send while the event loop stalls for two seconds."""

# Not in Python's socket module: linux/in.h, linux/in6.h, asm-generic/socket.h
IP_MTU_DISCOVER = 10
IPV6_MTU_DISCOVER = 23
PMTUDISC_DO = 2
SO_RCVBUFFORCE = 33

_BIND_PROBLEMS = {
    errno.EADDRINUSE: (
        "listen.in-use",
        "another program is using the port; find it with `ss -ulpn` as root and stop it{or_port}",
    ),
    errno.EADDRNOTAVAIL: (
        "listen.no-address",
        "this host does not have that address; use one listed by `ip address`, or 0.0.0.0",
    ),
    errno.EACCES: (
        "listen.no-permission",
        "ports below 1024 are reserved for root; run the factory as root{or_port}",
    ),
    errno.EAFNOSUPPORT: ("listen.no-ipv6", "this host has no IPv6; use an IPv4 address, such as 0.0.0.0"),
    errno.EINVAL: (
        "listen.no-interface",
        "a link-local address must include the interface, as in [fe80::1%eth0]:8885",
    ),
}
"""Code and remedy, by errno."""


class ListenError(ProblemError):
    """A UDP address cannot be used."""


def split_address(text: str) -> Address:
    """Return ``(ip, port)`` of ``ip:port`` or ``[ip]:port``.

    Raises:
        ListenError: it is neither.
    """
    host, separator, port = text.rpartition(":")
    host = host.removeprefix("[").removesuffix("]")
    if not separator or not port.isdecimal() or int(port) > 0xFFFF:  # noqa: PLR2004 (the largest port)
        why = f"{text!r} is not an address:port such as 0.0.0.0:8885 or [::]:8885"
        raise ListenError("listen.invalid", why, "use a local address")
    try:
        ipaddress.ip_address(host.partition("%")[0])
    except ValueError as error:
        raise ListenError("listen.invalid", str(error), "use a local address") from error
    return host, int(port)


def bind(address: str, *, fixed_port: bool = False) -> socket.socket:
    """Return a UDP socket that is bound to ``ip:port``, or raise `ListenError`."""
    try:
        return _open(*split_address(address))
    except OSError as error:
        code, remedy = _BIND_PROBLEMS.get(error.errno or 0, ("listen.failed", "choose another address"))
        remedy = remedy.format(or_port="" if fixed_port else ", or choose another port")
        raise ListenError(
            code, f"cannot listen on UDP address {address} ({error.strerror})", remedy
        ) from error


def _open(host: str, port: int) -> socket.socket:
    sock = socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET, socket.SOCK_DGRAM)
    try:
        _prepare(sock)
        sock.bind((host, port))
    except OSError:
        sock.close()
        raise
    return sock


def _prepare(sock: socket.socket) -> None:
    sock.settimeout(0)
    if sock.family == socket.AF_INET6:
        sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        sock.setsockopt(socket.IPPROTO_IPV6, IPV6_MTU_DISCOVER, PMTUDISC_DO)
    else:
        sock.setsockopt(socket.IPPROTO_IP, IP_MTU_DISCOVER, PMTUDISC_DO)
    try:  # root may go beyond net.core.rmem_max, which is 208 KiB by default
        sock.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, RECEIVE_BUFFER_BYTES)
    except PermissionError:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, RECEIVE_BUFFER_BYTES)
