"""The hosts whose upgrade has begun and not succeeded.

They are noted on this host, because a host that an upgrade has broken may not answer any more.
"""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from vacnet.site.hosts import Host, Site
from vacnet.site.ssh.login import log_in

_PROGRAM = """
import json, os, pathlib, sys
path, (add, remove) = pathlib.Path(sys.argv[1], "failed-upgrades"), json.loads(sys.stdin.buffer.readline())
before = set(path.read_text("utf-8", "replace").splitlines() if os.path.lexists(path) else ())
names = before.union(add).difference(remove)
if names != before:
    path.with_suffix(".new").write_text("".join(f"{name}\\n" for name in sorted(names)), "utf-8")
    path.with_suffix(".new").replace(path)
print(json.dumps(list(names)), flush=True)
"""
"""It runs in a login, because writing beside the settings may take sudo."""


def failed_upgrades(site: Site) -> frozenset[Host]:
    noted = _update(site)
    return frozenset(host for host in (site.own, *site.others) if not noted.isdisjoint(_names(host)))


def note_begun(site: Site, host: Host) -> None:
    _update(site, add=_names(host)[:1])


def note_succeeded(site: Site, host: Host) -> None:
    _update(site, remove=_names(host))


def _names(host: Host) -> tuple[str, ...]:
    """The first stays the same when gossip has forgotten the host."""
    return (host.peer.name_as_written, host.name) if host.peer else (host.name,)


def _update(site: Site, add: Sequence[str] = (), remove: Sequence[str] = ()) -> set[str]:
    with log_in(site, site.own, _PROGRAM) as login:
        login.send(msgspec.json.encode((add, remove)) + b"\n")
        return msgspec.json.decode(login.line(), type=set[str])
