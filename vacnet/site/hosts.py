"""Which hosts a command for the whole site serves, and which of them may get secrets.

Any member can gossip any name and address. So a host is trusted only by a name that comes from the admin: in
the peer list, on the command line, or confirmed on a terminal.
"""

from __future__ import annotations

import socket
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import msgspec
from msgspec.structs import replace

from vacnet.api.answers import Peers, PeerState, Route
from vacnet.api.client import Client, ClientError
from vacnet.command_errors import UsageError
from vacnet.config.peers_file import Peer
from vacnet.config.text import clean, parse_address, parse_ip
from vacnet.console.status_line import WaitingLine
from vacnet.gossip.liveness import Liveness
from vacnet.site.ranges import expand
from vacnet.site.ssh.names import HOST, addresses_of, host_for, look_up, name_for_secrets

LOOKUPS_AT_ONCE = 16


class Host(msgspec.Struct, frozen=True, kw_only=True):
    """One factory, and the way to it."""

    name: str
    """For people: the factory's name or, if it was never heard from, what the admin wrote."""
    ssh: str = ""
    """The name for ssh; empty for a factory on this computer."""
    itself: bool = False
    state: str = Liveness.UNKNOWN.value
    factory: str = ""
    """Its name in gossip; empty: never heard from."""
    version: str = ""
    address: str = ""
    """Its IP address in gossip."""
    peer: Peer | None = None
    is_trusted: bool = False
    is_named: bool = False
    """Whether the command is only for the hosts on its command line."""
    may_be_away: bool = False
    is_removed: bool = False
    """Whether it was removed on another host. It is served only if it is named."""
    excluded_as: str = ""
    """The name in `exclude` that its host has, although the factory calls itself something else."""

    @property
    def port(self) -> int:
        return self.peer.port if self.peer else 0


class Site(msgspec.Struct, frozen=True, kw_only=True):
    """This factory and the others that a command is for."""

    own: Host
    others: tuple[Host, ...] = ()
    config: Path
    client: Client
    """Of this host's factory, which may not be running."""
    is_cloud: bool
    excluded: frozenset[str]
    shut_out: tuple[str, ...] = ()
    """The hosts that are not among `others`, because `excluded` has their names."""
    peers: tuple[Peer, ...]
    listens: tuple[tuple[str, int], ...]
    confirmed: frozenset[str] = frozenset()
    """The names in `confirmed-hosts`."""
    ssh_options: tuple[str, ...] = ()

    @property
    def is_own_chosen(self) -> bool:
        """False if the admin has named only other hosts."""
        return self.own.is_named or not any(host.is_named for host in self.others)

    @property
    def is_remote(self) -> bool:
        """Whether the command runs outside the site, so that `own` and `config` are reached through ssh."""
        return bool(self.own.ssh)


def choose_hosts(site: Site, answer: Peers | None, names: Sequence[str]) -> Site:
    """Fill in the other hosts: those named, or else all in the peer list and in the factory's `answer`."""
    if answer:
        own = replace(site.own, name=answer.factory, factory=answer.factory, state=Liveness.LIVE.value)
        site = replace(site, own=own)
    known = _known_hosts(site, answer.peers if answer else ())
    site = replace(site, shut_out=tuple(one.name for one in known if one.name.lower() in site.excluded))
    known = [one for one in known if one.name not in site.shut_out]
    chosen = [(one, "") for one in known if not one.is_removed]
    if names:
        named = [(_named(name, known, site), name) for name in expand(names)]
        chosen = list({host.name: (host, name) for host, name in named if host}.values())
        site = replace(site, own=replace(site.own, is_named=any(host is None for host, _ in named)))
    trusted = {*site.confirmed} | {peer.host for peer in site.peers}
    beside: dict[str, list[Host]] = {}
    for one in known:
        beside.setdefault(one.address, []).append(one)

    excluded: dict[str, str] = {}

    def complete(pair: tuple[Host, str]) -> Host:
        host, typed = pair
        host = _with_ssh_name(
            replace(host, is_named=bool(typed)), typed, beside.get(host.address, ()), trusted
        )
        return replace(host, excluded_as=_excluded_as(host, excluded)) if excluded else host

    with WaitingLine("looking up the hosts"), ThreadPoolExecutor(LOOKUPS_AT_ONCE) as pool:
        for name, addresses in zip(site.excluded, pool.map(addresses_of, site.excluded), strict=True):
            excluded |= dict.fromkeys((name, *addresses), name)
        return replace(site, others=tuple(pool.map(complete, chosen)))


