"""Anti-entropy: each second, a factory compares its table with another's, and both send what the other lacks.

    A                                                    B
    SYNC    hashes of A's buckets,              ---->
            ids of factories A has not heard
                                                <----    DIGEST  versions in the buckets that differ,
                                                                 and when B heard those factories
    PULL    what A lacks                        ---->
    ROWS    what B lacks                        ---->
                                                <----    ROWS    what A lacks

Factories are distributed over buckets by their ids. The hash of a bucket is the XOR of a fingerprint of each
(factory, epoch, version) in it, so one datagram is enough to compare tables of any size. Ages and counters
are not included, because they always differ. Silent factories are, because their machines still count. A
DIGEST lists the buckets that differ in random order. Some always differ, because somebody excludes a factory,
and these must not keep others from being repaired.

Each factory syncs with all live ones in turn, in random order. Every tenth sync goes to a silent factory,
which heals partitions. If a DIGEST is too small for all differences, the next SYNC follows at once, so that a
new factory need not wait a second for each page.

Sources: Demers et al. 1987 (anti-entropy); Meyer, arXiv 2212.13567 (range-based set reconciliation).
"""

from __future__ import annotations

import math
import struct
from collections.abc import Iterable, Iterator
from itertools import chain, islice
from random import Random

from vacnet.gossip import constants, replication
from vacnet.gossip.core import Core, addresses_of
from vacnet.gossip.datagram_checks import ReceivedDatagram
from vacnet.gossip.liveness import Liveness
from vacnet.gossip.membership import Membership
from vacnet.gossip.messages import Address, Digest, Origin, Pull, Rows, Sync, Type
from vacnet.gossip.packed import Entry, Evidence, pack, unpack
from vacnet.gossip.security import Reject, Rejected, factory_id
from vacnet.gossip.table import Member, Table

RowsFrom = tuple[Member, int]
"""A factory, and the version after which its rows are wanted."""


def pack_hashes(hashes: list[int]) -> bytes:
    """Return the hashes as bytes, 8 for each."""
    return struct.pack(f">{len(hashes)}Q", *hashes)


def unpack_hashes(data: bytes) -> list[int]:
    """Return 64 or 128 hashes.

    Raises:
        Rejected: there are neither 64 nor 128.
    """
    if len(data) not in {8 * constants.BUCKETS, 8 * constants.BUCKETS_LARGE}:
        raise Rejected(Reject.DECODE)
    return list(struct.unpack(f">{len(data) // 8}Q", data))


def entry_of(member: Member) -> Entry:
    """Return the epoch and version up to which this table has a factory's rows."""
    return Entry(member.factory_id, member.epoch, member.version)


def list_differences(table: Table, theirs: list[int], rng: Random) -> tuple[int, bool, list[Entry]]:
    """Compare the table with the hashes of another one, for a DIGEST.

    Returns:
        A bit for each bucket that is listed whole, whether all differences are listed, and the entries.
    """
    count = len(theirs)
    mine = table.bucket_hashes(count)
    differing = [bucket for bucket in range(count) if mine[bucket] != theirs[bucket]]
    rng.shuffle(differing)
    covered = 0
    entries = list[Entry]()
    for bucket in differing:
        more = [entry_of(member) for member in table.in_bucket(bucket, count)]
        if len(entries) + len(more) > constants.ENTRIES_MAX:
            # If even the first bucket is too large, some of its entries are better than none.
            return covered, False, entries if covered else rng.sample(more, constants.ENTRIES_MAX)
        entries += more
        covered |= 1 << bucket
    return covered, True, entries


def compare(table: Table, digest: Digest, excluded: frozenset[bytes]) -> tuple[list[Entry], list[RowsFrom]]:
    """Return the rows to pull from the sender of a DIGEST, and those to send to it."""
    missing: list[Entry] = []
    to_send: list[RowsFrom] = []
    theirs = {
        entry.factory_id: entry for entry in unpack(Entry, digest.entries) if entry.factory_id not in excluded
    }
    for entry in theirs.values():
        member = table.by_id(entry.factory_id)
        version = (entry.epoch, entry.version)
        if member is None or ((member.epoch, member.version) < version and not member.itself):
            missing.append(entry)
        elif (member.epoch, member.version) > version:
            to_send.append((member, entry.version if entry.epoch == member.epoch else 0))
    count = 8 * len(digest.buckets)
    covered = int.from_bytes(digest.buckets, "little")
    for bucket in range(count):
        if covered >> bucket & 1:
            here = table.in_bucket(bucket, count)
            to_send += [(member, 0) for member in here if member.factory_id not in theirs]
    return missing, to_send


