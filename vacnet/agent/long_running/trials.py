"""A successor's trial as one table: for each state and event, the steps to carry out and the next state.

A successor passes when a job has succeeded in it, or else when it is old enough, unless `concerns` has an
objection. A suspicion keeps it from passing, and becomes a fault if it lasts. A fault counts like a crash,
but is withdrawn if the worker recovers.

A pass is not the end of the trial: the worker may still be suspected and fail, because results take time to
compare. But it is never *on trial* again, since outdated workers have left for it. So there are three states
before the pass, and the same three after it.

A review may find `RUNS` or `RECOVERY`, and then finds one of the other events. Events that the table does not
list for a state have no effect. A trial ends with its machine, which `verdicts` judges.
"""

from __future__ import annotations

import enum
import math
from collections.abc import Mapping

import msgspec

from vacnet.agent.long_running.concerns import Look, is_cleared, results_of
from vacnet.agent.own_machine import OwnMachine
from vacnet.agent.workers.news import Results
from vacnet.decide.job_results import Round
from vacnet.gossip.evidence_rows import Concern, OldWorkers

SPARE_TRIAL_SECONDS = 120.0
"""A spare machine that gets no job has passed after `fizzle_seconds`, but at the latest after this time."""


class Fault(msgspec.Struct, frozen=True):
    """Why a successor has failed although it runs, with the facts of that moment."""

    concern: Concern
    uuid: str
    seconds: float
    """For how long it had been suspected."""
    old_jobs: int
    """Those that the old workers took since it began to report; 0 if workers do not count their jobs."""
    results: Results
    old: OldWorkers
    compared: Round
    """The results in the whole space."""
    is_by_record: bool = False
    """Whether those of the old workers are from before they left."""

    def is_cleared(self, worker: OwnMachine, look: Look) -> bool:
        if self.is_by_record:
            return look.worse_than_record is None
        return is_cleared(worker, self.concern, self.results)


class State(enum.Enum):
    """How a successor stands."""

    STARTING = enum.auto()
    UNPROVEN = enum.auto()
    SUSPECTED = enum.auto()
    FAILED = enum.auto()
    PASSED = enum.auto()
    SUSPECTED_AFTER_PASS = enum.auto()
    FAILED_AFTER_PASS = enum.auto()


class Event(enum.Enum):
    """What a review finds."""

    RUNS = enum.auto()
    RECOVERY = enum.auto()
    """Its fault has cleared. The same review may find another."""
    FAULT = enum.auto()
    """A suspicion has lasted, and the worker has not recovered."""
    SUSPICION = enum.auto()
    NO_SUSPICION = enum.auto()
    """Nothing speaks against it, but it has yet to show that it works."""
    PROOF = enum.auto()
    """Nothing speaks against it, and it is old enough or a job has succeeded in it."""


class Step(enum.Enum):
    """One step of a transition. `OwnRollout` carries it out."""

    FILL_VACANCY = enum.auto()
    COUNT_FAULT = enum.auto()
    WITHDRAW_FAULT = enum.auto()


class Transition(msgspec.Struct, frozen=True):
    """One row of the table."""

    state: State
    event: Event
    next: State
    steps: tuple[Step, ...] = ()


_FILL = (Step.FILL_VACANCY,)
_COUNT = (Step.COUNT_FAULT,)
_WITHDRAW = (Step.WITHDRAW_FAULT,)

TABLE: tuple[Transition, ...] = (
    Transition(State.STARTING, Event.RUNS, State.UNPROVEN, _FILL),
    # The news of its work may overtake that of its start.
    Transition(State.STARTING, Event.PROOF, State.PASSED, _FILL),
    Transition(State.UNPROVEN, Event.PROOF, State.PASSED),
    Transition(State.UNPROVEN, Event.SUSPICION, State.SUSPECTED),
    Transition(State.UNPROVEN, Event.FAULT, State.FAILED, _COUNT),
    Transition(State.SUSPECTED, Event.PROOF, State.PASSED),
    Transition(State.SUSPECTED, Event.NO_SUSPICION, State.UNPROVEN),
    Transition(State.SUSPECTED, Event.FAULT, State.FAILED, _COUNT),
    Transition(State.FAILED, Event.RECOVERY, State.UNPROVEN, _WITHDRAW),
    Transition(State.PASSED, Event.SUSPICION, State.SUSPECTED_AFTER_PASS),
    Transition(State.PASSED, Event.FAULT, State.FAILED_AFTER_PASS, _COUNT),
    Transition(State.SUSPECTED_AFTER_PASS, Event.PROOF, State.PASSED),
    Transition(State.SUSPECTED_AFTER_PASS, Event.NO_SUSPICION, State.PASSED),
    Transition(State.SUSPECTED_AFTER_PASS, Event.FAULT, State.FAILED_AFTER_PASS, _COUNT),
    Transition(State.FAILED_AFTER_PASS, Event.RECOVERY, State.PASSED, _WITHDRAW),
)

