"""Who may use the port of the metadata service that faces a network: the servers of a cloud.

Many servers may share one source address, so only a secret in the path says which machine is asking. It is
kept in the machine's directory, and so stays valid when the factory restarts.

Until it has shown a secret, a connection belongs to a stranger. Strangers have a limit of their own, so they
cannot take the connections of machines. Above it, the address with the most connections loses its oldest.
"""

from __future__ import annotations

import asyncio
import hmac
import math
import re
import secrets
from collections.abc import Callable
from pathlib import Path

from vacnet.config.sections import MetadataSettings
from vacnet.config.text import format_address, is_loopback, parse_address, parse_ip
from vacnet.factory.connections import Bounds, Connection, ConnectionLimit
from vacnet.machines.directory import read_small, unfinished, write_atomically
from vacnet.machines.driver import UnavailableError
from vacnet.machines.spec import Spec

SECRET_FILE = "metadata.secret"  # noqa: S105 (a file's name)
SECRET_BYTES = 16
BOUNDS = Bounds(connections=256, per_group=32, patience_seconds=10.0, life_seconds=600.0, bytes_in=1 << 20)
"""`connections` and `bytes_in` are for strangers, `per_group` is for each machine."""

_SECRET = re.compile(f"[0-9a-f]{{{2 * SECRET_BYTES}}}")
_PATH = re.compile(rf"/([^/]{{1,64}})/({_SECRET.pattern})(?=/|\Z)")
"""A machine's uuid and secret. A proxy may leave its own path before them."""


def remote_address(settings: MetadataSettings) -> tuple[str, int, str]:
    """Return the address and port to listen on, and the URL at which servers reach them.

    Raises:
        UnavailableError: the settings do not say.
    """
    found = parse_address(settings.listen)
    if found is None:
        raise UnavailableError(
            "metadata.no-listen",
            "servers cannot report to this factory, because listen in [metadata] is not set",
            'set it to an address of this host that servers can reach, such as "192.0.2.10:8995", and '
            "restart the factory",
        )
    address = parse_ip(found[0])
    if not settings.url and address is not None and (address.is_unspecified or is_loopback(found[0])):
        raise UnavailableError(
            "metadata.no-url",
            f'listen in [metadata] is "{settings.listen}", which does not tell servers where this factory is',
            "set url in [metadata] to the address at which they reach it, and restart the factory",
        )
    return *found, settings.url.rstrip("/") or f"http://{format_address(*found)}"


class Secrets:
    """The secrets of the machines that are served."""

    def __init__(self) -> None:
        """No secret is valid yet."""
        self._by_uuid: dict[str, tuple[Spec, str]] = {}

    def restore(self, machines: Path) -> list[Spec]:
        """Accept the secrets in the directories of unfinished machines, and return these. Blocks."""
        found = {spec.uuid: (spec, secret) for spec in unfinished(machines) if (secret := _read(spec))}
        self._by_uuid |= found
        return [spec for spec, _ in found.values()]

    def add(self, spec: Spec) -> str:
        """Give a machine a secret, unless it has one, and return its path. Blocks.

        Raises:
            OSError: the disk is full or failing.
        """
        secret = _read(spec)
        if not secret:
            secret = secrets.token_hex(SECRET_BYTES)
            write_atomically(spec.directory / SECRET_FILE, secret.encode(), 0o600, durable=True)
        self._by_uuid[spec.uuid] = spec, secret
        return f"/{spec.uuid}/{secret}"

    def remove(self, spec: Spec) -> None:
        """Make a machine's secret invalid for good."""
        self._by_uuid.pop(spec.uuid, None)
        (spec.directory / SECRET_FILE).unlink(missing_ok=True)

    def identify(self, path: str) -> tuple[str, str, str] | None:
        """Return the id of the machine whose secret is in a path, its own path, and the rest; else None."""
        match = _PATH.search(path)
        known = self._by_uuid.get(match[1]) if match else None
        if match is None or known is None or not hmac.compare_digest(match[2], known[1]):
            return None
        return known[0].id, match[0], path[match.end() :] or "/"


def _read(spec: Spec) -> str:
    text = (read_small(spec.directory, SECRET_FILE, 4 * SECRET_BYTES) or b"").decode(errors="replace")
    return text if _SECRET.fullmatch(text) else ""


class RemoteConnection(Connection):
    """A connection that may send little until it has shown a secret."""

    def trust(self) -> None:
        self.active = True
        self._bytes_left = math.inf


class RemoteLimit(ConnectionLimit):
    """Counts strangers by their address, and machines by their id."""

    def __init__(self, server: Callable[[], asyncio.Protocol]) -> None:
        """`server` creates the HTTP protocol of each connection."""
        super().__init__(server, BOUNDS)

    def accept(self, peer: str = "") -> asyncio.Protocol:
        return RemoteConnection(self, peer)

    def admit(self, connection: Connection) -> bool:
        """Count a new connection as a stranger's. There is always room, because an old one gives way."""
        strangers = [group for group in self.groups.values() if not group[0].active]
        if sum(map(len, strangers)) >= self.bounds.connections:
            max(strangers, key=len)[0].abort()
        self._join(connection, connection.peer)
        return True

    def assign(self, connection: RemoteConnection, machine_id: str) -> bool:
        """Count a connection as a machine's; return False if that has too many, or if it is closed."""
        is_open = connection in self.groups.get(connection.group, [])
        if not is_open or len(self.groups.get(machine_id, [])) >= self.bounds.per_group:
            return False
        self.release(connection)
        connection.trust()
        self._join(connection, machine_id)
        return True

    def _join(self, connection: Connection, group: str) -> None:
        connection.group = group
        self.groups.setdefault(group, []).append(connection)
