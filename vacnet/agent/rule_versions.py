"""The version of the rules by which a space decides.

All factories use the same version of the scheduling rules: the lowest that any live factory announces. So a
space changes its rules at one moment, when its last host has been updated. Each version is a row of
`BY_VERSION`. A release with a new version also has the one before, so that hosts can be updated one by one.

If the space uses a version that this release does not have, it uses the oldest that it has, and says which
factories to update. Two sets of rules in one space are better than no machines.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from functools import partial

import msgspec

from vacnet.agent.events import Decision, Reason
from vacnet.agent.scheduler import Scheduler
from vacnet.agent.space_target import CountedMembers
from vacnet.gossip.table import Member

BY_VERSION: Mapping[int, Callable[[Scheduler, tuple[Reason, ...], float], Decision]] = {
    1: partial(Scheduler.schedule, by_size=False),
    2: partial(Scheduler.schedule, by_size=True),
}

NONE_ANNOUNCED = 0


class AnnouncedVersions(msgspec.Struct, frozen=True):
    """The versions that live factories announce; the space decides by the lowest."""

    lowest: int
    highest: int


def newest_rule_version() -> int:
    """Return the version that a factory of this release announces."""
    return max(BY_VERSION)


def announced_versions(live: Iterable[Member]) -> AnnouncedVersions:
    """Return what these factories announce. Factories whose row has not arrived yet are left out."""
    found = {member.row.rule_version for member in live if member.row_version} or {NONE_ANNOUNCED}
    return AnnouncedVersions(min(found), max(found))


class Rules:
    """Runs the scheduler with the version of the rules that its space uses."""

    def __init__(self) -> None:
        """Start without knowing any other factory."""
        self._members: CountedMembers | None = None
        self._announced = AnnouncedVersions(NONE_ANNOUNCED, NONE_ANNOUNCED)

    def factory_changed(self, member: Member | None) -> None:
        """Check the versions again if a factory's row has changed and not all announce the same one."""
        version = member.row.rule_version if member is not None else NONE_ANNOUNCED
        if self._announced != AnnouncedVersions(version, version):
            self._members = None

    def decide(self, scheduler: Scheduler, vetoes: tuple[Reason, ...], now: float) -> Decision:
        """Return the scheduler's decision."""
        members = scheduler.members(now)
        if members is not self._members:
            live = [one.member for one in members.by_name.values() if one.live]
            self._members, self._announced = members, announced_versions([scheduler.table.me, *live])
        return BY_VERSION[followed_version(self._announced.lowest, BY_VERSION)](scheduler, vetoes, now)


def followed_version(lowest: int, carried: Collection[int]) -> int:
    """Return the version that a factory uses if its release has the versions in `carried`."""
    return max((version for version in carried if version <= lowest), default=min(carried))


def rule_version_note(version: int, announced: AnnouncedVersions) -> str:
    """Return a note on a live factory that announces this version; empty if it needs none."""
    if version >= announced.highest:
        return ""
    space = f", so the whole space uses version {version}" if version == announced.lowest else ""
    only = f"supports the scheduling rules only up to version {version} (others: version {announced.highest})"
    return f"{only}{space}: update vacnet there"


def rule_version_trouble(lowest: int) -> str:
    """Return why this release cannot use the rules of its space; empty if it can."""
    if lowest in BY_VERSION:
        return ""
    has = ", ".join(map(str, sorted(BY_VERSION)))
    used = f"the space uses version {lowest} of the scheduling rules"
    return f"{used}, but this release supports only version {has}: update the other factories"
