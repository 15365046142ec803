"""Checks the addresses that arrive in messages."""

from __future__ import annotations

import ipaddress
from functools import lru_cache

from vacnet.gossip.messages import Address

PORT_MAX = 65_535
ZONE_MAX = 15
"""Linux's IFNAMSIZ without the terminating zero."""


def parse_ip_address(text: str) -> Address | None:
    """Parse an address such as `1.2.3.4:995` or `[::1]:995`; return None for anything else."""
    host, colon, port = text.rpartition(":")
    if not colon or not port.isascii() or not port.isdigit():
        return None
    return canonical_address(host.removeprefix("[").removesuffix("]"), int(port))


@lru_cache(maxsize=4096)
def canonical_address(host: str, port: int) -> Address | None:
    """Return the address in its canonical form, or None if no datagram can be sent to it.

    An IPv6 address may have a zone, the name of an interface (RFC 4007). Python accepts any text as a zone,
    so it is checked here: received addresses are shown on terminals.
    """
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        return None
    zone = host.partition("%")[2]
    is_zone = len(zone) <= ZONE_MAX and zone.isascii() and zone.isprintable() and " " not in zone
    if address.is_unspecified or address.is_multicast or not 0 < port <= PORT_MAX or not is_zone:
        return None
    return str(address), port
