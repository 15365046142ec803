"""Remembers the peers whose absence is no fault: those that may be away, and those that were removed.

Gossip forgets a factory after a day, but its line in a peer list stays. So each factory keeps what it has
learned in its record. One that lists a peer of which it knows nothing asks the other factories.
"""

from __future__ import annotations

import secrets
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Annotated

import msgspec

from vacnet.api.answers import RefusedError
from vacnet.config.peers_file import Peer
from vacnet.config.text import PORT_DEFAULT, format_address
from vacnet.factory.host import boot_seconds, tick
from vacnet.factory.peers import Excuse, ResolvedPeer, Resolver
from vacnet.factory.queries.remote import RemoteFactories
from vacnet.gossip.constants import make_room
from vacnet.gossip.liveness import Liveness
from vacnet.gossip.messages import Address, Topic
from vacnet.gossip.table import Member, Table
from vacnet.record.store import Record

RECORD_KEY = "absences"
NAMES_MAX = 16_384
"""Each host has about three names."""
CHECK_BEATS = 0.4
ASKED_MAX = 3
ASK_BEATS_MAX = 4
"""The pause between two questions doubles up to this, because a peer may stay absent for weeks."""
NOTE_SECONDS = 3600.0
"""How often it is noted that a host is still there. Each note is written to the record."""
SAME_REMOVAL_SECONDS = 5.0
"""The time of a removal is worked out from its age, so it varies a little."""


class Absence(msgspec.Struct, frozen=True, array_like=True):
    """Why a host need not be there."""

    excuse: Excuse
    since: float
    """In Unix seconds."""


class _Told(msgspec.Struct, frozen=True, array_like=True):
    """An `Absence` for another factory, whose clock may differ."""

    excuse: Excuse
    age_seconds: Annotated[float, msgspec.Meta(ge=0, le=2**35)]


class _Saved(msgspec.Struct):
    absences: dict[str, Absence] = {}
    """By each name of a host: that of its factory, its addresses, and its line in the peer list."""
    listed: dict[str, float] | None = None
    """For each line of the peer list, when it was added or its host was last expected. An earlier absence is
    that of a predecessor, or is over. None until the list is first read."""
    returned: dict[str, int | None] = {}
    """The factories that have run again after their removal, with their push then, until they get another."""