def build_pull(table: Table, missing: Iterable[Entry]) -> Pull:
    """Return a PULL for the missing rows, after those that this table has."""
    wants = []
    for entry in missing:
        member = table.by_id(entry.factory_id)
        version = member.version if member is not None and member.epoch == entry.epoch else 0
        wants.append(Entry(entry.factory_id, entry.epoch, version))
    return Pull(pack(wants))


def remove_fetched(missing: dict[bytes, Entry], member: Member) -> None:
    """Remove a factory from `missing` once its rows have arrived."""
    wanted = missing.get(member.factory_id)
    if wanted is not None and (member.epoch, member.version) >= (wanted.epoch, wanted.version):
        del missing[member.factory_id]


def ids_to_ask_about(core: Core, members: Iterable[Member]) -> bytes:
    """Return the ids of factories to ask about in a SYNC: live ones that are late, then silent ones."""
    late = [member for member in members if member.is_late(core.now)]
    live = [member for member in late if member.liveness(core.now) is Liveness.LIVE]
    live.sort(key=lambda member: member.heard_at)
    silent = [member for member in late if member.liveness(core.now) is Liveness.SILENT]
    some = core.rng.sample(silent, min(len(silent), constants.EVIDENCE_MAX))
    return b"".join([member.factory_id for member in [*live, *some][: constants.EVIDENCE_MAX]])


class Pulls:
    """Asks for missing rows after a short wait, because most gaps are only datagrams in the wrong order."""

    def __init__(self, core: Core) -> None:
        self._core = core
        self._gaps: dict[str, str] = {}
        """Factories with missing rows, and for each the factory that has them."""
        self.next_at = math.inf

    def note_gap(self, member: Member, source: Member) -> None:
        """Note that `source` has later rows of a factory than this table."""
        self._gaps.setdefault(member.name, source.name)
        self.next_at = min(self.next_at, self._core.now + constants.GAP_WAIT_SECONDS)

    def wake(self) -> None:
        """Ask for the rows that are still missing."""
        gaps = self._gaps
        self._gaps = {}
        self.next_at = math.inf
        factories = self._core.table.factories
        for name, source in gaps.items():
            if name in factories and source in factories and factories[name].version < factories[name].latest:
                self.pull(factories[name], factories[source])

    def retry(self) -> None:
        """Ask each live factory again for its own rows that are missing."""
        factories = self._core.table.factories.values()
        for member in [one for one in factories if one.version < one.latest or not one.version]:
            if member.link is not None and member.liveness(self._core.now) is Liveness.LIVE:
                self.pull(member, member)

    def pull(self, member: Member, source: Member) -> None:
        """Ask `source` for the missing rows of a factory, unless they were requested a moment ago."""
        core = self._core
        if core.now - member.pulled_at >= constants.PULL_GAP_SECONDS:
            member.pulled_at = core.now
            core.send(Type.PULL, Pull(pack([entry_of(member)])), addresses_of([source]))


