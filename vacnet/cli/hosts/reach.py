"""Finds the way to a factory by its name: this host's control socket, or ssh."""

from __future__ import annotations

import getpass
import os
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager, suppress

from msgspec.structs import replace

from vacnet.api.answers import Route
from vacnet.api.client import Client, ClientError
from vacnet.cli import output
from vacnet.cli.app import FactoryOptions
from vacnet.command_errors import UsageError
from vacnet.exits import Exit

ROUTE_SECONDS = 10.0
"""This host's factory asks the other one where its control socket is, and gives up sooner."""
NO_ROUTES = ("control.no-factory", "request.unknown-path")
"""This host has no factory, or an older one. The name must then be one for ssh."""


def check_factory_name(factory: str | None) -> None:
    if factory == "":
        raise UsageError("usage.empty", "--factory is empty", "`vacnet factories` lists the names")


def route_to(factory: str, options: FactoryOptions) -> Route:
    """Return how to reach a factory; raise ClientError if this host's factory does not know it."""
    check_factory_name(factory)
    try:
        route = output.client_for(options, ROUTE_SECONDS).route(factory)
    except ClientError as error:
        is_chosen = bool(options.socket or options.config) and error.exit_code == Exit.NO_DAEMON
        if error.problem.code not in NO_ROUTES or is_chosen:
            raise
        return Route(factory=factory, hosts=(factory,))
    is_short = factory != route.factory  # ssh may know it only as it was typed
    return replace(route, hosts=(factory, *route.hosts)) if is_short else route


@contextmanager
def connected(
    route: Route | None,
    options: FactoryOptions,
    words: Sequence[str],
    timeout_seconds: float = output.ANSWER_SECONDS,
    *,
    may_prompt: bool = True,
) -> Iterator[Client]:
    """Yield a client of the factory at the end of a route, or of this host's if there is none.

    `words` is the command that the admin can run there instead.
    """
    if route is None or route.itself:
        yield output.client_for(options, timeout_seconds)
        return
    from vacnet.site.ssh.client import SshClient  # late: most commands stay on this host

    with closing(SshClient(route, timeout_seconds, words, may_prompt=may_prompt)) as client:
        yield client


@contextmanager
def client_of(factory: str | None, options: FactoryOptions, words: Sequence[str]) -> Iterator[Client]:
    """Do the same for the value of `--factory`."""
    with connected(None if factory is None else route_to(factory, options), options, words) as client:
        yield client


def author(*, by_ssh: bool = False) -> str:
    """Return whom to name in an order. The factory uses it only if root sends it, by sudo or by ssh."""
    user = os.environ.get("SUDO_USER", "")
    if by_ssh:
        with suppress(KeyError, OSError):  # this user has no name
            return user or getpass.getuser()
    return user
