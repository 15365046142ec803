"""The rules by which a factory starts a machine or does not, and its decisions."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from vacnet.decide.shares import Choice


class Reason(msgspec.Struct, frozen=True):
    """Why a target was or was not chosen; if `target` is empty, a host-wide veto."""

    target: str
    rule: str
    """Stable name: `host.draining`, `window.back-off`, `ticket.waiting`, `share.other`, `chosen` …"""
    words: str = ""
    numbers: Mapping[str, float | int | str] = msgspec.field(default_factory=dict)


class Decision(msgspec.Struct, frozen=True):
    """One look at all targets: what was chosen, and the reason for each."""

    at: float
    """Monotonic seconds."""
    chosen: str
    """The target, empty for none."""
    reasons: tuple[Reason, ...]
    choice: Choice | None = None
    """The draw by share; None: no draw was made."""


ROOM_CONSTRAINTS = frozenset(
    {"room.awaited", "room.filling", "room.superslot", "room.kept", "fit.none", "fit.never", "quota.used-up"}
)
"""Constraints that mean that only room is missing. This factory may then keep room for a large target."""
