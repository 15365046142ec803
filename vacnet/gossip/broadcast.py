"""Sends this factory's changed rows to all live factories, and applies the rows that they announce.

Changes are rare, so sending one datagram to each factory is cheap, and the news arrives after a single hop.

- An urgent change is sent at once. Each receiver relays it once to two others, in case a datagram was lost or
  a link is broken. The previous announcement is repeated with it if both fit, so that a loss there does not
  delay the urgent row.
- Other changes are collected for two seconds.
- If nothing changes, an empty announcement is sent as a heartbeat. Every announcement says which versions it
  covers, so a receiver that missed one notices the gap and pulls the rows.

Not every difference is worth an announcement. A time that moved by less than a second is the same time,
computed again. Load, free memory and free disk change all the time, but only people look at them, so they
wait for the next heartbeat. So does a copy of a window that another factory opened, because that factory
announces it to everybody. Otherwise, each new window would make every factory send to every other one.
"""

from __future__ import annotations

import enum
import math
from collections.abc import Iterator

from msgspec.structs import replace

from vacnet.gossip import codec, constants, messages, replication
from vacnet.gossip.anti_entropy import Pulls
from vacnet.gossip.core import Core, addresses_of
from vacnet.gossip.datagram_checks import ReceivedDatagram
from vacnet.gossip.membership import Membership
from vacnet.gossip.messages import Announce, Origin, Rows, Type
from vacnet.gossip.rows import FactoryRow, TargetRow
from vacnet.gossip.table import Member
from vacnet.gossip.wire_rows import WireTarget

MEASURED_SECONDS = 30.0
MEASURED_CHANGE = 0.25
"""Load, free memory and free disk are announced when they have changed by this part, at most that often.
Otherwise an idle space would gossip about its load all the time."""


class ChangeSize(enum.Enum):
    """How much a row has changed, which decides when it is announced."""

    NONE = "none"
    MINOR = "minor"
    """Announced with the next heartbeat or major change."""
    MAJOR = "major"
    """Announced within two seconds."""
    URGENT = "urgent"
    """Announced at once, and relayed."""


def compare_target_rows(before: TargetRow | None, after: TargetRow, owner: str, now: float) -> ChangeSize:
    """Compare two rows of a target; `owner` is the factory that writes them."""
    if is_urgent(before, after, owner):
        return ChangeSize.URGENT
    if before is None or _is_later_answer(before, after):
        return ChangeSize.MAJOR
    old, new = (codec.target_to_wire(row, 1, now) for row in (before, after))
    if _is_same(old, new):
        return ChangeSize.NONE
    window = new.window if after.window.opener != owner else old.window
    minor = replace(old, jobs=new.jobs, work=new.work, window=window)
    if old.workers and new.workers:
        minor = replace(minor, workers=replace(old.workers, jobs_running=new.workers.jobs_running))
    if old.rollout and new.rollout and _has_worked(before) == _has_worked(after):
        minor = replace(minor, rollout=replace(old.rollout, evidence=new.rollout.evidence))
    return ChangeSize.MINOR if _is_same(minor, new) else ChangeSize.MAJOR


def _has_worked(row: TargetRow) -> bool | None:
    return row.rollout.evidence.has_worked if row.rollout.evidence else None


def _is_later_answer(before: TargetRow, after: TargetRow) -> bool:
    """Recognize the most frequent change without encoding both rows, with a margin for their rounding."""
    if before.waiting_at is None or after.waiting_at is None:
        return False
    return after.waiting_at > before.waiting_at + 2 * constants.SAME_TIME_SECONDS


def is_urgent(before: TargetRow | None, after: TargetRow, owner: str) -> bool:
    """Return whether other factories need this change at once.

    They do if `owner` opened a window, set a hold, changed a claim, ticket or proof, saw a machine on a
    ticket wait, found a queue newly empty or no longer so, takes more processors back, or saw a successor
    fail. Counts, messages and free room can wait and be sent together, and so can copies of another factory's
    window. Otherwise 1,000 machines that find an empty queue at the same time would cause N^2 urgent
    datagrams.
    """
    if before is None:  # a new target may be claimed at once; its window and hold can wait
        before = TargetRow(target=after.target, window=after.window, hold=after.hold)
    held = before.hold.identity != after.hold.identity and after.hold.author == owner
    opened = before.window.identity != after.window.identity and after.window.opener == owner
    taken = (before.claim, before.tickets, before.proofs) != (after.claim, after.tickets, after.proofs)
    waits = after.machines_waiting > before.machines_waiting and not after.window.open
    queue_changed = bool(before.waiting) != bool(after.waiting)
    takes_back = (
        after.processors_awaited > before.processors_awaited
        or after.processors_leaving > before.processors_leaving
    )
    has_failed = after.rollout.failed > before.rollout.failed
    return not after.gone and (held or opened or taken or waits or queue_changed or takes_back or has_failed)


