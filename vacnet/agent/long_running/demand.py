"""The demand of a target with long-running workers: follows its queue, and feeds `load` and `plan`."""

from __future__ import annotations

import math

import msgspec
from msgspec.structs import replace

from vacnet.agent.local_target import LocalTarget
from vacnet.agent.long_running.load import Keep, Need, Reading
from vacnet.agent.queues.asking import GAP_SECONDS_MIN
from vacnet.decide.backoff import WindowState
from vacnet.decide.demand import Demand, DemandKind
from vacnet.decide.host_failures import LocalBackOff
from vacnet.decide.rollout import Replacement
from vacnet.decide.target_status import QueueAnswer, TargetReport, TargetStatus
from vacnet.gossip.rows import NOT_COUNTED, RUNNING_MAX
from vacnet.outcomes import Kind, means

SAME_SECONDS = 0.5
"""Equal answers that are closer together are taken for one: times in rows are not exact."""
HURRY_PART = 0.2
"""While workers are being added, the queue is asked after this part of `work_seconds`."""


class LongRunningDemand(msgspec.Struct):
    """One target with `idle_seconds`. Every factory follows all answers, and so comes to the same numbers."""

    local: LocalTarget
    need: Need = msgspec.field(default_factory=Need)
    keep: Keep = msgspec.field(default_factory=Keep)
    _answer: QueueAnswer | None = None
    """The last one that was read; None while no answer counts."""
    _was_unanswered: bool = False
    _slots: int = 0
    _started_at: dict[str, float] = msgspec.field(default_factory=dict)
    """By factory, for workers that were started since that answer."""

    def read_row(self, before: TargetReport, after: TargetReport, now: float) -> None:
        more = after.row.jobs_unproven - before.row.jobs_unproven
        if more and before.live:
            self.need.slots_changed(more, now)
        if more > 0:
            self._started_at[after.factory] = now

    def has_started(self, factory: str) -> bool:
        return factory in self._started_at

    def read_status(self, status: TargetStatus, replacement: Replacement, now: float) -> None:
        """Follow the workers of the space, and the queue's answer if it is new."""
        local, slots = self.local, status.jobs_unproven
        is_new = (slots > self._slots and not replacement.is_active) or self._answer is None
        if is_new and slots > self._spare_slots:  # whoever started them had a reason
            self.keep.note_use(slots, now)
        self._slots = slots
        if not local.queue.has_answer(status, now):
            self._answer = None
            self._was_unanswered |= local.queue.since is not None and now >= local.queue.expires_at(status)
        elif self._is_new(status.answer):
            self._read_answer(status, now)

    @property
    def _spare_slots(self) -> int:
        return self.local.target.spare_machines * self.local.target.slots_each

    @property
    def _slots_kept(self) -> int:
        return max(self.need.slots, self.keep.slots, self._spare_slots)

    def _is_new(self, answer: QueueAnswer) -> bool:
        last = self._answer
        return last is None or answer.at > last.at + SAME_SECONDS or answer.counts != last.counts

    def _read_answer(self, status: TargetStatus, now: float) -> None:
        local, target, need = self.local, self.local.target, self.need
        if self._was_unanswered:  # workers that crashed meanwhile most likely lacked their broker too
            local.end_pauses(now)
            local.excuse_noworks(now)
        self._answer, self._was_unanswered = status.answer, False
        since = status.answer.asked_at - SAME_SECONDS
        self._started_at = {factory: at for factory, at in self._started_at.items() if at > since}
        reading, failed_tries = _reading_of(status), need.failed_tries
        need.read(target, reading)
        self.keep.read(target, reading, need.slots)
        since = -math.inf if reading.runs_no_job else now - 2 * target.fizzle_seconds
        if need.failed_tries > failed_tries and any(one.created_at > since for one in local.unfinished()):
            local.self_check.doubt(now)
        if self._has_ended_well():
            local.back_off = LocalBackOff()
        if not need.is_settled:
            local.queue.hurry(max(GAP_SECONDS_MIN, HURRY_PART * target.work_seconds), now)

    def _has_ended_well(self) -> bool:
        """Return whether the last worker here exited without an error, and may have taken jobs before.

        One that was too young for a proof has paused the target here, but it may just exit after some jobs.
        """
        local = self.local
        if local.message_at is None or not means(local.message_code, Kind.OK):
            return False
        return self.need.taken_at >= local.message_at - local.target.fizzle_seconds

    def surplus(self, status: TargetStatus, *, keeps_spares: bool) -> int:
        """Return how many slots the space has too many; none while the queue cannot be asked."""
        if self._answer is None:
            return 0
        kept = self._slots_kept if keeps_spares else max(self.need.slots, self.keep.slots)
        return max(0, status.jobs_unproven - kept)

    def apply(self, status: TargetStatus, replacement: Replacement, now: float) -> TargetStatus:
        """Return the status with the missing workers. Without an answer, one keeps the jobs going."""
        if self._answer is None and now < self.local.queue.expires_at(status):
            return self.local.queue.without_answer(status, now)
        slots, each = status.jobs_unproven, status.target.slots_each
        missing = max(0, (self.need.slots if self._answer else 1) - slots)
        if self._answer:
            missing = max(missing, replacement.slots_missing(slots, self._slots_kept, each))
        may_add_spares = not missing and not status.needs_probe
        demand = Demand(
            DemandKind.LONG_RUNNING if self._answer else DemandKind.UNANSWERED,
            waiting=self._answer.waiting if self._answer else 0,
            unserved=missing,
            wanted=math.ceil(missing / each),
            spare=max(0, slots - max(self.need.slots, self.keep.slots)) // each if self._answer else 0,
            spare_wanted=max(0, self._spare_slots - slots) // each if self._answer and may_add_spares else 0,
        )
        if status.needs_probe:  # workers crash on most hosts, so one goes first
            return replace(status, demand=demand, available=status.available if missing else 0)
        if missing or slots or demand.waiting:
            return replace(status, demand=demand, state=WindowState.OPEN)
        return replace(status, demand=demand, state=WindowState.EMPTY, available=0)


def counts_all_running(status: TargetStatus) -> bool:
    return NOT_COUNTED < status.answer.running < RUNNING_MAX and not status.target.hides_running_jobs


def _reading_of(status: TargetStatus) -> Reading:
    target, answer, slots = status.target, status.answer, status.jobs_unproven
    machines, each = status.machines_running + status.machines_starting, target.slots_each
    leaving = max(0, machines - math.ceil(slots / each))  # each has at least one job, or it would have gone
    return Reading(
        answer,
        slots,
        held=max(0, answer.running - leaving),
        is_exact=counts_all_running(status) and not (leaving and each > 1),
        is_creating=status.machines_starting > 0,
    )
