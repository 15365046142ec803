"""Finds the control socket of a factory, and asks it for the names that a shell completes."""

from __future__ import annotations

import os
import signal
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Literal, NoReturn

from vacnet.api.client import Client, ClientError, default_socket
from vacnet.command_errors import CommandError
from vacnet.paths import exists

NameKind = Literal["targets", "machines", "factories", "peers"]


def find_socket(socket: Path | None, config: Path | None) -> Path | None:
    """Return the control socket from --socket, VACNET_SOCKET or --config, in this order; None: the usual."""
    if socket or os.environ.get("VACNET_SOCKET") or (config is None and exists(default_socket())):
        return socket
    from vacnet.host.load_config import control_socket  # late: it reads the settings

    try:
        return control_socket(config)
    except CommandError:
        if config is None:  # a host does not need settings in the default place
            return None
        raise


# --- names for completion ---------------------------------------------------------------------------

TIMEOUT_SECONDS = 0.3
"""The user has pressed Tab and is waiting."""
ENDED_MACHINES = 20
"""How many ids of ended machines the shell offers as completions for `vacnet logs ID`."""


def live_names(kind: NameKind, socket: Path | None, config: Path | None) -> tuple[str, ...]:
    """Return the names of one kind from the running factory; none if it does not answer in time."""
    with suppress(ClientError, CommandError, OSError), _time_limit():
        found = _names(kind, Client(find_socket(socket, config), TIMEOUT_SECONDS))
        return tuple(name for name in dict.fromkeys(found) if name.isprintable() and " " not in name)
    return ()


def _names(kind: NameKind, client: Client) -> Iterable[str]:
    match kind:
        case "targets":
            return [target.name for target in client.space().targets]
        case "factories":
            return [factory.name for factory in client.space().factories]
        case "machines":  # ended ones by id, because their names are used again
            machines = client.machines(ENDED_MACHINES).machines
            return [machine.name if machine.ended is None else machine.id for machine in machines]
        case "peers":
            peers = client.peers().peers
            return [peer.name if peer.configured else peer.address or peer.name for peer in peers]


@contextmanager
def _time_limit() -> Iterator[None]:
    """Raise TimeoutError if the whole block takes too long, even if data keeps arriving."""

    def expire(*_: object) -> NoReturn:
        raise TimeoutError

    before = signal.signal(signal.SIGALRM, expire)
    signal.setitimer(signal.ITIMER_REAL, TIMEOUT_SECONDS)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, before)
