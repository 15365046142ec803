"""The table: what this factory knows about every factory of the space, including itself.

- Each factory in the table has validated its address, either here or with the member that reported it.
- (epoch, version) identifies the rows of a factory: the table has all rows up to `version` and none after it.
  So two tables can be compared by these numbers alone.
- Whether a factory is alive follows from how long nobody has received a datagram from it. This is neither
  stored nor voted on. There are no tombstones, so a forgotten factory cannot reappear by mistake.
- Each start of a factory is a new incarnation, with a higher epoch. The rows of the previous incarnation stay
  until the new ones are complete, so that its machines do not vanish while the rows are on their way.
"""

from __future__ import annotations

import hashlib
from collections import UserDict
from collections.abc import Iterable
from typing import Any

import msgspec

from vacnet.gossip import codec, constants
from vacnet.gossip.liveness import Liveness
from vacnet.gossip.messages import Address
from vacnet.gossip.rows import FactoryRow, Flags, TargetRow
from vacnet.gossip.security import ReplayWindow, factory_id
from vacnet.gossip.wire_rows import WireTarget

REMOVAL_BACKDATED_SECONDS = constants.DEPARTED_COUNTED_SECONDS + 1
"""A factory that is removed counts as having left so much earlier, so that its machines no longer count."""


class Link:
    """A factory that has validated its address: datagrams are accepted from it and sent to it.

    A link belongs to one incarnation.
    """

    __slots__ = ("instance", "key_id", "round_trip_seconds", "sources", "window")

    def __init__(self, sequence: int) -> None:
        """Accept sequence numbers above `sequence`, taken from the datagram that validated the address."""
        self.window = ReplayWindow(sequence)
        self.sources: dict[Address, None] = {}
        """Addresses from which its datagrams are accepted, the most recently validated one last."""
        self.round_trip_seconds = 0.0
        self.instance = b""
        """Identifies the validated incarnation, whose rows may not have arrived yet."""
        self.key_id = b""
        """The key of its last datagram."""

    def add_source(self, address: Address) -> None:
        """Accept datagrams from this address, in place of the oldest one if there are too many."""
        self.sources.pop(address, None)
        self.sources[address] = None
        if len(self.sources) > constants.SOURCES_MAX:
            del self.sources[next(iter(self.sources))]


class ReceivedRow(msgspec.Struct, gc=False):
    """A row as it arrived. It is decoded on first use.

    Most rows are replaced before they are used, and decoding one takes three times as long as storing it.
    """

    wire: WireTarget
    received_at: float
    _row: TargetRow | None = None

    def read(self) -> TargetRow:
        """Return the decoded row, always the same object."""
        if self._row is None:
            self._row = codec.target_from_wire(self.wire, self.received_at)
        return self._row


def _read(row: ReceivedRow | TargetRow) -> TargetRow:
    return row.read() if isinstance(row, ReceivedRow) else row


class RowChange(msgspec.Struct, gc=False):
    """A new row, and the one it replaced if there was one."""

    old: ReceivedRow | TargetRow | None
    new: ReceivedRow | TargetRow

    @property
    def before(self) -> TargetRow | None:
        """The decoded old row."""
        return None if self.old is None else _read(self.old)

    @property
    def after(self) -> TargetRow:
        """The decoded new row."""
        return _read(self.new)


class TargetRows(UserDict[str, TargetRow]):
    """The rows of one factory by target. Received rows are decoded on access."""

    data: dict[str, Any]

    def __getitem__(self, target: str) -> TargetRow:
        return _read(self.data[target])

    def find(self, target: str) -> TargetRow | None:
        """Do the same as `get`, but faster."""
        row = self.data.get(target)
        return None if row is None else _read(row)

    def receive(self, target: str, row: ReceivedRow) -> ReceivedRow | TargetRow | None:
        """Store a received row and return the one it replaces."""
        before = self.data.get(target)
        self.data[target] = row
        return before

    def to_wire(self, target: str, version: int, now: float) -> WireTarget:
        """Return a row to send now. Only the ages of a received row change."""
        row = self.data[target]
        if not isinstance(row, ReceivedRow):
            return codec.target_to_wire(row, version, now)
        passed = codec.to_age(row.received_at, now)
        return codec.change_ages(row.wire, lambda age: codec.clamp(age + passed)) if passed else row.wire


class HeartbeatInterval(msgspec.Struct):
    """The longest time between two announcements of a factory.

    All members share one object, because the interval depends on their number.
    """

    seconds: float = 5.0


