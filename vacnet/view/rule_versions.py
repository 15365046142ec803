"""Which version of the rules a space follows, and which factories hold it back."""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from vacnet.agent.members import RULE_VERSION
from vacnet.gossip.table import Member

NONE_ANNOUNCED = 0


class AnnouncedVersions(msgspec.Struct, frozen=True):
    """The versions that live factories announce; the space decides by the lowest."""

    lowest: int
    highest: int


def announced_versions(live: Iterable[Member]) -> AnnouncedVersions:
    """Return what these factories announce. Factories whose row has not arrived yet are left out."""
    found = {member.row.rule_version for member in live if member.row_version} or {NONE_ANNOUNCED}
    return AnnouncedVersions(min(found), max(found))


def rule_version_note(version: int, announced: AnnouncedVersions) -> str:
    """Return a note on a live factory that announces this version; empty if it needs none."""
    if version >= announced.highest:
        return ""
    space = f", so the whole space uses version {version}" if version == announced.lowest else ""
    only = f"supports the scheduling rules only up to version {version} (others: version {announced.highest})"
    return f"{only}{space}; upgrade vacnet there"


def rule_version_trouble(lowest: int) -> str:
    """Return why this release cannot use the rules of its space; empty if it can."""
    if lowest > NONE_ANNOUNCED:
        return ""
    has = ", ".join(map(str, range(1, RULE_VERSION + 1)))
    used = f"the space uses version {lowest} of the scheduling rules"
    return f"{used}, but this release supports only version {has}; upgrade the other factories"