def is_same_answer(before: TargetRow | None, after: TargetRow, now: float) -> bool:
    """Return whether a row only repeats the answer of its target's queue."""
    if before is None or before.waiting_at is None or before.waiting_at == after.waiting_at:
        return False
    repeated = replace(before, waiting_at=after.waiting_at, asking_seconds=after.asking_seconds)
    has_same_window = abs(before.window.opened_at - after.window.opened_at) < constants.SAME_TIME_SECONDS / 2
    window = replace(before.window, opened_at=after.window.opened_at)
    if has_same_window and replace(repeated, window=window) == after:  # much cheaper than encoding both
        return True
    return _is_same(codec.target_to_wire(repeated, 1, now), codec.target_to_wire(after, 1, now))


def _is_same(old: WireTarget, new: WireTarget) -> bool:
    """Return whether two rows are equal, except for times that differ by less than a second."""
    ages = [(getattr(old, name) or 0, getattr(new, name) or 0) for name in codec.AGES]
    ages.append((old.window.age, new.window.age))
    moved = any(abs(one - other) >= constants.SAME_TIME_SECONDS * 10 for one, other in ages)
    return not moved and codec.without_ages(old) == codec.without_ages(new)


def compare_factory_rows(before: FactoryRow, after: FactoryRow, now: float) -> ChangeSize:
    """Compare two rows that a factory writes about itself."""
    old, new = (codec.factory_to_wire(row, 1, None, now) for row in (before, after))
    for_people = {"load_hundredths": 0, "memory_free_mib": 0, "disk_free_mib": 0, "deadline_in": None}
    if replace(old, **for_people) != replace(new, **for_people) or _has_moved(
        before.deadline_at, after.deadline_at
    ):
        return ChangeSize.MAJOR
    measured = (
        (before.load, after.load),
        (before.memory_free_bytes, after.memory_free_bytes),
        (before.disk_free_bytes, after.disk_free_bytes),
    )
    is_notable = any(abs(now_is - was) > MEASURED_CHANGE * max(was, 2.0) for was, now_is in measured)
    return ChangeSize.MINOR if is_notable else ChangeSize.NONE


def _has_moved(before: float | None, after: float | None) -> bool:
    if before is None or after is None:
        return before is not after
    return abs(before - after) >= constants.SAME_TIME_SECONDS


