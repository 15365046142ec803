"""Who may use the port of the metadata service that faces a network: the servers of a cloud.

Many servers may share one source address, so only a secret in the path says which machine is asking. It is
kept in the machine's directory, and so stays valid when the factory restarts.
"""

from __future__ import annotations

import hmac
import re
import secrets
from pathlib import Path
from urllib.parse import urlsplit

from vacnet.config.sections import MetadataSettings
from vacnet.config.text import format_address, is_loopback, parse_address, parse_ip
from vacnet.disk import write_atomically
from vacnet.machines.directory import read_small, unfinished
from vacnet.machines.driver import HTTP_PORT, UnavailableError
from vacnet.machines.spec import Spec

SECRET_FILE = "metadata.secret"  # noqa: S105 (a file's name)
SECRET_BYTES = 16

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


def own_tls_url(settings: MetadataSettings) -> str:
    """Return the URL at which servers reach the factory's own TLS; empty if they are not to use that.

    Raises:
        UnavailableError: the settings do not say, or name a proxy without TLS.
    """
    url = urlsplit(remote_address(settings)[2])
    if url.scheme == "https" or not settings.variables_over_tls:
        return ""
    if url.path:  # without a path, a proxy looks like NAT and goes unnoticed
        raise UnavailableError(
            "metadata.no-tls",
            f'commands and variables go to servers over TLS, but url in [metadata] is "{settings.url}", '
            "a proxy without TLS",
            "enable TLS on the proxy and use an https:// address, or set variables_over_tls = false in "
            "[metadata]; then restart the factory",
        )
    return f"https://{url.netloc}" if url.port else f"https://{url.netloc}:{HTTP_PORT}"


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
