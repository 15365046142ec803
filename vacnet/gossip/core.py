"""What the parts of the protocol share: the state, the queue of outgoing datagrams, and the agent's events.

Datagrams are sent at a limited rate, urgent ones first, so that a heartbeat to a thousand peers does not
overrun the socket buffer (RFC 8085 section 3.1). When a queue is full, the oldest datagram is dropped: newer
ones say more, and anti-entropy repairs the rest.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Iterable, Mapping
from random import Random

import msgspec

from vacnet.gossip import constants
from vacnet.gossip.discovery import AddressValidation, SeedAddresses
from vacnet.gossip.liveness import Liveness
from vacnet.gossip.messages import Address, Message, Type, encode
from vacnet.gossip.rows import FactoryRow, PendingQuery
from vacnet.gossip.security import Counters, Header, Key, KeyRing, Reject, factory_id
from vacnet.gossip.table import Member, RowChange, Table

BURST_SECONDS = 0.1
"""A burst is what the rate allows in this time: 2,000 urgent datagrams, which fit into 4 MiB of buffer."""


class Datagram(msgspec.Struct, frozen=True):
    """Bytes to send to an address."""

    data: bytes
    address: Address


class EpochRaised(msgspec.Struct, frozen=True):
    """This factory's new epoch. Save it to disk before sending the datagrams that follow."""

    epoch: int


class RowsChanged(msgspec.Struct, frozen=True, gc=False):
    """Another factory has changed some of its rows."""

    factory: str
    rows: Mapping[str, RowChange]
    """The changes by target."""
    urgent: bool = True


class FactoryEvent(msgspec.Struct, frozen=True):
    """Something happened to another factory."""

    factory: str


class FactoryChanged(FactoryEvent, frozen=True):
    """It has changed the row about itself."""


class FactoryLive(FactoryEvent, frozen=True):
    """It is new, or has been heard again."""


class FactorySilent(FactoryEvent, frozen=True):
    """It has not been heard for three heartbeats."""


class FactoryDeparted(FactoryEvent, frozen=True):
    """It has said goodbye."""


class FactoryForgotten(FactoryEvent, frozen=True):
    """It was removed from the table, because it was silent for a day or the settings exclude it."""


class AddressGivenUp(msgspec.Struct, frozen=True):
    """Nobody answered for a day at this address, which is not a configured peer."""

    address: Address


class VersionMismatch(msgspec.Struct, frozen=True):
    """A factory of this space has no version of the protocol in common with this one."""

    address: Address
    message: str


class AddressValidated(msgspec.Struct, frozen=True):
    """A factory answers at this address. Save the address for the next start."""

    name: str
    address: Address


class NameConflict(msgspec.Struct, frozen=True):
    """Another running factory has this factory's name; reported at most every ten seconds."""

    factory: str
    message: str


class WrongKey(msgspec.Struct, frozen=True):
    """`count` datagrams from this address have had an unknown or wrong key since the last warning."""

    address: Address
    count: int
    reason: Reject
    """`KEY`: no key has the id in the header. `TAG`: a key has this id, but the tag is wrong."""


class QueryReceived(msgspec.Struct, frozen=True):
    """An observer asks for something that only this factory knows. Answer with `Gossip.answer`."""

    query: PendingQuery


GossipEvent = (
    RowsChanged
    | FactoryEvent
    | AddressGivenUp
    | VersionMismatch
    | AddressValidated
    | NameConflict
    | WrongKey
    | QueryReceived
)


class TokenBucket:
    """A rate limit that allows bursts. The bucket is full at the start."""

    def __init__(self, per_second: float, burst: float, now: float) -> None:
        self.per_second = per_second
        self._burst = self._tokens = burst
        self.filled_at = now

    def take(self, now: float, wanted: int = 1) -> int:
        """Take up to `wanted` tokens and return how many there were."""
        refill = max(0.0, now - self.filled_at) * self.per_second
        self._tokens = min(self._burst, self._tokens + refill)
        self.filled_at = now
        allowed = min(wanted, int(self._tokens))
        self._tokens -= allowed
        return allowed


