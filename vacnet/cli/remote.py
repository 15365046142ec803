"""Asks factories over the network, for commands with `--peer`.

This host needs no factory, only a key, and an observe key is enough. The key and
the name of the space come from the options, or else from this host's settings.
`RemoteSource` lets the dashboard ask a remote factory just as it asks a local one.
"""

from __future__ import annotations

import select
import socket
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from random import SystemRandom
from typing import NoReturn, Self

import msgspec

from vacnet.cli.app import CommandError, Exit, RemoteOptions
from vacnet.cli.files import LoadedConfig, load_config, read_named_keys
from vacnet.cli.output import space_state
from vacnet.config.text import ADDRESS_FORM, explain_resolver_error, parse_address
from vacnet.factory.api.client import ClientError
from vacnet.factory.api.types import Machines, SpaceState
from vacnet.gossip.core import Datagram
from vacnet.gossip.messages import Address, Topic
from vacnet.gossip.observer import Observer, QueryClient
from vacnet.gossip.security import Key, KeyRing, Rejected, Role
from vacnet.view.space import ObserverView

# --- addresses and keys -----------------------------------------------------------------------------


class Access(msgspec.Struct, frozen=True):
    """What is needed to ask a factory over the network."""

    addresses: tuple[Address, ...]
    key: Key
    space: str


def access_for(remote: RemoteOptions, config: Path | None = None) -> Access:
    """Return the access to the peers that the options name.

    Raises:
        CommandError: a name cannot be resolved, or the key or the space is in neither options nor settings.
    """
    space, key_file = remote.name, remote.key
    if not space or key_file is None:
        loaded = load_config(config)
        if loaded.settings is None:
            raise CommandError(_missing_options(remote, loaded))
        space, key_file = (
            space or loaded.settings.space.name,
            key_file or Path(loaded.settings.space.key_file),
        )
    return Access(
        tuple(a for peer in remote.peer for a in _addresses(peer)), load_key(key_file, space), space
    )


def _missing_options(remote: RemoteOptions, loaded: LoadedConfig) -> str:
    missing = [*([] if remote.key else ["--key FILE"]), *([] if remote.name else ["--name SPACE"])]
    options, at = " and ".join(missing), loaded.places.config
    if at.exists():
        trouble = next(problem for problem in loaded.problems if problem.fatal)
        return f"{trouble}. You can also pass {options}"
    return f"there are no settings at {at}; use --config to say where they are, or pass {options}"


def load_key(path: Path, space: str) -> Key:
    """Return the key from a file, derived for a space. A member key is preferred: every factory has it."""
    ring = KeyRing([(key.role, key.secret) for key in read_named_keys(path)], space).keys
    return next((key for key in ring if key.role is Role.MEMBER), ring[0])


def resolve(peer: str) -> tuple[tuple[Address, ...], str]:
    """Return the addresses of a peer given as text; if there are none, also return why."""
    found = parse_address(peer)
    if found is None:
        return (), f"this is not a valid address; expected {ADDRESS_FORM}"
    try:
        resolved = socket.getaddrinfo(*found, type=socket.SOCK_DGRAM)
    except (OSError, UnicodeError) as error:
        return (), f"{explain_resolver_error(error)}. You can also use the IP address"
    usable = dict.fromkeys(
        (str(address[0]), int(address[1])) for family, *_, address in resolved if _has_sockets(family)
    )
    return tuple(usable), "" if usable else "this peer has only IPv6 addresses, but this host has no IPv6"


def _has_sockets(family: int) -> bool:
    """Return whether the kernel supports an address family: IPv6 may be disabled."""
    try:
        socket.socket(family, socket.SOCK_DGRAM).close()
    except OSError:
        return False
    return True


def _addresses(peer: str) -> tuple[Address, ...]:
    addresses, trouble = resolve(peer)
    if not addresses:
        raise CommandError(f"{peer}: {trouble}", Exit.NO_INPUT)
    return addresses


# --- sockets ----------------------------------------------------------------------------------------

DATAGRAM_BYTES_MAX = 2048


