"""One factory's side of the gossip protocol, without I/O.

`docs/development/gossip.md` explains the protocol, and `protocol/SPEC.md` defines the bytes. The work is done
by these parts, which `Gossip` connects:

- `broadcast` pushes changes, `anti_entropy` repairs what was lost, and `replication` merges rows;
- `datagram_checks` authenticates datagrams;
- `discovery` and `handshake` find factories and validate their addresses;
- `membership` tracks which factories are alive;
- `handshake` also detects a second factory with this factory's name;
- `queries` answers observers.

Like h11 and aioquic, it takes bytes and returns bytes. `now` is in monotonic seconds. Call `events` and
`drain` after every other call, and `wake` at the time that `next_timer` returns. The same calls with the same
`Random` return the same bytes.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from random import Random
from typing import Any

from vacnet.gossip import constants, datagram_checks, messages
from vacnet.gossip.addresses import canonical_address
from vacnet.gossip.anti_entropy import AntiEntropy, Pulls
from vacnet.gossip.broadcast import Broadcaster
from vacnet.gossip.core import Core, Datagram, EpochRaised, GossipConfig, GossipEvent
from vacnet.gossip.datagram_checks import (
    ReceivedDatagram,
    UnknownKeySender,
    UnknownKeySenders,
    UnvalidatedSender,
)
from vacnet.gossip.handshake import Handshake, NameConflictDetector
from vacnet.gossip.membership import Membership, MetMember, MetMembers
from vacnet.gossip.messages import Address, Type
from vacnet.gossip.queries import QueryHandler
from vacnet.gossip.rows import FactoryRow, PendingQuery, QueryResult, TargetRow
from vacnet.gossip.security import Counters, KeyRing, Rejected, frame_error
from vacnet.gossip.table import Table

Handler = Callable[[ReceivedDatagram, Any], None]


class Gossip:
    """One factory's side of the protocol."""

    def __init__(
        self, config: GossipConfig, epoch: int, keys: KeyRing, row: FactoryRow, rng: Random, now: float
    ) -> None:
        """Create a space with this factory alone.

        Args:
            config: the names of this factory and of excluded ones.
            epoch: higher than in any earlier run, and already saved to disk.
            keys: the space's keys.
            row: what this factory says about itself; its `instance` is new for each start.
            rng: the source of all randomness.
            now: the current time.

        Raises:
            ValueError: the factory's name is empty, longer than 253 bytes, or differs from the row's.
        """
        _check_name(config, row)
        core = self._core = Core(config, epoch, keys, row, rng, now)
        self._stopped = False
        self._membership = Membership(core)
        self.met = MetMembers(core)
        self._name_conflict = NameConflictDetector(core)
        self._unknown_keys = UnknownKeySenders(core)
        self._pulls = Pulls(core)
        self._anti_entropy = AntiEntropy(core, self._membership, self._pulls)
        self._broadcaster = Broadcaster(core, self._membership, self._pulls)
        self._handshake = Handshake(core, self._membership, self._anti_entropy, self._name_conflict)
        self._queries = QueryHandler(core, self._handshake, self._anti_entropy)
        self._handlers: dict[int, Handler] = {
            Type.ANN: self._broadcaster.on_announce,
            Type.BYE: self._broadcaster.on_announce,
            Type.SYNC: self._anti_entropy.on_sync,
            Type.DIGEST: self._anti_entropy.on_digest,
            Type.PULL: self._anti_entropy.on_pull,
            Type.ROWS: self._anti_entropy.on_rows,
            Type.HELLO: self._handshake.on_hello,
            Type.WELCOME: self._handshake.on_welcome,
            Type.QUERY: self._queries.on_query,
            Type.ANSWER: self._queries.on_answer,
        }
        self._observer_handlers: dict[int, Handler] = {
            Type.HELLO: self._queries.on_hello,
            Type.SYNC: self._queries.on_sync,
            Type.PULL: self._queries.on_pull,
            Type.QUERY: self._queries.on_query,
        }

    @property
    def table(self) -> Table:
        """What this factory knows about every factory. Callers must not change it."""
        return self._core.table

    @property
    def epoch(self) -> int:
        """This factory's epoch. It can rise while the factory runs."""
        return self._core.me.epoch

    @property
    def keys(self) -> KeyRing:
        """The keys in use; `set_keys` replaces them."""
        return self._core.keys

    @property
    def counters(self) -> Counters:
        """Datagrams sent, received and rejected since the start."""
        return self._core.counters

    @property
    def synced_at(self) -> float | None:
        """When the table last matched a live factory's table; None if it never has."""
        return self._anti_entropy.synced_at

    def name_conflict_address(self, now: float) -> Address | None:
        """Return the address where a second factory with this name answered within the last minute."""
        return self._name_conflict.address(now)

    def unknown_key_senders(self, now: float) -> tuple[UnknownKeySender, ...]:
        """Return the addresses whose datagrams are rejected because their key is unknown or wrong."""
        return self._unknown_keys.recent(now)

    def receive(self, data: bytes, address: Address, now: float) -> bool:
        """Process any datagram; return whether there are now events to handle or datagrams to send."""
        core = self._core
        core.now = now
        core.counters.datagrams_received += 1
        core.counters.bytes_received += len(data)
        if self._stopped:
            return False
        if (reason := frame_error(data)) is not None:
            core.counters.rejects[reason] += 1
            return False
        source = (address[0], address[1])
        try:
            self._handle(data, source)
        except UnvalidatedSender as unvalidated:
            self._unknown_keys.clear(source)
            core.counters.rejects[unvalidated.reason] += 1
            self._handshake.challenge(unvalidated.datagram)
        except Rejected as rejected:
            core.counters.rejects[rejected.reason] += 1
            self._unknown_keys.note(rejected.reason, source)
        return core.is_busy

    def wake(self, now: float) -> None:
        """Run the timers that are due. Announcements are made by `drain`."""
        core = self._core
        core.now = now
        if self._stopped:
            return
        for part in (self._membership, self._pulls, self._anti_entropy):
            if part.next_at <= now:
                part.wake()
        if self._name_conflict.wake():
            self._greet_all()
        if core.seeds.next_at <= now:
            self._handshake.wake()

    def next_timer(self) -> float:
        """Return when to call `wake` next; infinity after `goodbye`.

        `Membership` needs no timer here: a sync is due every second, and silence is noticed then.
        """
        if self._stopped:
            return math.inf
        return min(
            self._core.outbox.next_at(),
            self._core.seeds.next_at,
            self._broadcaster.next_at(),
            self._anti_entropy.next_at,
            self._pulls.next_at,
            self._name_conflict.next_at,
        )

    def set_factory_row(self, row: FactoryRow, now: float) -> None:
        """Publish what this factory says about itself."""
        self._core.now = now
        self._broadcaster.set_factory(row)

    def set_target_row(self, row: TargetRow, now: float, *, at_once: bool = False) -> None:
        """Publish what this factory says about a target, unless it already offers 256 others.

        With `at_once`, any change is urgent.

        Raises:
            ValueError: the name is empty, too long or not printable.
        """
        self._core.now = now
        epoch = self.epoch
        self._broadcaster.set_target(row, at_once=at_once)
        if self.epoch != epoch:
            self._greet_all()

    def set_peers(self, peers: Sequence[Address], now: float) -> None:
        """Replace the configured peers; names have been resolved to addresses."""
        self._core.now = now
        addresses = [canonical_address(*peer) for peer in peers]
        self._core.seeds.configure([address for address in addresses if address is not None], now)

    def set_members(self, members: Sequence[MetMember], now: float) -> None:
        """Greet the factories that were known before this start."""
        self._core.now = now
        self.met.restore(members)

    def set_keys(self, keys: KeyRing, now: float) -> None:
        """Use other keys from now on."""
        self._core.now = now
        self._core.keys = keys

    def set_config(self, config: GossipConfig, now: float) -> None:
        """Apply new settings. Factories that they exclude are dropped at once.

        Raises:
            ValueError: the factory's name has changed.
        """
        self._core.now = now
        _check_name(config, self._core.me.row)
        self._core.configure(config)
        self._membership.drop_excluded()

    def remove_factory(self, name: str, now: float) -> None:
        """Remove another factory from the whole space, unless it is live."""
        self._core.now = now
        self._membership.remove(name)

    def answer(self, query: PendingQuery, result: QueryResult, now: float) -> None:
        """Send the answer to a `QueryReceived` event."""
        self._core.now = now
        self._queries.answer(query, result)

    def goodbye(self, now: float) -> None:
        """Announce that this factory is leaving, and stop. Other factories keep its rows."""
        self._core.now = now
        self._broadcaster.goodbye()
        self._core.outbox.release(now)
        self._stopped = True

    def drain(self) -> list[Datagram | EpochRaised]:
        """Return the datagrams to send and the epochs to save first, in order."""
        if not self._stopped:
            self._broadcaster.wake()
            self._core.outbox.release(self._core.now)
        return self._core.outbox.drain()

    def events(self) -> list[GossipEvent]:
        """Return the events since the last call."""
        events = self._core.take_events()
        for event in events:
            self.met.handle(event)
        return events

    def _handle(self, data: bytes, address: Address) -> None:
        datagram, body = datagram_checks.authenticate(self._core, data, address)
        self._unknown_keys.clear(address)
        kind = datagram.header.type
        if datagram.link is not None and datagram.member is not None and kind != Type.HELLO:
            self._membership.note_datagram(datagram.member, datagram.header.sequence)
        handlers = self._observer_handlers if datagram.from_observer else self._handlers
        handlers[kind](datagram, messages.decode(kind, body))

    def _greet_all(self) -> None:
        """Greet every live factory after a change of epoch: until then they reject our datagrams."""
        for member in self._core.reachable():
            if member.address is not None:
                self._handshake.greet(member.address)


def _check_name(config: GossipConfig, row: FactoryRow) -> None:
    is_valid = row.name and messages.is_printable(row.name, constants.FACTORY_NAME_BYTES_MAX)
    if config.factory != row.name or not is_valid:
        raise ValueError(
            f"the name {row.name!r} must match the factory's name, {config.factory!r}, and have 1 to 253 "
            "printable bytes"
        )
