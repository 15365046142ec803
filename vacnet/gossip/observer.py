"""Clients that are not factories: `Observer` reads the table of a space, `QueryClient` queries one factory.

Both are used like `protocol.Gossip`, by `receive`, `wake`, `next_timer` and `drain`. Each request gets one
datagram at most, so requests are repeated until everything has arrived.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from random import Random
from typing import NamedTuple, cast

import msgspec
from msgspec.structs import replace

from vacnet.gossip import anti_entropy, constants, messages, queries, replication, security
from vacnet.gossip.core import Core, Datagram, GossipConfig, GossipEvent, TokenBucket
from vacnet.gossip.discovery import AddressValidation
from vacnet.gossip.membership import Membership
from vacnet.gossip.messages import Address, Digest, Hello, Message, Pull, Query, Rows, Sync, Type
from vacnet.gossip.packed import Entry
from vacnet.gossip.rows import Detail, FactoryRow, MachineItem
from vacnet.gossip.security import Header, Key, KeyRing, Reject, Rejected, ReplayWindow, factory_id
from vacnet.gossip.table import Table
from vacnet.gossip.versions import VERSION_MAX, VERSION_MIN, common_version

ANSWERS = frozenset({Type.WELCOME, Type.DIGEST, Type.ROWS, Type.ANSWER})
PADDING_HEAD_BYTES = 2
"""The header of a byte string with more than 255 bytes is this much longer."""
PULLS_MAX = 8
"""Unanswered pulls: with a round trip of 50 ms, 160 a second, close to the limit. TCP starts with ten."""
FACTORIES_PER_PULL = 3
"""The rows of three factories with ten targets each fill a datagram."""
RETRY_SECONDS = 0.5
SYNC_SECONDS = 1.0
"""An observer syncs as often as factories do."""
SHARE_OF_LIMIT = 0.9
"""Part of a factory's rate limit that is used. The rest allows for clocks that run at different speeds."""
SILENCE_SECONDS = 3.0
"""Another factory is tried after three syncs without an answer."""
GREET_SECONDS = (0.25, 2.0)
"""First and longest pause between greetings. It is short, because somebody is waiting at a terminal."""


class ObserverSession:
    """Seals requests with a key of either role, and opens the answers."""

    def __init__(self, key: Key) -> None:
        self._key = key
        self._sequence = 0

    def seal(
        self, kind: Type, message: Hello | Sync | Pull | Query, address: Address, *, full: bool = True
    ) -> Datagram:
        """Return a request, padded for the longest answer or, unless `full`, for the answer to a HELLO."""
        length = constants.BODY_BYTES_MAX if full else constants.HELLO_BYTES - constants.DATAGRAM_BYTES_MIN
        missing = length - len(messages.encode(message)) - PADDING_HEAD_BYTES
        body = messages.encode(replace(cast("Hello", message), padding=bytes(max(0, missing))))
        self._sequence += 1
        header = Header(kind, self._key.id, security.NOBODY, 1, self._sequence)
        return Datagram(self._key.seal(header, body), address)

    def open(self, data: bytes) -> tuple[Header, Message]:
        """Decode an answer.

        Raises:
            Rejected: it is not an answer, or is sealed with another key.
        """
        if security.read_header(data).key_id != self._key.id:
            raise Rejected(Reject.KEY)
        header, body = self._key.open(data)
        if header.type not in ANSWERS:
            raise Rejected(Reject.TYPE)
        return header, messages.decode(header.type, body)


class _SentPull(NamedTuple):
    at: float
    factory_ids: tuple[bytes, ...]


