"""Orders to wake a target: "there is work now", or "I fixed it".

A hook of a queue may give the order many times a second, also for a target that is broken. So orders that
bring no work are carried out further and further apart. None is lost: it waits for its time.
"""

from __future__ import annotations

import math

import msgspec

from vacnet.decide.backoff import WindowState
from vacnet.decide.target_status import TargetStatus
from vacnet.gossip.rows import BackoffWindow

GAP_SECONDS_MIN = 5.0
GAP_SECONDS_MAX = 60.0
IN_VAIN_SECONDS = 600.0
"""How long it is remembered that waking brought no work."""


class WakeOrders(msgspec.Struct):
    """The orders that this factory got for one target.

    An order was *in vain* if no machine that started since has found work. The next then waits for a gap that
    doubles from `GAP_SECONDS_MIN` to `GAP_SECONDS_MAX`, so in the long run a hook adds only one probe a
    minute to a broken target, however often it calls. While orders bring work, each is carried out at once.
    """

    ordered_at: float | None = None
    """When the order came that no machine has been free to follow yet."""
    _woken_at: float = -math.inf
    _gap_seconds: float = 0.0

    def _was_in_vain(self, status: TargetStatus, now: float) -> bool:
        has_found_work = (status.proof_started_at or -math.inf) >= self._woken_at
        return not has_found_work and now < self._woken_at + IN_VAIN_SECONDS

    def due(self, status: TargetStatus, now: float) -> float:
        """Return when the waiting order may be carried out; infinity if there is none."""
        if self.ordered_at is None:
            return math.inf
        return self._woken_at + self._gap_seconds if self._was_in_vain(status, now) else self.ordered_at

    def carry_out(self, status: TargetStatus, factory: str, now: float) -> BackoffWindow | None:
        """Return the window that an order which is due leaves the target in; None if it has to wait.

        It waits for the verdict of a probe that is running, because that may have looked too early.
        """
        window = status.window
        is_probing = status.state is WindowState.PROBING
        has_found_work = (status.proof_started_at or -math.inf) > (self.ordered_at or now)
        if now < self.due(status, now) or (is_probing and status.taken and not has_found_work):
            return None
        again = self._was_in_vain(status, now)
        self._gap_seconds = min(GAP_SECONDS_MAX, 2 * self._gap_seconds) if again else GAP_SECONDS_MIN
        self.ordered_at = None
        self._woken_at = now
        if not (
            status.state is WindowState.BACK_OFF or (is_probing and not (window.is_woken or status.claims))
        ):
            return window
        # With a streak, a probe goes first even if the queue counts jobs, and lasting failures stay visible.
        streak = window.streak if again else min(window.streak, int(bool(status.demand.waiting)))
        return BackoffWindow(window.number + 1, factory, now, length_seconds=0.0, streak=streak)
