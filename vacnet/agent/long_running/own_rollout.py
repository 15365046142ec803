"""What this factory knows of a target's outdated machines, and of how their successors do here."""

from __future__ import annotations

import math

import msgspec

from vacnet.agent.local_target import LocalTarget
from vacnet.agent.own_machine import EndKind, OwnMachine
from vacnet.agent.self_check import SelfCheck
from vacnet.decide.rollout import LASTING_SECONDS
from vacnet.gossip.rows import Rollout
from vacnet.outcomes import Kind, Outcome

SPARE_TRIAL_SECONDS = 120.0
"""A spare machine that gets no job has passed after `fizzle_seconds`, but at the latest after this time."""
VACATED_SECONDS = 60.0
"""How long a successor is awaited in the room of an outdated machine. Another target may have taken it."""
FAILURES_KEPT = 256


class Failure(msgspec.Struct, frozen=True):
    """The end of a successor."""

    at: float
    is_error: bool
    """If not, it ended early by itself. That counts only while it endangers outdated machines."""


class Vacated(msgspec.Struct, frozen=True):
    """An outdated machine that was asked to leave before there was a successor."""

    machine: OwnMachine
    slots: int


class OwnRollout(msgspec.Struct):
    """One target on this host. It is all about the target's present revision, and is not saved."""

    revision: bytes = b""
    """The last one that was known."""
    active_since: float = math.inf
    """Since when any host is replacing machines of the target, so that new ones are successors."""
    is_stopped: bool = False
    can_vacate: bool = False
    waits_since: float = math.inf
    """Since when successors have been missing."""
    vacated: list[Vacated] = msgspec.field(default_factory=list)
    has_run: bool | None = None
    """None until the revision changes."""
    not_made_until: float = -math.inf
    """A successor could not be created. That counts as a failure only until the next attempt."""
    _on_trial: dict[str, bool] = msgspec.field(default_factory=dict)
    """By UUID, whether a successor has begun to run."""
    _passed: int = 0
    _lasts_at: float = math.inf
    """When the first successor that passed is `LASTING_SECONDS` old."""
    _failures: list[Failure] = msgspec.field(default_factory=list)
    _fails_anyway: bool = False
    """Whether machines failed here while none was being replaced, and none has worked since."""

    @property
    def is_active(self) -> bool:
        return self.active_since < math.inf

    def follow_revision(self, local: LocalTarget) -> bool:
        """Begin again if the target runs something else now; return whether it does."""
        before, self.revision = self.revision, local.target.revision or self.revision
        if is_new := before not in {b"", self.revision}:
            if self._failures:  # that was the revision's fault, although no other host has tried it
                local.self_check = SelfCheck(saved_suspicion=local.self_check.saved_suspicion)
                local.error_code, local.error_at = 0, None
            self._passed, self._lasts_at, self._failures = 0, math.inf, []
            self.has_run, self._on_trial, self.not_made_until = False, {}, -math.inf
        return is_new

    def set_active(self, now: float, *, is_active: bool) -> None:
        """Follow the space. Errors that stopped the replacing outlast the last outdated machine."""
        if is_active != self.is_active and (is_active or not self.is_stopped):
            self._failures = []
        self.active_since = min(self.active_since, now) if is_active else math.inf
        if not is_active:
            self._passed, self._lasts_at = 0, math.inf
            self._failures = [one for one in self._failures if one.is_error]

    def forget_failures(self, *, since: float = -math.inf) -> None:
        self._failures = [one for one in self._failures if one.at < since]

    def is_outdated(self, machine: OwnMachine) -> bool:
        """Return whether a machine runs something else than its target, and is of a kind that is replaced."""
        is_replaced = machine.definition.is_long_running or machine.is_idle
        return is_replaced and bool(self.revision) and machine.definition.revision not in {b"", self.revision}

    def _is_current(self, machine: OwnMachine) -> bool:
        return bool(self.revision) and machine.definition.revision == self.revision

    def _is_on_trial(self, machine: OwnMachine, now: float) -> bool:
        """Return whether a machine is a successor that has yet to pass."""
        is_successor = machine.uuid in self._on_trial or (self.is_active and self._is_current(machine))
        is_offered = (machine.is_serving or machine.is_idle) and machine.leave_by is None
        return is_successor and is_offered and now < _passes_at(machine)

    def review(self, local: LocalTarget, now: float) -> float:
        """Note which successors have started or passed; return when time alone changes the row."""
        due = [self.not_made_until]
        for machine in filter(self._is_current, local.unfinished()):
            if self._is_on_trial(machine, now):
                if machine.running and not self._on_trial.get(machine.uuid):
                    self.vacated = self.vacated[1:]
                self._on_trial[machine.uuid] = machine.running
            elif now >= _passes_at(machine):
                self._note_work(machine, was_on_trial=self._on_trial.pop(machine.uuid, None) is not None)
            due.append(_passes_at(machine))
        if not local.not_made_seconds:  # otherwise a successor waits for its image
            self.vacated = [one for one in self.vacated if now < _expires_at(one)]
        due += [self._lasts_at, *map(_expires_at, self.vacated)]
        return min((at for at in due if at > now), default=math.inf)

    def _note_work(self, machine: OwnMachine, *, was_on_trial: bool) -> None:
        self.has_run, self._fails_anyway = None if self.has_run is None else True, False
        if was_on_trial and machine.created_at >= self.active_since:  # an earlier one may lack the change
            self._passed += 1
            self._lasts_at = min(self._lasts_at, (machine.started_at or machine.created_at) + LASTING_SECONDS)
        if self._failures and not self.is_active and machine.created_at > self._failures[-1].at:
            self.forget_failures()

    def note_end(self, machine: OwnMachine, outcome: Outcome, now: float) -> None:
        """Count a machine that has ended, if it was a successor."""
        was_on_trial = self._on_trial.pop(machine.uuid, None) is not None
        is_error, is_asked = outcome.kind is Kind.ERROR, machine.leave_by is not None or outcome.stopped
        if is_asked or not self._is_current(machine):
            return
        if machine.end_kind in {EndKind.OK, EndKind.EMPTIED}:
            self._note_work(machine, was_on_trial=was_on_trial)
        elif not (was_on_trial or self.is_active):
            self._fails_anyway |= is_error and self.has_run is not False
        elif (is_error or was_on_trial) and not self._fails_anyway:
            self._failures = [*self._failures, Failure(now, is_error)][-FAILURES_KEPT:]
            self._passed = max(0, self._passed - (not was_on_trial))

    def note_not_made(self, machine: OwnMachine, failed_until: float) -> None:
        was_on_trial = self._on_trial.pop(machine.uuid, None) is not None
        if (was_on_trial or self.is_active) and self._is_current(machine) and not self._fails_anyway:
            self.not_made_until = failed_until

    def row(self, local: LocalTarget, now: float) -> Rollout:
        """Return what the other factories get. It includes machines that were started since the review."""
        machines = local.unfinished() if self.revision else ()
        outdated = [one for one in machines if self.is_outdated(one)]
        on_trial = [one for one in machines if self._is_on_trial(one, now)]
        failed = len(self._failures) + (now < self.not_made_until)
        return Rollout(
            restarts=local.restarts,
            outdated=len(outdated),
            on_trial=len(on_trial),
            passed=self._passed,
            failed=failed,
            slots_outdated=sum(one.jobs for one in outdated),
            slots_on_trial=sum(one.jobs for one in on_trial),
            slots_vacated=sum(one.slots for one in self.vacated),
            slots_largest=max((one.jobs for one in outdated), default=0),
            has_lasted=now >= self._lasts_at,
            can_vacate=self.can_vacate,
            stopped=self.is_stopped and failed > 0,
            has_run=bool(self.has_run),
        )


def _passes_at(machine: OwnMachine) -> float:
    """Return when a machine has shown that it works, as far as that is known."""
    if machine.proved_at is not None:
        return machine.proved_at
    if machine.waits and machine.started_at is not None and machine.ages:
        return machine.started_at + min(SPARE_TRIAL_SECONDS, machine.definition.fizzle_seconds)
    return math.inf


def _expires_at(vacated: Vacated) -> float:
    ended_at = vacated.machine.ended_at
    return math.inf if ended_at is None else ended_at + VACATED_SECONDS
