"""`vacnet peers`: lists and edits the peers, and checks which of them answer.

A check sends a HELLO to each address from a separate socket. The socket is connected,
because only then does the kernel report ICMP errors (udp(7)). Full datagrams of 1,200
bytes go first, and short ones later. If only the short ones are answered, the path's
MTU is too small.
"""

from __future__ import annotations

import errno
import select
import socket
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from functools import reduce
from pathlib import Path
from random import SystemRandom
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
from vacnet.cli.edit_file import edit
from vacnet.cli.remote import DATAGRAM_BYTES_MAX, access_for, address_family, resolve_peer
from vacnet.cli.remove_host import STILL_RUNS, known_as, remove_if_away
from vacnet.command_errors import CommandError, UsageError, suggest
from vacnet.config.file_problems import EditError
from vacnet.config.show import example_peers
from vacnet.config.text import ADDRESS_FORM, format_address, parse_address
from vacnet.console.model import age
from vacnet.console.peers import CheckedPeer, PeerCheck, check_view, listed_view, peers_view
from vacnet.console.status_line import WaitingLine
from vacnet.exits import Exit
from vacnet.gossip.liveness import Liveness
from vacnet.gossip.messages import Address, Hello, Type, Welcome
from vacnet.gossip.observer import ObserverSession
from vacnet.gossip.security import Key, Rejected
from vacnet.gossip.versions import VERSION_MAX, VERSION_MIN, common_version, mismatch_message
from vacnet.host.load_config import load_config, peers_file, read_peers_file
from vacnet.problems import Problem
from vacnet.quantities import plural
from vacnet.view.notices import NAME_CONFLICT_REMEDY


class PeersFileChanged(msgspec.Struct, frozen=True, kw_only=True):
    """A change to a peers file."""

    schema: int = 1
    file: str
    peer: str
    changed: bool
    """False if no change was needed."""
    removed_factory: str = ""
    """The stopped or unreachable factory that was removed from the whole space. Empty if there was none."""


app = group("peers")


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
def add(peer: str, /, *, config: Path | None = None, options: OutputOptions = DEFAULT_OUTPUT) -> None:
    """Add a host to the peers file. A running factory applies the change within seconds.

    To connect two hosts, run this command on either of them. The other host learns
    about the first host automatically.

    Example: vacnet peers add vac02.example.org

    Args:
        peer: Address of the other host: host, host:port or [IPv6]:port.
        config: Settings that give the path of the peers file; default: /etc/vacnet.
        options: How to print.
    """
    from vacnet.config.peers_file import add_peer  # late: it imports an editor of TOML

    _check_address(peer, config)
    path, changed = _edit(config, lambda toml: add_peer(toml, peer))
    text = f"{peer} {'was added to' if changed else 'is already in'} {path}"
    if changed:
        text += "\nif it is a new host, set it up with `vacnet config push --package FILE`"
    output.print_result(PeersFileChanged(file=str(path), peer=peer, changed=changed), text, options)


def _check_address(peer: str, config: Path | None) -> None:
    """Raise CommandError for an invalid address, and for the addresses of this factory itself."""
    address = parse_address(peer)
    if address is None:
        text = f"{peer!r} is not a valid address: expected {ADDRESS_FORM}"
        raise UsageError("usage.bad-address", text, "nothing was changed")
    settings = load_config(config).settings
    if settings is None:
        return
    listens = [found for found in map(parse_address, settings.space.listen) if found]
    if address in {*listens, *((settings.factory.name, port) for _, port in listens)}:
        text = f"{peer} is this factory's own address"
        raise UsageError("peer.is-self", text, "nothing was changed. Specify another host")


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
    again.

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
    return suggest(peer, names) or listed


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
    if silent := sum(not one.answers for one in checked.peers):
        raise CommandError(
            "peers.failed", f"{silent} of {plural(len(checked.peers), 'peer')} failed the check"
        )


# --- probing addresses ------------------------------------------------------------------------------

FULL_AT_SECONDS = (0.0, 0.4)
SHORT_AT_SECONDS = (0.8, 1.2)
TIMEOUT_SECONDS = 2.5
"""How long a check takes at most. It leaves more than a second for the answer to the last datagram."""

