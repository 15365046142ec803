"""Targets whose queue can say how many jobs wait: who runs `work_command`, and what follows from the answer.

The first live factory by hash asks, and its row carries the answer to all others. A factory whose command
failed goes to the end of the line. The second in line also asks when no answer has come for a while, because
the first may hang or be dead. Asking twice does no harm, so nothing is claimed.
"""

from __future__ import annotations

import heapq
import math
from collections.abc import Collection

import msgspec
from msgspec.structs import replace

from vacnet.decide.backoff import WindowState
from vacnet.decide.target_status import TargetReport, TargetStatus
from vacnet.decide.tickets import priority
from vacnet.gossip.rows import Asking, initial_window

TIMEOUT_SECONDS = 10.0
"""How long the command may take."""
VALID_PERIODS = 3.0
"""An answer counts for this many times `work_seconds`."""
OVERDUE_PERIODS = 1.5
"""The second in line asks when the newest answer of another factory is this many times `work_seconds` old."""
RETRY_SECONDS = 60.0
"""How often a factory at the end of the line checks whether its command works again. In a larger space it
waits a second for each factory, so that a queue that is down gets no flood of questions."""
SAME_SECONDS = 0.9
"""Two rows may give times this far apart for the same answer. So new answers are at least a second apart."""
_ANY_WINDOW = initial_window(0.0)


class QueueWatch(msgspec.Struct):
    """This factory's part in asking one target's queue."""

    waiting: int = 0
    answered_at: float | None = None
    """With `waiting`, the last answer that this factory got itself."""
    has_failed: bool = False
    since: float | None = None
    """Since when answers are expected; None without a command, or while the space follows older rules."""
    due: float = math.inf
    """When to check again whether it is this factory's turn."""
    is_wanted_now: bool = False
    """Whether somebody said that there is work, so that this factory asks even out of turn."""
    _asked_at: float = -math.inf
    _is_asking: bool = False
    _seen_at: float = -math.inf
    _verdicts_then: int = 0
    """With `_seen_at`: the newest answer in the space, and how many verdicts there were when it arrived."""

    def enable(self, now: float, *, is_enabled: bool) -> bool:
        """Begin or cease to use the command; return whether that is a change."""
        if is_enabled == (self.since is not None):
            return False
        self.since, self.due = (now, now) if is_enabled else (None, math.inf)
        return True

    def restart(self, now: float) -> None:
        """Begin again, because the command or its interval may have been edited."""
        if self.since is not None:
            self.since, self.due, self.has_failed = now, now, False

    def ask_soon(self, now: float) -> None:
        if self.since is not None:
            self.is_wanted_now, self.due = True, min(self.due, max(now, self._asked_at + 1.0))

    def record(self, waiting: int | None, now: float) -> None:
        """Record the command's answer; None if it failed."""
        self._is_asking, self.has_failed = False, waiting is None
        if waiting is not None:
            self.waiting, self.answered_at = waiting, now

    def should_ask(
        self, status: TargetStatus, factory: str, reports: Collection[TargetReport], now: float
    ) -> bool:
        """Return whether to run the command now. If so, `record` must follow."""
        if now < self.due:
            return False
        if self._is_asking and now < self._asked_at + 2 * TIMEOUT_SECONDS:
            self.due = now + 1.0
            return False
        self.due = now + status.target.work_seconds
        retries = self.has_failed and now >= self._asked_at + max(RETRY_SECONDS, len(reports))
        if not (self.is_wanted_now or retries or self._has_turn(status, factory, reports, now)):
            return False
        self._asked_at, self._is_asking, self.is_wanted_now = now, True, False
        return True

    def _has_turn(
        self, status: TargetStatus, factory: str, reports: Collection[TargetReport], now: float
    ) -> bool:
        target = status.target
        line = heapq.nsmallest(
            2,
            (report for report in reports if report.live and report.row.asking is not Asking.NO_COMMAND),
            key=lambda report: (report.row.asking, priority(target.name, _ANY_WINDOW, report.factory, 0)),
        )
        if factory not in {report.factory for report in line}:
            return False
        first = line[0]
        last = max(first.row.waiting_at or -math.inf, self.since or now)
        return first.factory == factory or now >= last + OVERDUE_PERIODS * target.work_seconds

    def expires_at(self, status: TargetStatus) -> float:
        """Return until when the target is not probed by machines."""
        if self.since is None:
            return -math.inf
        return max(status.answer.at, self.since) + VALID_PERIODS * status.target.work_seconds

    def apply(self, status: TargetStatus, now: float) -> TargetStatus:
        """Return the status with what the queue says; unchanged if that is not known."""
        if now >= self.expires_at(status):
            return status
        at, waiting = status.answer
        if now >= at + VALID_PERIODS * status.target.work_seconds:  # the first answer is still to come
            is_in_back_off = status.state is WindowState.BACK_OFF
            return status if is_in_back_off else replace(status, state=WindowState.EMPTY, available=0)
        verdicts = status.launched - status.unproven
        if at > self._seen_at + SAME_SECONDS:
            self._seen_at, self._verdicts_then = at, verdicts
        # A machine with a verdict since the answer has taken a job that was counted, or found it gone.
        served = status.unproven + max(0, verdicts - self._verdicts_then)
        status = replace(status, waiting=waiting, wanted=max(0, waiting - served))
        if not waiting:
            return replace(status, state=WindowState.EMPTY, available=0)
        # After machines found nothing although jobs wait, a probe must show that the queue is right.
        is_in_doubt = status.is_paused or (status.state is WindowState.PROBING and status.window.streak > 0)
        return status if is_in_doubt else replace(status, state=WindowState.OPEN)
