"""Thousands of factories as one real factory hears them: all answers and news come from one socket.

Each has an address of its own in 127.0.0.0/8 and seals its own datagrams, but they share one table, so no
more is computed than the factory that is measured asks for. They greet, answer, sync, send heartbeats and
change rows at the rates of a space at work. They do not relay to each other.
"""

from __future__ import annotations

import select
import socket
import struct
import time
from collections.abc import Callable
from itertools import takewhile
from random import Random

from vacnet.gossip import replication
from vacnet.gossip.anti_entropy import AntiEntropy, Pulls, entry_of, pack_hashes
from vacnet.gossip.constants import (
    DATAGRAM_BYTES_MAX,
    MEMBERS_MAX,
    PULL_GAP_SECONDS,
    bucket_count,
    heartbeat_seconds,
)
from vacnet.gossip.core import Core, GossipConfig
from vacnet.gossip.membership import Membership
from vacnet.gossip.messages import (
    Address,
    Announce,
    Hello,
    Message,
    Pull,
    Rows,
    Sync,
    Type,
    Welcome,
    WireMember,
    decode,
    encode,
)
from vacnet.gossip.packed import pack
from vacnet.gossip.rows import BackoffWindow, FactoryRow, TargetRow
from vacnet.gossip.security import Header, KeyRing
from vacnet.gossip.table import Member
from vacnet.host.udp_socket import SO_RCVBUFFORCE

EPOCH = 1_000_000_000
CHANGES_PER_SECOND = 0.01
"""Of one factory: between the usual 0.005 and the busy 0.05."""
BACK_OFF_SECONDS = 86_400.0
"""Of all targets, so that the factory that is measured starts nothing."""
IP_PKTINFO = 8
"""Of Linux; Python has no name for it. Tells to which address a datagram came, and from which to send."""
PACKET_INFO = struct.Struct("@I4s4s")
UDP_HEADERS_BYTES = 28
BUFFER_BYTES = 32 << 20


