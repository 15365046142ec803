"""What the daemon tells the agent about its host."""

from __future__ import annotations

from collections.abc import Mapping
from types import MappingProxyType

import msgspec

from vacnet.api.rules import Rule
from vacnet.config.model import Model
from vacnet.decide.versions import Version
from vacnet.gossip.rows import RowCondition, SharedSettings

EVERY_TARGET = ""
"""In `HostFacts.blocked`, stands for all targets, also those that are added later."""


class HostFacts(msgspec.Struct, frozen=True, kw_only=True):
    """Measurements of the host, and its admin's orders."""

    load: float = 0.0
    load_excess: float = 0.0
    """The part of `load` that is our machines' threads beyond their processors. The veto ignores it."""
    processors: int = 0
    """All of the host's processors, which may be more than the factory uses; 0 if unknown."""
    memory_free_bytes: int = 1 << 62
    disk_free_bytes: int = 1 << 62
    disk_unusable: str = ""
    """Why nothing can be written although there is room."""
    draining: str = ""
    """Why the admin drains the factory; empty: not draining."""
    deadline_at: float | None = None
    engines_away: Mapping[Model, str] = msgspec.field(default_factory=lambda: MappingProxyType({}))
    """Machine models that are unavailable, and why."""
    repositories: Mapping[str, str] | None = None
    """CernVM-FS repositories that were checked, and why one is unreadable; None if none are checked."""
    holds: Mapping[str, str] = msgspec.field(default_factory=lambda: MappingProxyType({}))
    """Targets that the admin holds on this host and why."""
    blocked: Mapping[Rule, Mapping[str, str]] = msgspec.field(default_factory=lambda: MappingProxyType({}))
    """For constraints that only the daemon can check: the targets that each blocks, and why."""
    processors_max: Mapping[str, int] = msgspec.field(default_factory=lambda: MappingProxyType({}))
    """Targets whose machines cannot get all of their `max_processors` here, and how many they can get."""
    crashes: str = ""
    """Why the host waits before it takes new work: it crashes again and again."""
    trouble: str = ""
    """What is wrong with the host or its machines."""
    settings_bad: str = ""
    """Why nothing may start: the settings in force are a last good copy read at start."""
    conditions: tuple[RowCondition, ...] = ()
    """What other hosts should show about this one."""
    shared: SharedSettings | None = None
    """The push, files and images that other hosts compare with theirs."""
    versions: Mapping[str, Version] = msgspec.field(default_factory=lambda: MappingProxyType({}))
    """By target."""
    trials: frozenset[str] = frozenset()
    """The targets of which a command on this host wants to see a worker run."""

    def why_blocked(self, rule: Rule, target: str) -> str:
        """Return why a constraint in `blocked` stops a target; empty if it does not."""
        reasons = self.blocked.get(rule)
        return reasons.get(target) or reasons.get(EVERY_TARGET, "") if reasons else ""

    def declines(self, target: str) -> bool:
        """Return whether a `health_command` says that a target is not for this host, or may be about to."""
        return bool(
            self.why_blocked(Rule.HEALTH_NOT_HERE, target) or self.why_blocked(Rule.HEALTH_UNCHECKED, target)
        )