SILENCE = Problem("peer.no-answer", "no response")
SMALL_MTU = Problem(
    "peer.small-mtu",
    "the peer responds to short datagrams but not to datagrams of 1,200 bytes, because the path MTU is "
    "below 1,280 bytes, as in some tunnels",
    "raise the MTU",
)
SOCKET_ERRORS = {
    errno.ECONNREFUSED: Problem(
        "peer.not-listening",
        "nothing is listening on this port, or a firewall is rejecting datagrams",
        "on the peer's host, check that vacnet is running (`systemctl status vacnet`), that `listen` in "
        "[space] includes this port, and that the firewall allows UDP on it",
    ),
    errno.EHOSTUNREACH: Problem(
        "peer.unreachable",
        "the host is down, or a firewall is rejecting the datagrams",
        "check that the host is up and its firewall allows UDP on this port",
    ),
    errno.ENETUNREACH: Problem(
        "peer.no-route", "this host has no route to the peer's network", "check the routes with `ip route`"
    ),
    errno.EPERM: Problem(
        "peer.own-firewall",
        "this host's firewall is blocking datagrams to the peer",
        "allow outgoing UDP to the peer's port",
    ),
    errno.EACCES: Problem(
        "peer.blocked",
        "a route or firewall is blocking this address, or it is a broadcast address",
        "check the address, `ip route` and both hosts' firewalls",
    ),
    errno.EMSGSIZE: Problem(
        "peer.packet-too-large", "1,228-byte packets are too large for the network path", "raise its MTU"
    ),
}


class Probe(msgspec.Struct):
    """One address that is checked, and the result."""

    address: Address
    socket: socket.socket
    sent: dict[int, tuple[float, bool]] = msgspec.field(default_factory=dict)
    """When each datagram was sent, and whether it was a full one, by nonce."""
    welcome: Welcome | None = None
    full: bool = False
    """Whether a full datagram was answered."""
    round_trip_seconds: float | None = None
    error: Problem | None = None

    @property
    def problem(self) -> Problem | None:
        if self.welcome is None:
            return self.error or SILENCE
        versions = self.welcome.version_min, self.welcome.version_max
        if common_version(*versions) is None:
            return Problem("peer.other-version", mismatch_message(*versions))
        return None if self.full else SMALL_MTU


class Prober:
    """Checks several addresses at the same time."""

    def __init__(self, key: Key, addresses: Iterable[Address]) -> None:
        """Open a socket for each address."""
        self._session = ObserverSession(key)
        self._rng = SystemRandom()
        self._probes = [_open(address) for address in dict.fromkeys(addresses)]

    def run(self) -> dict[Address, Probe]:
        """Check all addresses, and return the results after at most `TIMEOUT_SECONDS`."""
        began = time.monotonic()
        plan = sorted([(at, True) for at in FULL_AT_SECONDS] + [(at, False) for at in SHORT_AT_SECONDS])
        while (passed := time.monotonic() - began) < TIMEOUT_SECONDS and self._pending_probes():
            while plan and plan[0][0] <= passed:
                self._send(full=plan.pop(0)[1])
            self._receive(max(0.0, (plan[0][0] if plan else TIMEOUT_SECONDS) - passed))
        for probe in self._probes:
            probe.socket.close()
        return {probe.address: probe for probe in self._probes}

    def _pending_probes(self) -> list[Probe]:
        return [probe for probe in self._probes if not probe.full]

    def _send(self, *, full: bool) -> None:
        for probe in self._pending_probes():
            nonce = self._rng.getrandbits(64) or 1
            probe.sent[nonce] = time.monotonic(), full
            hello = Hello(nonce, version_min=VERSION_MIN, version_max=VERSION_MAX)
            data = self._session.seal(Type.HELLO, hello, probe.address, full=full).data
            with _noting_errors(probe):
                probe.socket.send(data)

    def _receive(self, seconds: float) -> None:
        probes = {probe.socket: probe for probe in self._pending_probes()}
        for ready in select.select(list(probes), [], [], seconds)[0]:
            probe = probes[ready]
            with _noting_errors(probe), suppress(Rejected):
                _, message = self._session.open(ready.recv(DATAGRAM_BYTES_MAX))
                if isinstance(message, Welcome) and message.echo in probe.sent:
                    at, full = probe.sent.pop(message.echo)
                    probe.welcome = message
                    probe.full = probe.full or full
                    probe.round_trip_seconds = time.monotonic() - at


def _open(address: Address) -> Probe:
    probe = Probe(address, socket.socket(address_family(address), socket.SOCK_DGRAM))
    probe.socket.settimeout(0)
    with _noting_errors(probe):
        probe.socket.connect(address)
    return probe


@contextmanager
def _noting_errors(probe: Probe) -> Iterator[None]:
    """Record the first error of a probe's socket; later errors are only consequences of it."""
    try:
        yield
    except OSError as error:
        unknown = Problem("peer.send-failed", f"cannot send to the peer: {error.strerror}")
        probe.error = probe.error or SOCKET_ERRORS.get(error.errno or 0, unknown)


