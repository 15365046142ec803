"""The configured peers: their addresses, and which factory runs at each of them.

Host names are resolved at the start, when the list changes, and every minute, because hosts may move. This
happens in background threads, so that a slow resolver delays nothing. If a lookup fails, the last known
addresses stay in use, so a space keeps working while DNS is broken.
"""

from __future__ import annotations

import asyncio
import enum
import ipaddress
import queue
import socket
import threading
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from types import MappingProxyType

import msgspec
import psutil

from vacnet.agent.events import PeersChanged
from vacnet.api.answers import KeyState, PeerState
from vacnet.api.space import AWAY, FactoryFlag, FactoryState
from vacnet.config.file_problems import FileProblem
from vacnet.config.peers_file import Peer
from vacnet.config.site import Settings
from vacnet.config.text import format_address, is_loopback, parse_address, resolver_problem
from vacnet.factory.host import boot_seconds
from vacnet.gossip.liveness import Liveness
from vacnet.gossip.messages import Address
from vacnet.gossip.security import KeyRing
from vacnet.gossip.table import Member, Table
from vacnet.host.settings import load_peers
from vacnet.problems import Problem

OWN_ADDRESSES_SECONDS = 60.0
"""How long the host's own addresses are cached. They change rarely, but every answer needs them."""
REFRESH_SECONDS = 60.0
"""The shortest TTL that is common in DNS."""
THREADS_MAX = 4
"""More than one, because a lookup can hang for 30 s (resolv.conf: 5 s x 2 attempts x 3 servers)."""
ADDRESSES_MAX = 4
"""Addresses kept per host name: IPv4 and IPv6 on two networks. A name with more is a round robin."""

NEVER_HEARD = Problem("peer.never-heard", "never heard from", "run `vacnet peers check`")


class Excuse(enum.StrEnum):
    """Why a peer need not answer."""

    AWAY = "away"
    REMOVED = "removed"


NOTES = {
    Excuse.AWAY: AWAY,
    Excuse.REMOVED: "it was removed on another host, and is ignored unless its factory runs again",
}


def usable_peers(settings: Settings) -> tuple[tuple[Peer, ...] | None, tuple[FileProblem, ...]]:
    """Return the peers of the peers file, or None if the file is unusable, and its problems."""
    peers, problems = load_peers(settings)
    return None if any(problem.fatal for problem in problems) else peers, problems


class OwnAddresses:
    """The addresses of this host, with the ports that the factory listens on."""

    def __init__(self, bound: Sequence[Address]) -> None:
        self.ports = [port for _, port in bound]
        self._hosts: frozenset[str] = frozenset()
        self._until = 0.0

    def __call__(self) -> frozenset[Address]:
        """Return all addresses of this host, each with each port."""
        if boot_seconds() >= self._until:
            families = (socket.AF_INET, socket.AF_INET6)
            interfaces = psutil.net_if_addrs().values()
            self._hosts = frozenset(
                one.address for interface in interfaces for one in interface if one.family in families
            )
            self._until = boot_seconds() + OWN_ADDRESSES_SECONDS
        return frozenset((host, port) for host in self._hosts for port in self.ports)


# --- names to addresses ---------------------------------------------------------------------------------

Lookup = Callable[[str, int], list[Address]]


class ResolvedPeer(msgspec.Struct, frozen=True):
    """A peer, its addresses, and why its last lookup failed."""

    peer: Peer
    addresses: tuple[Address, ...]
    problem: Problem | None = None
    excuse: Excuse | None = None


def look_up(host: str, port: int) -> list[Address]:
    """Return the UDP addresses of a host name, best first. This call blocks.

    Raises:
        OSError: the name cannot be resolved.
    """
    found = socket.getaddrinfo(host, port, type=socket.SOCK_DGRAM)
    return [(str(address[0]), int(address[1])) for *_, address in found]


