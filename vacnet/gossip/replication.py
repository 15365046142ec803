"""Merges received rows into the table, and cuts rows into pages to send.

Rows are sent in spans. A span has all rows of one factory with a version in (start, end], and the next one
starts where it ends. So a receiver notices a lost span and can pull just that one. Receiving a span twice
changes nothing.

A span after a gap is kept, but not applied until the gap is closed. Otherwise, if the factory died at that
moment, tables with and without the missing rows would claim the same version, and would differ forever.

The times in a row are fixed when it first arrives. A later copy took a slower path, so its ages are less
accurate.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import NamedTuple

import msgspec

from vacnet.gossip import codec, constants
from vacnet.gossip.messages import Announce, Origin, encode, is_printable
from vacnet.gossip.rows import TargetRow
from vacnet.gossip.security import Reject, Rejected
from vacnet.gossip.table import Member, ReceivedRow, RowChange
from vacnet.gossip.wire_rows import WireFactory, WireTarget

PAGE_BYTES = constants.BODY_BYTES_MAX - 28
"""Space for rows. An Announce needs 28 bytes for three versions, flags and the headers of arrays."""

LONG_HEADS_BYTES = 4
"""With more than 15 rows, the header of the array is 2 bytes longer. And a request, which its answer must not
exceed, can be 2 bytes short of a full datagram because of the header of its padding."""

Span = Announce | Origin


class Changes(msgspec.Struct, gc=False):
    """What a span changed in the table."""

    rows: dict[str, RowChange] = msgspec.field(default_factory=dict)
    """Changed rows by target."""
    factory: bool = False
    """Whether the factory's row about itself changed."""

    def __bool__(self) -> bool:
        return self.factory or bool(self.rows)

    def add(self, later: Changes) -> None:
        """Include the changes of a later span."""
        for target, change in later.rows.items():
            earlier = self.rows.get(target)
            self.rows[target] = RowChange(earlier.old, change.new) if earlier else change
        self.factory = self.factory or later.factory


def check(spans: Iterable[Span]) -> None:
    """Check all spans of a message before any of them is applied.

    A row with a version after the end of its span would block later rows. Decoding has limited texts by
    characters, but a text with too many bytes could not be sent on.

    Raises:
        Rejected: a span is invalid.
    """
    for span in spans:
        if not span.start <= span.end <= span.latest:
            raise Rejected(Reject.DECODE)
        if (span.rows or span.factory is not None) and not (
            _has_right_versions(span) and _has_valid_texts(span)
        ):
            raise Rejected(Reject.DECODE)


def _has_right_versions(span: Span) -> bool:
    versions = [row.version for row in span.rows]
    if span.factory is not None:
        versions.append(span.factory.version)
    return span.start < min(versions) and max(versions) <= span.end


def _has_valid_texts(span: Span) -> bool:
    """Return whether all texts are printable and short enough in bytes."""
    holds = [row.hold for row in span.rows if row.hold is not None]
    targets = [row.target for row in span.rows]
    names = [row.window.opener for row in span.rows] + [hold.author for hold in holds]
    texts = [hold.reason for hold in holds]
    if span.factory is not None:
        texts += [span.factory.advertise, span.factory.software_version]
        conditions = "".join(one.name + one.target for one in span.factory.conditions or ())
        if not is_printable(conditions, constants.CONDITIONS_BYTES_MAX):
            return False
    notes = [] if span.factory is None else [span.factory.note]
    joined = "".join(targets + names + texts + notes)
    if joined.isascii() or not joined.isprintable():
        return joined.isprintable()  # decoding has checked the length of ASCII texts
    bounds = (
        (targets, constants.TARGET_NAME_BYTES_MAX),
        (names, constants.FACTORY_NAME_BYTES_MAX),
        (notes, constants.LINE_BYTES_MAX),
        (texts, constants.TEXT_BYTES_MAX),
    )
    return all(len(text.encode()) <= most for some, most in bounds for text in some)


def apply(member: Member, span: Span, now: float) -> Changes:
    """Merge a checked span of the current epoch into the factory's rows, unless there is a gap before it."""
    changes = Changes()
    member.latest = max(member.latest, span.latest)
    if span.start > member.version:
        return changes
    versions = member.versions
    changed = changes.rows
    receive = member.targets.receive
    for row in span.rows:
        target = row.target
        version = row.version
        before = versions.get(target, 0)
        if version > before and (before or _make_room(member, target)):
            received = ReceivedRow(row, now)
            changed[target] = RowChange(receive(target, received), received)
            versions[target] = version
    if span.factory is not None and span.factory.version > member.row_version:
        member.row = codec.factory_from_wire(span.factory, member.name, now)
        member.row_version = span.factory.version
        member.departed_at = codec.from_optional_age(span.factory.departed_age, now)
        changes.factory = True
    if member.version < span.end:
        member.advance(member.epoch, span.end)
        _drop_old_rows(member, changes)
    return changes


