"""The other factories that count at the moment, and the version of the rules that they all follow.

The machines of a silent factory count until it is forgotten, and its tickets for `TICKET_KEEP_SECONDS`.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping

import msgspec

from vacnet.decide.rule_version import Rules
from vacnet.decide.shares import free_soon
from vacnet.decide.target_status import TICKET_KEEP_SECONDS, TargetReport
from vacnet.gossip.constants import DEPARTED_COUNTED_SECONDS, FORGET_SECONDS
from vacnet.gossip.liveness import Liveness
from vacnet.gossip.table import Member, Table, rows_of_target

RULE_VERSION = 7
"""The newest version of the rules. A space changes its rules at one moment, when its last host is updated."""


class OtherFactory(msgspec.Struct, frozen=True, gc=False):
    """Another factory whose machines count."""

    member: Member
    live: bool
    keeps_tickets: bool
    """Whether its tickets count."""
    rule_version: int

    def report(self, target: str) -> TargetReport | None:
        """Return what it reports about a target, or None if it does not offer the target."""
        row = self.member.targets.find(target)
        if row is None or row.gone:
            return None
        return TargetReport(self.member.name, self.live, self.keeps_tickets, row, self.member.row.weight)

    def is_unchanged(self, report: TargetReport) -> bool:
        """Return whether nothing has changed since this report."""
        same = (
            self.member.targets.find(report.row.target) is report.row
            and self.member.row.weight == report.weight
        )
        return same and (self.live, self.keeps_tickets) == (report.live, report.keeps_tickets)


class CountedMembers(msgspec.Struct, frozen=True):
    """All other factories that count at the moment, silent ones included."""

    by_name: Mapping[str, OtherFactory]
    live: int
    """How many of them are live."""
    changes_at: float
    """When a silent factory next loses its tickets, or stops counting at all."""
    rules: Rules
    """Those that the space follows: the lowest version that a live factory announces."""

    @property
    def silent(self) -> frozenset[str]:
        """Return the names of factories that fell silent without saying that they leave."""
        silent = (one.member for one in self.by_name.values() if not one.live)
        return frozenset(member.name for member in silent if member.departed_at is None)

    def reports(self, target: str) -> list[TargetReport]:
        """Return the reports of all factories that offer a target."""
        factories = self.by_name.values()
        rows = rows_of_target([one.member.targets for one in factories], target)
        return [
            TargetReport(one.member.name, one.live, one.keeps_tickets, row, one.member.row.weight)
            for one, row in zip(factories, rows, strict=True)
            if row is not None and not row.gone
        ]

    def delay_of(self, factory: str, own: float) -> float:
        """Return the `overflow_after_seconds` of a factory that counts; `own` is that of this one."""
        other = self.by_name.get(factory)
        return other.member.row.overflow_after_seconds if other else own

    def has_own_host(self) -> bool:
        """Return whether a factory that is not in reserve is live."""
        members = (one.member for one in self.by_name.values() if one.live)
        return any(member.row_version and not member.row.overflow_after_seconds for member in members)

    def targets_except(self, names: set[str]) -> frozenset[str]:
        """Return the other targets that have a share on a live factory."""
        found: set[str] = set()
        for rows in (one.member.targets for one in self.by_name.values() if one.live):
            found.update([name for name in rows.data.keys() - names - found if rows[name].share])
        return frozenset(found)

    def free_work(self, size: int, choice_seconds: Callable[[int], float]) -> float:
        """Return how much live factories can soon fill with machines of `size`, in processors x weight.

        `choice_seconds` returns how long a factory pauses between two choices, given its processors.
        """
        rows = [one.member.row for one in self.by_name.values() if one.live]
        return sum(
            free_soon(row.processors_free, size, choice_seconds(row.processors_total)) * row.weight
            for row in rows
        )

    def capacity(self) -> float:
        """Return the capacity of live factories, in processors x weight."""
        rows = [one.member.row for one in self.by_name.values() if one.live]
        return sum(row.processors_total * row.weight for row in rows)

    def processors(self) -> int:
        """Return the processors of all these factories."""
        return sum(one.member.row.processors_total for one in self.by_name.values())

    def free_processors(self) -> int:
        """Return the free processors of live factories."""
        return sum(one.member.row.processors_free for one in self.by_name.values() if one.live)


def members_of(table: Table, now: float) -> CountedMembers:
    """Return the other factories that count at the moment."""
    found = {}
    for member in table.counted(now):
        if member is not table.me:
            live = member.liveness(now) is Liveness.LIVE
            keeps_tickets = live or member.heard_at + TICKET_KEEP_SECONDS > now
            found[member.name] = OtherFactory(member, live, keeps_tickets, rule_version_of(member))
    ends = (end for one in found.values() if not one.live for end in _ends(one.member))
    changes_at = min((end for end in ends if end > now), default=math.inf)
    versions = [one.rule_version for one in found.values() if one.live]
    return CountedMembers(found, len(versions), changes_at, Rules(min([RULE_VERSION, *versions])))


def rule_version_of(member: Member) -> int:
    """Return the newest rules that a factory has. Until its row has arrived, it holds nobody back."""
    return member.row.rule_version if member.row_version else RULE_VERSION


def _ends(member: Member) -> tuple[float, float]:
    """Return when a factory that is not live loses its tickets, and when it no longer counts."""
    if member.departed_at is not None:
        return member.heard_at + TICKET_KEEP_SECONDS, member.departed_at + DEPARTED_COUNTED_SECONDS
    return member.heard_at + TICKET_KEEP_SECONDS, member.heard_at + FORGET_SECONDS
