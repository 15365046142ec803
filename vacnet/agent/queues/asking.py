"""Targets whose queue can say how many jobs wait: who runs `work_command`, and how long an answer counts.

The first live factory by hash asks, and its row carries the answer to all others. A factory that is unfit, or
whose command failed, goes to the end of the line. The second in line also asks when no answer has come for a
while, because the first may hang or be dead. Asking twice does no harm, so nothing is claimed.

A factory is *cut off* if two of its polls have failed, and another factory got an answer in between.
"""

from __future__ import annotations

import heapq
import math
from collections.abc import Collection
from functools import partial

import msgspec
from msgspec.structs import replace

from vacnet.config.model import Proof, Target
from vacnet.decide.backoff import WindowState
from vacnet.decide.demand import Demand, DemandKind
from vacnet.decide.target_status import TargetReport, TargetStatus
from vacnet.decide.tickets import lot
from vacnet.gossip.rows import NOT_COUNTED, Asking

TIMEOUT_SECONDS = 10.0
"""How long the command may take."""
VALID_PERIODS = 3.0
"""An answer counts for this many times `work_seconds`."""
OVERDUE_PERIODS = 1.5
"""The second in line asks when the newest answer of another factory is this many times `work_seconds` old."""
RETRY_SECONDS = 60.0
"""A command that keeps failing is run less and less often, down to once in this time."""
RETRY_PERIODS = 4
"""All other factories together check whether it works again once in this many times `work_seconds`."""
CUT_OFF_RETRY_SECONDS = 30.0
"""How often a factory that is cut off tries again."""
GAP_SECONDS_MIN = 1.0
"""However often a hook wakes the target, a factory asks only once in this time."""
GAP_SECONDS_COLD = 0.1
"""The same for a queue that reports a new job itself, while the target has no machine."""
GAP_SECONDS_FAILING = 5.0
"""The same for a hook, after the command has failed."""
AGAIN_SECONDS = 2.0
"""After a wake, a factory asks again at doubling intervals while jobs are counted: a new job may be hidden
behind one that was just taken, and `work_seconds` may be long."""
SOON_SECONDS = 10.0
"""If answers come this often, the next one is early enough to say why a machine found no work."""
SAME_SECONDS = 0.9
"""Two rows may give times this far apart for the same answer. So new answers are at least a second apart."""


