"""What the CernVM-FS client of a repository says about its servers and proxies.

The client gives this in extended attributes (`magic_xattr.cc` in its source). `CVMFS_HIDE_MAGIC_XATTRS` only
keeps them out of listings, but those in `CVMFS_XATTR_PROTECTED_XATTRS` may seem not to exist.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping

import msgspec

DIRECT = "DIRECT"
ADDRESSES_MAX = 8
"""How many servers, and how many proxies, are asked. Those that the client uses now come first."""
ADDRESS_LENGTH_MAX = 300
TIMEOUT_SECONDS = 10
"""The limit for a request if the client does not give its own."""
TIMEOUT_SECONDS_MAX = 30

_URL = re.compile(r"https?://([^/?#]*@)?[^/?#@]+(/[^?#@]*)?")
"""An `@` after the host would be the end of a password that has a `/`, which could not be hidden."""
_NUMBER = re.compile(r"[0-9]{1,18}")


class Client(msgspec.Struct, frozen=True, kw_only=True):
    """The servers and proxies from which a client downloads."""

    servers: tuple[str, ...]
    """The repository's URL on each server."""
    proxies: tuple[str, ...]
    """URLs, or `DIRECT`."""
    lists_proxies: bool
    """False if it may have more proxies. Before version 2.11, it names only one."""
    proxy_seconds: int
    direct_seconds: int
    errors: int
    """How often it has failed to open a file or to look for a new revision."""
    may_be_preloaded: bool
    """Its cache may have all files, so that it needs no server."""


def parse_client(attributes: Mapping[str, str]) -> Client | None:
    """Return what a repository's attributes say, or None if they name no servers that can be asked."""
    servers = _first(attributes["host_list"].split(";"))
    proxies = _first([attributes["proxy"], *attributes["proxy_list"].split()])
    urls = [*servers, *(proxy for proxy in proxies if proxy != DIRECT)]
    if not all(map(_can_be_asked, urls)):
        return None
    return Client(
        servers=servers,
        proxies=proxies,
        lists_proxies=bool(attributes["proxy_list"]) or proxies == (DIRECT,),
        proxy_seconds=_seconds(attributes["timeout"]),
        direct_seconds=_seconds(attributes["timeout_direct"]),
        errors=parse_number(attributes["nioerr"]),
        may_be_preloaded=_may_be_preloaded(attributes, proxies),
    )


def _may_be_preloaded(attributes: Mapping[str, str], proxies: tuple[str, ...]) -> bool:
    """Return True if the client has downloaded nothing, and nothing shows that it has to."""
    if attributes["rx"] != "0":
        return False
    has_alien_cache = attributes["ncleanup24"] == "-1"
    # No attribute shows a preloaded lower tier. Mounting without a server counts as one error.
    may_have_lower_tier = proxies == (DIRECT,) and parse_number(attributes["nioerr"]) <= 1
    return has_alien_cache or may_have_lower_tier


def _first(addresses: Iterable[str]) -> tuple[str, ...]:
    return tuple(dict.fromkeys(addresses))[:ADDRESSES_MAX]


def _can_be_asked(url: str) -> bool:
    return len(url) <= ADDRESS_LENGTH_MAX and url.isprintable() and _URL.fullmatch(url) is not None


def _seconds(text: str) -> int:
    return min(parse_number(text) or TIMEOUT_SECONDS, TIMEOUT_SECONDS_MAX)


def parse_number(text: str) -> int:
    """Return a whole number, or 0 for any other text."""
    return int(text) if _NUMBER.fullmatch(text) else 0
