"""Keeps pipes from outside away from loopback and link-local addresses.

Services there, such as a cloud's metadata, trust whoever can reach them. A proxy or an engine resolves names
by itself, so for those only what a name means here and now can be checked.
"""

from __future__ import annotations

import asyncio
import ipaddress
import socket
from contextlib import suppress
from urllib.parse import unquote

from vacnet.config.model import Target
from vacnet.config.text import parse_ip
from vacnet.machines.driver import UnavailableError
from vacnet.tasks import in_own_thread

LOOKUP_SECONDS = 2.0
"""Hosts behind a proxy may have no DNS that answers, and must still be able to fetch."""


def is_local_host(host: str) -> bool:
    """Whether a host is loopback or link-local by its spelling alone. Linux takes 0.0.0.0 for loopback."""
    name = unquote(host).lower().rstrip(".")
    address = parse_ip(host.partition("%")[0] if ":" in host else name)
    if isinstance(address, ipaddress.IPv6Address):
        address = address.ipv4_mapped or address
    if address is None:
        try:  # such as 127.1, 0x7f000001 or 2130706433
            address = ipaddress.IPv4Address(socket.inet_aton(name))
        except (OSError, ValueError):
            return name.rpartition(".")[2] == "localhost"
    return address.is_loopback or address.is_link_local or address.is_unspecified


def local_refusal(host: str, address: str = "") -> UnavailableError:
    """Build the error for a host that is local, or that resolves to the local `address`."""
    shown = f"{host} ({address})" if address else host
    return UnavailableError(
        "pipe.local-address",
        f"the pipe leads to {shown}, which is a loopback or link-local address",
        "tell the pipe's publisher or, if the pipe may read from such addresses, set "
        "allow_local_addresses = true in its [pipes.PREFIX] section",
    )


async def refuse_local_host(host: str, *, look_up: bool) -> None:
    """Check a host's spelling and, with `look_up`, its addresses. A name that does not resolve here passes.

    Raises:
        UnavailableError: it is loopback or link-local.
    """
    if is_local_host(host):
        raise local_refusal(host)
    if look_up:
        with suppress(OSError, ValueError, RuntimeError):  # RuntimeError: the host has no thread left
            lookup = in_own_thread(lambda: socket.getaddrinfo(host, None), "lookup")
            for *_, (address, *_) in await asyncio.wait_for(lookup, LOOKUP_SECONDS):
                if is_local_host(str(address)):
                    raise local_refusal(host, str(address))


async def refuse_local_image(target: Target, *, look_up: bool) -> None:
    """Check the server of a container's image like `refuse_local_host`, if a pipe from outside chose it.

    Raises:
        UnavailableError: it is loopback or link-local.
    """
    if "root_image" in target.from_outside and (host := host_of(target.root_image)):
        try:
            await refuse_local_host(host, look_up=look_up)
        except UnavailableError as error:
            raise UnavailableError(error.problem.about(f"{target.name}'s image is refused")) from None


def host_of(address: str) -> str:
    """Return the host in a URL or an image's name; empty for a file or the engine's default registry."""
    scheme, _, rest = address.partition("://")
    first, slash, _ = rest.partition("?")[0].partition("/")
    # Docker takes a first part with capitals for a host too, because no repository can have them.
    is_registry = "." in first or ":" in first or first == "localhost" or first != first.lower()
    if scheme == "docker" and not (slash and is_registry):
        return ""
    return first[1:].partition("]")[0] if first.startswith("[") else first.partition(":")[0]
