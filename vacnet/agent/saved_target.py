"""What stays of a target while it is not offered: a pipe may leave it out for a while."""

from __future__ import annotations

import math

import msgspec

from vacnet.agent.local_target import LocalTarget
from vacnet.decide import host_failures
from vacnet.decide.host_failures import Suspicion
from vacnet.gossip.rows import NO_HOLD, BackoffWindow, Hold

PAST_SECONDS = 30 * 86_400.0
"""How long a target that is not offered is remembered, here and in the record."""


class SavedTarget(msgspec.Struct, frozen=True, kw_only=True):
    """What is remembered of a target while it is not offered, here and in the record."""

    window: BackoffWindow | None = None
    suspicion: Suspicion = host_failures.NOT_SUSPECTED
    hold: Hold = NO_HOLD
    restarts: int = 0
    message_code: int = 0
    message_at: float | None = None

    @classmethod
    def of(cls, local: LocalTarget) -> SavedTarget:
        """Return what to remember of a target that is no longer offered."""
        return cls(
            window=local.window,
            suspicion=local.self_check.saved_suspicion,
            hold=local.hold,
            restarts=local.restarts,
            message_code=local.message_code,
            message_at=local.message_at,
        )

    def is_worth_keeping(self, now: float) -> bool:
        """Return whether any of it may still matter. A pipe may send new names for ever, so old ones go."""
        if self.hold.held or self.restarts:
            return True
        tried = self.window is not None and self.window.number > 0
        says_anything = tried or self.suspicion != host_failures.NOT_SUSPECTED or self.hold != NO_HOLD
        opened_at = self.window.opened_at if self.window is not None else -math.inf
        last_sign = max(opened_at, self.suspicion.until, self.hold.at, self.message_at or -math.inf)
        return says_anything and last_sign > now - PAST_SECONDS

    def restore(self, local: LocalTarget) -> None:
        """Copy what was remembered into a new target."""
        local.hold = self.hold  # first, because a start goes on if a later step fails
        local.restarts = self.restarts
        if self.window is not None:
            local.adopt(self.window)
        local.self_check.restore(self.suspicion)
        local.message_code = self.message_code
        local.message_at = self.message_at