class QueueWatch(msgspec.Struct):
    """This factory's part in asking one target's queue."""

    waiting: int = 0
    running: int = NOT_COUNTED
    has_moved: bool = False
    answered_at: float | None = None
    asking_seconds: float = 0.0
    """With the counts: the last answer that this factory got itself, and how long that took."""
    failures: int = 0
    """How often in a row the command has failed."""
    since: float | None = None
    """Since when answers are expected; None without a command, or while the space follows older rules."""
    is_held: bool = False
    """Whether the target is held, so that this factory does not ask."""
    is_declined: bool = False
    """Whether the target is not for this host, which therefore need not be able to reach its queue."""
    due: float = math.inf
    """When to check again whether it is this factory's turn."""
    is_wanted_now: bool = False
    """Whether somebody said that there is work, so that this factory asks even out of turn."""
    asked_at: float = -math.inf
    shares_way: bool = False
    """Whether long-running workers reach the queue from this host, so that its polls say whether they can."""
    cut_off_since: float = math.inf
    _ended_at: float = math.inf
    _others_answer: bool = False
    """When its last poll ended, and whether another factory has had an answer since that failed."""
    _has_failed_alone: bool = False
    _wants_check: bool = False
    _again_seconds: float = math.inf
    _is_asking: bool = False
    _first: tuple[str, float] = ("", -math.inf)
    """The first factory in line, and since when it is known to be."""
    _seen_at: float = -math.inf
    _verdicts_then: int = 0
    """With `_seen_at`: the newest answer in the space, and how many verdicts there were when it arrived."""

    @property
    def asking(self) -> Asking:
        if self.is_held or (self.is_declined and self.failures):
            return Asking.NO_COMMAND
        return Asking.FAILED if self.failures else Asking.ABLE

    @property
    def state(self) -> tuple[int, int, bool, int]:
        """What the last poll has found, without its time."""
        return self.waiting, self.running, self.has_moved, self.failures

    @property
    def is_cut_off(self) -> bool:
        return self.shares_way and self.cut_off_since < math.inf

    def follow_others(self, status: TargetStatus, now: float) -> None:
        """After a failure, poll again as soon as another factory has an answer, to see who is to blame."""
        if not (self.shares_way and self.failures and self.has_answer(status, now)):
            self.cut_off_since = math.inf
            self._others_answer = False
            self._has_failed_alone = False
            return
        if self._has_failed_alone:
            self.cut_off_since = min(self.cut_off_since, now)
        if not self._is_asking and status.answer.asked_at > self._ended_at:
            self._others_answer = True
            if now >= self.asked_at + (CUT_OFF_RETRY_SECONDS if self.is_cut_off else GAP_SECONDS_FAILING):
                self.ask_out_of_turn(now)

    def ask_out_of_turn(self, now: float) -> None:
        """Poll once, to see whether this host can."""
        if self.since is not None and not self.is_held:
            self._wants_check = True
            self.due = min(self.due, now)

    def enable(self, now: float, *, is_enabled: bool, is_held: bool) -> bool:
        """Begin or cease to use the command; return whether that is a change."""
        if (is_enabled, is_held) == (self.since is not None, self.is_held):
            return False
        if not is_enabled:
            self.since = None
            self.due = math.inf
        elif self.since is None or is_held != self.is_held:
            self.since = now
            self.due = now
            self.failures = 0
        self.is_held = is_held
        return True

    def set_declined(self, now: float, *, is_declined: bool) -> bool:
        """Follow the host's `health_command`; return whether that changes `asking`."""
        before = self.asking
        if self.is_declined and not is_declined and self.failures:
            self.restart(now)  # what was missing has probably arrived
        self.is_declined = is_declined
        return self.asking is not before

    def restart(self, now: float) -> None:
        """Begin again, because the command or its interval may have been edited."""
        if self.since is not None:
            self.since = now
            self.due = now
            self.failures = 0

    def ask_soon(self, now: float) -> None:
        if self.since is not None and not self.is_held:
            gap = GAP_SECONDS_FAILING if self.failures else GAP_SECONDS_MIN
            self.is_wanted_now = True
            self.due = min(self.due, max(now, self.asked_at + gap))

    def ask_why_no_work(self, target: Target, now: float) -> None:
        """Count before new jobs come: a machine that shows no work may just have emptied the queue."""
        if target.proof is not Proof.JOB_STARTED and target.work_seconds > SOON_SECONDS:
            self.ask_soon(now)

    def hurry(self, gap: float, now: float) -> None:
        """Ask again `gap` seconds after the last time, if it is still this factory's turn."""
        if self.since is not None:
            self.due = min(self.due, max(now, self.asked_at + gap))

    def fall_in_step(self, target: Target, now: float) -> None:
        """Bring `due` forward to that of other queues, so that their requests and timers are batched."""
        if target.queue is not None:
            shared_at = (now // target.work_seconds + 1) * target.work_seconds
            self.due = min(self.due, max(shared_at, now + GAP_SECONDS_MIN))

    def record_load(self, running: int | None, *, has_moved: bool) -> None:
        """Record the part of an answer that matters only for long-running workers."""
        self.running = NOT_COUNTED if running is None else running
        self.has_moved = has_moved

    def record(self, waiting: int | None, now: float) -> None:
        """Record the command's answer; None if it failed."""
        self._is_asking = False
        self.failures = self.failures + 1 if waiting is None else 0
        self._has_failed_alone = self.failures > 0 and self._others_answer
        self._ended_at = now
        self._others_answer = False
        if waiting is not None:
            self.waiting = waiting
            self.answered_at = now
            self.asking_seconds = min(TIMEOUT_SECONDS, now - self.asked_at)

    def should_ask(self, target: Target, factory: str, reports: Collection[TargetReport], now: float) -> bool:
        """Return whether to run the command now. If so, `record` must follow."""
        if now < self.due:
            return False
        if self._is_asking and now < self.asked_at + 2 * TIMEOUT_SECONDS:
            self.due = now + 1.0
            return False
        asks_again = self._again_seconds < target.work_seconds and self.waiting > 0 and not self.failures
        self._again_seconds = 2 * self._again_seconds if asks_again else math.inf
        if self.is_wanted_now:
            self._again_seconds = AGAIN_SECONDS
        self.due = now + min(target.work_seconds, self._again_seconds)
        is_out_of_turn = self.is_wanted_now or asks_again or self._wants_check
        is_due = is_out_of_turn or self._has_turn(target, factory, reports, now)
        if self.is_held or not is_due:
            return False
        self.asked_at = now
        self._is_asking = True
        self.is_wanted_now = False
        self._wants_check = False
        return True

    def _has_turn(self, target: Target, factory: str, reports: Collection[TargetReport], now: float) -> bool:
        """Return whether this factory's place in line lets it poll now.

        All factories sort the same rows, so they agree on the line without a message. The first polls each
        time. The second does so only when the first is overdue, counted from its last answer or from when it
        became first. After a failure, the first tries again at doubling intervals, and each other factory so
        seldom that their number does not add to the load. While the first gets answers, they try once a
        minute, so that their warnings end.
        """
        able = (report for report in reports if report.live and report.row.asking is not Asking.NO_COMMAND)
        line = heapq.nsmallest(2, able, key=partial(_place_in_line, target))
        first = line[0].factory if line else ""
        if first != self._first[0]:
            self._first = first, now
        if self.failures:
            seconds = min(RETRY_SECONDS, target.work_seconds * 2.0 ** min(self.failures - 1, 30))
            if first != factory:
                is_up = line and (line[0].row.waiting_at or -math.inf) > self.asked_at
                periods = 0 if is_up and not self.is_declined else RETRY_PERIODS * len(reports)
                seconds = max(RETRY_SECONDS, periods * target.work_seconds)
            return now >= self.asked_at + seconds
        if factory not in {report.factory for report in line}:
            return False
        if first == factory:  # if the queue seems to be down, the next host is in no hurry
            return now > self._first[1] or sum(one.row.asking is Asking.FAILED for one in reports) <= 1
        if line[1].row.asks_last and not line[0].row.asks_last:  # its count may be wrong
            return False
        last = max(line[0].row.waiting_at or -math.inf, self.since or now, self._first[1])
        return now >= last + OVERDUE_PERIODS * target.work_seconds

    def expires_at(self, status: TargetStatus) -> float:
        """Return until when the target is not probed by machines."""
        if self.since is None:
            return -math.inf
        return max(status.answered_at, self.since) + VALID_PERIODS * status.target.work_seconds

    def has_answer(self, status: TargetStatus, now: float) -> bool:
        """Return whether the newest answer in the space counts."""
        return (
            self.since is not None and now < status.answered_at + VALID_PERIODS * status.target.work_seconds
        )

    def without_answer(self, status: TargetStatus, now: float) -> TargetStatus:
        """Return the status while no answer counts: nothing starts if the first is still to come."""
        if now >= self.expires_at(status) or status.state is WindowState.BACK_OFF:
            return status
        return replace(status, state=WindowState.EMPTY, available=0)

    def apply_version_3(self, status: TargetStatus) -> TargetStatus:
        """Return the status with what the queue says, for a space that has older factories."""
        at = status.answer.at
        waiting = status.answer.waiting
        verdicts = status.launched - status.unproven
        if at > self._seen_at + SAME_SECONDS:
            self._seen_at = at
            self._verdicts_then = verdicts
        # A machine with a verdict since the answer has taken a job that was counted, or found it gone.
        served = status.unproven + max(0, verdicts - self._verdicts_then)
        status = replace(
            status, demand=Demand(DemandKind.VERSION_3, waiting, wanted=max(0, waiting - served))
        )
        if not waiting:
            return replace(status, state=WindowState.EMPTY, available=0)
        return status if status.needs_probe else replace(status, state=WindowState.OPEN)


def _place_in_line(target: Target, report: TargetReport) -> tuple[Asking, bool, int]:
    return report.row.asking, report.row.asks_last, lot(report.factory, target.name)