def family_of(address: Address) -> socket.AddressFamily:
    """Return the address family: IPv6 addresses contain a colon."""
    return socket.AF_INET6 if ":" in address[0] else socket.AF_INET


class Sockets:
    """UDP sockets for a list of addresses, one for each address family; use it in a `with` statement."""

    def __init__(self, addresses: Sequence[Address]) -> None:
        """Open the sockets, on ports that the kernel chooses."""
        families = {family_of(address) for address in addresses}
        self._sockets = {family: socket.socket(family, socket.SOCK_DGRAM) for family in families}
        for each in self._sockets.values():
            each.settimeout(0)

    def __enter__(self) -> Self:
        """Return itself."""
        return self

    def __exit__(self, *_: object) -> None:
        """Close the sockets."""
        for each in self._sockets.values():
            each.close()

    def send(self, datagrams: Sequence[Datagram]) -> None:
        """Send datagrams. Errors are ignored: a datagram may get lost anyway."""
        for datagram in datagrams:
            with suppress(OSError):
                self._sockets[family_of(datagram.address)].sendto(datagram.data, datagram.address)

    def wait(self, seconds: float) -> list[bytes]:
        """Wait for datagrams, at most this long, and return them."""
        received = []
        for each in select.select(list(self._sockets.values()), [], [], max(0.0, seconds))[0]:
            with suppress(OSError):
                received.append(each.recv(DATAGRAM_BYTES_MAX))
        return received


# --- the space --------------------------------------------------------------------------------------

FIRST_READING_SECONDS = 30.0
"""How long the first reading may take after a factory has answered.

A space can have thousands of factories, and they are read with 180 questions a second.
"""


class SpaceReader:
    """Reads the space from whichever peer answers; use it in a `with` statement."""

    def __init__(self, access: Access, timeout_seconds: float) -> None:
        """Open the sockets; `timeout_seconds` is how long an answer may take."""
        self._access = access
        self._timeout_seconds = timeout_seconds
        self._sockets = Sockets(access.addresses)
        self._observer = Observer(
            access.key, access.space, access.addresses, SystemRandom(), time.monotonic()
        )
        self._view = ObserverView(self._observer, access.space)

    def __enter__(self) -> Self:
        """Return itself."""
        return self

    def __exit__(self, *_: object) -> None:
        """Close the sockets."""
        self._sockets.__exit__()

    def space(self) -> SpaceState:
        """Return the space as the factory that answers sees it now.

        Raises:
            ClientError: no factory answers, or the answer is not complete in time.
        """
        observer, began = self._observer, time.monotonic()
        observer.sync_now(began)
        self._run(began + self._timeout_seconds, lambda: observer.responder is not None)
        if observer.responder is None:
            raise _unanswered(self._access)
        wait = FIRST_READING_SECONDS if observer.synced_at is None else self._timeout_seconds
        self._run(began + wait, lambda: (observer.synced_at or 0.0) >= began)
        if (observer.synced_at or 0.0) < began:
            words = (
                f"{observer.responder.name} answered but did not finish sending within {wait:g} s; try again"
            )
            raise ClientError(words, Exit.TOO_SLOW)
        view = self._view.view(time.monotonic())
        return space_state(view, self._access.space, observer.responder.name, time.time())

    def _run(self, until: float, done: Callable[[], bool]) -> None:
        while not done() and (now := time.monotonic()) < until:
            if self._observer.next_timer() <= now:
                self._observer.wake(now)
            self._sockets.send(self._observer.drain())
            for data in self._sockets.wait(min(until, self._observer.next_timer()) - now):
                self._observer.receive(data, time.monotonic())
        self._view.take_events(time.monotonic())


def _unanswered(access: Access) -> ClientError:
    asked = ", ".join(f"{host} port {port}" for host, port in access.addresses)
    words = (
        f"no factory in space {access.space!r} answered at {asked}; to find out why, run `vacnet peers "
        "check` with the same --peer, --key and --name"
    )
    return ClientError(words, Exit.TOO_SLOW)


# --- machines ---------------------------------------------------------------------------------------

SILENCE_SECONDS = 5.0
"""A factory that has sent nothing new for this long counts as silent."""
NO_LIMIT = 1 << 20