class TableReader:
    """Fetches the table of one factory with several pulls at a time, then syncs once a second.

    `ask` sends a request.
    """

    def __init__(self, core: Core, ask: Callable[[Type, Sync | Pull], None]) -> None:
        self._core = core
        self._ask = ask
        self._membership = Membership(core)
        rate = constants.REQUESTS_PER_SECOND * SHARE_OF_LIMIT
        self._limit = TokenBucket(rate, rate, core.now)
        self._limit.take(core.now, int(rate) - 1)  # another observer on this host may have used the burst
        self._missing: dict[bytes, Entry] = {}
        self._pulls: list[_SentPull] = []
        self._all_listed = False
        self.synced_at: float | None = None
        """When nothing was missing the last time."""
        self.next_at = math.inf

    def restart(self) -> None:
        """Start again with another factory."""
        self._missing.clear()
        self._pulls.clear()
        self.next_at = self._core.now

    def wake(self) -> None:
        """Send the requests that are due."""
        now = self._core.now
        if self.next_at > now:
            return
        self._pulls = [pull for pull in self._pulls if now - pull.at < RETRY_SECONDS]
        if self._missing:
            while self._pull():
                pass
            is_full = len(self._pulls) >= PULLS_MAX
            self.next_at = now + (RETRY_SECONDS if is_full else 1 / self._limit.per_second)
            return
        if self._limit.take(now):
            table = self._core.table
            count = constants.bucket_count(len(table.factories) - 1)
            hashes = table.bucket_hashes(count, except_me=True)
            asked = anti_entropy.ids_to_ask_about(self._core, table.others())
            self._ask(Type.SYNC, Sync(anti_entropy.pack_hashes(hashes), asked))
        self.next_at = now + RETRY_SECONDS

    def note_datagram(self, header: Header) -> None:
        """Note that a datagram arrived from the factory that is asked."""
        member = self._core.table.by_id(header.factory_id)
        if member is not None and member.epoch == header.epoch:
            self._membership.note_datagram(member, header.sequence)

    def on_digest(self, message: Digest) -> None:
        """Note which rows are missing."""
        self._membership.apply_all_evidence(message.evidence)
        missing, _ = anti_entropy.compare(self._core.table, message, self._core.excluded)
        self._missing = {entry.factory_id: entry for entry in missing}
        self._all_listed = message.whole
        self._schedule()

    def on_rows(self, message: Rows) -> None:
        """Apply the rows, and mark their pull as answered."""
        replication.check(message.origins)
        for origin in message.origins:
            self._apply(origin)
        received = {factory_id(origin.name) for origin in message.origins}
        answered = next((pull for pull in self._pulls if received.intersection(pull.factory_ids)), None)
        if answered is not None:
            self._pulls.remove(answered)
        self._schedule()

    def _apply(self, origin: messages.Origin) -> None:
        member = self._membership.find_or_add(origin)
        if member is None:
            self._missing.pop(factory_id(origin.name), None)
        else:
            self._membership.apply(member, origin)
            anti_entropy.remove_fetched(self._missing, member)

    def _schedule(self) -> None:
        now = self._core.now
        is_synced = self._all_listed and not self._missing
        self.synced_at = now if is_synced else self.synced_at
        self.next_at = now + SYNC_SECONDS if is_synced else now

    def _pull(self) -> bool:
        """Ask for the rows of a few factories; return False if that is not possible or needed now."""
        now = self._core.now
        on_their_way = {one for pull in self._pulls for one in pull.factory_ids}
        wanted = tuple(one for one in self._missing if one not in on_their_way)[:FACTORIES_PER_PULL]
        if not wanted or len(self._pulls) >= PULLS_MAX or not self._limit.take(now):
            return False
        self._pulls.append(_SentPull(now, wanted))
        entries = [self._missing[one] for one in wanted]
        self._ask(Type.PULL, anti_entropy.build_pull(self._core.table, entries))
        return True


class Responder(msgspec.Struct, frozen=True):
    """The factory whose table an observer reads."""

    name: str
    address: Address
    factory_id: bytes
    epoch: int
    window: ReplayWindow
    round_trip_seconds: float


