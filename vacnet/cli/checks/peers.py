"""Checks which peers respond, for `vacnet peers check` and `vacnet doctor`.

A check sends a HELLO to each address from a separate socket. The socket is connected, because only then does
the kernel report ICMP errors (udp(7)). Full datagrams of 1,200 bytes go first, and short ones later. If only
the short ones are answered, the path's MTU is too small.

A connected socket does not get answers from another address, so a second socket that is not connected asks
those peers that stay silent.
"""

from __future__ import annotations

import errno
import select
import socket
import time
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from random import SystemRandom

import msgspec

from vacnet.api.answers import Peers, PeerState
from vacnet.api.space import AWAY
from vacnet.cli import output
from vacnet.cli.app import FactoryOptions, RemoteOptions
from vacnet.cli.remote import DATAGRAM_BYTES_MAX, access_for, address_family, resolve_peer
from vacnet.command_errors import CommandError
from vacnet.config.text import format_address
from vacnet.console.model import age
from vacnet.console.peers import CheckedPeer, PeerCheck
from vacnet.gossip.liveness import Liveness
from vacnet.gossip.messages import Address, Hello, Type, Welcome
from vacnet.gossip.observer import ObserverSession
from vacnet.gossip.security import Key, Rejected
from vacnet.gossip.versions import VERSION_MAX, VERSION_MIN, common_version, mismatch_message
from vacnet.host.load_config import peers_file, read_peers_file
from vacnet.problems import Problem
from vacnet.view.notices import NAME_CONFLICT_REMEDY

# --- probing addresses ------------------------------------------------------------------------------

FULL_AT_SECONDS = (0.0, 0.4)
SHORT_AT_SECONDS = (0.8, 1.2)
TIMEOUT_SECONDS = 2.5
"""It leaves more than a second for the answer to the last datagram."""
OTHER_SOURCE_SECONDS = 0.5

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


def _from_other_source(source: Address) -> Problem:
    text = (
        f"the peer responds from another of its addresses, {source[0]}, so NAT or a firewall may drop its "
        "responses"
    )
    return Problem("peer.other-source", text, f"upgrade vacnet there, or list the peer as {source[0]}")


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
    other_source: Address | None = None
    """Where its answer to the socket that is not connected came from, if not from `address`."""

    @property
    def problem(self) -> Problem | None:
        if self.welcome is None:
            return _from_other_source(self.other_source) if self.other_source else self.error or SILENCE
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
        """Check all addresses, and return the results within a few seconds."""
        began = time.monotonic()
        plan = sorted([(at, True) for at in FULL_AT_SECONDS] + [(at, False) for at in SHORT_AT_SECONDS])
        while (passed := time.monotonic() - began) < TIMEOUT_SECONDS and self._pending_probes():
            while plan and plan[0][0] <= passed:
                self._send(full=plan.pop(0)[1])
            self._receive(max(0.0, (plan[0][0] if plan else TIMEOUT_SECONDS) - passed))
        for probe in self._probes:
            probe.socket.close()
        self._ask_unconnected([one for one in self._probes if one.problem == SILENCE])
        return {probe.address: probe for probe in self._probes}

    def _ask_unconnected(self, silent: Sequence[Probe]) -> None:
        asked = {self._rng.getrandbits(64) or 1: probe for probe in silent}
        with ExitStack() as stack:
            families = {address_family(probe.address) for probe in silent}
            sockets = {one: stack.enter_context(socket.socket(one, socket.SOCK_DGRAM)) for one in families}
            for nonce, probe in asked.items():
                with suppress(OSError):
                    data = self._hello(nonce, probe, full=False)
                    sockets[address_family(probe.address)].sendto(data, probe.address)
            end = time.monotonic() + OTHER_SOURCE_SECONDS
            while asked and (left := end - time.monotonic()) > 0:
                for ready in select.select(list(sockets.values()), [], [], left)[0]:
                    with suppress(OSError, Rejected):
                        data, source = ready.recvfrom(DATAGRAM_BYTES_MAX)
                        _, message = self._session.open(data)
                        if isinstance(message, Welcome) and (one := asked.pop(message.echo, None)):
                            one.other_source = None if source[:2] == one.address else source[:2]

    def _hello(self, nonce: int, probe: Probe, *, full: bool) -> bytes:
        hello = Hello(nonce, version_min=VERSION_MIN, version_max=VERSION_MAX)
        return self._session.seal(Type.HELLO, hello, probe.address, full=full).data

    def _pending_probes(self) -> list[Probe]:
        return [probe for probe in self._probes if not probe.full]

    def _send(self, *, full: bool) -> None:
        for probe in self._pending_probes():
            nonce = self._rng.getrandbits(64) or 1
            probe.sent[nonce] = time.monotonic(), full
            with _noting_errors(probe):
                probe.socket.send(self._hello(nonce, probe, full=full))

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
OF_HOSTS_THAT_ARE_OFF = frozenset({SILENCE.code, "peer.unreachable", "peer.not-listening", "peer.stopped"})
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
        result = _peer_result(name, best, problem)
        seems_off = best is None or (problem is not None and problem.code in OF_HOSTS_THAT_ARE_OFF)
        if seems_off and name in states and states[name].is_away:  # its name may last only as long as a lease
            result = msgspec.structs.replace(result, away=True, words=AWAY, problem=None)
        peers.append(result)
    return PeerCheck(space=access.space, peers=tuple(peers))


def _names(config: Path | None, discovered: Sequence[PeerState]) -> list[str]:
    listed, problems = read_peers_file(peers_file(config))
    for problem in problems:
        output.print_message(str(problem))
    others = (state for state in discovered if not state.configured and state.state != Liveness.DEPARTED)
    removed = {state.name for state in discovered if state.removed}
    names = [
        *(peer.name_as_written for peer in listed if peer.name_as_written not in removed),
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
    if probe.error or probe.other_source or state is None or state.heard_seconds is None:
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
