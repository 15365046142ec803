"""Chooses the name by which the admin's ssh reaches a host.

People have a block in ~/.ssh/config, or a key in known_hosts, for the full name, the short one or the
address. Only ssh knows which, so it is asked.
"""

from __future__ import annotations

import os
import re
import socket
import subprocess
from collections.abc import Sequence
from pathlib import Path

import msgspec

from vacnet.api.answers import Route
from vacnet.api.client import ClientError
from vacnet.config.text import parse_ip
from vacnet.exits import Exit

HOST = re.compile(r"[A-Za-z0-9_:][A-Za-z0-9_.:-]{0,252}")
"""A name or an address. ssh puts it into the shell commands of ProxyCommand and Match exec."""
ANY_HOST = "0.0.0.0"  # noqa: S104 (nothing listens)
"""It gets the settings that ssh has for all hosts."""
ASK_SECONDS = 5.0
_PROXIES = ("proxyjump", "proxycommand")
_LOGIN = (*_PROXIES, "port", "user", "identityfile", "identityagent", "certificatefile", "hostkeyalias")


class SshName(msgspec.Struct, frozen=True, kw_only=True):
    """What ssh does with a name."""

    name: str
    target: str
    """The HostName."""
    is_configured: bool
    """Whether ssh has settings for it that other hosts do not get."""
    has_known_key: bool
    addresses: frozenset[str]
    """Of the host that ssh connects to; empty if the resolver does not know it."""
    proxy: str

    @property
    def is_usable(self) -> bool:
        return self.is_configured or bool(self.addresses) or (bool(self.proxy) and self.has_known_key)

    def leads_to(self, host: str) -> bool:
        """Return whether ssh is known to connect to that host. A proxy may resolve names in another way."""
        is_same = self.target.lower() == host.lower()
        return is_same or (not self.proxy and not self.addresses.isdisjoint(addresses_of(host)))


def host_for(route: Route) -> str:
    """Return the best of a route's names for ssh, or else its address.

    Raises:
        ClientError: none of them is a host.
    """
    names = [name for name in route.hosts if HOST.fullmatch(name)]
    address = route.address if HOST.fullmatch(route.address) else ""
    if not names and not address:
        text = f"{route.hosts[0]!r} is not a valid host name, and the factory's address is unknown"
        raise ClientError(
            "ssh.no-host",
            text,
            "log in to the factory's host, and run the command there",
            exit_code=Exit.NO_INPUT,
        )
    best = best_name(names, address)
    if best and best.has_known_key:
        return best.name
    if address and (best is None or look_up(address).has_known_key):
        return address
    return best.name if best else names[0]


def best_name(names: Sequence[str], address: str = "") -> SshName | None:
    """Return the name, or short form of one, that ssh is best prepared for; of equal ones the first.

    A short name can belong to a host of another domain. So it must lead to the address of a full name, or
    have settings of its own; and those count in its favour only if it was given or leads there.
    """
    found = _with_short_forms(names)
    full = [one for one in found if not any(name.startswith(f"{one.name}.") for name in names)]
    addresses = {address}.union(*(one.addresses for one in full))

    def leads_there(one: SshName) -> bool:
        return one in full or not one.addresses or bool(one.addresses & addresses)

    return max(
        (one for one in found if one.is_usable and (one.is_configured or leads_there(one))),
        key=lambda one: (one.has_known_key, one.is_configured and (one.name in names or leads_there(one))),
        default=None,
    )


def name_for_secrets(given: Sequence[str], gossiped: Sequence[str] = ()) -> SshName | None:
    """Return the best of the admin's names, and of the others and short forms that lead to the same host."""
    found = (one for one in _with_short_forms((*given, *gossiped)) if one.is_usable)
    return max(
        (one for one in found if one.name in given or any(map(one.leads_to, given))),
        key=lambda one: (one.has_known_key, one.is_configured),
        default=None,
    )


def _with_short_forms(names: Sequence[str]) -> list[SshName]:
    shorts = [name.partition(".")[0] for name in names if not parse_ip(name)]
    usual = _settings(ANY_HOST) if names else {}
    return [look_up(name, usual) for name in dict.fromkeys((*names, *shorts))]


def look_up(name: str, usual: dict[str, str] | None = None) -> SshName:
    settings = _settings(name)
    usual = usual or _settings(ANY_HOST)
    target = settings.get("hostname", name)
    differs = any(settings.get(key) != usual.get(key) for key in _LOGIN)
    return SshName(
        name=name,
        target=target,
        is_configured=differs or target.lower() != name.lower(),
        has_known_key=_has_known_key(target, settings),
        addresses=addresses_of(target),
        proxy=_proxy(settings),
    )


def first_hop(name: str) -> str:
    """Return a word for the sshd that a login reaches first: that of a jump host, or the host's own."""
    settings = _settings(name)
    return _proxy(settings) or f"{settings.get('hostname', name)} {settings.get('port')}"


def addresses_of(name: str) -> frozenset[str]:
    try:
        return frozenset(str(one[4][0]) for one in socket.getaddrinfo(name, None))
    except (OSError, UnicodeError):
        return frozenset()


def _proxy(settings: dict[str, str]) -> str:
    return "".join(settings.get(key, "") for key in _PROXIES)


def _has_known_key(target: str, settings: dict[str, str]) -> bool:
    """Return whether a known_hosts file has the host. It only guides the choice; ssh checks the key."""
    port = settings.get("port", "22")
    entry = settings.get("hostkeyalias") or (target if port == "22" else f"[{target}]:{port}")
    files = f"{settings.get('userknownhostsfile', '')} {settings.get('globalknownhostsfile', '')}".split()
    paths = [path for file in files if os.access(path := Path(file).expanduser(), os.R_OK)]
    return any(
        _printed("ssh-keygen", "-F", each, "-f", str(path))
        for each in dict.fromkeys((entry, settings.get("hostkeyalias") or target))
        for path in paths
    )


def _settings(name: str) -> dict[str, str]:
    settings: dict[str, str] = {}
    for line in _printed("ssh", "-G", "--", name).splitlines():
        key, _, value = line.partition(" ")
        settings[key] = f"{settings[key]} {value}" if key in settings else value
    return settings


def _printed(*command: str) -> str:
    try:
        return subprocess.run(  # noqa: S603 (the host was checked)
            command, stdin=subprocess.DEVNULL, capture_output=True, timeout=ASK_SECONDS, check=False
        ).stdout.decode(errors="replace")
    except (OSError, subprocess.TimeoutExpired):  # the connection will fail too, and say why
        return ""
