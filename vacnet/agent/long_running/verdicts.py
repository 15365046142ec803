"""Counts the successors that have passed and failed on this host.

The space stops a rollout while the failures of all hosts outweigh their passes (`decide/rollout.py`). So a
failure counts only if it says something about the version: not if the host's machines failed before the
rollout too, and not if the old workers exit in the same way. `phase` says how long the counts last.
"""

from __future__ import annotations

import math

import msgspec

from vacnet.agent.long_running.concerns import fails_all_jobs
from vacnet.agent.long_running.trials import Fault, Trial
from vacnet.agent.own_machine import EndKind, OwnMachine
from vacnet.decide.rollout import LASTING_SECONDS
from vacnet.outcomes import Kind, Outcome

FAILURES_KEPT = 256
OUTLIVED_FACTOR = 1.5
"""If workers crash after their trial, one that gets so many times as old shows that this is over."""


class Failure(msgspec.Struct, frozen=True):
    """The end of a successor, or the verdict on one that runs."""

    at: float
    is_error: bool
    """If not, it ended early by itself. That counts only while it endangers outdated machines."""
    lived_seconds: float = 0.0
    """If it had passed its trial."""
    fault: Fault | None = None


class End(msgspec.Struct, frozen=True, kw_only=True):
    """The end of a machine, with what the rollout knew of it then."""

    machine: OwnMachine
    trial: Trial | None
    outcome: Outcome
    at: float
    ran_jobs: bool
    """That is known only for errors."""
    is_replacing: bool

    @property
    def is_error(self) -> bool:
        return self.outcome.kind is Kind.ERROR

    @property
    def is_asked(self) -> bool:
        return self.machine.leave_by is not None or bool(self.outcome.stopped)

    @property
    def was_on_trial(self) -> bool:
        return self.trial is not None and not self.trial.has_passed

    @property
    def is_watched(self) -> bool:
        """Whether it may be put down to a new version."""
        is_young = self.trial is not None and self.at < self.machine.created_at + LASTING_SECONDS
        return self.was_on_trial or is_young or self.is_replacing

    @property
    def has_finished(self) -> bool:
        """Whether it seems to have done its work and exited on purpose, as with `--max-jobs`."""
        was_suspected = self.trial is not None and self.trial.is_suspected
        return self.machine.proved_at is not None and not (self.is_error or was_suspected)


