"""Where a target's demand comes from. Each target has one source, and shared code does not ask which.

| source | machines start | class |
| --- | --- | --- |
| probed | to look for work | `DemandSource` itself |
| counted | for the jobs that a queue has counted | `queues.answers.CountedQueue` |
| long-running | for the load of a queue or a minimum, and stay | `long_running.demand.LongRunningDemand` |

A machine outlives an edit that gives its target another source. So what concerns a single machine asks that
machine (`OwnMachine.is_serving`), and `ScheduledTarget.has_long_running` says whether any may be left.
"""
# ruff: noqa: ARG002 (the arguments are for the other sources)

from __future__ import annotations

import enum
import math
from collections.abc import Callable, Collection
from typing import ClassVar

import msgspec
from msgspec.structs import replace

from vacnet.agent.events import QueueAnswered
from vacnet.agent.local_target import LocalTarget
from vacnet.agent.long_running.plan import Plan
from vacnet.agent.own_machine import OwnMachine
from vacnet.config.model import Target
from vacnet.decide.rollout import Replacement
from vacnet.decide.rule_version import Rules
from vacnet.decide.target_status import TargetReport, TargetStatus
from vacnet.gossip.rows import TargetRow
from vacnet.outcomes import Outcome


class Situation(msgspec.Struct, frozen=True, kw_only=True):
    """What only this host knows when it plans which machines leave."""

    is_in_reserve: bool = False
    slots_to_move: int = 0
    """From this factory in reserve to the site's own hosts."""
    can_start: bool = True
    """False while new machines fail, or cannot be created, on all hosts."""


class TakeOver(enum.Enum):
    """From which kind of host a worker of a minimum moves."""

    FROM_CROWDED = enum.auto()
    """One that has several of them."""
    FROM_DOUBTED = enum.auto()
    """One that is not fit. Other targets give way for that."""


class JudgedEnd(msgspec.Struct, frozen=True):
    """What the end of a machine says about its target."""

    outcome: Outcome
    """As it counts for back-offs."""
    ran_jobs: bool = False
    """Whether a worker that exited with an error is known to have run jobs before."""


class DemandSource(msgspec.Struct):
    """The demand of a target whose machines look for work."""

    local: LocalTarget
    factory: str
    """The name of this factory."""
    counts_jobs: ClassVar[bool] = False
    """Whether each machine is started for particular jobs."""
    can_move: ClassVar[bool] = False
    """Whether a machine may be asked to leave so that one on another host takes over."""
    takes_over: TakeOver | None = None
    """Why this host wants one more machine, so that one of a minimum can move here."""

    # --- what happens -----------------------------------------------------------------------------------

    def read_row(self, before: TargetReport | None, after: TargetReport, now: float) -> None:
        """Follow a factory's new row, also this factory's own."""

    def read_status(self, recount: Callable[[], TargetStatus], replacement: Replacement, now: float) -> None:
        """Follow the newest answer. `recount` records this factory's row, and returns the sum of all."""

    def record_answer(self, answer: QueueAnswered, now: float) -> None:
        """Put an answer that this factory got into its row."""
        self.local.queue.record(answer.waiting, now)

    def window_opened(self, jobs_set_aside: int, now: float) -> None:
        """Note that this factory has opened a window."""

    def woken(self) -> None:
        """Note that somebody has said that there is work."""

    def edited(self) -> None:
        """Note that the target's settings have changed."""

    def prepare(self, machine: OwnMachine, status: TargetStatus) -> Target:
        """Set what a new machine is expected to do, and return the definition that its engine gets."""
        target = self.local.target
        return replace(target, spare_machines=0) if target.spare_machines else target  # nothing would end it

    def judge_end(
        self, machine: OwnMachine, outcome: Outcome, others: Callable[[], list[TargetReport]], now: float
    ) -> JudgedEnd:
        """Return how the end of a machine counts."""
        return JudgedEnd(outcome)

    # --- what follows -----------------------------------------------------------------------------------

    def apply(self, status: TargetStatus, replacement: Replacement, now: float) -> TargetStatus:
        """Return the status with its demand. There is a count only while the space has older factories."""
        queue = self.local.queue
        if queue.has_answer(status, now):
            return queue.apply_version_3(status)
        return queue.without_answer(status, now)

    def plan(self, status: TargetStatus, replacement: Replacement, situation: Situation) -> Plan:
        """Return which machines leave, of those that do not end by themselves."""
        return Plan()

    def can_ask(self, rules: Rules) -> bool:
        """Return whether the queue is asked under this version of the rules."""
        return rules.knows_workers

    def has_started(self, factory: str) -> bool:
        """Return whether a factory has started machines for the newest answer of the queue."""
        return False

    def slots_starting(self, status: TargetStatus, rows: Collection[TargetRow]) -> int:
        """Return the slots in these rows that the demand only guesses to be busy."""
        return 0

    def next_change(self, now: float) -> float:
        """Return when time alone changes the demand."""
        return math.inf

    @property
    def stuck_since(self) -> float:
        """Since when jobs have waited beside spare machines, and none was taken."""
        return math.inf

    @property
    def start_seconds(self) -> float:
        """How long a machine that is asked to leave and comes back takes until its first job."""
        return 0.0

    @property
    def may_be_starting(self) -> bool:
        """Whether its only machines have yet to take a job, and may need far longer than `start_seconds`."""
        return False

    @property
    def needs_every_answer(self) -> bool:
        """Whether it matters that a queue says once more that it is empty."""
        return False
