"""Follows each successor on this host from its start until it has passed or failed its trial, and a while on.

It passes when a job has succeeded in it, or else when it is old enough, unless `concerns` has an objection.
"""

from __future__ import annotations

import math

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


class Trial(msgspec.Struct):
    """One successor."""

    lasts_until: float = -math.inf
    """Before this time, it does not pass by its age."""
    is_running: bool = False
    has_passed: bool = False
    has_succeeded: bool = False
    """Whether it has passed, and a job has succeeded in it."""
    is_counted: bool = False
    """Whether it is one of the row's `passed`."""
    waits_for: Concern = Concern.NONE
    """What keeps it on trial, although it is old enough."""
    suspicion: Concern = Concern.NONE
    fault: Fault | None = None
    _suspected_at: float = math.inf
    _old_jobs_before: int = 0

    @property
    def is_sound(self) -> bool:
        return self.has_passed and not (self.fault or self.suspicion)

    def review(self, machine: OwnMachine, look: Look) -> None:
        if self.fault and is_cleared(machine, self.fault.concern, self.fault.results):
            self.fault = None
        concern = Concern.NONE
        if machine.is_serving and machine.running and not self.fault:
            self._suspect(machine, look)
            concern = self.suspicion or look.unproven(machine)
        is_old_enough = look.now >= max(passes_at(machine), self.lasts_until)
        self.waits_for = concern if is_old_enough and not (self.has_passed or self.fault) else Concern.NONE
        if concern or self.fault or machine.leave_by is not None:
            return
        has_succeeded = look.has_succeeded(machine)
        self.has_passed |= is_old_enough or (has_succeeded and look.may_pass_early)
        self.has_succeeded |= self.has_passed and has_succeeded

    def _suspect(self, worker: OwnMachine, look: Look) -> None:
        if worker.activity.running is None:
            self._old_jobs_before = look.space.old_jobs
        if (concern := look.suspicion(worker, self._old_jobs_before)) is not self.suspicion:
            self.suspicion = concern
            self._suspected_at = look.now
        if look.now >= self.due(worker, look):
            seconds = look.now - self._suspected_at
            report = worker.activity.report
            old_jobs = (
                look.space.old_jobs - self._old_jobs_before if report and report.done is not None else 0
            )
            facts = results_of(worker), look.space.old, look.space.comparison.total
            self.fault = Fault(concern, worker.uuid, seconds, old_jobs, *facts)
            self.suspicion = Concern.NONE

    def due(self, worker: OwnMachine, look: Look) -> float:
        """Return when the suspicion becomes a fault."""
        if not self.suspicion:
            return math.inf
        return look.fault_at(worker, self.suspicion, self._suspected_at, self._old_jobs_before)


def passes_at(machine: OwnMachine) -> float:
    """Return when a machine is old enough to pass, or has taken its one job; infinity if that is unknown."""
    if machine.proved_at is not None:
        return machine.proved_at
    if machine.waits and machine.started_at is not None and machine.ages:
        return machine.started_at + min(SPARE_TRIAL_SECONDS, machine.definition.fizzle_seconds)
    return math.inf