class Outbox:
    """The datagrams that wait for the rate limit, and those that may be sent."""

    def __init__(self, counters: Counters) -> None:
        self._counters = counters
        self._urgent: deque[Datagram] = deque()
        self._normal: deque[Datagram] = deque()
        self._queues = tuple(
            (queue, TokenBucket(rate, rate * BURST_SECONDS, 0.0))
            for queue, rate in (
                (self._urgent, constants.URGENT_PER_SECOND),
                (self._normal, constants.NORMAL_PER_SECOND),
            )
        )
        self._ready: list[Datagram | EpochRaised] = []

    @property
    def is_busy(self) -> bool:
        """Whether there is anything to send, now or later."""
        return bool(self._ready or self._urgent or self._normal)

    def put(self, data: bytes, addresses: Iterable[Address], *, urgent: bool) -> None:
        """Queue the same bytes for each address."""
        queue = self._urgent if urgent else self._normal
        for address in addresses:
            if len(queue) >= constants.QUEUE_MAX:
                queue.popleft()
                self._counters.datagrams_dropped += 1
            queue.append(Datagram(data, address))

    def raise_epoch(self, epoch: int, now: float) -> None:
        """Put the new epoch behind the datagrams that may be sent now."""
        self.release(now)
        self._ready.append(EpochRaised(epoch))

    def release(self, now: float) -> None:
        """Move as many datagrams as the rates allow to those that may be sent."""
        for queue, bucket in self._queues:
            for _ in range(bucket.take(now, len(queue)) if queue else 0):
                datagram = queue.popleft()
                self._counters.datagrams_sent += 1
                self._counters.bytes_sent += len(datagram.data)
                self._ready.append(datagram)

    def drain(self) -> list[Datagram | EpochRaised]:
        """Return what has become ready to send since the last call, in order."""
        ready = self._ready
        self._ready = []
        return ready

    def next_at(self) -> float:
        """Return when more datagrams may be sent; infinity if none are waiting."""
        return min(
            (bucket.filled_at + BURST_SECONDS / 10 for queue, bucket in self._queues if queue),
            default=math.inf,
        )


class GossipConfig(msgspec.Struct, frozen=True):
    """The settings that gossip needs: the names of this factory and of excluded ones."""

    factory: str
    exclude: frozenset[str] = frozenset()


class Core:
    """The state that all parts of the protocol share."""

    def __init__(
        self, config: GossipConfig, epoch: int, keys: KeyRing, row: FactoryRow, rng: Random, now: float
    ) -> None:
        self.keys = keys
        self.rng = rng
        self.now = now
        self.table = Table(row, epoch, now)
        self.me = self.table.me
        self.counters = Counters()
        self.outbox = Outbox(self.counters)
        self.validation = AddressValidation(rng)
        self.seeds = SeedAddresses(rng)
        self.sequence = 0
        self._events: list[GossipEvent] = []
        self.configure(config)

    def configure(self, config: GossipConfig) -> None:
        """Apply new settings."""
        self.config = config
        self.excluded = frozenset(factory_id(name) for name in config.exclude)

    def begin_epoch(self, epoch: int) -> None:
        """Begin a new incarnation of this factory, which keeps its rows."""
        self.outbox.raise_epoch(epoch, self.now)
        self.me.advance(epoch, self.me.version)

    def send(
        self,
        kind: Type,
        message: Message | bytes,
        addresses: Iterable[Address],
        *,
        urgent: bool = False,
        key: Key | None = None,
    ) -> None:
        """Seal a message, or its encoded body, and queue it.

        It is sealed with `key`, or else with the first member key; without either, nothing is sent.
        """
        if (key := key or self.keys.sealing) is None:
            return
        self.sequence += 1
        header = Header(kind, key.id, self.me.factory_id, self.me.epoch, self.sequence)
        body = message if isinstance(message, bytes) else encode(message)
        self.outbox.put(key.seal(header, body), addresses, urgent=urgent)

    def emit(self, event: GossipEvent) -> None:
        """Add an event for the agent."""
        self._events.append(event)

    def take_events(self) -> list[GossipEvent]:
        """Return the agent's events since the last call."""
        events = self._events
        self._events = []
        return events

    @property
    def is_busy(self) -> bool:
        """Whether there are events for the agent or datagrams to send."""
        return bool(self._events) or self.outbox.is_busy

    def reachable(self, liveness: Liveness = Liveness.LIVE) -> list[Member]:
        """Return the factories with this liveness to which datagrams can be sent."""
        linked = [member for member in self.table.factories.values() if member.link is not None]
        return [member for member in linked if member.liveness(self.now) is liveness]


def addresses_of(members: Iterable[Member]) -> list[Address]:
    """Return the addresses of these factories, as far as they are known."""
    return [member.address for member in members if member.address is not None]