def read_machines(access: Access, ended: int) -> Machines:
    """Return the machines of the factory at the first address that answers.

    Args:
        access: Addresses to try, and the key.
        ended: How many ended machines to include, the latest ones.

    Raises:
        ClientError: no address answers.
    """
    from vacnet.factory.api.remote import machine_state  # late: it imports half a factory

    items = _query(access, Topic.MACHINES, NO_LIMIT).machines
    if ended:
        items = [*items, *_query(access, Topic.ENDED, ended).machines[:ended][::-1]]
    details = {detail.name: detail.value for detail in _query(access, Topic.DETAILS, NO_LIMIT).details}
    name = details.get("factory", "")
    now, boot = time.time(), time.monotonic()
    states = tuple(machine_state(item, name, now - boot, now) for item in items)
    return Machines(factory=name, time=now, machines=states)


def _query(access: Access, topic: Topic, most: int) -> QueryClient:
    with Sockets(access.addresses) as sockets:
        for address in access.addresses:
            query = QueryClient(access.key, topic, address, SystemRandom(), time.monotonic())
            if _answered(query, sockets, most):
                return query
    raise _unanswered(access)


def _answered(query: QueryClient, sockets: Sockets, most: int) -> bool:
    """Ask until the answer is complete or has `most` machines; return False if the factory falls silent."""
    until, had = time.monotonic() + SILENCE_SECONDS, 0
    while not query.done and len(query.machines) < most:
        now = time.monotonic()
        if len(query.machines) + len(query.details) > had:
            until, had = now + SILENCE_SECONDS, len(query.machines) + len(query.details)
        if now >= until:
            return False
        query.wake(now)
        sockets.send(query.drain())
        for data in sockets.wait(min(until, query.next_timer()) - now):
            with suppress(Rejected):
                query.receive(data, time.monotonic())
    return True


# --- the dashboard ----------------------------------------------------------------------------------


def _only_on_host(what: str, command: str) -> Callable[..., NoReturn]:
    """Return a method that raises an error with the command to run on the factory's own host."""

    def refuse(_self: object, *arguments: object, **_: object) -> NoReturn:
        there = command.format(*arguments)
        raise ClientError(
            f"cannot show {what} with --peer; run `{there}` on the factory's host", Exit.WRONG_USE
        )

    return refuse


class RemoteSource:
    """The dashboard's source (`console.dashboard.data.Source`) for a space that is asked over the network."""

    def __init__(self, reader: SpaceReader, access: Access) -> None:
        """Read the space with `reader`, and machines with `access`."""
        self._reader, self._access = reader, access
        self._lock = threading.Lock()  # the reader can handle only one question at a time
        self._addresses: dict[str, str] = {}
        self._responder = ""

    def space(self) -> SpaceState:
        """Return the space as the factory that answers sees it now."""
        with self._lock:
            state = self._reader.space()
        self._responder = state.factory
        self._addresses = {factory.name: factory.address for factory in state.factories}
        return state

    def machines_of(self, factory: str, ended: int = 0) -> Machines:
        """Return the machines of a factory, by asking that factory directly."""
        began, access = time.monotonic(), self._access
        if address := parse_address(self._addresses.get(factory, "")):
            access = Access((address,), access.key, access.space)
        elif factory != self._responder:
            raise ClientError(
                f"the address of {factory} is unknown; run `vacnet machines` on its host", Exit.NO_INPUT
            )
        return msgspec.structs.replace(read_machines(access, ended), age_seconds=time.monotonic() - began)

    peers = _only_on_host("peers", "vacnet peers list")
    events = _only_on_host("events", "vacnet events -f")
    why = _only_on_host("the reasons for decisions", "vacnet why {}")
    decision = _only_on_host("decisions", "vacnet why --at TIME")
    log_tail = _only_on_host("logs", "vacnet logs {} --tail {}")
    past = _only_on_host("history", "vacnet space")

    def _refuse(self, *_: object, **__: object) -> NoReturn:
        raise ClientError("--peer is read-only; run the command on the factory's host", Exit.WRONG_USE)

    drain = undrain = stop = hold = _refuse
