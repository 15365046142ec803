"""`vacnet peers`: lists and edits the peers, and checks which of them answer."""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Sequence
from functools import reduce
from pathlib import Path
from typing import Annotated

import msgspec

from vacnet.api.answers import Peers, PeerState
from vacnet.api.client import ClientError
from vacnet.cli import output
from vacnet.cli.app import (
    DEFAULT_OUTPUT,
    LOCAL,
    NO_PEERS,
    PEER,
    FactoryOptions,
    OutputOptions,
    RemoteOptions,
    group,
)
from vacnet.cli.checks.peers import check_peers
from vacnet.cli.edit_file import edit
from vacnet.cli.remove_host import STILL_RUNS, known_as, remove_if_away
from vacnet.command_errors import CommandError, UsageError, suggest
from vacnet.config.file_problems import EditError
from vacnet.config.show import example_peers
from vacnet.config.text import ADDRESS_FORM, parse_address
from vacnet.console.host_names import as_ranges
from vacnet.console.peers import check_view, listed_view, peers_view
from vacnet.console.status_line import WaitingLine
from vacnet.exits import Exit
from vacnet.gossip.liveness import Liveness
from vacnet.host.load_config import load_config, peers_file, read_peers_file
from vacnet.quantities import plural
from vacnet.site.ranges import expand


class PeersFileChanged(msgspec.Struct, frozen=True, kw_only=True):
    """A change to a peers file."""

    schema: int = 1
    file: str
    peer: str
    changed: bool
    """False if no change was needed."""
    removed_factory: str = ""
    """The stopped or unreachable factory that was removed from the whole space. Empty if there was none."""
    added: tuple[str, ...] = ()
    """The peers that `vacnet peers add` has added. If several were given, `peer` is the first of those."""


app = group("peers")
_NUMBERS = re.compile(r":?[0-9]+")
_COMMA = re.compile(r",(?![^\[]*\])")
"""Outside of brackets."""
_RANGE = re.compile(r"\[[^:]*\]")
"""The brackets of an IPv6 address have colons."""


@app.command(name="list")
def list_(*, options: FactoryOptions = LOCAL) -> None:
    """List the peers in the peers file and all other known factories, with their states.

    If the factory is not running, the command lists only the contents of the file.

    Example: vacnet peers list

    Args:
        options: Whom to ask and how to print.
    """
    try:
        answer = output.client_for(options).peers()
    except ClientError as error:
        if error.exit_code != Exit.NO_DAEMON:
            raise
        _list_file(error, options)
    else:
        output.print_table(answer, lambda state: peers_view(state, time.time()), options)


def _list_file(no_factory: ClientError, options: FactoryOptions) -> None:
    """List the peers in the peers file, and print on stderr why the factory's list is missing."""
    try:
        path = peers_file(options.config)
    except CommandError as error:
        raise no_factory from error
    peers, problems = read_peers_file(path)
    names = tuple(peer.name_as_written for peer in peers)
    warnings = tuple(map(str, problems))
    output.print_message(f"vacnet: showing only the names in the peers file, because {no_factory}")
    if not options.json:
        output.print_view(listed_view(names, str(path), warnings), options)
        return
    states = (
        PeerState(
            name=name,
            configured=True,
            address="",
            state=Liveness.UNKNOWN,
            heard_seconds=None,
            note="no factory answers",
        )
        for name in names
    )
    output.print_json(Peers(factory="", time=time.time(), peers=tuple(states), warnings=warnings))


@app.command
def add(
    peer: str, /, *more: str, config: Path | None = None, options: OutputOptions = DEFAULT_OUTPUT
) -> None:
    """Add hosts to the peers file. A running factory applies the change within seconds.

    To connect two hosts, run this command on either of them. The other host learns
    about the first host automatically.

    Example: vacnet peers add vac02.example.org

    Example: vacnet peers add 'wn[01-12].example.org' gpu.example.org

    Args:
        peer: Address of the other host: host, host:port or [IPv6]:port; or a range of hosts.
        more: Further hosts or ranges.
        config: Settings that give the path of the peers file; default: /etc/vacnet.
        options: How to print.
    """
    from vacnet.config.peers_file import add_peers  # late: it imports an editor of TOML

    peers = _other_hosts((peer, *more), config)
    listed = {(one.host, one.port) for one in read_peers_file(peers_file(config))[0]}
    path, changed = _edit(config, lambda toml: add_peers(toml, peers))
    added = tuple(one for one in peers if parse_address(one) not in listed)
    lines = [
        f"{','.join(as_ranges(names)) if names[1:] else names[0]} {verbs[len(names) > 1]} {path}"
        for names, verbs in (
            (added, ("was added to", "were added to")),
            ([one for one in peers if one not in added], ("is already in", "are already in")),
        )
        if names
    ]
    if changed:
        new = "they are new hosts, set them" if added[1:] else "it is a new host, set it"
        lines.append(f"if {new} up with `vacnet config push`; add --package FILE to install vacnet")
    result = PeersFileChanged(file=str(path), peer=peers[0], changed=changed, added=added)
    output.print_result(result, "\n".join(lines), options)


