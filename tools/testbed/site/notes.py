"""What the user is told about a site: what its nodes reach, and what cannot run on them."""

from __future__ import annotations

import os
import stat
import tomllib
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from tools.testbed.inside.survey import Needs
from tools.testbed.node import Server
from tools.testbed.site.files import is_for_one_host
from tools.testbed.site.images import why_not_loadable
from tools.testbed.site.servers import answers, is_among
from vacnet.config.text import format_address, is_loopback
from vacnet.host.settings import MAIN_FILE
from vacnet.host.shared_files import walk

REAL_QUEUE = (
    "warning: your settings may name a real queue. Workers on the nodes take jobs from any server that they "
    "reach, and jobs are lost when you kill a node."
)


def reach_lines(servers: Sequence[Server]) -> Iterator[str]:
    """Yield what nodes reach outside."""
    yield f"nodes reach nothing outside{' but:' if servers else ''}"
    addresses: dict[str, list[str]] = {}
    for server in servers:
        real = f"the container {server.real}" if server.is_container else server.real
        if not server.is_container and not answers(server):
            real += ", which does not answer"
        addresses.setdefault(real, []).append(server.address)
    for real, known_as in addresses.items():
        yield f"  {real}" if known_as == [real] else f"  {', '.join(known_as)} -> {real}"


def obstacles(needs: Iterable[Needs], servers: Sequence[Server]) -> dict[str, str]:
    """Return, for each target or pipe that cannot work on the nodes, why not and what to do."""
    found = {one.name: _obstacle(one, servers) for one in needs}
    return {name: why for name, why in found.items() if why}


def _obstacle(needs: Needs, servers: Sequence[Server]) -> str:
    if needs.is_target and needs.obstacle:
        return needs.obstacle
    for addresses in filter(None, needs.servers):
        if any(is_among(*address, servers) for address in addresses):
            continue
        host, port = addresses[0]
        address = format_address(host, port)
        option = address if host == "localhost" or is_loopback(host) else f"{address}=localhost:{port}"
        return f"nodes do not reach {address}; for a server on this computer, use `up` with --reach {option}"
    return needs.obstacle or (why_not_loadable(needs.image) if needs.image else "")


def differences(source: Path, needs: Sequence[Needs], servers: Sequence[Server]) -> Iterator[str]:
    """Yield where the nodes differ from the user's real hosts in a way that could mislead."""
    found = dict(walk(source))
    if local := list(filter(is_for_one_host, found)):
        yield f"note: these files are not used, because they belong to one host: {', '.join(local)}"
    top = source.stat()
    if private := [path for path, status in found.items() if _is_for_another_user(status, top)]:
        yield f"note: on the nodes, only root can read {', '.join(private)}"
    with suppress(OSError, ValueError):
        main = tomllib.loads((source / MAIN_FILE).read_text(encoding="utf-8-sig"))
        if tables := [f"[{name}]" for name in ("targets", "pipes", "defaults") if main.get(name)]:
            yield f"note: {MAIN_FILE} is not used; move its {' and '.join(tables)} into conf.d"
    asked = {address for one in needs for addresses in one.servers for address in addresses}
    for server in servers:
        if server.is_container and "." not in server.host and (server.host, server.port) in asked:
            yield f"note: a real factory cannot reach {server.address} by this name; publish the port"
    for network in sorted({one.network for one in needs} - {""}):
        yield f"note: each node has an empty Docker network {network}; your real hosts need one too"


def _is_for_another_user(status: os.stat_result, top: os.stat_result) -> bool:
    """A push from a checkout gives all files to root."""
    has_other_owner = (status.st_uid, status.st_gid) != (top.st_uid, top.st_gid)
    return has_other_owner and not status.st_mode & stat.S_IROTH