class Observer:
    """Reads the whole table of a space from the first of `peers` that answers.

    If that one falls silent, another is used.
    """

    def __init__(self, key: Key, space: str, peers: Sequence[Address], rng: Random, now: float) -> None:
        # A table needs an owner. This one's has an empty name, which no factory can have.
        self._core = Core(GossipConfig(""), 1, KeyRing([], space), FactoryRow(name=""), rng, now)
        self._session = ObserverSession(key)
        self._validation = AddressValidation(rng)
        self._peers = tuple(peers)
        self._greet_at = now
        self._pause = GREET_SECONDS[0]
        self._out: list[Datagram] = []
        self._heard_at = now
        self.responder: Responder | None = None
        self._reader = TableReader(self._core, self._ask)

    @property
    def table(self) -> Table:
        """What has been read so far; the factories are its `others`."""
        return self._core.table

    @property
    def synced_at(self) -> float | None:
        """When the table last matched the responder's; None if it never has."""
        return self._reader.synced_at

    def sync_now(self, now: float) -> None:
        """Sync now instead of within a second."""
        self._core.now = now
        if self.responder is not None:
            self._reader.next_at = min(self._reader.next_at, now)

    def receive(self, data: bytes, now: float) -> None:
        """Process any datagram; invalid ones are only counted."""
        self._core.now = now
        try:
            header, message = self._session.open(data)
            if isinstance(message, messages.Welcome):
                self._on_welcome(header, message)
                return
            self._check(header)
            self._heard_at = now
            self._reader.note_datagram(header)
            if isinstance(message, Digest):
                self._reader.on_digest(message)
            elif isinstance(message, Rows):
                self._reader.on_rows(message)
        except Rejected as rejected:
            self._core.counters.rejects[rejected.reason] += 1

    def wake(self, now: float) -> None:
        """Send the greetings or requests that are due."""
        self._core.now = now
        if self.responder is not None and now - self._heard_at > SILENCE_SECONDS:
            self.responder = None
            self._greet_at = now
            self._pause = GREET_SECONDS[0]
        if self.responder is not None:
            self._reader.wake()
        elif self._greet_at <= now:
            for address in self._peers:
                nonce = self._validation.new_nonce(address, now)
                hello = Hello(nonce, version_min=VERSION_MIN, version_max=VERSION_MAX)
                self._out.append(self._session.seal(Type.HELLO, hello, address))
            self._greet_at = now + self._pause
            self._pause = min(GREET_SECONDS[1], 2 * self._pause)
        self._core.table.update_heartbeat()

    def next_timer(self) -> float:
        """Return when to call `wake` next."""
        return self._greet_at if self.responder is None else self._reader.next_at

    def drain(self) -> list[Datagram]:
        """Return the datagrams to send since the last call."""
        out = self._out
        self._out = []
        return out

    def events(self) -> list[GossipEvent]:
        """Return the events since the last call."""
        return self._core.take_events()

    def _ask(self, kind: Type, message: Sync | Pull) -> None:
        if self.responder is not None:
            self._out.append(self._session.seal(kind, message, self.responder.address))

    def _on_welcome(self, header: Header, welcome: messages.Welcome) -> None:
        now = self._core.now
        if (sent := self._validation.redeem(welcome.echo, now)) is None:
            raise Rejected(Reject.ECHO)
        if common_version(welcome.version_min, welcome.version_max) is None:
            raise Rejected(Reject.VERSION)
        is_shown = messages.is_printable(welcome.name, constants.FACTORY_NAME_BYTES_MAX)
        if factory_id(welcome.name) != header.factory_id or not is_shown:
            raise Rejected(Reject.NAME)
        if self.responder is None:
            window = ReplayWindow(header.sequence)
            self.responder = Responder(
                welcome.name, sent.address, header.factory_id, header.epoch, window, now - sent.at
            )
            self._heard_at = now
            self._reader.restart()

    def _check(self, header: Header) -> None:
        """Reject datagrams that are not from the responder's current incarnation, or arrived before."""
        responder = self.responder
        if responder is None or (header.factory_id, header.epoch) != (responder.factory_id, responder.epoch):
            raise Rejected(Reject.UNPROVEN)
        if not responder.window.is_new(header.sequence):
            raise Rejected(Reject.SEQUENCE)
        responder.window.accept(header.sequence)


class QueryClient:
    """Fetches all items of a topic from one factory, page by page."""

    def __init__(self, key: Key, topic: messages.Topic, address: Address, rng: Random, now: float) -> None:
        self.key = key
        self._session = ObserverSession(key)
        self._topic = topic
        self._address = address
        self._rng = rng
        self.after = ""
        """The last item received; before the first, the subject of a document."""
        self._nonce = 0
        self._ask_at = now
        self._out: list[Datagram] = []
        self.machines: list[MachineItem] = []
        self.details: list[Detail] = []
        self.done = False

    def wake(self, now: float) -> None:
        """Ask for the next page, or again for one that has not arrived."""
        if self.done or self._ask_at > now:
            return
        self._nonce = self._rng.getrandbits(64) or 1
        query = Query(self._nonce, self._topic, self.after)
        self._out.append(self._session.seal(Type.QUERY, query, self._address))
        self._ask_at = now + RETRY_SECONDS

    def next_timer(self) -> float:
        """Return when to call `wake` next; infinity if everything has arrived."""
        return math.inf if self.done else self._ask_at

    def drain(self) -> list[Datagram]:
        """Return the datagrams to send since the last call."""
        out = self._out
        self._out = []
        return out

    def is_echoed_in(self, body: bytes) -> bool:
        """Return whether a body has the nonce of the last request. This is much faster than `receive`."""
        return self._nonce.to_bytes(8).lstrip(b"\0") in body

    def receive(self, data: bytes, now: float) -> None:
        """Add the items in an answer.

        Raises:
            Rejected: the datagram is not an answer to the last request.
        """
        _, message = self._session.open(data)
        if not isinstance(message, messages.Answer) or not self._nonce or message.echo != self._nonce:
            raise Rejected(Reject.ECHO)
        machines = [queries.machine_from_wire(machine, now) for machine in message.machines]
        details = [queries.detail_from_wire(detail) for detail in message.details]
        self._nonce = 0
        self.machines += machines
        self.details += details
        keys = [*(item.id for item in machines), *(item.name for item in details)]
        self.done = not message.more or not keys
        self.after = keys[-1] if keys else self.after
        self._ask_at = now
