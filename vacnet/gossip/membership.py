"""Tracks which factories belong to the space, which are alive, and the current incarnation of each.

A factory proves that it is alive by a counter that only it can raise: the sequence number of its datagrams
(van Renesse, Minsky, Hayden 1998). Each new value updates `heard_at`: to now if the datagram arrived here, or
to the reported time minus one second if another factory received it. Without the counter, factories could
only compare reported ages. Each report loses the delay of one hop, so fifty factories would keep a dead one
alive for hours.

A factory enters the table when it validates its address or when a member reports it, unless it was last heard
more than a day ago. Any higher epoch begins a new incarnation, however large the step: in another project, a
limit on the step locked out a node after a year of uptime (scylla#5164).
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable

import msgspec
from msgspec.structs import replace

from vacnet.gossip import codec, constants, messages, replication
from vacnet.gossip.addresses import canonical_address, parse_ip_address
from vacnet.gossip.core import (
    AddressGivenUp,
    AddressValidated,
    Core,
    FactoryChanged,
    FactoryDeparted,
    FactoryForgotten,
    FactoryLive,
    FactorySilent,
    GossipEvent,
    RowsChanged,
)
from vacnet.gossip.liveness import Liveness
from vacnet.gossip.messages import Address, Announce, Origin
from vacnet.gossip.packed import Evidence, unpack
from vacnet.gossip.rows import FactoryRow, Flags
from vacnet.gossip.security import Header, Reject
from vacnet.gossip.table import REMOVAL_BACKDATED_SECONDS, Link, Member

LIVENESS_EVENTS: dict[Liveness, type[FactoryLive | FactorySilent | FactoryDeparted]] = {
    Liveness.LIVE: FactoryLive,
    Liveness.SILENT: FactorySilent,
    Liveness.DEPARTED: FactoryDeparted,
}

REMOVED_INSTANCE = b"removed"
"""No start has it, so a factory that starts with the epoch of its removal learns that the epoch is taken."""


class Membership:
    """Updates the table with what factories say about themselves and each other."""

    def __init__(self, core: Core) -> None:
        self._core = core
        self._reorder = replication.ReorderBuffer()
        self.late: list[Member] = []
        """The factories from which nobody had heard for a while at the last check."""
        self.next_at = core.now

    def note_datagram(self, member: Member, counter: int) -> None:
        """Note that a datagram arrived from this factory itself."""
        if counter > member.counter:
            member.counter = counter
            member.heard_at = max(member.heard_at, self._core.now)
            if member.reported is not Liveness.LIVE:
                self._report(member)

    def apply_evidence(self, member: Member, evidence: Evidence | Origin) -> None:
        """Note when another factory last heard this one."""
        if evidence.epoch == member.epoch and evidence.counter > member.counter:
            member.counter = evidence.counter
            member.heard_at = max(member.heard_at, self._heard_at(evidence.age))
            self._report(member)

    def apply_all_evidence(self, packed: bytes) -> None:
        """Apply the evidence in a DIGEST: when its sender last heard the factories it was asked about."""
        for evidence in unpack(Evidence, packed):
            member = self._core.table.by_id(evidence.factory_id)
            if member is not None and not member.itself:
                self.apply_evidence(member, evidence)

    def find_or_add(self, origin: Origin) -> Member | None:
        """Return the factory that a member reports, adding it if it is new.

        Returns:
            None if the report is of an earlier incarnation or the table is full.
        """
        core = self._core
        member = self._core.table.factories.get(origin.name)
        if member is None:
            member = self._add(origin.name, origin.epoch, self._heard_at(origin.age))
        if member is None or origin.epoch < member.epoch:
            return None
        self._begin_incarnation(member, origin.epoch)
        self.apply_evidence(member, origin)
        address = canonical_address(origin.ip, origin.port)
        if member.link is None and address is not None:
            member.address = address
            core.seeds.add(address, core.now)
        return member

    def link(self, name: str, header: Header, at: Address, source: Address) -> Member | None:
        """Link a factory that echoed, from `source`, the nonce sent to `at`; None if the table is full."""
        core = self._core
        member = core.table.by_id(header.factory_id) or self._add(name, header.epoch, core.now)
        if member is None:
            return None
        self._begin_incarnation(member, header.epoch)
        is_new = member.link is None
        link = member.link = member.link or Link(header.sequence)
        member.counter = max(member.counter, header.sequence)
        member.heard_at = core.now
        link.add_source(source)
        link.add_source(at)
        advertised = parse_ip_address(member.row.advertise)
        address = advertised if advertised is not None and advertised in link.sources else at
        if is_new or address != member.address:
            core.emit(AddressValidated(member.name, address))
        member.address = address
        self._report(member)
        core.seeds.mark_answered(at, member.factory_id, core.now)
        return member

    def apply(self, member: Member, span: Announce | Origin) -> bool:
        """Apply a checked span and those that waited for it; return whether anything changed."""
        core = self._core
        if span.end == member.version == span.latest and not span.rows and span.factory is None:
            return False  # a heartbeat
        if span.start > member.version:
            self._reorder.add(member, span, core.now)
        changes = replication.apply(member, span, core.now)
        while (waiting := self._reorder.pop_next(member)) is not None:
            changes.add(replication.apply(member, *waiting))
        if changes.rows:
            urgent = not isinstance(span, Announce) or span.urgent  # rows that arrive late may be urgent
            core.emit(RowsChanged(member.name, changes.rows, urgent))
        if changes.factory:
            core.emit(FactoryChanged(member.name))
            self._check_factory_row(member)
        return bool(changes)

    def _check_factory_row(self, member: Member) -> None:
        core = self._core
        row = member.row
        address = parse_ip_address(row.advertise)
        if address is not None and address != member.address:
            core.seeds.add(address, core.now)
        if member.link is not None and member.link.instance not in {b"", row.instance}:
            # The rows are not from the linked incarnation, so two of them use the same epoch. Greeting the
            # factory finds out which one is running.
            core.seeds.retry({member.factory_id}, core.now)
        self._report(member)

    def wake(self) -> None:
        """Report factories that have fallen silent, and forget those that were silent for a day."""
        core = self._core
        self.next_at = core.now + constants.SWEEP_BEATS * core.table.heartbeat.seconds
        for member in core.table.others():
            if member.liveness(core.now) is not member.reported:
                self._report(member)
            if member.reported is Liveness.FORGOTTEN:
                self._forget(member)
        core.table.update_heartbeat()
        self.late = [member for member in core.table.others() if member.is_late(core.now)]

    def drop_excluded(self) -> None:
        """Remove the factories that the settings exclude."""
        for member in self._core.table.others():
            if member.factory_id in self._core.excluded:
                self._forget(member)

    def remove(self, name: str) -> None:
        """Remove a factory that is not live from the whole space.

        It gets a last incarnation, which has no targets and left long ago. Syncs spread that like any other,
        also through older releases. If the factory runs again, it takes a higher epoch and is back.
        """
        now = self._core.now
        member = self._core.table.factories.get(name)
        if member is None or member.is_removed or member.liveness(now) is Liveness.LIVE:
            return
        if member.epoch >= constants.EPOCH_MAX:
            return
        row = FactoryRow(name=name, instance=REMOVED_INSTANCE, flags=Flags.REMOVED)
        wire = codec.factory_to_wire(row, 1, now - REMOVAL_BACKDATED_SECONDS, now)
        self._begin_incarnation(member, member.epoch + 1)
        self.apply(member, Announce(0, 1, 1, urgent=False, factory=wire, rows=[]))

    def _forget(self, member: Member) -> None:
        self._core.table.remove(member.name)
        self._core.emit(FactoryForgotten(member.name))

    def _heard_at(self, age: int) -> float:
        return self._core.now - age / 10 - constants.RELAY_AGE_SECONDS

    def _add(self, name: str, epoch: int, heard_at: float) -> Member | None:
        core = self._core
        is_valid = messages.is_printable(name, constants.FACTORY_NAME_BYTES_MAX)
        if core.now - heard_at > constants.FORGET_SECONDS or not is_valid:
            return None
        if (member := core.table.add(name, epoch, heard_at)) is None:
            core.counters.rejects[Reject.FULL] += 1
            return None
        return member

    def _begin_incarnation(self, member: Member, epoch: int) -> None:
        """If the epoch is higher, start anew; the old rows stay until the new ones are complete."""
        if epoch <= member.epoch:
            return
        member.advance(epoch, 0)
        member.latest = member.counter = member.row_version = 0
        member.versions.clear()
        member.link = member.departed_at = None
        member.row = replace(member.row, instance=b"")
        member.pulled_at = -math.inf
        self._core.seeds.retry({member.factory_id}, self._core.now)

    def _report(self, member: Member) -> None:
        """Tell the agent if the factory's liveness has changed; greet it again if it is no longer live."""
        liveness = member.liveness(self._core.now)
        if liveness is member.reported:
            return
        member.reported = liveness
        if liveness in LIVENESS_EVENTS:
            self._core.emit(LIVENESS_EVENTS[liveness](member.name))
        if liveness is not Liveness.LIVE:
            self._core.seeds.retry({member.factory_id}, self._core.now)