def _make_room(member: Member, target: str) -> bool:
    """Return whether there is room for a new target, after dropping the one that has been gone the longest.

    An honest factory has at most 256 targets in one incarnation (see `broadcast`). Rows of the previous
    incarnation are not counted. Otherwise, some targets would be missing when a factory restarts with
    different ones.
    """
    if len(member.versions) >= constants.TARGETS_MAX:
        gone = [(version, name) for name, version in member.versions.items() if member.targets[name].gone]
        if not gone:
            return False
        _, oldest = min(gone)
        del member.targets[oldest], member.versions[oldest]
    return target in member.targets or len(member.targets) < 2 * constants.TARGETS_MAX


def _drop_old_rows(member: Member, changes: Changes) -> None:
    """Drop the rows of the previous incarnation once those of the current one are complete."""
    if member.version < member.latest or len(member.versions) == len(member.targets):
        return
    for name in [name for name in member.targets if name not in member.versions]:
        row = member.targets.pop(name)
        changes.rows[name] = RowChange(row, TargetRow(target=name, window=row.window, gone=True))


class _BufferedSpan(NamedTuple):
    span: Span
    received_at: float


class ReorderBuffer:
    """Spans that arrived before the one they follow. If there are too many, the oldest are dropped.

    Without this buffer, the pages of a long table, which overtake each other, would be pulled repeatedly.
    """

    def __init__(self) -> None:
        self._waiting: dict[tuple[bytes, int, int], _BufferedSpan] = {}

    def add(self, member: Member, span: Span, now: float) -> None:
        """Keep a span of the factory's current epoch."""
        constants.make_room(self._waiting, constants.WAITING_SPANS_MAX)
        self._waiting[member.factory_id, member.epoch, span.start] = _BufferedSpan(span, now)

    def pop_next(self, member: Member) -> _BufferedSpan | None:
        """Remove and return a span without a gap before it; None if there is none."""
        for factory_id, epoch, start in self._waiting:
            if factory_id == member.factory_id and epoch == member.epoch and start <= member.version:
                return self._waiting.pop((factory_id, epoch, start))
        return None


class Page(msgspec.Struct):
    """Rows of one factory with versions in (start, end]."""

    start: int
    end: int
    latest: int
    factory: WireFactory | None = None
    rows: list[WireTarget] = msgspec.field(default_factory=list)


def pages(member: Member, start: int, now: float, room: int) -> Iterator[Page]:
    """Yield all rows after `start` in pages of at most `room` bytes; one empty page if there are none.

    Pages are limited by bytes rather than rows, because a datagram holds six long rows or twenty short ones.
    They are created one at a time, because often only the first is used.
    """
    page = Page(start, start, member.version)
    used = 0
    for row in _rows_after(member, start, now):
        size = len(encode(row))
        if used and used + size > room:
            yield page
            page = Page(page.end, page.end, member.version)
            used = 0
        page.end = row.version
        if isinstance(row, WireFactory):
            page.factory = row
        else:
            page.rows.append(row)
        used += size
    page.end = member.version
    yield page


def _rows_after(member: Member, start: int, now: float) -> Iterator[WireFactory | WireTarget]:
    versions = [(member.row_version, ""), *((version, target) for target, version in member.versions.items())]
    for version, target in sorted(pair for pair in versions if start < pair[0] <= member.version):
        if target:
            yield member.targets.to_wire(target, version, now)
        else:
            yield codec.factory_to_wire(member.row, version, member.departed_at, now)


def origins(member: Member, start: int, counter: int, now: float) -> Iterator[Origin]:
    """Yield the same pages for a ROWS message, with the factory's name and when it was last heard."""
    ip, port = member.address or ("", 0)
    heard = codec.clamp(counter, constants.U64_MAX), codec.clamp(member.silence(now) * 10)
    latest = member.version
    empty = Origin(member.name, member.epoch, start, latest, latest, *heard, ip, port, None, [])
    for page in pages(member, start, now, PAGE_BYTES - len(encode(empty)) - LONG_HEADS_BYTES):
        origin = msgspec.structs.replace(
            empty, start=page.start, end=page.end, factory=page.factory, rows=page.rows
        )
        yield _fitted(origin) if len(page.rows) == 1 else origin


def _fitted(origin: Origin) -> Origin:
    """Cut a row with the longest names to size: first the address, only a hint, then its last fields."""
    if len(encode(origin)) <= PAGE_BYTES:
        return origin
    origin = msgspec.structs.replace(origin, ip="", port=0)
    if len(encode(origin)) <= PAGE_BYTES:
        return origin
    row = msgspec.structs.replace(origin.rows[0], use=None, running=None, rollout=None, workers=None)
    row = msgspec.structs.replace(row, jobs=None, replaced=None, replaced_age=None, settings_version=None)
    row = msgspec.structs.replace(row, pilots=None, lost=None, work=None)
    return msgspec.structs.replace(origin, rows=[row])


def batches(origins: Iterable[Origin]) -> Iterator[list[Origin]]:
    """Group origins so that each group fits into a datagram."""
    batch: list[Origin] = []
    used = 0
    for origin in origins:
        size = len(encode(origin))
        if batch and used + size > PAGE_BYTES:
            yield batch
            batch = []
            used = 0
        batch.append(origin)
        used += size
    if batch:
        yield batch
