"""CPU time of a factory for each datagram: junk, forged ones, heartbeats, announcements of ten rows.

Measured is what the UDP reader calls, `EventLoop.feed`, with a real agent behind it that knows a hundred
other factories and whose effects go nowhere. The best of several rounds counts: other load of the host comes
in bursts. A factory that encrypts and one that does not take turns.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Iterator
from random import Random

from tools.bench.figure import Figure, encrypted
from vacnet.agent import events
from vacnet.agent.agent import Agent
from vacnet.agent.events import AgentSettings, DatagramReceived, Effect, KeysChanged, Restored, Woke
from vacnet.config.model import Target
from vacnet.factory.event_loop import EventLoop, Handler
from vacnet.gossip import codec
from vacnet.gossip.messages import Address, Announce, Hello, Type, Welcome, decode, encode
from vacnet.gossip.rows import TargetRow, initial_window
from vacnet.gossip.security import Header, Key, Rejected, factory_id, make_key
from vacnet.gossip.wire_rows import WireTarget

SPACE = "bench"
SECRET = bytes(range(32))
PEERS = 100
ROWS = 10
ROUND = 1000
ROUNDS = 15


class Peer:
    """Another factory, which seals its datagrams in order."""

    def __init__(self, number: int, key: Key) -> None:
        """Take a name and an address by the number."""
        self._key = key
        self.name = f"factory{number}.example.org"
        self.address: Address = (f"10.0.{number // 250}.{1 + number % 250}", 8885)
        self._sequence = 0
        self._version = 0

    def datagram(self, kind: Type, body: bytes) -> bytes:
        """Return the next datagram."""
        self._sequence += 1
        return self._key.seal(Header(kind, self._key.id, factory_id(self.name), 1, self._sequence), body)

    def heartbeat(self) -> bytes:
        """Return an announcement of nothing."""
        at = self._version
        message = Announce(at, at, at, urgent=False, factory=None, rows=[], padding=b"0")
        return self.datagram(Type.ANN, encode(message))

    def rows(self, prefix: str) -> bytes:
        """Return an announcement of ten rows that changed."""
        start, end = self._version, self._version + ROWS
        self._version = end
        rows = [_row(f"{prefix}{number}", start + 1 + number) for number in range(ROWS)]
        message = Announce(start, end, end, urgent=False, factory=None, rows=rows)
        return self.datagram(Type.ANN, encode(message))


def _row(target: str, version: int) -> WireTarget:
    row = TargetRow(
        target=target,
        window=initial_window(0.0),
        machines_running=version % 7,
        processors_running=version % 7,
        tried=version % 5,
        share=0.1,
    )
    return codec.target_to_wire(row, version, 0.0)


_RANDOM = Random(2)
DATAGRAMS: dict[str, Callable[[Peer], bytes]] = {
    "junk": lambda _peer: _RANDOM.randbytes(200),
    "forged tag": lambda peer: peer.heartbeat()[:-16] + bytes(16),
    "beat": Peer.heartbeat,
    f"{ROWS} rows, not ours": lambda peer: peer.rows("other"),
    f"{ROWS} rows": lambda peer: peer.rows("target"),
}
"""Kind to what makes one."""


class Factory:
    """An agent behind an event loop, which knows its peers."""

    def __init__(self, *, encrypts: bool) -> None:
        """Make it and greet the peers."""
        self.key = make_key("member", SECRET, SPACE, encrypts=encrypts)
        self._sent: list[events.Send] = []
        targets = tuple(Target(name=f"target{n}", target_share=0.0) for n in range(ROWS))
        settings = AgentSettings(space=SPACE, factory="here.example.org", processors=8, targets=targets)
        restored = Restored(epoch=1, instance=b"here")
        agent = Agent(settings, restored, KeysChanged((("member", SECRET, encrypts),)), Random(1), 0.0)
        handlers: dict[type[Effect], Handler] = dict.fromkeys(Effect.__args__, self._handle)
        self.loop = EventLoop(agent, time.monotonic, handlers, lambda _most: None, _fail)
        self.peers = [Peer(number, self.key) for number in range(PEERS)]
        for peer in self.peers:
            self._greet(peer)

    def _handle(self, effect: Effect) -> None:
        if isinstance(effect, events.Send):
            self._sent.append(effect)

    def _greet(self, peer: Peer) -> None:
        """Have a peer greet, and echo the nonce that comes back."""
        hello = Hello(1, peer.name.encode()[:8], peer.name, padding=bytes(300))
        self._sent.clear()
        self.loop.feed(DatagramReceived(peer.datagram(Type.HELLO, encode(hello)), peer.address))
        nonce = 0
        for sent in self._sent:
            header, body = self.key.open(sent.data)
            if header.type == Type.WELCOME and sent.address == peer.address:
                message = decode(Type.WELCOME, body)
                nonce = message.nonce if isinstance(message, Welcome) else 0
        welcome = encode(Welcome(nonce, 0, peer.name.encode()[:8], peer.name))
        self.loop.feed(DatagramReceived(peer.datagram(Type.WELCOME, welcome), peer.address))

    def microseconds(self, make: Callable[[Peer], bytes]) -> float:
        """Return the CPU time for one datagram of a kind in one round."""
        peers = [self.peers[number % PEERS] for number in range(ROUND)]
        datagrams = [DatagramReceived(make(peer), peer.address) for peer in peers]
        feed = self.loop.feed
        began = time.thread_time()
        for datagram in datagrams:
            feed(datagram)
        spent = time.thread_time() - began
        feed(Woke(0.0))  # what the agent decides on the rows is not the datagrams' time
        return 1e6 * spent / ROUND


def floor_microseconds(make: Callable[[Peer], bytes], key: Key) -> float:
    """Return the CPU time for tag and decoding alone; 0 for a datagram that is refused."""
    peer = Peer(0, key)
    datagrams = [make(peer) for _ in range(ROUND)]
    began = time.thread_time()
    try:
        for data in datagrams:
            decode(Type.ANN, key.open(data)[1])
    except Rejected:
        return 0.0
    return 1e6 * (time.thread_time() - began) / ROUND


def _fail(error: Exception) -> None:
    raise error


def measure(_seconds: float) -> Iterator[Figure]:
    """Measure all kinds; it takes seconds."""
    yield from asyncio.run(_figures())


async def _figures() -> list[Figure]:
    plain, secret = Factory(encrypts=False), Factory(encrypts=True)
    how = f"whole path with the agent, {PEERS} factories known, best of {ROUNDS} x {ROUND}"
    figures = []
    for name, make in DATAGRAMS.items():
        rounds = [
            (plain.microseconds(make), secret.microseconds(make), floor_microseconds(make, plain.key))
            for _ in range(ROUNDS)
        ]
        own, own_encrypted, floor = map(min, zip(*rounds, strict=True))
        figure = Figure(f"received: {name}", own, "us of CPU", None, how, floor or None)
        figures += [figure, encrypted(figure, own_encrypted)]
    plain.loop.close()
    secret.loop.close()
    return figures