class ConflictingFactory(msgspec.Struct, frozen=True):
    """A second factory with the name of a member, and when it first and last validated its address."""

    address: Address
    first_at: float
    last_at: float


def empty_buckets() -> list[int]:
    """Return the bucket hashes of an empty table, for the largest number of buckets."""
    return [0] * constants.BUCKETS_LARGE


class Member(msgspec.Struct, eq=False):
    """What is known about one factory of the space."""

    name: str
    factory_id: bytes
    heartbeat: HeartbeatInterval
    row: FactoryRow
    heard_at: float
    """The latest time at which it is known to have been alive."""
    itself: bool = False
    epoch: int = 0
    version: int = 0
    """All rows of `epoch` up to this version have arrived. Use `advance` to change epoch or version."""
    buckets: list[int] = msgspec.field(default_factory=empty_buckets)
    """The table's bucket hashes, shared by all its members."""
    latest: int = 0
    """The highest version that it is known to have written."""
    counter: int = 0
    """The highest sequence number that anybody has received from it. Only the factory itself can raise it."""
    address: Address | None = None
    departed_at: float | None = None
    row_version: int = 0
    targets: TargetRows = msgspec.field(default_factory=TargetRows)
    versions: dict[str, int] = msgspec.field(default_factory=dict)
    """The version of each row of this epoch. Rows left from the previous incarnation have none."""
    link: Link | None = None
    """None if it is only known from other members."""
    conflict: ConflictingFactory | None = None
    reported: Liveness = Liveness.FORGOTTEN
    """The liveness that the agent was last told."""
    pulled_at: float = -1e9
    fingerprint: int = 0
    """A hash of its id, epoch and version. The hash of a bucket is the XOR of these."""

    def __post_init__(self) -> None:
        self.advance(self.epoch, self.version)

    def advance(self, epoch: int, version: int) -> None:
        """Note that all rows of this epoch up to `version` have arrived, and update the bucket's hash."""
        self.epoch = epoch
        self.version = version
        before = self.fingerprint
        self.fingerprint = _fingerprint(self.factory_id, epoch, version)
        self.buckets[self.factory_id[0] % len(self.buckets)] ^= before ^ self.fingerprint

    def silence(self, now: float) -> float:
        """Return the seconds since it was known to be alive; 0 for this factory itself."""
        return 0.0 if self.itself else max(0.0, now - self.heard_at)

    def liveness(self, now: float) -> Liveness:
        """Return whether it is alive now."""
        # `silence` is inlined, because this runs for every member every second.
        silence = 0.0 if self.itself else now - self.heard_at
        if silence > constants.FORGET_SECONDS:
            return Liveness.FORGOTTEN
        if self.departed_at is not None:
            return Liveness.DEPARTED
        timeout = constants.LIVE_BEATS * self.heartbeat.seconds
        return Liveness.LIVE if silence < timeout else Liveness.SILENT

    def is_late(self, now: float) -> bool:
        """Return whether it has been silent for so long that other factories should be asked about it."""
        return now - self.heard_at > constants.ASK_AFTER_BEATS * self.heartbeat.seconds

    def is_counted(self, now: float) -> bool:
        """Return whether its machines and tickets still count."""
        if self.departed_at is not None:
            return now - self.departed_at < constants.DEPARTED_COUNTED_SECONDS
        return self.liveness(now) is not Liveness.FORGOTTEN

    @property
    def is_removed(self) -> bool:
        """Whether an admin has removed it, and it has not started since."""
        return self.departed_at is not None and Flags.REMOVED in self.row.flags

    @property
    def removed_at(self) -> float | None:
        """When an admin removed it; None unless it `is_removed`."""
        return (self.departed_at or 0.0) + REMOVAL_BACKDATED_SECONDS if self.is_removed else None

    @property
    def may_be_away(self) -> bool:
        return Flags.MAY_BE_AWAY in self.row.flags

    def note_conflict(self, address: Address, now: float) -> None:
        """Remember that another incarnation of this name has validated its address."""
        last = self.conflict
        recent = last is not None and now - last.last_at < constants.CONFLICT_SECONDS
        first_at = last.first_at if last and recent and last.address == address else now
        self.conflict = ConflictingFactory(address, first_at, now)

    def conflict_address(self, now: float) -> Address | None:
        """Return where a second factory with this name is running, or None.

        Another incarnation alone is no conflict: the factory may have moved to another host. There is one if
        the known incarnation has been heard again since.
        """
        other = self.conflict
        if (
            other is None
            or now - other.last_at >= constants.CONFLICT_SECONDS
            or other.address == self.address
        ):
            return None
        both_run = self.heard_at > other.first_at and self.liveness(now) is Liveness.LIVE
        return other.address if both_run else None