# --- explaining the results, with the help of this host's factory -----------------------------------

LOOKUPS_AT_ONCE = 8
LIVE_SECONDS = 2.0
"""Two heartbeats: a factory that was heard within this time is still running."""
STILL_HEARD = (
    ", so the peer is running. It may lack the key that this check uses, or a firewall may allow only "
    "datagrams sent from the factory's port"
)


def check_peers(remote: RemoteOptions, options: FactoryOptions) -> PeerCheck:
    """Check the peers that the options name or, by default, all peers that this host knows.

    Raises:
        CommandError: there are no peers to check, or there is no key.
    """
    access = access_for(RemoteOptions(key=remote.key, name=remote.name), options.config)
    known = None
    if not remote.peer:
        known = output.ask_if_running(
            lambda client: client.peers(), options, "checking only the peers in the peers file"
        )
    discovered = known.peers if known else ()
    names = list(remote.peer) or _names(options.config, discovered)
    if not names:
        raise CommandError(
            "peers.none",
            "there are no peers to check",
            "add a peer with `vacnet peers add HOST`, or specify a peer with --peer",
        )
    with ThreadPoolExecutor(LOOKUPS_AT_ONCE) as pool:
        found = dict(zip(names, pool.map(resolve_peer, names), strict=True))
    probes = Prober(access.key, [address for addresses, _ in found.values() for address in addresses]).run()
    states = {called: state for state in discovered for called in (state.address, state.name)}
    peers = []
    for name in names:
        addresses, problem = found[name]
        asked = [probes[address] for address in addresses]
        # The best answer counts, because a host may have addresses on which the factory does not listen.
        best = min(asked, key=lambda probe: (bool(probe.problem), probe.welcome is None), default=None)
        if best and best.welcome:
            problem = best.problem or _name_conflict(best, best.welcome, probes.values())
        elif best:
            problem = _explain_silence(best, states.get(name), known)
        peers.append(_peer_result(name, best, problem))
    return PeerCheck(space=access.space, peers=tuple(peers))


def _names(config: Path | None, discovered: Iterable[PeerState]) -> list[str]:
    listed, problems = read_peers_file(peers_file(config))
    for problem in problems:
        output.print_message(str(problem))
    others = (state for state in discovered if not state.configured and state.state != Liveness.DEPARTED)
    names = [
        *(peer.name_as_written for peer in listed),
        *(state.address for state in others if state.address),
    ]
    return list(dict.fromkeys(names))


def _peer_result(name: str, probe: Probe | None, problem: Problem | None) -> CheckedPeer:
    return CheckedPeer(
        name=name,
        answers=probe is not None and not probe.problem,
        address=format_address(*probe.address) if probe else "",
        factory=probe.welcome.name if probe and probe.welcome else "",
        round_trip_seconds=probe.round_trip_seconds if probe else None,
        words=str(problem or ""),
        mute=probe is not None and probe.problem == SILENCE,
        problem=problem,
    )


def _explain_silence(probe: Probe, state: PeerState | None, known: Peers | None) -> Problem | None:
    """Return why a peer does not answer, with what this host's factory knows about it."""
    if known and (why := known.refused.get(format_address(*probe.address))):
        return Problem("peer.refused", why)
    if known and known.other_warnings is None and state and state.note:  # from an older daemon
        return Problem("peer.noted", state.note)
    if state is not None and state.state == Liveness.DEPARTED:
        remedy = "if it should be running, run `systemctl start vacnet` on its host"
        return Problem("peer.stopped", f"the factory was stopped {age(state.heard_seconds)} ago", remedy)
    if probe.error or state is None or state.heard_seconds is None:
        return probe.problem
    heard = f"this host's factory last heard from the peer {age(state.heard_seconds)} ago"
    hint = f"{heard}{STILL_HEARD if state.heard_seconds < LIVE_SECONDS else ''}"
    return msgspec.structs.replace(SILENCE, remedy=hint)


def _name_conflict(own: Probe, welcome: Welcome, probes: Iterable[Probe]) -> Problem | None:
    """Return a problem if another probe was answered by a different factory with the same name."""
    others = [
        format_address(*probe.address)
        for probe in probes
        if (theirs := probe.welcome)
        and theirs.name == welcome.name
        and theirs.instance not in {welcome.instance, b""}  # empty in an answer that was cut short
    ]
    if not others or not welcome.instance:
        return None
    at = " and ".join((format_address(*own.address), *others))
    text = f"two factories named {welcome.name} are running, at {at}"
    return Problem("name.conflict", text, NAME_CONFLICT_REMEDY)