class MetMember(msgspec.Struct, frozen=True):
    """A factory, and the last address at which it answered."""

    name: str
    address: Address


class PeerContact(msgspec.Struct, frozen=True):
    """Which other factories this one hears, and which it should hear but does not."""

    live: int
    """Live factories besides this one."""
    synced_at: float | None
    """When a sync with a live peer was last complete."""
    missing: bool = False
    """Whether none is live, although a configured peer or a factory that never said goodbye should be."""
    met: Collection[str] = ()
    """If none is live: the factories that this one has met and that never said goodbye."""

    @property
    def is_alone(self) -> bool:
        """Whether this is the only factory: it hears no other and expects none."""
        return not (self.live or self.missing)


class MetMembers:
    """The factories that have answered this one. They are saved, to be contacted after a restart."""

    def __init__(self, core: Core) -> None:
        self._core = core
        self._met: dict[str, MetMember] = {}
        self._is_saved = True
        self.unresolved = 0
        """Configured peers of which no address is known, and which should be there."""
        self.excused: Collection[Address] = ()
        """The addresses of configured peers that need not answer."""

    def restore(self, members: Iterable[MetMember]) -> None:
        """Greet the factories that were known before this start."""
        core = self._core
        self._met = {member.name: member for member in members}
        for member in self._met.values():
            if member.name not in core.config.exclude and member.name != core.me.name:
                core.seeds.add(member.address, core.now)

    def take_unsaved(self) -> tuple[MetMember, ...] | None:
        """Return all members if they have changed since the last call, otherwise None."""
        is_saved = self._is_saved
        self._is_saved = True
        return None if is_saved else tuple(self._met.values())

    def handle(self, event: GossipEvent) -> None:
        match event:
            case AddressValidated(name, address) if self._met.get(name) != MetMember(name, address):
                self._met.pop(name, None)  # the newest goes last
                members = [*self._met.values(), MetMember(name, address)][-constants.SAVED_MEMBERS_MAX :]
                self._met = {member.name: member for member in members}
                self._is_saved = False
            case FactoryForgotten(name):
                self._forget(name)
            case AddressGivenUp(address):
                for member in list(self._met.values()):
                    if member.address == address and member.name not in self._core.table.factories:
                        self._forget(member.name)

    def _forget(self, name: str) -> None:
        if self._met.pop(name, None):
            self._is_saved = False

    def contact(self, live: int, synced_at: float | None, now: float) -> PeerContact:
        """Return the contact with other factories, of which `live` are live.

        A factory from an earlier run that no peer list names may be gone for good. So it counts as met, but
        not as missing.
        """
        if live:
            return PeerContact(live, synced_at)
        others = self._core.table.others()
        departed = [member for member in others if member.departed_at is not None]
        for member in departed:
            if now >= (member.departed_at or 0.0) + constants.DEPARTED_COUNTED_SECONDS:
                self._forget(member.name)
        excused = [member for member in others if member.departed_at is not None or member.may_be_away]
        vacated = {address for member in excused for address in _addresses(member)}.union(self.excused)
        met = {*self._met, *(member.name for member in others)} - {member.name for member in departed}
        is_silent = len(excused) < len(others) or not vacated.issuperset(self._core.seeds.unanswered_peers())
        return PeerContact(0, synced_at, is_silent or self.unresolved > 0, frozenset(met))


def _addresses(member: Member) -> tuple[Address | None, ...]:
    return member.address, *(member.link.sources if member.link else ())
