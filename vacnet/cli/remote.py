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
from contextlib import closing, suppress
from pathlib import Path
from random import SystemRandom
from typing import NoReturn, Self

import msgspec

from vacnet.api.answers import Machines, SpaceState
from vacnet.api.client import ClientError
from vacnet.api.positions import Positions
from vacnet.cli.app import RemoteOptions
from vacnet.cli.output import space_state
from vacnet.command_errors import CommandError
from vacnet.config.text import ADDRESS_FORM, parse_address, resolver_problem
from vacnet.exits import Exit
from vacnet.gossip.messages import Address
from vacnet.gossip.observer import Observer
from vacnet.gossip.security import CipherError, Key, Role, make_key
from vacnet.host.load_config import LoadedConfig, load_config, read_named_keys
from vacnet.paths import exists
from vacnet.problems import Problem
from vacnet.view.space import ObserverView
from vacnet.view.troubles import reported_in_rows, troubles_of, unreported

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
    space = remote.name
    key_file = remote.key
    if not space or key_file is None:
        loaded = load_config(config)
        if loaded.settings is None:
            raise _missing_options(remote, loaded)
        space = space or loaded.settings.space.name
        key_file = key_file or Path(loaded.settings.space.key_file)
    return Access(
        tuple(a for peer in remote.peer for a in _addresses(peer)), load_key(key_file, space), space
    )


def _missing_options(remote: RemoteOptions, loaded: LoadedConfig) -> CommandError:
    missing = [*([] if remote.key else ["--key FILE"]), *([] if remote.name else ["--name SPACE"])]
    options = " and ".join(missing)
    at = loaded.places.config
    if exists(at):
        trouble = next(problem for problem in loaded.problems if problem.fatal)
        return CommandError(trouble.code, f"{trouble}. You can also pass {options}")
    remedy = f"use --config to give their location, or pass {options}"
    return CommandError("settings.missing", f"there are no settings at {at}", remedy)


def load_key(path: Path, space: str) -> Key:
    """Return the key from a file, derived for a space. A member key is preferred: every factory has it."""
    keys = read_named_keys(path)
    key = next((key for key in keys if key.role == Role.MEMBER), max(keys, key=lambda key: key.encrypts))
    try:
        return make_key(key.role, key.secret, space, encrypts=key.encrypts)
    except CipherError as error:
        raise CommandError(error.problem.about(str(path))) from error


def resolve_peer(peer: str) -> tuple[tuple[Address, ...], Problem | None]:
    """Return the addresses of a peer given as text; if there are none, also return why."""
    found = parse_address(peer)
    if found is None:
        return (), Problem("address.invalid", "this is not a valid address", f"expected {ADDRESS_FORM}")
    try:
        resolved = socket.getaddrinfo(*found, type=socket.SOCK_DGRAM)
    except (OSError, UnicodeError) as error:
        problem = resolver_problem(error)
        remedy = f"{problem.remedy}. You can also use" if problem.remedy else "you can also use"
        return (), Problem(problem.code, problem.text, f"{remedy} the IP address")
    usable = dict.fromkeys(
        (str(address[0]), int(address[1])) for family, *_, address in resolved if _has_sockets(family)
    )
    no_ipv6 = Problem("address.no-ipv6", "this peer has only IPv6 addresses, but this host has no IPv6")
    return tuple(usable), None if usable else no_ipv6


def _has_sockets(family: int) -> bool:
    """Return whether the kernel supports an address family: IPv6 may be disabled."""
    try:
        socket.socket(family, socket.SOCK_DGRAM).close()
    except OSError:
        return False
    return True


def _addresses(peer: str) -> tuple[Address, ...]:
    addresses, problem = resolve_peer(peer)
    if problem:
        raise CommandError(problem.about(peer), exit_code=Exit.NO_INPUT)
    return addresses


# --- sockets ----------------------------------------------------------------------------------------

DATAGRAM_BYTES_MAX = 2048


def address_family(address: Address) -> socket.AddressFamily:
    """Return the address family: IPv6 addresses contain a colon."""
    return socket.AF_INET6 if ":" in address[0] else socket.AF_INET


