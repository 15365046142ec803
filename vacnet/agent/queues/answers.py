"""What follows from each answer of a target's queue: for this factory's machines, and for the status.

`asking` decides who asks. `on_the_way` follows the machines that are booting, `set_aside` the jobs that no
machine can take.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import ClassVar

import msgspec
from msgspec.structs import replace

from vacnet.agent.demand_source import DemandSource, Situation
from vacnet.agent.learned_times import Longest
from vacnet.agent.long_running.plan import Plan
from vacnet.agent.own_machine import OwnMachine
from vacnet.agent.queues.on_the_way import USUAL_SECONDS, OnTheWay
from vacnet.agent.queues.set_aside import Retries, has_found_work
from vacnet.agent.queues.spare_count import SpareCount, plan_rollout
from vacnet.config.model import Proof, Target
from vacnet.decide.backoff import WindowState
from vacnet.decide.demand import Demand, DemandKind
from vacnet.decide.host_order import Fitness
from vacnet.decide.rollout import Replacement
from vacnet.decide.target_status import TargetReport, TargetStatus, WindowIdentity
from vacnet.outcomes import Kind, means

BUSY_PERIODS = 3
"""While machines have found work within so many times `work_seconds`, missed jobs open no window."""
LATE_FACTOR = 2.0
"""A host is doubted if its machine needs this many times as long as usual to take a job."""
LOST_FACTOR = 3.0
"""A machine without `job_started` is replaced after this many times the longest boot."""
LOST_SECONDS_MIN = 120.0
"""While jobs wait, none is replaced earlier."""
LOST_SECONDS = 600.0
"""The wait until a machine has shown how long it boots."""


class CountedQueue(DemandSource):
    """One target whose queue is asked, under version 4 of the rules."""

    counts_jobs: ClassVar[bool] = True
    on_the_way: OnTheWay = msgspec.field(default_factory=OnTheWay)
    spares: SpareCount = msgspec.field(default_factory=SpareCount)
    _retries: Retries = msgspec.field(default_factory=Retries)
    _set_aside: int = 0
    _window: WindowIdentity | None = None
    """With `_set_aside`: what was set aside in the space at the last answer, and in which window.

    None until the first answer.
    """
    _boot: Longest = msgspec.field(default_factory=Longest)
    """The time from a start to its `job_started`; 0 if there was none yet."""

    def read_row(self, before: TargetReport | None, after: TargetReport, now: float) -> None:
        target = self.local.target
        if before is None:
            if after.factory != self.factory:
                self.on_the_way.read_first_row(target, after.factory, after.row, now)
            return
        if not before.live:
            self.on_the_way.note_silence(after.factory, now)
        self.on_the_way.read_row(target, after.factory, before.row, after.row, now)
        if target.spare_machines:
            self.spares.read_row(target, before.row, after.row)

    def read_status(self, recount: Callable[[], TargetStatus], _replacement: Replacement, now: float) -> None:
        local = self.local
        status = recount()
        local.nowork_ends = [end for end in local.nowork_ends if end > local.window.opened_at]
        if not local.queue.has_answer(status, now):
            self.on_the_way.pause(now)
            self.spares.note_no_answer(now)
            local.count_unjudged()
        elif self.on_the_way.is_new(status.answer):
            self.read_answer(status, now)

    def window_opened(self, jobs_set_aside: int, now: float) -> None:
        self.local.nowork_ends = []
        self.local.jobs.set_aside.begin(jobs_set_aside, now)

    def edited(self) -> None:
        self.spares.paused_until = -math.inf

    def prepare(self, machine: OwnMachine, status: TargetStatus) -> Target:
        target = self.local.target
        is_for_set_aside = machine.ticket.number >= 0 and status.jobs_set_aside > 0
        machine.jobs = 0 if is_for_set_aside else target.jobs_per_machine(machine.processors)
        machine.is_counted = status.demand.is_dealt
        machine.waits = target.spare_machines > 0
        return target

    def plan(self, status: TargetStatus, replacement: Replacement, situation: Situation) -> Plan:
        return plan_rollout(status, replacement, is_in_reserve=situation.is_in_reserve)

    def has_started(self, factory: str) -> bool:
        return self.on_the_way.has_started(factory)

    def next_change(self, now: float) -> float:
        return self.spares.paused_until if now < self.spares.paused_until else math.inf

    @property
    def stuck_since(self) -> float:
        return self.spares.stuck_since

    def read_answer(self, status: TargetStatus, now: float) -> None:
        """Draw the conclusions from a new answer."""
        local = self.local
        on_the_way = self.on_the_way
        own = self.local.jobs
        tried = status.jobs_set_aside + on_the_way.jobs_expected(local.target, status.jobs_unproven)
        on_the_way.read_answer(local.target, status.answer, status.jobs_unproven, now)
        if self._window is None and status.candidates:  # just started; those who saw the starts know better
            on_the_way.assume_booting(local.target, status.jobs_unproven, now)
        self._review_set_aside(status, tried, now)
        for machine in [one for one in own.unjudged if (one.ended_at or now) <= status.answer.asked_at]:
            self._judge(machine, status, now)
        may_have_missed = status.jobs_set_aside or own.set_aside.jobs or own.unjudged
        if self._backs_off_for_no_work(status) and not may_have_missed:  # the queue was just empty then
            local.excuse_noworks(now)
        if local.target.spare_machines:  # its machines may wait, and `spares.py` ends them
            self.spares.review_retry(status, now)
            self._doubt_idle_machines(status, now)
        elif local.target.proof is Proof.JOB_STARTED:
            self._give_up_late_machines(status, now)
        elif on_the_way.is_late(self.factory, LATE_FACTOR * (on_the_way.usual_seconds or USUAL_SECONDS)):
            local.self_check.doubt(now)

    def _backs_off_for_no_work(self, status: TargetStatus) -> bool:
        """Return whether this factory began the present back-off, and its last machine found no work."""
        is_own = status.state is WindowState.BACK_OFF and status.window.opener == self.factory
        return is_own and means(self.local.message_code, Kind.NOWORK)

    def _review_set_aside(self, status: TargetStatus, tried: int, now: float) -> None:
        own = self.local.jobs.set_aside
        in_space = status.jobs_set_aside
        if in_space > self._set_aside:  # machines that could take nothing seemed slow
            self.on_the_way.forget_boot_time()
        if not in_space and (forgotten := self._forgotten(status)):
            own.begin(forgotten, now)
        self._set_aside = in_space
        self._window = status.window.identity
        had_jobs = own.jobs > 0
        own.read_answer(status, tried, now)
        own.release(self._retries.review(status, self.on_the_way.nowork_at))
        if had_jobs and not own.jobs and own.stayed:
            self.local.excuse_noworks(now)

    def _forgotten(self, status: TargetStatus) -> int:
        """Return what a factory that is gone had set aside in this back-off, or this one before a restart."""
        if self._window is None:
            return status.answer.waiting if self._backs_off_for_no_work(status) else 0
        is_same_back_off = status.needs_probe and status.window.identity == self._window
        return min(self._set_aside, status.answer.waiting) if is_same_back_off else 0

    def _judge(self, machine: OwnMachine, status: TargetStatus, now: float) -> None:
        local = self.local
        own = self.local.jobs
        own.unjudged.remove(machine)
        if local.target.proof is Proof.JOB_STARTED:
            own.take_back(machine)
        if not own.set_aside.judge(machine, status, now):
            return
        local.self_check.doubt(now)
        is_busy = has_found_work(status, machine.created_at - BUSY_PERIODS * local.target.work_seconds)
        if not (is_busy or status.needs_probe):
            local.count_nowork(machine)

    def _doubt_idle_machines(self, status: TargetStatus, now: float) -> None:
        """Doubt this host if a machine has been idle for long while jobs waited."""
        late = status.answer.asked_at - LATE_FACTOR * USUAL_SECONDS
        is_stuck = self.spares.stuck_since < late and status.answer.waiting > 0
        if is_stuck and any(one.is_idle and one.created_at < late for one in self.local.unfinished()):
            self.local.self_check.doubt(now)

    def _give_up_late_machines(self, status: TargetStatus, now: float) -> None:
        """Cease to expect jobs of machines that hang, or that must have found the queue empty.

        A machine that has not written `job_started` keeps its job from getting another. So it is waited for
        only for `LOST_FACTOR` times the longest recent boot, and at least as long as it may need to report
        that there is no work. If the queue is empty, one boot is enough: the machine has probably looked
        already, and the next job should not wait for it. The machine itself runs on.
        """
        local = self.local
        asked_at = status.answer.asked_at
        longest = max(LOST_SECONDS, local.target.proof_seconds or local.target.fizzle_seconds)
        if status.proof_at is not None and status.proof_started_at is not None:
            seconds = max(1.0, status.proof_at - status.proof_started_at)
            self._boot.note(min(longest, seconds), status.proof_at)
        boot = self._boot.seconds
        patience = max(LOST_SECONDS_MIN, LOST_FACTOR * boot, LATE_FACTOR * status.look_seconds)
        if not boot:
            patience = max(patience, longest)
        elif not status.answer.waiting:
            patience = boot + local.target.claim_wait_seconds
        for machine in local.unfinished():
            if machine.jobs and machine.proved_at is None:
                age = asked_at - machine.created_at
                if status.answer.waiting and age > LATE_FACTOR * max(boot, USUAL_SECONDS):
                    local.self_check.doubt(now)
                if age > patience:
                    local.give_up(machine)

    def apply(self, status: TargetStatus, replacement: Replacement, now: float) -> TargetStatus:
        """Return the status with what the queue says, and with its spare machines."""
        if not self.local.queue.has_answer(status, now):
            return self.local.queue.without_answer(status, now)
        status = self._with_jobs(status)
        if not status.target.spare_machines:
            return status
        expected = self.on_the_way.jobs_expected(status.target, status.jobs_unproven)
        return self.spares.apply(status, expected, replacement, now, is_fit=self.local.fitness is Fitness.FIT)

    def _with_jobs(self, status: TargetStatus) -> TargetStatus:
        """Return the status with what the queue says: open while jobs need machines, even in a back-off.

        A back-off has one of two causes. If jobs are set aside, machines have missed those, and any jobs
        above them are served as usual. If none are, machines have failed, and only a probe may start,
        whatever the count.
        """
        target = status.target
        waiting = status.answer.waiting
        self._retries.note(status)
        if not waiting:
            return replace(status, demand=Demand(DemandKind.COUNTED), state=WindowState.EMPTY, available=0)
        aside = min(waiting, status.jobs_set_aside)
        is_due = (
            self.spares.retried if target.spare_machines else self._retries.is_due and not status.needs_probe
        )
        retried = 1 if aside and is_due else 0
        jobs = max(0, waiting - aside + retried - self.on_the_way.jobs_expected(target, status.jobs_unproven))
        has_failed = status.needs_probe and not aside  # the back-off is for errors, so it holds for all jobs
        if has_failed or self.on_the_way.is_emptied:
            jobs = 0
        is_open = jobs > 0 or not status.needs_probe
        wanted = math.ceil(jobs / target.slots_each)
        demand = Demand(DemandKind.COUNTED, waiting, unserved=jobs, wanted=wanted)
        return replace(status, state=WindowState.OPEN if is_open else status.state, demand=demand)