class Resolver:
    """Resolves the configured peers and keeps their last known addresses."""

    def __init__(
        self,
        changed: Callable[[PeersChanged], None],
        lookup: Lookup = look_up,
        moved: Callable[[], None] = lambda: None,
    ) -> None:
        """Call `changed` when addresses of peers change, and `moved` when our own does; both in the loop."""
        self._changed = changed
        self._moved = moved
        self._own: Peer | None = None
        self._own_address = ""
        self._lookup = lookup
        self._peers: tuple[Peer, ...] = ()
        self._addresses: dict[Peer, tuple[Address, ...]] = {}
        self._problems: dict[Peer, Problem | None] = {}
        self._excuses: Mapping[Peer, Excuse] = {}
        self._pending: set[Peer] = set()
        self._reported: PeersChanged | None = None

    def use(self, peers: Iterable[Peer]) -> None:
        """Replace the list of peers. Must be called in the loop."""
        self._peers = tuple(dict.fromkeys(peers))
        self._addresses = {peer: self._addresses.get(peer) or _literal(peer) for peer in self._peers}
        self._problems = {peer: one for peer, one in self._problems.items() if peer in self._addresses}
        self._report()
        self.refresh()

    @property
    def has_looked_up_all(self) -> bool:
        return all(addresses or peer in self._problems for peer, addresses in self._addresses.items())

    def excuse(self, excuses: Mapping[Peer, Excuse]) -> None:
        """Set the peers that need not answer. They are still greeted, because they may return."""
        if excuses != self._excuses:
            self._excuses = excuses
            self._report()

    def advertised(self, address: str) -> str:
        """Return our advertised address with its host name resolved, or an empty string until it is known."""
        found = parse_address(address) if address else None
        own = Peer(address, *found) if found else None
        if own != self._own:
            self._own = own
            literal = _literal(own) if own else ()
            self._own_address = format_address(*literal[0]) if literal else ""
            self.refresh()
        return self._own_address

    def refresh(self) -> None:
        """Look up all names that are not being looked up already."""
        peers = (*self._peers, *((self._own,) if self._own else ()))
        names = [peer for peer in dict.fromkeys(peers) if not _literal(peer) and peer not in self._pending]
        self._pending.update(names)
        waiting: queue.SimpleQueue[Peer] = queue.SimpleQueue()
        for peer in names:
            waiting.put(peer)
        loop = asyncio.get_running_loop()
        started = [self._start_thread(waiting, loop) for _ in names[:THREADS_MAX]]
        if not any(started):
            self._pending.difference_update(names)

    def _start_thread(self, waiting: queue.SimpleQueue[Peer], loop: asyncio.AbstractEventLoop) -> bool:
        """Start a thread that resolves names; return False if the host cannot start another thread."""
        with suppress(RuntimeError):
            # A daemon thread, so that a hanging resolver does not delay the factory's exit.
            threading.Thread(target=self._resolve, args=(waiting, loop), name="resolve", daemon=True).start()
            return True
        return False

    async def run(self) -> None:
        while True:
            await asyncio.sleep(REFRESH_SECONDS)
            self.refresh()

    def addresses(self) -> tuple[Address, ...]:
        """Return every known address of the configured peers, in the order of their list."""
        return tuple(dict.fromkeys(address for peer in self._peers for address in self._addresses[peer]))

    def peers(self) -> tuple[ResolvedPeer, ...]:
        """Return all configured peers with their addresses and the errors of their lookups."""
        return tuple(
            ResolvedPeer(peer, self._addresses[peer], self._problems.get(peer), self._excuses.get(peer))
            for peer in self._peers
        )

    def _resolve(self, waiting: queue.SimpleQueue[Peer], loop: asyncio.AbstractEventLoop) -> None:
        with suppress(queue.Empty, RuntimeError):  # the loop may have ended meanwhile
            while True:
                peer = waiting.get_nowait()
                found: tuple[Address, ...] = ()
                problem = None
                try:
                    found = tuple(self._lookup(peer.host, peer.port)[:ADDRESSES_MAX])
                except (OSError, UnicodeError) as error:
                    problem = resolver_problem(error)
                loop.call_soon_threadsafe(self._store, peer, found, problem)

    def _store(self, peer: Peer, found: tuple[Address, ...], problem: Problem | None) -> None:
        self._pending.discard(peer)
        if peer in self._addresses:  # otherwise it was removed from the list meanwhile
            self._problems[peer] = problem
            self._addresses[peer] = found or self._addresses[peer]
            self._report()
        own = next((format_address(*one) for one in found if not is_loopback(one[0])), "")
        if peer == self._own and own not in ("", self._own_address):
            self._own_address = own
            self._moved()

    def _report(self) -> None:
        unresolved = sum(not known and peer not in self._excuses for peer, known in self._addresses.items())
        excused = (address for peer in self._excuses for address in self._addresses.get(peer, ()))
        now = PeersChanged(self.addresses(), unresolved, tuple(excused))
        if now != self._reported:
            self._reported = now
            self._changed(now)


def _literal(peer: Peer) -> tuple[Address, ...]:
    """Return the address of a peer that is given as an IP address, or nothing for a host name."""
    try:
        ipaddress.ip_address(peer.host.partition("%")[0])
    except ValueError:
        return ()
    return ((peer.host, peer.port),)


# --- peers and factories --------------------------------------------------------------------------------


class KnownPeer(msgspec.Struct, frozen=True):
    """A configured peer, and the factory that runs there, if one was heard."""

    resolved: ResolvedPeer
    factory: FactoryState | None

    @property
    def is_removed(self) -> bool:
        return self.factory is None and self.resolved.excuse is Excuse.REMOVED


