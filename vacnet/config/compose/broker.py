"""Finds a worker's broker, and the address under which the factory reaches it from the host."""

from __future__ import annotations

import re
from collections.abc import Mapping
from urllib.parse import quote, urlsplit

from vacnet.config.compose.draft import HOST_ONLY, Draft, literal
from vacnet.config.compose.network import published_address, service_called
from vacnet.config.libraries.kinds import QueueKind
from vacnet.config.queue import QUEUE, Server, Service, parse_server
from vacnet.config.values import RefusedError
from vacnet.passwords import without_password

GUESSED = "compose.queue-guessed"
_BROKER = re.compile(r"(rediss?|valkeys?|amqps?|pyamqp|sentinel)://")
_ONLY_INSIDE = frozenset({"host.docker.internal", "host.containers.internal"})
_ENABLE = "and then remove the # before queue"


def likely_broker(variables: Mapping[str, str]) -> str:
    """Return the address that is most likely the broker's; empty if several are equally likely."""
    urls = {name: value for name, value in variables.items() if _BROKER.match(value)}
    if not urls and (host := variables.get("REDIS_HOST")):
        database = variables.get("REDIS_DATABASE") or variables.get("REDIS_DB") or 0
        return f"redis://{host}:{variables.get('REDIS_PORT') or 6379}/{database}"
    named = {url for name, url in urls.items() if re.search("BROKER|QUEUE", name)} or set(urls.values())
    return named.pop() if len(named) == 1 else ""


def queue_address(draft: Draft, kind: QueueKind, url: str) -> tuple[dict[str, object], bool] | None:
    """Return the keys of `queue` that name the broker, and whether they work already. None if none can."""
    has_sentinels = url.startswith("sentinel://")
    if not QUEUE.accepts(
        {"kind": kind, "url": literal(url), "name": "any"} | ({"master_name": "any"} if has_sentinels else {})
    ):
        return None
    try:
        servers = [parse_server("url", one, tuple(Service)) for one in re.split(r";\s*(?=[a-z+]+://)", url)]
    except RefusedError:
        return None
    url, is_usable = _for_host(draft, url, servers)
    if (password := draft.variables.get("REDIS_PASSWORD")) and url.startswith("redis") and "@" not in url:
        url = url.replace("://", f"://:{quote(password, safe='')}@", 1)
    may_be_secret = url in draft.variables.values() or without_password(url) != url or "?" in url
    written = draft.reference(url, "VACNET_QUEUE_URL") if may_be_secret else literal(url)
    table: dict[str, object] = {"kind": str(kind), "url": written}
    if has_sentinels:
        is_usable &= _add_master_name(draft, table)
    return table, is_usable


def _for_host(draft: Draft, url: str, servers: list[Server]) -> tuple[str, bool]:
    is_usable = True
    for server in servers:
        broker = service_called(draft.project, server.host)
        if broker is None and server.host not in _ONLY_INSIDE and not server.socket:
            continue
        inside = server.socket or server.host
        needs = f"the factory counts jobs from the host, which cannot reach the broker as {inside}"
        published = published_address(broker, server.port) if broker else ""
        address = published or f"127.0.0.1:{server.port}"
        parts = urlsplit(server.url)
        if not server.socket:
            user, at, _ = parts.netloc.rpartition("@")
            url = url.replace(f"://{parts.netloc}", f"://{user}{at}{address}", 1)
        if published:
            remedy = "for several hosts, give the broker a password and an address that all of them can reach"
            draft.note((), HOST_ONLY, f"{needs}, so queue uses {address}", remedy)
            continue
        is_usable = False
        ports = f'add `ports: ["{address}:{server.port}"]` to {broker.name} in Compose' if broker else ""
        remedy = f"for a single host, {ports}, {_ENABLE}" if ports else f"check its address, {_ENABLE}"
        draft.note((), "compose.broker-unreachable", f"{needs}, so queue is commented out", remedy)
    return url, is_usable


def _add_master_name(draft: Draft, table: dict[str, object]) -> bool:
    variables = draft.variables
    names = {variables[name] for name in variables if re.search("MASTER_?NAME|SENTINEL_MASTER", name)} - {""}
    is_known = len(names) == 1
    table["master_name"] = literal(names.pop()) if is_known else "NAME"
    if not is_known:
        text = "the variables do not show the name of Sentinel's master, so queue is commented out"
        draft.note((), GUESSED, text, f"fill in master_name, {_ENABLE}")
    return is_known