class Verdicts(msgspec.Struct):
    """Those on the present revision of one target."""

    is_stopped: bool = False
    """Whether the failures of all hosts have stopped the rollout."""
    has_fault_anywhere: bool = False
    """Whether a successor on any host has failed although it ran."""
    has_run: bool | None = None
    """Whether a machine has worked here since the revision changed; None until it does change."""
    passed: int = 0
    succeeded: set[str] = msgspec.field(default_factory=set)
    """The successors that have passed, and in which jobs have succeeded."""
    lasts_at: float = math.inf
    """When the first successor that passed is `LASTING_SECONDS` old."""
    not_made_until: float = -math.inf
    """A successor could not be created. That counts as a failure only until the next attempt."""
    fails_anyway: bool = False
    """Whether machines failed here while none was being replaced, and none has worked since."""
    _failures: list[Failure] = msgspec.field(default_factory=list)
    outlived_at: float = math.inf
    """When a successor anywhere will have outlived this host's crashes on trial."""
    _succeeded_before: float = math.inf
    """How many successors in the space had a success at the last look, unless one has failed here since."""
    _counted_since: float = math.inf
    """Machines from before may lack the change, so their passes do not count."""
    _usual_exit_at: float = -math.inf
    """When a worker that was no successor last exited with an error after some jobs."""

    @property
    def has_failures(self) -> bool:
        return bool(self._failures)

    @property
    def doubts_new_workers(self) -> bool:
        """Whether this host tries its new workers although there may be nothing to replace."""
        return self.is_stopped and (self.has_failures or self.has_fault_anywhere)

    @property
    def fault(self) -> Fault | None:
        """The last one."""
        return next((one.fault for one in reversed(self._failures) if one.fault), None)

    def failed(self, now: float) -> int:
        return len(self._failures) + (now < self.not_made_until)

    # --- how long they count ----------------------------------------------------------------------------

    def begin_revision(self) -> None:
        self.has_run = False
        self.not_made_until = -math.inf
        self.forget_failures()

    def demand_verdict(self) -> None:
        """A command needs one, also on a new target and on one whose machines failed before."""
        self.has_run = bool(self.has_run)
        self.fails_anyway = False

    def begin_count(self, now: float) -> None:
        self._counted_since = now
        self.forget_failures()

    def end_count(self) -> None:
        self._counted_since = math.inf

    def forget_passes(self) -> None:
        self.passed = 0
        self.succeeded = set()
        self.lasts_at = math.inf

    def expire_failures(self) -> None:
        if not self.is_stopped:
            self.forget_failures()

    def forget_failures(self, *, since: float = -math.inf) -> None:
        self._failures = [one for one in self._failures if one.at < since]

    def forget_early_ends(self) -> None:
        self._failures = [one for one in self._failures if one.is_error]

    def follow_successes(self, succeeded: int, now: float) -> None:
        """Forget crashes on trial once a later successor has run jobs, and nothing has failed here since.

        Their cause was outside the version. A small target could never outweigh them with passes.
        """
        if now >= self.outlived_at:
            self._failures = [one for one in self._failures if one.fault or one.lived_seconds]
            self.outlived_at = math.inf
        if self._failures and succeeded > self._succeeded_before:
            self.outlived_at = min(self.outlived_at, now + LASTING_SECONDS)
        self._succeeded_before = succeeded

    def forget_faults(self) -> None:
        self._failures = [one for one in self._failures if not one.fault]

    # --- successors that run ----------------------------------------------------------------------------

    def count_pass(self, machine: OwnMachine, trial: Trial) -> None:
        """Count a successor once, however often it is reviewed."""
        if machine.created_at < self._counted_since:
            return
        if not trial.is_counted:
            self.passed += 1
            trial.is_counted = True
        self.lasts_at = min(self.lasts_at, (machine.started_at or machine.created_at) + LASTING_SECONDS)
        if trial.has_succeeded:
            self.succeeded.add(machine.uuid)

    def count_fault(self, trial: Trial, now: float) -> None:
        self._count_failure(trial, Failure(now, is_error=True, fault=trial.fault))

    def withdraw_fault(self, uuid: str) -> None:
        self._failures = [one for one in self._failures if not (one.fault and one.fault.uuid == uuid)]

    def _count_failure(self, trial: Trial | None, failure: Failure) -> None:
        """A machine without a trial may be one whose pass was counted, so it takes a pass away too."""
        self._failures = [*self._failures, failure][-FAILURES_KEPT:]
        if trial is None or trial.is_counted:
            self.passed = max(0, self.passed - 1)
        self.succeeded = set()
        self.outlived_at = self._succeeded_before = math.inf
        if failure.at < self.lasts_at:  # the next review finds the oldest one that is left
            self.lasts_at = math.inf
        if trial:
            trial.is_counted = False

    def note_work(self, machine: OwnMachine, now: float, *, is_replacing: bool) -> None:
        """Note that a machine of the revision works.

        Once nothing is replaced, that lifts a stop: if it is younger than the last failure, and has clearly
        outlived the machine that failed.
        """
        if self.has_run is not None:
            self.has_run = True
        self.fails_anyway = False
        if self._failures and not is_replacing and machine.created_at > self._failures[-1].at:
            doubted_seconds = min(OUTLIVED_FACTOR * self._failures[-1].lived_seconds, LASTING_SECONDS)
            if now >= machine.created_at + doubted_seconds:
                self.forget_failures()

    # --- machines that end ------------------------------------------------------------------------------

    def note_usual_exit(self, end: End, *, is_outdated: bool) -> None:
        """Learn from any machine whether the target's workers exit with an error after some jobs."""
        if end.ran_jobs and (is_outdated or not (end.is_watched or self._failures)):
            self._usual_exit_at = end.at

    def count_end(self, end: End) -> None:
        """Count the end of a machine of the revision as a pass, as a failure, or not at all."""
        machine = end.machine
        if end.is_asked or (end.trial and end.trial.fault):
            return
        if end.was_on_trial and end.has_finished and fails_all_jobs(machine):
            return  # the comparison has its results
        is_usual = end.ran_jobs and min(end.at, self._counted_since) < self._usual_exit_at + LASTING_SECONDS
        passes = end.was_on_trial and (is_usual or end.has_finished)
        if passes or machine.end_kind in {EndKind.OK, EndKind.EMPTIED}:
            self.note_work(machine, math.inf, is_replacing=end.is_replacing)
            if end.trial:
                self.count_pass(machine, end.trial)
        elif not end.is_watched:
            self.fails_anyway |= end.is_error and self.has_run is not False
        elif (end.is_error or end.was_on_trial) and not (self.fails_anyway or is_usual):
            lived_seconds = 0.0 if end.was_on_trial else end.at - machine.created_at
            self._count_failure(end.trial, Failure(end.at, end.is_error, lived_seconds))

    def count_not_made(self, failed_until: float) -> None:
        if not self.fails_anyway:
            self.not_made_until = failed_until