_BY_PAIR: Mapping[tuple[State, Event], Transition] = {(row.state, row.event): row for row in TABLE}
_PASSED = frozenset({State.PASSED, State.SUSPECTED_AFTER_PASS, State.FAILED_AFTER_PASS})
_SUSPECTED = frozenset({State.SUSPECTED, State.SUSPECTED_AFTER_PASS})
_FAILED = frozenset({State.FAILED, State.FAILED_AFTER_PASS})


class Trial(msgspec.Struct):
    """One successor: its state, and the facts behind it."""

    lasts_until: float = -math.inf
    """Before this time, it does not pass by its age."""
    state: State = State.STARTING
    waits_for: Concern = Concern.NONE
    """What keeps it on trial, although it is old enough."""
    has_succeeded: bool = False
    """Whether a job has succeeded in it, as of a review that found a proof."""
    is_counted: bool = False
    """Whether it is one of `Verdicts.passed`."""
    _suspicion: Concern = Concern.NONE
    _suspected_at: float = math.inf
    _old_jobs_before: int = 0
    _last_fault: Fault | None = None

    @property
    def has_passed(self) -> bool:
        """Whether it ever has."""
        return self.state in _PASSED

    @property
    def is_suspected(self) -> bool:
        return self.state in _SUSPECTED

    @property
    def fault(self) -> Fault | None:
        """The one that stands."""
        return self._last_fault if self.state in _FAILED else None

    @property
    def counts_as_passed(self) -> bool:
        """A suspicion alone takes no pass away."""
        return self.has_passed and self.state not in _FAILED

    def review(self, machine: OwnMachine, look: Look) -> tuple[Step, ...]:
        """Go on to the state that the evidence shows; return the steps to carry out."""
        steps = self._take(Event.RUNS) if machine.running else ()
        if (fault := self.fault) and fault.is_cleared(machine, look):
            steps += self._take(Event.RECOVERY)
        return steps + self._take(self._examine(machine, look))

    def _take(self, event: Event) -> tuple[Step, ...]:
        if (row := _BY_PAIR.get((self.state, event))) is None:
            return ()
        self.state = row.next
        return row.steps

    def _examine(self, machine: OwnMachine, look: Look) -> Event:
        """A worker that was asked to leave stays under its suspicion, but neither passes nor fails."""
        self.waits_for = concern = Concern.NONE
        if self.fault:
            return Event.FAULT
        if machine.is_serving and machine.running:
            self._suspect(machine, look)
            if look.now >= self.due(machine, look):
                self._record_fault(machine, look)
                return Event.FAULT
            concern = self._suspicion or look.unproven(machine)
        is_old_enough = look.now >= max(passes_at(machine), self.lasts_until)
        if is_old_enough and not self.has_passed:
            self.waits_for = concern
        if self._suspicion:
            return Event.SUSPICION
        if concern or machine.leave_by is not None:
            return Event.NO_SUSPICION
        has_succeeded = look.has_succeeded(machine)
        if not (self.has_passed or is_old_enough or (has_succeeded and look.may_pass_early)):
            return Event.NO_SUSPICION
        self.has_succeeded |= has_succeeded
        return Event.PROOF

    def _suspect(self, worker: OwnMachine, look: Look) -> None:
        if worker.activity.running is None:
            self._old_jobs_before = look.space.old_jobs
        if (concern := look.suspicion(worker, self._old_jobs_before)) is not self._suspicion:
            self._suspicion = concern
            self._suspected_at = look.now

    def _record_fault(self, worker: OwnMachine, look: Look) -> None:
        report = worker.activity.report
        counts_jobs = report is not None and report.done is not None
        self._last_fault = Fault(
            concern=self._suspicion,
            uuid=worker.uuid,
            seconds=look.now - self._suspected_at,
            old_jobs=look.space.old_jobs - self._old_jobs_before if counts_jobs else 0,
            results=results_of(worker),
            old=look.space.old,
            compared=(look.fails_by_record and look.worse_than_record) or look.space.comparison.total,
            is_by_record=look.fails_by_record,
        )
        self._suspicion = Concern.NONE

    def due(self, worker: OwnMachine, look: Look) -> float:
        """Return when the suspicion becomes a fault."""
        if not self._suspicion:
            return math.inf
        return look.fault_at(worker, self._suspicion, self._suspected_at, self._old_jobs_before)


def passes_at(machine: OwnMachine) -> float:
    """Return when a machine is old enough to pass, or has taken its one job; infinity if that is unknown."""
    if machine.proved_at is not None:
        return machine.proved_at
    if machine.waits and machine.started_at is not None and machine.ages:
        return machine.started_at + min(SPARE_TRIAL_SECONDS, machine.definition.fizzle_seconds)
    return math.inf