class Sockets:
    """UDP sockets for a list of addresses, one for each address family."""

    def __init__(self, addresses: Sequence[Address]) -> None:
        """Open the sockets, on ports that the kernel chooses."""
        families = {address_family(address) for address in addresses}
        self.by_family = {family: socket.socket(family, socket.SOCK_DGRAM) for family in families}
        for each in self.by_family.values():
            each.settimeout(0)

    def close(self) -> None:
        for each in self.by_family.values():
            each.close()

    def send(self, data: bytes, address: Address) -> None:
        """Send a datagram. Errors are ignored: it may get lost anyway."""
        with suppress(OSError):
            self.by_family[address_family(address)].sendto(data, address)

    def receive(self, seconds: float, handle: Callable[[bytes], object]) -> None:
        """Wait for datagrams, at most this long, and pass each to `handle`."""
        for each in select.select(list(self.by_family.values()), [], [], max(0.0, seconds))[0]:
            with suppress(OSError):
                handle(each.recv(DATAGRAM_BYTES_MAX))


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
        self._positions = Positions()
        self._view = ObserverView(self._observer, access.space)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        """Close the sockets."""
        self._sockets.close()

    def space(self) -> SpaceState:
        """Return the space as the factory that answers sees it now.

        Raises:
            ClientError: no factory answers, or the answer is not complete in time.
        """
        observer = self._observer
        began = time.monotonic()
        observer.sync_now(began)
        self._run(began + self._timeout_seconds, lambda: observer.responder is not None)
        if observer.responder is None:
            raise _no_answer_error(self._access)
        wait = FIRST_READING_SECONDS if observer.synced_at is None else self._timeout_seconds
        self._run(began + wait, lambda: (observer.synced_at or 0.0) >= began)
        if (observer.synced_at or 0.0) < began:
            text = f"{observer.responder.name} responded but did not finish sending within {wait:g} s"
            raise ClientError("remote.incomplete", text, "try again", exit_code=Exit.TOO_SLOW)
        now = time.monotonic()
        state = space_state(self._view.view(now), self._access.space, observer.responder.name, time.time())
        reported = reported_in_rows(observer.table, now)
        return msgspec.structs.replace(
            state,
            targets=self._positions.give(state.targets),
            troubles=troubles_of(reported, now),
            unreported=unreported(reported),
        )

    def _run(self, until: float, done: Callable[[], bool]) -> None:
        observer = self._observer
        while not done() and (now := time.monotonic()) < until:
            if observer.next_timer() <= now:
                observer.wake(now)
            for datagram in observer.drain():
                self._sockets.send(datagram.data, datagram.address)
            wait = min(until, observer.next_timer()) - now
            self._sockets.receive(wait, lambda data: observer.receive(data, time.monotonic()))
        self._view.take_events(time.monotonic())


def _no_answer_error(access: Access) -> ClientError:
    asked = ", ".join(f"{host} port {port}" for host, port in access.addresses)
    text = f"no factory in space {access.space!r} responded at {asked}"
    remedy = "to find out why, run `vacnet peers check` with the same --peer, --key and --name"
    return ClientError("remote.no-answer", text, remedy, exit_code=Exit.TOO_SLOW)


# --- machines ---------------------------------------------------------------------------------------

SILENCE_SECONDS = 5.0
"""A factory that has sent nothing new for this long counts as silent."""


def read_machines(access: Access, ended: int) -> Machines:
    """Return the machines of the factory at the first address that answers, with the last `ended` ones.

    Raises:
        ClientError: no address answers.
    """
    import asyncio  # late, like the next: reading the space needs neither

    from vacnet.factory.queries.remote import QuerySender

    async def ask(sockets: Sockets) -> Machines:
        sender = QuerySender(sockets.send)
        for each in sockets.by_family.values():
            asyncio.get_running_loop().add_reader(each, sockets.receive, 0, sender.take)
        for address in access.addresses:
            with suppress(TimeoutError):
                return await sender.read_machines(access.key, address, ended, SILENCE_SECONDS)
        raise _no_answer_error(access)

    with closing(Sockets(access.addresses)) as sockets:
        return asyncio.run(ask(sockets))


# --- the dashboard ----------------------------------------------------------------------------------


def _only_on_host(what: str, command: str) -> Callable[..., NoReturn]:
    """Return a method that raises an error with the command to run on the factory's own host."""

    def refuse(_self: object, *arguments: object, **_: object) -> NoReturn:
        remedy = f"run `{command.format(*arguments)}` on the factory's host"
        text = f"cannot show {what} with --peer"
        raise ClientError("remote.unsupported", text, remedy, exit_code=Exit.WRONG_USE)

    return refuse


class RemoteSource:
    """The dashboard's source (`console.dashboard.data.Source`) for a space that is asked over the network."""

    def __init__(self, reader: SpaceReader, access: Access) -> None:
        """Read the space with `reader`, and machines with `access`."""
        self._reader = reader
        self._access = access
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
        access = self._access
        if address := parse_address(self._addresses.get(factory, "")):
            access = Access((address,), access.key, access.space)
        elif factory != self._responder:
            text = f"the address of {factory} is unknown"
            remedy = "run `vacnet machines` on its host"
            raise ClientError("remote.no-address", text, remedy, exit_code=Exit.NO_INPUT)
        return read_machines(access, ended)

    peers = _only_on_host("peers", "vacnet peers list")
    events = _only_on_host("events", "vacnet events -f")
    why = _only_on_host("the reasons for decisions", "vacnet why {}")
    decision = _only_on_host("decisions", "vacnet why --at TIME")
    log_tail = _only_on_host("logs", "vacnet logs {} --tail {}")
    past = _only_on_host("history", "vacnet space")

    def _refuse(self, *_: object, **__: object) -> NoReturn:
        remedy = "run the command on the factory's host"
        raise ClientError("remote.read-only", "--peer is read-only", remedy, exit_code=Exit.WRONG_USE)

    drain = undrain = stop = hold = _refuse