def _fingerprint(factory: bytes, epoch: int, version: int) -> int:
    key = factory + epoch.to_bytes(4, "big") + version.to_bytes(4, "big")
    return int.from_bytes(hashlib.blake2b(key, digest_size=8).digest(), "big")


class Table:
    """All factories by name, in the order in which they became known. `me` is this factory."""

    def __init__(self, row: FactoryRow, epoch: int, now: float) -> None:
        self.heartbeat = HeartbeatInterval()
        self._buckets = empty_buckets()
        self.me = Member(
            row.name,
            factory_id(row.name),
            self.heartbeat,
            row,
            now,
            itself=True,
            epoch=epoch,
            buckets=self._buckets,
        )
        self.me.reported = Liveness.LIVE
        self.announced: dict[str, TargetRow] = {}
        """This factory's rows as the others know them; those in `me` may be two seconds newer."""
        self.factories: dict[str, Member] = {row.name: self.me}
        self._by_id: list[dict[bytes, Member]] = [{} for _ in self._buckets]
        """The factories by id, in buckets, so that comparing two tables need not read all of them."""
        self._add_to_bucket(self.me)

    def _add_to_bucket(self, member: Member) -> None:
        self._by_id[member.factory_id[0] % len(self._by_id)][member.factory_id] = member

    def by_id(self, wanted: bytes) -> Member | None:
        """Return the factory with this id, or None."""
        return self._by_id[wanted[0] % len(self._by_id)].get(wanted)

    def in_bucket(self, bucket: int, count: int) -> list[Member]:
        """Return the factories in one bucket of `count`, which is 64 or 128."""
        return [member for part in self._by_id[bucket::count] for member in part.values()]

    def add(self, name: str, epoch: int, heard_at: float) -> Member | None:
        """Add a factory without rows and return it; None if the table is full."""
        if len(self.factories) >= constants.FACTORIES_MAX:
            return None
        row = FactoryRow(name=name)
        member = Member(
            name, factory_id(name), self.heartbeat, row, heard_at, epoch=epoch, buckets=self._buckets
        )
        self.factories[name] = member
        self._add_to_bucket(member)
        return member

    def remove(self, name: str) -> None:
        """Forget a factory, which must not be this one."""
        member = self.factories.pop(name)
        bucket = member.factory_id[0] % len(self._buckets)
        self._buckets[bucket] ^= member.fingerprint
        del self._by_id[bucket][member.factory_id]

    def bucket_hashes(self, count: int, *, except_me: bool = False) -> list[int]:
        """Return the hash of each of `count` buckets, 64 or 128, if need be without this factory."""
        hashes = self._buckets.copy()
        if except_me:
            hashes[self.me.factory_id[0] % len(hashes)] ^= self.me.fingerprint
        while len(hashes) > count:
            half = len(hashes) // 2
            hashes = [one ^ other for one, other in zip(hashes[:half], hashes[half:], strict=True)]
        return hashes

    def live(self, now: float) -> list[Member]:
        """Return the live factories, which always include this one."""
        return [member for member in self.factories.values() if member.liveness(now) is Liveness.LIVE]

    def counted(self, now: float) -> list[Member]:
        """Return the factories whose machines and tickets count: live, silent and recently departed ones."""
        return [member for member in self.factories.values() if member.is_counted(now)]

    def expected(self, now: float) -> list[Member]:
        """Return the counted factories, and those that were stopped earlier but not removed."""
        known = (member for member in self.factories.values() if not member.is_removed)
        return [member for member in known if member.liveness(now) is not Liveness.FORGOTTEN]

    def others(self) -> list[Member]:
        """Return all factories except this one."""
        return [member for member in self.factories.values() if not member.itself]

    def update_heartbeat(self) -> None:
        """Adapt the heartbeat interval to the number of factories that have not departed."""
        staying = sum(member.departed_at is None for member in self.factories.values())
        self.heartbeat.seconds = constants.heartbeat_seconds(staying)


def rows_of_target(factories: Iterable[TargetRows], target: str) -> list[TargetRow | None]:
    """Return the row of a target at each factory, or None where there is none."""
    # `find` is inlined, because there may be thousands of factories.
    rows = [rows.data.get(target) for rows in factories]
    return [row.read() if isinstance(row, ReceivedRow) else row for row in rows]
