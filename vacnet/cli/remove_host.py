"""The part of `vacnet peers remove` that asks this host's factory to remove a host from the whole space."""

from __future__ import annotations

from collections.abc import Sequence

from vacnet.api.answers import PeerState
from vacnet.api.client import ClientError
from vacnet.cli import output
from vacnet.cli.app import FactoryOptions
from vacnet.cli.hosts.reach import author
from vacnet.command_errors import CommandError, UsageError
from vacnet.gossip.liveness import Liveness

STILL_RUNS = (
    "its factory is running, so it stays in the space. To remove the host, stop its factory and repeat this "
    "command. To block the host, add the name of its factory to `exclude` in [space] on all hosts"
)


def known_as(peer: str, options: FactoryOptions) -> list[PeerState]:
    """Return the factory that a name or address means, once for each of its entries in the peers file.

    Raises:
        UsageError: it is a short name that several factories have.
    """
    try:
        peers = [one for one in output.client_for(options).peers().peers if one.factory]
    except (ClientError, CommandError) as error:
        output.print_message(f"vacnet: only the peers file can be changed, because {error.problem.text}")
        return []
    names = {one.factory for one in peers if peer in {one.name, one.factory, one.address}}
    names = names or {one.factory for one in peers if one.factory.startswith(f"{peer}.")}
    if len(names) > 1:
        text = f"{peer} is ambiguous: it matches {' and '.join(sorted(names)[:2])}"
        raise UsageError("factory.ambiguous", text, "nothing was changed. Give the full name")
    return [one for one in peers if one.factory in names]


def remove_if_away(known: Sequence[PeerState], options: FactoryOptions) -> str:
    """Remove a stopped or silent factory from the space, and return its name; otherwise return nothing."""
    if not known or known[0].state == Liveness.LIVE:
        return ""
    output.client_for(options).remove_factory(known[0].factory, author())
    return known[0].factory