class AntiEntropy:
    """Syncs with one factory after the other, and answers the syncs of others."""

    def __init__(self, core: Core, membership: Membership, pulls: Pulls) -> None:
        self._core = core
        self._membership = membership
        self._pulls = pulls
        self._round: list[str] = []
        self._syncs = 0
        self._partner: Member | None = None
        """The factory that has not answered the last SYNC yet."""
        self._sent_at = core.now
        self._next_partner: Member | None = None
        self._missing: dict[bytes, Entry] = {}
        """What was pulled after the last DIGEST and has not arrived yet."""
        self._pulled = 0
        """The number of factories whose rows were pulled then; 0 once that is finished."""
        self._all_listed = False
        self.synced_at: float | None = None
        """When this table last matched a partner's table."""
        self.next_at = core.now

    def wake(self) -> None:
        """Sync with the next partner, and pull again the rows that have not arrived."""
        core = self._core
        self._pulls.retry()
        self.next_at = core.now + core.rng.uniform(*constants.SYNC_SECONDS)
        partner = self._next_partner or self._choose_partner()
        self._next_partner = None
        if partner is None or partner.link is None:
            return
        self._missing.clear()
        self._pulled = 0
        self._partner = partner
        self._sent_at = core.now
        hashes = core.table.bucket_hashes(constants.bucket_count(len(core.table.factories)))
        asked = ids_to_ask_about(core, self._membership.late)
        core.send(Type.SYNC, Sync(pack_hashes(hashes), asked), addresses_of([partner]))

    def fetch_from(self, member: Member, *, is_unknown: bool) -> None:
        """Fetch the rows of a newly linked factory.

        A factory that was unknown until now may know many others, so its whole table is compared too.
        """
        self._pulls.pull(member, member)
        if is_unknown or self.synced_at is None:
            self._sync_soon(member)

    def _sync_soon(self, partner: Member) -> None:
        self._next_partner = partner
        self.next_at = min(self.next_at, self._core.now + constants.NEXT_PAGE_SECONDS)

    def on_sync(self, datagram: ReceivedDatagram, message: Sync) -> None:
        """Answer with the versions in the buckets that differ."""
        self._core.send(Type.DIGEST, self.digest(message), [datagram.address])

    def digest(self, message: Sync) -> Digest:
        """Return the answer to a SYNC.

        Raises:
            Rejected: it has neither 64 nor 128 hashes.
        """
        core = self._core
        theirs = unpack_hashes(message.hashes)
        covered, is_whole, entries = list_differences(core.table, theirs, core.rng)
        wanted = [core.table.by_id(message.ask[at : at + 8]) for at in range(0, len(message.ask) - 7, 8)]
        evidence = [
            Evidence(member.factory_id, member.epoch, member.counter, int(member.silence(core.now) * 10))
            for member in wanted
            if member is not None and not member.itself
        ]
        return Digest(covered.to_bytes(len(theirs) // 8, "little"), is_whole, pack(entries), pack(evidence))

    def on_digest(self, datagram: ReceivedDatagram, message: Digest) -> None:
        """Pull the rows that this table lacks, and send those that the other one lacks."""
        core = self._core
        if self._partner is not None and self._partner is datagram.member and datagram.link is not None:
            datagram.link.round_trip_seconds = core.now - self._sent_at
            self._partner = None
        self._membership.apply_all_evidence(message.evidence)
        missing, to_send = compare(core.table, message, core.excluded)
        self._send_rows(datagram.address, to_send)
        self._all_listed = message.whole
        self._missing = {entry.factory_id: entry for entry in missing}
        self._pulled = len(missing)
        if missing:
            core.send(Type.PULL, build_pull(core.table, missing), [datagram.address])
        self._check_done(datagram.member, answered=False)

    def on_pull(self, datagram: ReceivedDatagram, message: Pull) -> None:
        """Send the requested rows."""
        self._send_rows(datagram.address, self.wanted_rows(message))

    def wanted_rows(self, message: Pull) -> list[RowsFrom]:
        """Return the known factories in a PULL, each with the version after which its rows are wanted."""
        found = []
        for want in unpack(Entry, message.wants):
            member = self._core.table.by_id(want.factory_id)
            if member is not None and member.epoch >= want.epoch:
                found.append((member, want.version if member.epoch == want.epoch else 0))
        return found

    def on_rows(self, datagram: ReceivedDatagram, message: Rows) -> None:
        """Apply rows of any factories, and note missing pages so that they are pulled."""
        replication.check(message.origins)
        for origin in message.origins:
            if factory_id(origin.name) not in self._core.excluded | {self._core.me.factory_id}:
                self._apply(datagram, origin)
        if self._pulled:
            self._check_done(datagram.member, answered=message.last)

    def origins(self, rows: Iterable[RowsFrom]) -> Iterator[Origin]:
        """Yield these rows in pages."""
        core = self._core
        return chain.from_iterable(
            replication.origins(member, start, core.sequence if member.itself else member.counter, core.now)
            for member, start in rows
        )

    def _apply(self, datagram: ReceivedDatagram, origin: Origin) -> None:
        if (member := self._membership.find_or_add(origin)) is None:
            return
        self._membership.apply(member, origin)
        if member.version < origin.latest and datagram.member is not None:
            self._pulls.note_gap(member, datagram.member)
        remove_fetched(self._missing, member)

    def _send_rows(self, to: Address, rows: list[RowsFrom]) -> None:
        """Send the rows in a limited number of datagrams; the next sync finds the rest."""
        origins = self.origins(rows[: constants.ENTRIES_MAX])
        batches = list(islice(replication.batches(origins), constants.ROWS_PAGES_MAX))
        for number, batch in enumerate(batches, start=1):
            self._core.send(Type.ROWS, Rows(batch, number == len(batches)), [to])

    def _check_done(self, partner: Member | None, *, answered: bool) -> None:
        """Note when the tables match; if some rows arrived and there are more, sync again at once."""
        fetched = self._pulled - len(self._missing)
        if partner is None or (self._missing and not (answered and fetched)):
            return
        if self._all_listed and not self._missing:
            self.synced_at = self._core.now
        elif fetched:
            self._sync_soon(partner)
        self._pulled = 0

    def _choose_partner(self) -> Member | None:
        core = self._core
        self._syncs += 1
        if self._syncs % constants.SYNC_SILENT_EVERY == 0 and (silent := core.reachable(Liveness.SILENT)):
            return core.rng.choice(silent)
        if not self._round:
            self._round = [member.name for member in core.reachable()]
            core.rng.shuffle(self._round)
        while self._round:
            member = core.table.factories.get(self._round.pop())
            if member is not None and member.link and member.liveness(core.now) is Liveness.LIVE:
                return member
        return None
