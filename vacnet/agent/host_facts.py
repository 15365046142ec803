"""What the daemon tells the agent about its host."""

from __future__ import annotations

from collections.abc import Mapping
from types import MappingProxyType

import msgspec

from vacnet.api.rules import Rule
from vacnet.api.vetoes import Veto
from vacnet.config.engines import Model
from vacnet.decide.versions import Version
from vacnet.gossip.rows import RowCondition, SharedSettings
from vacnet.problems import Problem

EVERY_TARGET = ""
"""In `HostFacts.blocked`, stands for all targets, also those that are added later."""


class HostFacts(msgspec.Struct, frozen=True, kw_only=True):
    """Measurements of the host, the problems that the daemon has found, and its admin's orders.

    Each report has all facts, and replaces the last. The defaults are those of a sound host.
    """

    load: float = 0.0
    load_excess: float = 0.0
    """The part of `load` that is our machines' threads beyond their processors. The veto ignores it."""
    processors: int = 0
    """All of the host's processors, which may be more than the factory uses; 0 if unknown."""
    memory_free_bytes: int = 1 << 62
    disk_free_bytes: int = 1 << 62
    draining: str = ""
    """Why the admin drains the factory; empty: not draining."""
    deadline_at: float | None = None
    vetoes: Mapping[Veto, Problem] = msgspec.field(default_factory=lambda: MappingProxyType({}))
    """The vetoes that the daemon has raised. Each stops all targets."""
    engines_away: Mapping[Model, Problem] = msgspec.field(default_factory=lambda: MappingProxyType({}))
    """Machine models that are unavailable, and why."""
    repositories: Mapping[str, Problem | None] | None = None
    """CernVM-FS repositories that were checked, and why one is unreadable; None if none are checked."""
    holds: Mapping[str, str] = msgspec.field(default_factory=lambda: MappingProxyType({}))
    """Targets that the admin holds on this host and why."""
    blocked: Mapping[Rule, Mapping[str, Problem | None]] = msgspec.field(
        default_factory=lambda: MappingProxyType({})
    )
    """For constraints that only the daemon can check: the targets that each blocks, and why."""
    processors_max: Mapping[str, int] = msgspec.field(default_factory=lambda: MappingProxyType({}))
    """Targets whose machines cannot get all of their `max_processors` here, and how many they can get."""
    trouble: Problem | None = None
    """What is wrong with the host or its machines. It stops nothing."""
    conditions: tuple[RowCondition, ...] = ()
    """What other hosts should show about this one."""
    shared: SharedSettings | None = None
    """The push, files and images that other hosts compare with theirs."""
    same_as_push: int = 0
    """A later push than its own that has brought other hosts the files that this one has; 0 if none has."""
    versions: Mapping[str, Version] = msgspec.field(default_factory=lambda: MappingProxyType({}))
    """By target."""
    trials: frozenset[str] = frozenset()
    """The targets of which a command on this host wants to see a worker run."""

    def why_blocked(self, rule: Rule, target: str) -> Problem | None:
        """Return why a constraint in `blocked` stops a target; None if it does not."""
        problems = self.blocked.get(rule)
        return problems.get(target) or problems.get(EVERY_TARGET) if problems else None

    def declines(self, target: str) -> bool:
        """Return whether a `health_command` says that a target is not for this host, or may be about to."""
        return bool(
            self.why_blocked(Rule.HEALTH_NOT_HERE, target) or self.why_blocked(Rule.HEALTH_UNCHECKED, target)
        )