def pair(
    resolved: Sequence[ResolvedPeer],
    factories: Sequence[FactoryState],
    own: Collection[Address],
    answered: Mapping[Address, str] = MappingProxyType({}),
) -> tuple[KnownPeer, ...]:
    """Find the factory of each configured peer, by address or name.

    Args:
        resolved: the configured peers. This factory is left out. It is often among them, because a site uses
            one list for all hosts.
        factories: all known factories, each with the address that it advertises.
        own: the addresses of this factory.
        answered: the names of factories by the addresses from which they answered. These may differ from the
            advertised ones: a factory on the same host may be listed as 127.0.0.1.
    """
    others = [factory for factory in factories if not factory.itself]
    own_names = {factory.name.lower() for factory in factories if factory.itself}
    known = []
    for one in resolved:
        addresses = {format_address(*address) for address in one.addresses}
        heard = (answered[address] for address in one.addresses if address in answered)
        names = {one.peer.host, *(name.lower() for name in heard)}
        same = (other for other in others if other.address in addresses or other.name.lower() in names)
        factory = next(same, None)
        if factory or not (one.peer.host in own_names or any(address in own for address in one.addresses)):
            known.append(KnownPeer(one, factory))
    return tuple(known)


def unheard(
    known: Sequence[KnownPeer],
    notes: Mapping[Address, Problem] = MappingProxyType({}),
    conflicts: Collection[Address] = (),
) -> tuple[FactoryState, ...]:
    """Return the configured peers that were never heard from, as rows for the table of factories.

    Args:
        known: the configured peers.
        notes: by address, why no factory is heard there.
        conflicts: the addresses of factories that have the same name as another one.
    """
    expected = (peer for peer in known if peer.factory is None and not peer.is_removed)
    return tuple(_unheard_state(peer.resolved, notes, conflicts) for peer in expected)


def _unheard_state(
    resolved: ResolvedPeer, notes: Mapping[Address, Problem], conflicts: Collection[Address]
) -> FactoryState:
    addresses = resolved.addresses
    noted = next((notes[one] for one in addresses if one in notes), None)
    usual = NOTES[resolved.excuse] if resolved.excuse else NEVER_HEARD
    why = (None if resolved.excuse else resolved.problem) or noted or usual
    return FactoryState(
        name=resolved.peer.name_as_written,
        state=Liveness.UNKNOWN,
        address=format_address(*addresses[0]) if addresses else "",
        flags=(FactoryFlag.CONFLICT,) if any(address in conflicts for address in addresses) else (),
        note=str(why),
        detail=NEVER_HEARD.remedy if why is NEVER_HEARD else "",
        may_be_away=resolved.excuse is Excuse.AWAY,
    )


def key_states(ring: KeyRing, table: Table, now: float) -> tuple[KeyState, ...]:
    """Return all keys, each with the live factories whose last datagrams used it."""
    used = [(member.link.key_id, member.name) for member in table.live(now) if member.link is not None]
    return tuple(
        KeyState(
            id=key.id.hex(),
            role=key.role,
            seals=key is ring.sealing,
            encrypts=key.encrypts,
            peers=tuple(sorted(name for key_id, name in used if key_id == key.id)),
        )
        for key in ring.keys
    )


def peer_states(
    known: Sequence[KnownPeer],
    factories: Sequence[FactoryState],
    members: Mapping[str, Member],
    notes: Mapping[Address, Problem] = MappingProxyType({}),
    conflicts: Collection[Address] = (),
) -> tuple[PeerState, ...]:
    """Return the configured peers, then all other known factories; see `unheard` for the arguments."""
    listed = {peer.factory.name for peer in known if peer.factory}
    configured = []
    for peer in known:
        factory = peer.factory or _unheard_state(peer.resolved, notes, conflicts)
        name = peer.resolved.peer.name_as_written
        state = _peer_state(factory, name, members if peer.factory else {}, configured=True)
        configured.append(msgspec.structs.replace(state, removed=peer.is_removed))
    discovered = (factory for factory in factories if not factory.itself and factory.name not in listed)
    return (
        *configured,
        *(_peer_state(factory, factory.name, members, configured=False) for factory in discovered),
    )


def _peer_state(
    factory: FactoryState, name: str, members: Mapping[str, Member], *, configured: bool
) -> PeerState:
    member = members.get(factory.name)
    link = member.link if member else None
    round_trip = link.round_trip_seconds if link else None
    return PeerState(
        name=name,
        configured=configured,
        address=factory.address,
        state=factory.state,
        heard_seconds=factory.heard_seconds,
        note=factory.note,
        detail=factory.detail,
        flags=tuple(flag for flag in factory.flags if flag == FactoryFlag.CONFLICT),
        factory="" if factory.state == Liveness.UNKNOWN else factory.name,
        version=factory.version,
        key=link.key_id.hex() if link else "",
        round_trip_seconds=round_trip,
        delay_seconds=None if round_trip is None else round_trip / 2,
        rows_missing=max(0, member.latest - member.version) if member else 0,
        may_be_away=factory.may_be_away,
    )
