"""The demand of a target with long-running workers: follows its queue, and feeds `load` and `plan`."""

from __future__ import annotations

import math
from collections.abc import Callable, Collection
from typing import ClassVar

import msgspec
from msgspec.structs import replace

from vacnet.agent.demand_source import DemandSource, JudgedEnd, Situation, TakeOver
from vacnet.agent.events import QueueAnswered
from vacnet.agent.long_running import exits
from vacnet.agent.long_running.census import census_of_space, leaving_of
from vacnet.agent.long_running.idle import Idle, StartUp
from vacnet.agent.long_running.load import Keep, Need, Reading
from vacnet.agent.long_running.lost import LostWorkers
from vacnet.agent.long_running.plan import Limits, Plan, Wanted, plan
from vacnet.agent.own_machine import OwnMachine
from vacnet.agent.queues.asking import GAP_SECONDS_MIN, VALID_PERIODS
from vacnet.config.model import Target
from vacnet.decide import tickets
from vacnet.decide.backoff import WindowState
from vacnet.decide.demand import Demand, DemandKind
from vacnet.decide.host_failures import LocalBackOff
from vacnet.decide.rollout import Replacement
from vacnet.decide.rule_version import Rules
from vacnet.decide.target_status import QueueAnswer, TargetReport, TargetStatus
from vacnet.gossip.rows import NOT_COUNTED, RUNNING_MAX, TargetRow
from vacnet.outcomes import Blame, Outcome

SAME_SECONDS = 0.5
"""Equal answers that are closer together are taken for one: times in rows are not exact."""
HURRY_PART = 0.2
"""While workers are being added, the queue is asked after this part of `work_seconds`."""
ADOPTED = b"adopted"
"""The revision of a worker that was not started as a long-running one, so that it gets replaced."""