class Crowd:
    """Factories that share a table and a socket."""

    def __init__(
        self, space: str, secret: bytes, count: int, targets: list[str], factory: Address, *, encrypts: bool
    ) -> None:
        """Write their rows; `factory` is the address of the one that is measured."""
        self._socket = _bound()
        self.port: int = self._socket.getsockname()[1]
        self.datagrams = self.bytes = 0
        """That the factory sent and received, headers of IP and UDP included."""
        self.told_at: dict[str, float] = {}
        """When its last urgent news came to each."""
        self._factory = factory
        self._random = Random(1)
        ring = KeyRing([("member", secret, encrypts)], space)
        self._key = ring.keys[0]
        names = [f"node{number:05}.example.org" for number in range(count)]
        row, now = FactoryRow(name=names[0]), time.monotonic()
        self._core = Core(GossipConfig(names[0]), EPOCH, ring, row, self._random, now)
        membership, pulls = Membership(self._core), Pulls(self._core)
        self._sync = AntiEntropy(self._core, membership, pulls)
        for name in names[1:]:
            self._core.table.add(name, EPOCH, now)
        self._members = {
            _ip(number): member for number, member in enumerate(self._core.table.factories.values())
        }
        self._names = list(self._members.values())
        self._targets = targets
        self._window = BackoffWindow(1, names[0], now, BACK_OFF_SECONDS, 1)
        for ip, member in self._members.items():
            member.address = ip, self.port
            self._write(member)
        beat = heartbeat_seconds(count)
        self._announced = {
            member.name: now - beat * (1 - number / count) for number, member in enumerate(self._names)
        }
        """When each announced something last, the longest ago first."""

    def run(self) -> None:
        """Answer and talk for ever; for a thread."""
        count = len(self._members)
        jobs: list[tuple[float, Callable[[], None]]] = [
            (heartbeat_seconds(count) / count, self._beat),
            (1 / CHANGES_PER_SECOND / count, self._change),
            (1.0, self._ask),
        ]
        due = [time.monotonic()] * len(jobs)
        while True:
            now = self._core.now = time.monotonic()
            for number, (pause, job) in enumerate(jobs):
                while due[number] <= now:
                    due[number] += pause
                    job()
            if select.select([self._socket], [], [], max(0.0, min(due) - time.monotonic()))[0]:
                self._receive()

    # --- what they say by themselves ----------------------------------------------------------------------

    def _beat(self) -> None:
        """Send the heartbeats that are due: an announced change takes the place of the next one."""
        due = self._core.now - heartbeat_seconds(len(self._members))
        for name in list(takewhile(lambda name: self._announced[name] <= due, self._announced)):
            member = self._core.table.factories[name]
            at = member.version
            self._announce(member, Announce(at, at, at, urgent=False, factory=None, rows=[], padding=b"0"))

    def _change(self) -> None:
        member = self._random.choice(self._names)
        start = member.version
        self._write_target(member, self._random.choice(self._targets))
        page = next(replication.pages(member, start, self._core.now, replication.PAGE_BYTES))
        news = Announce(page.start, page.end, page.latest, urgent=False, factory=None, rows=page.rows)
        self._announce(member, news)

    def _announce(self, member: Member, news: Announce) -> None:
        self._announced.pop(member.name)
        self._announced[member.name] = self._core.now
        self._send(member, Type.ANN, news)

    def _ask(self) -> None:
        table = self._core.table
        hashes = table.bucket_hashes(bucket_count(len(table.factories)))
        self._send(self._random.choice(self._names), Type.SYNC, Sync(pack_hashes(hashes), b""))

    # --- what they answer ---------------------------------------------------------------------------------

    def _receive(self) -> None:
        try:
            data, ancillary, _, _ = self._socket.recvmsg(
                DATAGRAM_BYTES_MAX, socket.CMSG_SPACE(PACKET_INFO.size)
            )
        except BlockingIOError:
            return
        self._count(data)
        _, _, to = PACKET_INFO.unpack(ancillary[0][2])
        header, body = self._key.open(data)
        self._answer(self._members[socket.inet_ntoa(to)], header, decode(header.type, body))

    def _answer(self, member: Member, header: Header, message: Message) -> None:
        match message:
            case Hello():
                self._welcome(member, message.nonce, self._random.getrandbits(64))
                self._meet(message.name, header.epoch)
            case Welcome() if message.nonce:
                self._welcome(member, message.nonce, 0)
            case Sync():
                self._send(member, Type.DIGEST, self._sync.digest(message))
            case Pull():
                origins = list(replication.batches(self._sync.origins(self._sync.wanted_rows(message))))
                for number, batch in enumerate(origins, start=1):
                    self._send(member, Type.ROWS, Rows(batch, number == len(origins)))
            case Announce():
                self._hear(member, header, message)
            case Rows():
                self._hear_again(header, message)

    def _welcome(self, member: Member, echo: int, nonce: int) -> None:
        some = self._random.sample(self._names, min(MEMBERS_MAX, len(self._names)))
        named = [WireMember(other.name, *(other.address or ("", 0))) for other in some]
        self._send(member, Type.WELCOME, Welcome(echo, nonce, b"", member.name, members=named))

    def _meet(self, name: str, epoch: int) -> None:
        if name and name not in self._core.table.factories:
            met = self._core.table.add(name, epoch, self._core.now)
            if met is not None:
                met.address = self._factory

    def _hear_again(self, header: Header, message: Rows) -> None:
        factory = self._core.table.by_id(header.factory_id)
        for origin in message.origins:
            if factory is not None and origin.name == factory.name:
                replication.apply(factory, origin, self._core.now)

    def _hear(self, member: Member, header: Header, message: Announce) -> None:
        if message.urgent:
            self.told_at[member.name] = time.monotonic()
        factory = self._core.table.by_id(header.factory_id)
        if factory is not None:
            factory.counter = header.sequence
            replication.apply(factory, message, self._core.now)
            if factory.version < message.latest and self._core.now - factory.pulled_at > PULL_GAP_SECONDS:
                factory.pulled_at = self._core.now
                self._send(member, Type.PULL, Pull(pack([entry_of(factory)])))

    # --- their rows and datagrams -------------------------------------------------------------------------

    def _write(self, member: Member) -> None:
        row = FactoryRow(name=member.name, instance=member.factory_id, processors_total=64, processors_free=2)
        member.row, member.row_version = row, 1
        member.advance(EPOCH, 1)
        for target in self._targets:
            self._write_target(member, target)

    def _write_target(self, member: Member, target: str) -> None:
        running = self._random.randrange(4)
        row = TargetRow(
            target=target,
            window=self._window,
            machines_running=running,
            processors_running=running,
            proven_running=running,
            tried=5.0,
        )
        member.advance(EPOCH, member.version + 1)
        member.targets[target], member.versions[target] = row, member.version
        member.latest = member.version

    def _send(self, member: Member, kind: Type, message: Message) -> None:
        member.counter += 1
        member.heard_at = self._core.now
        header = Header(kind, self._key.id, member.factory_id, member.epoch, member.counter)
        data = self._key.seal(header, encode(message))
        source = PACKET_INFO.pack(0, socket.inet_aton((member.address or ("", 0))[0]), bytes(4))
        self._socket.sendmsg([data], [(socket.IPPROTO_IP, IP_PKTINFO, source)], 0, self._factory)
        self._count(data)

    def _count(self, data: bytes) -> None:
        self.datagrams += 1
        self.bytes += len(data) + UDP_HEADERS_BYTES


def _ip(number: int) -> str:
    return f"127.1.{number // 250}.{1 + number % 250}"


def _bound() -> socket.socket:
    made = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    made.setsockopt(socket.IPPROTO_IP, IP_PKTINFO, 1)
    made.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, BUFFER_BYTES)
    made.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, b"lo")
    made.settimeout(0)
    made.bind(("0.0.0.0", 0))  # noqa: S104 (of loopback alone)
    return made