def _other_hosts(given: Sequence[str], config: Path | None) -> list[str]:
    """Return each address once. A range may include this factory, so that all hosts can use one command."""
    lists = (text for one in given for text in _COMMA.split(one))
    names = [name for text in lists for name in (expand([text]) if _RANGE.search(text) else [text])]
    peers: dict[tuple[str, int], str] = {}
    for name in names:
        if (address := parse_address(name)) is None:
            text = f"{name!r} is not a valid address: expected {ADDRESS_FORM}"
            raise UsageError("usage.bad-address", text, "nothing was changed")
        peers.setdefault(address, name)
    own = _own_addresses(config)
    if not (others := [name for address, name in peers.items() if address not in own]):
        text = f"{names[0]} is this factory's own address"
        raise UsageError("peer.is-self", text, "nothing was changed. Specify another host")
    return others


def _own_addresses(config: Path | None) -> set[tuple[str, int]]:
    if (settings := load_config(config).settings) is None:
        return set()
    listens = [found for found in map(parse_address, settings.space.listen) if found]
    return {*listens, *((settings.factory.name, port) for _, port in listens)}


def _edit(config: Path | None, change: Callable[[str], str]) -> tuple[Path, bool]:
    """Change the peers file; return its path, and whether it is different."""
    path = peers_file(config)
    _, problems = read_peers_file(path)
    if fatal := [problem for problem in problems if problem.fatal]:
        raise CommandError(fatal[0].code, str(fatal[0]), "nothing was changed", exit_code=Exit.BAD_SETTINGS)
    try:
        return path, edit(path, change, example_peers)
    except EditError as error:
        raise CommandError(error.problem.about(f"{path} was not changed")) from error


@app.command
def remove(peer: Annotated[str, PEER], /, *, options: FactoryOptions = LOCAL) -> None:
    """Remove a host from the peers file and, if it is stopped or unreachable, from the space.

    After a host has been removed from the space, the other hosts no longer report
    it as missing or count its workers. The host rejoins if its factory is started
    again. One host is enough: the others then ignore their own lines for the
    host. Repeat it only on hosts that deliver pushes.

    A host whose factory is running stays in the space. To block such a host, add
    the name of its factory to `exclude` in [space] on all hosts.

    Example: vacnet peers remove vac02.example.org

    Args:
        peer: Name of the host's factory, or its address as written in the peers file.
        options: Settings that name the peers file, whom to ask who was met, and how to print.
    """
    from vacnet.config.peers_file import remove_peer  # late: it imports an editor of TOML

    known = known_as(peer, options)
    entries = [one.name for one in known if one.configured]
    path, changed = _edit(options.config, lambda toml: reduce(remove_peer, (peer, *entries), toml))
    factory = remove_if_away(known, options)
    if not (changed or factory):
        hint = STILL_RUNS if known else _why_not_listed(peer, path)
        raise CommandError("peer.not-listed", f"{peer} is not in {path}", hint, exit_code=Exit.NO_INPUT)
    places = filter(None, (str(path) if changed else "", "the whole space" if factory else ""))
    text = f"{peer} was removed from {' and from '.join(places)}"
    result = PeersFileChanged(file=str(path), peer=peer, changed=changed, removed_factory=factory)
    output.print_result(result, f"{text}; {STILL_RUNS}" if known and not factory else text, options)


def _why_not_listed(peer: str, path: Path) -> str:
    names = [one.name_as_written for one in read_peers_file(path)[0]]
    listed = "`vacnet peers list` shows the peers in the file" if names else "the file lists no peers"
    # Hosts whose names differ only in a number are different hosts, and not typing errors.
    similar = [name for name in names if _NUMBERS.sub("", name) != _NUMBERS.sub("", peer)]
    return suggest(peer, similar) or f"it may have been removed already; {listed}"


@app.command
def check(*, remote: RemoteOptions = NO_PEERS, options: FactoryOptions = LOCAL) -> None:
    """Check that all known peers respond, and suggest a fix for each peer that does not.

    This command needs permission to read the key file. The exit code is 1 if a peer
    fails the check.

    Example: sudo vacnet peers check

    Example: vacnet peers check --peer vac02.example.org --key observe.key --name example

    Args:
        remote: Peers to ask in place of those known, and what to ask them with.
        options: Whom to ask for the factories met, and how to print.
    """
    with WaitingLine("checking the peers"):
        checked = check_peers(remote, options)
    output.print_table(checked, check_view, options)
    if silent := sum(not (one.answers or one.away) for one in checked.peers):
        raise CommandError(
            "peers.failed", f"{silent} of {plural(len(checked.peers), 'peer')} failed the check"
        )