class LongRunningDemand(DemandSource):
    """One target with `idle_seconds`. Every factory follows all answers, and so comes to the same numbers."""

    can_move: ClassVar[bool] = True
    need: Need = msgspec.field(default_factory=Need)
    keep: Keep = msgspec.field(default_factory=Keep)
    idle: Idle = msgspec.field(default_factory=Idle)
    _start_up: StartUp = msgspec.field(default_factory=StartUp)
    _lost: LostWorkers = msgspec.field(default_factory=LostWorkers)
    _answer: QueueAnswer | None = None
    """The last one that was read; None while no answer counts."""
    _was_unanswered: bool = False
    _slots: int = 0
    _started_at: dict[str, float] = msgspec.field(default_factory=dict)
    """By factory, for workers that were started since that answer."""

    def read_row(self, before: TargetReport | None, after: TargetReport, now: float) -> None:
        if before is None:
            return
        more = after.row.jobs_unproven - before.row.jobs_unproven
        if more and before.live:
            self.need.slots_changed(more, now)
        if more > 0:
            self._started_at[after.factory] = now

    def can_ask(self, _rules: Rules) -> bool:
        return True  # no older factory has such a target

    def has_started(self, factory: str) -> bool:
        return factory in self._started_at

    def record_answer(self, answer: QueueAnswered, now: float) -> None:
        """Record a poll. Its `has_moved` refers to this factory's last one, which may be long ago."""
        queue = self.local.queue
        is_recent = now < (queue.answered_at or now) + VALID_PERIODS * self.local.target.work_seconds
        super().record_answer(answer, now)
        if answer.waiting is not None:
            queue.record_load(answer.running, has_moved=answer.has_moved and is_recent)

    def woken(self) -> None:
        self.need.try_again()

    def edited(self) -> None:
        self.need.try_again()

    @property
    def needs_every_answer(self) -> bool:
        may_step_down = self.keep.slots > 0 or self.idle.is_wary
        return may_step_down or self.local.queue.failures > 0  # it may show that this host is cut off

    def prepare(self, machine: OwnMachine, status: TargetStatus) -> Target:
        count_as_worker(machine)
        return super().prepare(machine, status)

    def judge_end(
        self, machine: OwnMachine, outcome: Outcome, others: Callable[[], list[TargetReport]], now: float
    ) -> JudgedEnd:
        """Count the crash of a worker that has run jobs like a failed job, which pauses nothing."""
        has_crashed = machine.is_serving and outcome.transient
        if not (has_crashed and exits.has_worked(machine, self.local, others(), self.need.taken_at, now)):
            return JudgedEnd(outcome)
        self.local.prove(machine, now)
        return JudgedEnd(replace(outcome, blame=Blame.TARGET), ran_jobs=True)

    def slots_starting(self, status: TargetStatus, rows: Collection[TargetRow]) -> int:
        """Without a count of running jobs, any worker younger than `fizzle_seconds` may still take a job.

        After a burst of jobs, a factory in reserve can therefore wait that long, even with a shorter delay.
        """
        if status.demand.kind is not DemandKind.LONG_RUNNING or counts_all_running(status):
            return 0
        young = sum(row.machines_starting + row.machines_running - row.proven_running for row in rows)
        return young * status.target.slots_each

    def _adopt_earlier_machines(self) -> None:
        """Deal with machines from before the target had long-running workers, or a queue.

        Those that run the same command would never end by themselves.
        """
        local = self.local
        target = self.local.target
        local.jobs.unjudged.clear()
        for machine in local.unfinished():
            was = machine.definition
            if was.is_long_running or machine.waits:
                continue
            if was.runs_as_is and target.runs_as_is and was.command_line == target.command_line:
                local.give_up(machine)
                machine.definition = replace(was, idle_seconds=target.idle_seconds, revision=ADOPTED)
                count_as_worker(machine)
                local.jobs.served += machine.jobs

    def read_status(self, recount: Callable[[], TargetStatus], replacement: Replacement, now: float) -> None:
        """Adopt earlier machines, then follow the space's workers, and the queue's answer if it is new."""
        self._adopt_earlier_machines()
        status = recount()
        local = self.local
        slots = status.jobs_unproven
        is_new = (slots > self._slots and not replacement.is_active) or self._answer is None
        if is_new and slots > self._spare_slots:  # whoever started them had a reason
            self.keep.note_use(slots, now)
        if slots < min(self._slots, self.keep.slots):
            self.idle.note_loss(now)
        self._start_up.note_workers(self._slots, slots, self._answer.waiting if self._answer else 0, now)
        self._slots = slots
        self._lost.follow(status, now)
        local.queue.follow_others(status, now)
        if not local.queue.has_answer(status, now):
            self._answer = None
            self._was_unanswered |= local.queue.since is not None and now >= local.queue.expires_at(status)
        elif self._is_new(status.answer):
            self._read_answer(status, now)

    @property
    def _spare_slots(self) -> int:
        return self.local.target.spare_machines * self.local.target.slots_each

    @property
    def start_seconds(self) -> float:
        return self._start_up.seconds or self.local.target.fizzle_seconds

    @property
    def may_be_starting(self) -> bool:
        return self._start_up.is_first

    def next_change(self, now: float) -> float:
        return max(now, self._lost.lost_at)

    def _is_new(self, answer: QueueAnswer) -> bool:
        last = self._answer
        return last is None or answer.at > last.at + SAME_SECONDS or answer.counts != last.counts

    def _read_answer(self, status: TargetStatus, now: float) -> None:
        local = self.local
        target = self.local.target
        need = self.need
        if self._was_unanswered:  # workers that crashed meanwhile most likely lacked their broker too
            local.end_pauses(now)
            local.excuse_noworks(now)
        self._answer = status.answer
        self._was_unanswered = False
        since = status.answer.asked_at - SAME_SECONDS
        self._started_at = {factory: at for factory, at in self._started_at.items() if at > since}
        reading = _reading_of(status, self._lost.uncounted(status).workers)
        failed_tries = need.failed_tries
        need.read(target, reading)
        self.keep.read(target, reading, need.slots)
        self._start_up.read(target, reading, need.taken_at)
        self.idle.read(target, reading, need.slots, 0 if self._start_up.is_first else need.set_aside)
        since = -math.inf if reading.runs_no_job else now - 2 * target.fizzle_seconds
        if need.failed_tries > failed_tries and any(one.created_at > since for one in local.unfinished()):
            local.self_check.doubt(now)
        if exits.has_ended_well(local, need.taken_at):
            local.back_off = LocalBackOff()
        if not need.is_settled:
            local.queue.hurry(max(GAP_SECONDS_MIN, HURRY_PART * target.work_seconds), now)

    def _wanted(self, situation: Situation) -> Wanted | None:
        """Return the slots that the jobs need. A wary target gets back a worker that has given way."""
        if self._answer is None:
            return None if self.local.target.has_count else Wanted(0, 0)
        least = max(self.need.slots, int(self.idle.is_wary))
        return Wanted(least, max(least, self.keep.slots, 0 if situation.is_in_reserve else self._spare_slots))

    def _minimum(self, status: TargetStatus, replacement: Replacement) -> int:
        """Return the minimum on live hosts; one more while a worker moves and the new one starts up."""
        minimum = status.target.min_machines_running - self._lost.expected_back
        is_moving = status.workers > max(minimum, status.proven_running) and not replacement.is_active
        return minimum + 1 if minimum and (self.takes_over or is_moving) else minimum

    def plan(self, status: TargetStatus, replacement: Replacement, situation: Situation) -> Plan:
        target = self.local.target
        wanted = self._wanted(situation)
        leaves_reserve_first = situation.slots_to_move and not tickets.machines_left(status)
        minimum = 0 if leaves_reserve_first else self._minimum(status, replacement)
        if wanted and not (status.jobs_unproven or wanted.least or minimum or replacement.is_active):
            return Plan()  # most of hundreds of queues are like this, at every answer
        if wanted and situation.slots_to_move:
            wanted = Wanted(wanted.least, min(wanted.most, status.jobs_unproven - situation.slots_to_move))
        limits = Limits(
            target.slots_each,
            target.max_machines_running,
            target.max_processors_running,
            situation.can_start,
            minimum,
        )
        census = census_of_space(status, replacement)
        census = replace(census, leaving=census.leaving - self._lost.uncounted(status).machines)
        return plan(census, wanted, limits, replacement)

    @property
    def _kind(self) -> DemandKind:
        if not self.local.target.has_count:
            return DemandKind.FIXED
        return DemandKind.LONG_RUNNING if self._answer else DemandKind.UNANSWERED

    def apply(self, status: TargetStatus, replacement: Replacement, now: float) -> TargetStatus:
        """Return the status with the missing workers, and without the work of lost ones."""
        lost = self._lost.uncounted(status)
        if lost.work:
            status = replace(status, work=max(0.0, status.work - lost.work))
        has_minimum = status.target.min_machines_running > 0
        if self._answer is None and now < self.local.queue.expires_at(status) and not has_minimum:
            return self.local.queue.without_answer(status, now)
        planned = self.plan(status, replacement, Situation())
        missing = planned.slots_missing
        for_minimum = min(planned.start, self._for_minimum(status, replacement))
        demand = Demand(
            self._kind,
            unserved=missing,
            wanted=planned.start,
            for_minimum=for_minimum,
            lost=lost.machines,
            processors_lost=lost.processors,
        )
        if self._answer:
            demand = self._with_answer(demand, status, self._answer)
        if status.needs_probe:  # workers crash on most hosts, so one goes first
            return replace(status, demand=demand, available=status.available if missing else 0)
        if missing or status.jobs_unproven or demand.waiting:
            return replace(status, demand=demand, state=WindowState.OPEN)
        return replace(status, demand=demand, state=WindowState.EMPTY, available=0)

    def _with_answer(self, demand: Demand, status: TargetStatus, answer: QueueAnswer) -> Demand:
        target = status.target
        slots = status.jobs_unproven
        each = status.target.slots_each
        kept = max(self.need.slots, self.keep.slots, target.min_machines_running * each)
        may_add_spares = not demand.unserved and not status.needs_probe
        idle = 0 if self.keep.held_jobs.forbid_leaving else self.idle.count(status)
        return replace(
            demand,
            waiting=answer.waiting,
            set_aside=self.need.set_aside,
            stands_still=self.need.failed_tries > 0,
            spare=max(0, slots - kept) // each,
            spare_wanted=max(0, self._spare_slots - slots) // each if may_add_spares else 0,
            idle=idle,
            surely_idle=idle if self.idle.is_sure else 0,
        )

    def _for_minimum(self, status: TargetStatus, replacement: Replacement) -> int:
        """Return how many workers it lacks. One more counts if a worker has to make way for it.

        These go before all other targets. A lost worker still has its room, so its successor does not.
        """
        if not (minimum := status.target.min_machines_running):
            return 0
        if replacement.is_active or self.takes_over is TakeOver.FROM_DOUBTED:
            minimum += 1
        return max(0, minimum - status.workers - status.machines_lost)


def count_as_worker(machine: OwnMachine) -> None:
    """Give a machine the slots that it was started with, whatever its target says today."""
    machine.waits = False
    machine.jobs = machine.definition.jobs_per_machine(machine.processors) if machine.is_serving else 0


def counts_all_running(status: TargetStatus) -> bool:
    return NOT_COUNTED < status.answer.running < RUNNING_MAX and not status.target.hides_running_jobs


def _reading_of(status: TargetStatus, lost: int) -> Reading:
    answer = status.answer
    slots = status.jobs_unproven
    each = status.target.slots_each
    leaving = leaving_of(status) - lost  # each has at least one job, or it would have gone
    is_exact = counts_all_running(status) and not (leaving and each > 1)
    busy = 0 if is_exact else status.jobs_running  # the queue's count is newer
    return Reading(
        answer,
        slots,
        held=max(busy, answer.running - leaving),
        busy=busy,
        is_exact=is_exact,
        is_creating=status.machines_starting > 0,
    )