def _known_hosts(site: Site, states: Sequence[PeerState]) -> list[Host]:
    """Return each factory once. The peers come from the file, which the factory may not have read yet."""
    listed = {state.name: state for state in states if state.configured}
    members = {state.factory.lower(): state for state in states if state.factory}
    hosts: dict[str, Host] = {}
    for peer in site.peers:
        state = listed.get(peer.name_as_written)
        if state is None and _is_own(peer, site):
            continue
        if state is None and (member := members.get(peer.host)) and member.address.endswith(f":{peer.port}"):
            state = member
        host = replace(
            _member(state) if state and state.factory else Host(name=peer.name_as_written), peer=peer
        )
        if state:
            host = replace(host, may_be_away=state.may_be_away, is_removed=state.removed)
        hosts.setdefault(host.name, host)
    for state in members.values():
        hosts.setdefault(clean(state.factory), _member(state))
    return list(hosts.values())


def _excluded_as(host: Host, excluded: dict[str, str]) -> str:
    """Return the name in `exclude` that a host has; `excluded` gives it for each name and address."""
    names = {host.ssh.lower(), host.peer.host if host.peer else ""} - {""}
    found = excluded.keys() & names.union(*map(addresses_of, names))
    return excluded[min(found)] if found else ""


def _member(state: PeerState) -> Host:
    address, _ = parse_address(state.address) or ("", 0)
    return Host(
        name=clean(state.factory),
        state=state.state,
        factory=state.factory,
        version=state.version,
        address=address,
        may_be_away=state.may_be_away,
    )


def _is_own(peer: Peer, site: Site) -> bool:
    """Return whether a peer is this factory; many sites have one list for all hosts."""
    bound = {address for address, port in site.listens if port == peer.port}
    if not bound or peer.host == site.own.name:
        return bool(bound)
    is_on_all = any((found := parse_ip(address)) and found.is_unspecified for address in bound)
    is_there = look_up(site.own.ssh).addresses.__contains__ if site.is_remote else _is_local
    return any(one in bound or (is_on_all and is_there(one)) for one in addresses_of(peer.host))


def _is_local(address: str) -> bool:
    try:
        with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_DGRAM) as probe:
            probe.connect((address, 9))  # this sends nothing
            return address.startswith("127.") or bool(probe.getsockname()[0] == address)
    except OSError:
        return False


def _named(name: str, known: Sequence[Host], site: Site) -> Host | None:
    """Return the factory that a name means, or else a host of that name; None for this host's own."""

    def names_of(host: Host) -> set[str]:
        return {
            host.name.lower(),
            *filter(None, [host.ssh.lower()]),
            *((host.peer.name_as_written.lower(), host.peer.host) if host.peer else ()),
        }

    wanted = name.lower()
    candidates = (site.own, *known)
    found = (
        [one for one in candidates if one.name.lower() == wanted]
        or [one for one in candidates if one.name.lower().startswith(f"{wanted}.")]
        or [one for one in candidates if any(f"{each}.".startswith(f"{wanted}.") for each in names_of(one))]
    )
    if len(found) > 1:
        text = f"{name!r} is ambiguous: it matches {', '.join(one.name for one in found[:3])}"
        raise UsageError("hosts.ambiguous", text, "give the full name of the factory")
    if not found and not HOST.fullmatch(name):
        raise UsageError(
            "hosts.invalid", f"{name!r} is not the name of a host", "`vacnet factories` lists the names"
        )
    host = found[0] if found else Host(name=name)
    return None if host.itself else host


def _with_ssh_name(host: Host, typed: str, beside: Sequence[Host], trusted: set[str]) -> Host:
    """Choose the name for ssh: one from the admin if ssh can use it, or else one from gossip."""
    if host.peer and not host.factory:
        typed = ""  # it only abbreviates the peer, and a bare host cannot show that it is the right one
    given = [name for name in (typed, host.peer.host if host.peer else "") if HOST.fullmatch(name)]
    gossiped = (
        [one.factory for one in (host, *beside[:8]) if HOST.fullmatch(one.factory)] if host.address else []
    )
    is_address = host.peer and parse_ip(host.peer.host)  # ssh may know it only by a name
    if best := name_for_secrets(given, gossiped if is_address else ()):
        return replace(host, ssh=best.name, is_trusted=True)
    if host.peer or (given and not host.address):  # ssh will say what is wrong with it
        return replace(host, ssh=given[-1] if given else "", is_trusted=bool(given))
    listed = [one.peer.host for one in beside if one.peer and host.address]
    if known := [
        name for name in (*gossiped, *listed, host.address) if name in trusted and HOST.fullmatch(name)
    ]:
        best = name_for_secrets(known)
        return replace(host, ssh=best.name if best else known[0], is_trusted=True)
    try:
        ssh = host_for(Route(factory=host.factory, hosts=(host.factory, *gossiped), address=host.address))
    except ClientError:
        return host
    return replace(host, ssh=ssh, is_trusted=ssh in trusted)


def confirmed_in(text: str) -> frozenset[str]:
    return frozenset(word for line in text.splitlines() for word in line.partition("#")[0].split())