class Absences(msgspec.Struct):
    """The absences that this factory knows of."""

    table: Callable[[], Table]
    resolver: Resolver
    own_addresses: Callable[[], Collection[Address]]
    record: Record
    remote: RemoteFactories
    remove: Callable[[str], None]
    """Removes a factory that is not live from the whole space."""
    _state: _Saved = msgspec.field(default_factory=_Saved)
    _text: str = ""
    _unknown: Sequence[ResolvedPeer] = ()
    """The peers of which gossip says nothing, and which were not removed."""
    _deleted: dict[Peer, list[str]] = {}
    """The names of lines that were deleted, until it is known whether a new line means the same host."""

    async def load(self) -> None:
        self._text = await self.record.text(RECORD_KEY)
        with suppress(msgspec.DecodeError):  # there are none yet
            self._state = msgspec.json.decode(self._text, type=_Saved)

    async def run(self) -> None:
        pause = ask_at = 0.0
        while True:
            self.review()
            beat = self.table().heartbeat.seconds
            if not self._unknown:
                pause = 0.0
            elif boot_seconds() >= ask_at and await self._ask():
                pause = min(ASK_BEATS_MAX * beat, max(CHECK_BEATS * beat, 2 * pause))
                ask_at = boot_seconds() + pause
            await tick(CHECK_BEATS * beat)

    # --- the peer list ----------------------------------------------------------------------------------

    def follow_list(self, before: Iterable[ResolvedPeer], *, has_errors: bool) -> None:
        """Note an edit of the peer list. With `has_errors`, a line may be missing by a typing mistake."""
        peers = {one.peer for one in self.resolver.peers()}
        old = self._state.listed
        lines = {str(peer): 0.0 if old is None else old.get(str(peer), time.time()) for peer in peers}
        self._state.listed = (old or {}) | lines if has_errors else lines
        if not has_errors:
            self._deleted |= {one.peer: _names_of_peer(one) for one in before if one.peer not in peers}
        self.review()

    def _remove_deleted(self) -> None:
        """Remove each host that is not live, and whose last line was deleted."""
        members = self._members()
        still_listed = {name for one in self.resolver.peers() for name in _names_of_peer(one)}
        deleted, self._deleted = self._deleted, {}
        for of_line in deleted.values():
            member = _first(members, of_line)
            names = {*of_line, *(_names_of_member(member) if member else ())}
            if still_listed.isdisjoint(names) and not (member and _is_live(member)):
                for name in names:
                    self._keep(name, Absence(Excuse.REMOVED, time.time()))
                if member and not member.is_removed:
                    self.remove(member.name)

    # --- the table --------------------------------------------------------------------------------------

    def review(self) -> None:
        """Take in what gossip says now, and tell the resolver which of its peers are excused."""
        if self._deleted and self.resolver.has_looked_up_all:
            self._remove_deleted()
        members = self._members()
        peers = self.resolver.peers()
        by_line = {str(one.peer): member for one in peers if (member := _first(members, _names_of_peer(one)))}
        members |= by_line
        self._note_returned(members, by_line)
        self._follow_returned()
        for line, member in by_line.items():
            self._note_expected(line, member)
        for name, member in members.items():
            self._note(name, member)
        excuses = {one.peer: excuse for one in peers if (excuse := self._excuse_of(one))}
        own = frozenset(self.own_addresses())
        unknown = (one for one in peers if str(one.peer) not in members and own.isdisjoint(one.addresses))
        self._unknown = [one for one in unknown if excuses.get(one.peer) is not Excuse.REMOVED]
        self.resolver.excuse(excuses)
        if (text := msgspec.json.encode(self._state).decode()) != self._text:
            self._text = text
            self.record.save_text(RECORD_KEY, text)

    def is_any_away(self) -> bool:
        """Return whether a host is away now, also one that gossip has forgotten."""
        live = {name for name, member in self._members().items() if _is_live(member)}
        listed = (one for one in self.resolver.peers() if one.excuse is Excuse.AWAY)
        return any(one.may_be_away and not _is_live(one) for one in self.table().others()) or any(
            live.isdisjoint(_names_of_peer(one)) for one in listed
        )

    def was_removed(self, factory: str) -> bool:
        """Return whether a factory was removed, runs again, and has had no push since."""
        return factory in self._state.returned

    def _note_returned(self, members: Mapping[str, Member], by_line: Mapping[str, Member]) -> None:
        """A line that was added after a removal is for a successor, or approves the host anew."""
        listed = self._state.listed or {}
        listed_at = {member.name: listed.get(line, 0.0) for line, member in by_line.items()}
        for name, member in members.items():
            known = None if member.is_removed else self._state.absences.get(name)
            if known and known.excuse is Excuse.REMOVED and known.since >= listed_at.get(member.name, 0.0):
                make_room(self._state.returned, NAMES_MAX)
                self._state.returned[member.name] = None

    def _follow_returned(self) -> None:
        returned = self._state.returned
        for name, generation in list(returned.items()):
            member = self.table().factories.get(name)
            if member and (shared := member.row.shared):
                if generation is None:
                    returned[name] = shared.generation
                elif shared.generation > generation:
                    del returned[name]

    def _members(self) -> dict[str, Member]:
        """Return the factories by each of their names. One may have taken the address of another."""
        members = sorted(self.table().factories.values(), key=lambda one: (not one.is_removed, _is_live(one)))
        return {name: member for member in members for name in _names_of_member(member)}

    def _note_expected(self, line: str, member: Member) -> None:
        listed = self._state.listed or {}
        is_due = line in self._state.absences or abs(time.time() - listed.get(line, 0.0)) > NOTE_SECONDS
        if is_due and _is_live(member) and member.row_version and not member.may_be_away:
            listed[line] = time.time()

    def _note(self, name: str, member: Member) -> None:
        known = self._state.absences.get(name)
        if (removed_at := member.removed_at) is not None:
            since = time.time() - (boot_seconds() - removed_at)
            if not (known and known.excuse is Excuse.REMOVED and since < known.since + SAME_REMOVAL_SECONDS):
                self._keep(name, Absence(Excuse.REMOVED, since))
        elif member.may_be_away:
            if not (known and known.excuse is Excuse.AWAY and abs(time.time() - known.since) < NOTE_SECONDS):
                self._keep(name, Absence(Excuse.AWAY, time.time()))
        elif known and member.row_version:
            del self._state.absences[name]

    def _excuse_of(self, peer: ResolvedPeer) -> Excuse | None:
        found = filter(None, map(self._state.absences.get, _names_of_peer(peer)))
        absence = max(found, key=lambda one: one.since, default=None)
        if absence is None or absence.since < (self._state.listed or {}).get(line := str(peer.peer), 0.0):
            return None
        self._keep(line, absence)  # its name may cease to resolve
        return absence.excuse

    def _keep(self, name: str, absence: Absence) -> None:
        if name not in self._state.absences:
            make_room(self._state.absences, NAMES_MAX)
        self._state.absences[name] = absence

    # --- other factories --------------------------------------------------------------------------------

    async def document(self, _subject: str) -> Mapping[str, _Told]:
        """Return what other factories get when they ask."""
        now = time.time()
        absences = self._state.absences.items()
        return {name: _Told(one.excuse, max(0.0, now - one.since)) for name, one in absences}

    async def _ask(self) -> bool:
        """Ask a few live factories about the unknown peers; return False if there is none."""
        if not (live := list(self.remote.others()[0].values())):
            return False
        for member in secrets.SystemRandom().sample(live, min(len(live), ASKED_MAX)):
            with suppress(RefusedError):  # it is too old, or does not respond
                self._take(await self.remote.document(member, Topic.ABSENCES, "", dict[str, _Told]))
        self.review()
        return True

    def _take(self, told: Mapping[str, _Told]) -> None:
        for name in {name for one in self._unknown for name in _names_of_peer(one)} & told.keys():
            since = time.time() - told[name].age_seconds
            known = self._state.absences.get(name)
            if known is None or since > known.since + SAME_REMOVAL_SECONDS:
                self._keep(name, Absence(told[name].excuse, since))


def _first(members: Mapping[str, Member], names: Iterable[str]) -> Member | None:
    return next(filter(None, map(members.get, names)), None)


def _is_live(member: Member) -> bool:
    return member.liveness(boot_seconds()) is Liveness.LIVE


def _names_of_member(member: Member) -> Iterator[str]:
    yield member.name.lower()
    addresses = (member.address, *(member.link.sources if member.link else ()))
    yield from (format_address(*address) for address in addresses if address)


def _names_of_peer(one: ResolvedPeer) -> list[str]:
    """A factory on another port is probably a second one, which is not named after its host."""
    host = [one.peer.host] if one.peer.port == PORT_DEFAULT else []
    return [str(one.peer), *host, *(format_address(*address) for address in one.addresses)]