class Broadcaster:
    """Writes and announces this factory's rows, and applies the announcements of others."""

    def __init__(self, core: Core, membership: Membership, pulls: Pulls) -> None:
        self._core = core
        self._membership = membership
        self._pulls = pulls
        self._announced = self._announced_before = 0
        """The versions up to which the last announcement and the one before it went."""
        self._urgent = False
        self._waiting_row: FactoryRow | None = None
        self._waiting_copies: dict[str, TargetRow] = {}
        """With `_waiting_row`, the minor changes that wait for the next heartbeat."""
        self._announced_at = self._measured_at = -math.inf
        self._announce_at = math.inf
        self._heartbeat_at = core.now
        self._write_factory(core.me.row)

    def next_at(self) -> float:
        """Return when the next announcement is due."""
        return min(self._announce_at, self._heartbeat_at)

    def set_factory(self, row: FactoryRow) -> None:
        """Set the row that this factory writes about itself, and announce it if it has changed."""
        change = compare_factory_rows(self._core.me.row, row, self._core.now)
        if change is ChangeSize.MAJOR:
            self._write_factory(row)
            self._schedule(urgent=False)
        else:  # a minor change that was undone in the meantime need not be announced
            self._waiting_row = row if change is ChangeSize.MINOR else None

    def set_target(self, row: TargetRow, *, at_once: bool = False) -> None:
        """Set the row of a target, and announce it if it has changed and there is room for it.

        With `at_once`, any change is urgent.

        Raises:
            ValueError: the name is empty, too long or not printable.
        """
        me = self._core.me
        self._waiting_copies.pop(row.target, None)
        if row == (before := me.targets.find(row.target)):
            return
        change = compare_target_rows(before, row, me.name, self._core.now)
        if at_once:
            change = ChangeSize.URGENT
        if change is ChangeSize.MINOR:
            self._waiting_copies[row.target] = row
        elif change is not ChangeSize.NONE and self._write_target(row):
            self._schedule(urgent=change is ChangeSize.URGENT)

    def wake(self) -> None:
        """Send an announcement or heartbeat if one is due."""
        now = self._core.now
        if self.next_at() > now:
            return
        copies = self._waiting_copies
        self._waiting_copies = {}
        for row in copies.values():
            self._write_target(row)
        if self._announce_at > now >= self._measured_at + MEASURED_SECONDS and self._waiting_row is not None:
            self._measured_at = now
            self._write_factory(self._waiting_row)
        self._announce(Type.ANN)

    def goodbye(self) -> None:
        """Announce that this factory is leaving."""
        self._core.me.departed_at = self._core.now
        self._write_factory(self._core.me.row)
        self._urgent = True
        self._announce(Type.BYE)

    def on_announce(self, datagram: ReceivedDatagram, message: Announce) -> None:
        """Apply the sender's rows, pull those that are missing before them, and relay urgent ones."""
        replication.check([message])
        member = datagram.member
        if member is None:
            return
        is_news = self._membership.apply(member, message)
        if member.version < message.latest:
            self._pulls.note_gap(member, member)
        if is_news and message.urgent:
            self._relay(member, message)

    def _relay(self, member: Member, message: Announce) -> None:
        core = self._core
        ip, port = member.address or ("", 0)
        origin = Origin(
            member.name, member.epoch, message.start, message.end, message.end, member.counter, 0, ip, port,
            message.factory, message.rows,
        )  # fmt: skip
        others = [other for other in core.reachable() if other is not member]
        chosen = core.rng.sample(others, min(constants.RELAYS, len(others)))
        if len(messages.encode(origin)) <= replication.PAGE_BYTES:  # otherwise, leave it to anti-entropy
            core.send(Type.ROWS, Rows([origin]), addresses_of(chosen), urgent=True)

    def _announce(self, kind: Type) -> None:
        core = self._core
        now = self._core.now
        to = addresses_of(core.reachable())
        for page in self._pages() if to else ():
            padding = bytes(0 if page.rows or page.factory else constants.BEAT_PADDING_BYTES)
            span = page.start, page.end, page.latest
            message = Announce(*span, self._urgent, page.factory, page.rows, padding)
            core.send(kind, message, to, urgent=self._urgent)
        news = (name for name, version in core.me.versions.items() if version > self._announced)
        core.table.announced.update((name, core.me.targets[name]) for name in news)
        self._announced_before = self._announced
        self._announced = core.me.version
        self._urgent = False
        self._announced_at = now
        self._announce_at = math.inf
        jitter = core.rng.uniform(1 - constants.JITTER, 1 + constants.JITTER)
        self._heartbeat_at = now + core.table.heartbeat.seconds * jitter

    def _pages(self) -> Iterator[replication.Page]:
        """Return the rows to announce; urgent ones with those of the last announcement if all fit."""
        core = self._core
        room = replication.PAGE_BYTES
        if self._urgent and core.now - self._announced_at < constants.REPEAT_SECONDS:
            pages = list(replication.pages(core.me, self._announced_before, core.now, room))
            if len(pages) == 1:
                return iter(pages)
        return replication.pages(core.me, self._announced, core.now, room)

    def _schedule(self, *, urgent: bool) -> None:
        now = self._core.now
        self._urgent = self._urgent or urgent
        soonest = now if urgent else max(now, self._announced_at + constants.COALESCE_SECONDS)
        self._announce_at = min(self._announce_at, soonest)

    def _write_factory(self, row: FactoryRow) -> None:
        me = self._core.me
        me.row = row
        me.advance(me.epoch, me.version + 1)
        me.row_version = me.latest = me.version
        self._waiting_row = None

    def _write_target(self, row: TargetRow) -> bool:
        """Write a row as a new version; return False if the factory already offers 256 others."""
        me = self._core.me
        if not row.target or not messages.is_printable(row.target, constants.TARGET_NAME_BYTES_MAX):
            raise ValueError(f"the target name {row.target!r} must be 1 to 63 printable bytes")
        if (
            row.target not in me.versions
            and len(me.versions) >= constants.TARGETS_MAX
            and not self._drop_gone()
        ):
            return False
        me.targets[row.target] = row
        me.advance(me.epoch, me.version + 1)
        me.versions[row.target] = me.latest = me.version
        return True

    def _drop_gone(self) -> bool:
        """Begin a new incarnation without the targets that are gone; return False if there are none.

        Receivers drop the rows that a new incarnation does not have. Rows cannot be dropped otherwise: what
        an announcement leaves out is unchanged, so a receiver that missed that a target is gone would keep
        its row forever.
        """
        me = self._core.me
        gone = [name for name in me.versions if me.targets[name].gone]
        if not gone or me.epoch >= constants.EPOCH_MAX:
            return False
        for name in gone:
            del me.targets[name], me.versions[name]
            self._waiting_copies.pop(name, None)
            self._core.table.announced.pop(name, None)
        self._core.begin_epoch(me.epoch + 1)
        return True
