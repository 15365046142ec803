"""What happened in a space, and from when to when. Times are in Unix seconds."""

from __future__ import annotations

import enum

import msgspec


class IncidentKind(enum.StrEnum):
    """What an incident is."""

    DEPLOYMENT = "deployment"
    ABSENCE = "absence"
    WARNING = "warning"
    BACKLOG = "backlog"
    GAP = "gap"


class Incident(msgspec.Struct, frozen=True, kw_only=True):
    """Something that an admin who was away wants to know."""

    kind: str
    """`deployment`, `absence` of a host, `warning`, `backlog` of a queue, or a `gap` in which the responding
    factory saw nothing."""
    began: float
    ended: float | None = None
    """Null while it lasts."""
    text: str
    factories: tuple[str, ...] = ()
    """The hosts that it is about, at most 16."""
    targets: tuple[str, ...] = ()
    jobs: int = 0
    """The most jobs that waited in a backlog."""
