"""What this factory knows of a target's outdated machines, and of how their successors do here."""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence

import msgspec

from vacnet.agent.events import PersistRollout
from vacnet.agent.local_target import LocalTarget
from vacnet.agent.long_running.at_start import AtStart
from vacnet.agent.long_running.census import Group
from vacnet.agent.long_running.concerns import Look, fails_all_jobs
from vacnet.agent.long_running.judge import Judge
from vacnet.agent.long_running.trials import Fault, Trial, passes_at
from vacnet.agent.own_machine import EndKind, OwnMachine
from vacnet.agent.self_check import SelfCheck
from vacnet.decide.placement import Allocation
from vacnet.decide.rollout import LASTING_SECONDS, Replacement, RolloutStart
from vacnet.gossip.evidence_rows import Concern
from vacnet.gossip.rows import Rollout
from vacnet.outcomes import Kind, Outcome

VACATED_SECONDS = 60.0
"""How long a successor is awaited in the room of an outdated machine. It may have started elsewhere."""
NEWS_SECONDS = 5.0
"""How long it takes to hear that the workers of other hosts are outdated too."""
STALLED_SECONDS = 30.0
"""If no host can make room for a successor for so long, the admin is told."""
FAILURES_KEPT = 256
COUNTED_SECONDS = LASTING_SECONDS + 2 * NEWS_SECONDS
"""After a rollout, passes count a little longer than failures, which they may outweigh on other hosts."""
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


class Vacancy(msgspec.Struct, frozen=True):
    """The outdated machines that were asked to leave so that one successor can start."""

    machines: Sequence[OwnMachine]
    slots: int

    @property
    def expires_at(self) -> float:
        return (
            max(math.inf if one.ended_at is None else one.ended_at for one in self.machines) + VACATED_SECONDS
        )


class OwnRollout(msgspec.Struct):
    """One target on this host. It is all about the present revision, and only `at_start` is saved."""

    revision: bytes = b""
    """The last one that was known."""
    active_since: float = math.inf
    """Since when any host is replacing machines of the target, so that new ones are successors."""
    at_start: AtStart = msgspec.field(default_factory=AtStart)
    is_stopped: bool = False
    can_vacate: bool = False
    waits_since: float = math.inf
    """Since when this host could make room for a missing successor."""
    hurries_at: float = -math.inf
    """Until then, a factory whose workers are missing from the floor may only be restarting."""
    stalled_since: float = math.inf
    """Since when no host can."""
    vacancies: list[Vacancy] = msgspec.field(default_factory=list)
    irreplaceable: frozenset[Group] = frozenset()
    """As in the last plan."""
    retirement_held_at: float = -math.inf
    """When a plan last kept old workers."""
    has_run: bool | None = None
    """None until the revision changes."""
    is_behind: bool = False
    """Whether another host has a newer version."""
    stands_by: bool = False
    """Whether it is, and has nothing to replace either. Its machines are then no successors."""
    is_awaited: bool = False
    not_made_until: float = -math.inf
    """A successor could not be created. That counts as a failure only until the next attempt."""
    is_judging: bool = False
    """Whether any host replaces machines or has one on trial, so that all hosts collect evidence."""
    judge: Judge = msgspec.field(default_factory=Judge)
    _began_at: float = math.inf
    _judged_at: float = math.inf
    """When `is_judging` last became true, and false; infinity if that is long ago."""
    _passed: int = 0
    _succeeded: set[str] = msgspec.field(default_factory=set)
    """The successors that have passed, and in which jobs have succeeded."""
    _lasts_at: float = math.inf
    """When the first successor that passed is `LASTING_SECONDS` old."""
    _failures: list[Failure] = msgspec.field(default_factory=list)
    _has_fault: bool = False
    """Whether a successor on any host has failed although it ran."""
    _usual_exit_at: float = -math.inf
    """When a worker that was no successor last exited with an error after some jobs."""
    _fails_anyway: bool = False
    """Whether machines failed here while none was being replaced, and none has worked since."""

    @property
    def is_active(self) -> bool:
        return self.active_since < math.inf

    @property
    def census_due(self) -> float:
        """When the groups can be trusted. Before, each host would give up its own outdated workers first."""
        return max(self.at_start.began_at, self.active_since) + NEWS_SECONDS if self.is_active else -math.inf

    def restore(self, saved: RolloutStart, local: LocalTarget) -> None:
        self.at_start.restore(saved)
        workers = (one for one in local.unfinished() if one.is_serving)
        self.judge.unjudged = {one.uuid for one in workers if one.created_at >= saved.began_at}

    def follow_revision(self, local: LocalTarget) -> bool:
        """Begin again if the target runs something else now; return whether it does."""
        before = self.revision
        self.revision = local.target.revision or self.revision
        if is_new := before not in {b"", self.revision}:
            if self._failures:  # that was the revision's fault, although no other host has tried it
                local.self_check = SelfCheck(saved_suspicion=local.self_check.saved_suspicion)
                local.error_code = 0
                local.error_at = None
            self.judge.end_trials()
            self._forget_passes()
            self.has_run = False
            self._failures = []
            self.not_made_until = -math.inf
            self.stalled_since = math.inf
        return is_new

    def _forget_passes(self) -> None:
        self._passed = 0
        self._succeeded = set()
        self._lasts_at = math.inf
        self.judge.begin_again()

    def follow_space(self, sums: Replacement, now: float) -> None:
        """Errors that stopped the replacing outlast the last outdated machine, and passes do for a while."""
        if sums.is_active and not self.is_active:
            self._failures = []
            self._began_at = now
            self._forget_passes()
        elif self.is_active and not (sums.is_active or self.is_stopped):
            self._failures = []
        self.active_since = min(self.active_since, now) if sums.is_active else math.inf
        self.at_start.follow(self.revision, now, is_active=sums.is_active)
        self._has_fault = bool(sums.fault)
        was_judging = self.is_judging
        self.is_judging = sums.is_active or sums.on_trial > 0
        if self.is_judging != was_judging:
            self._judged_at = math.inf if self.is_judging else now
        if not sums.is_active:
            self._failures = [one for one in self._failures if one.is_error]
        if now >= self._judged_at + LASTING_SECONDS and not self.is_stopped:
            self._failures = []
        if now >= self._judged_at + COUNTED_SECONDS:
            self._began_at = self._judged_at = math.inf
            self._forget_passes()

    def set_awaited(self, *, is_awaited: bool) -> None:
        """A command needs a verdict, also on a new target and on one whose machines failed before."""
        self.is_awaited = is_awaited
        if is_awaited:
            self.has_run = bool(self.has_run)
            self._fails_anyway = False

    def note_none_stays(self) -> None:
        """This host is to have no workers. That is how the admin overrides a verdict."""
        self.at_start.forget_replaced()
        self.judge.forget_old_workers()
        self._failures = [one for one in self._failures if not one.fault]

    def forget_failures(self, *, since: float = -math.inf) -> None:
        self._failures = [one for one in self._failures if one.at < since]

    def is_outdated(self, machine: OwnMachine) -> bool:
        """Return whether a machine runs something else than its target, and is of a kind that is replaced."""
        is_replaced = machine.definition.is_long_running or machine.is_idle
        return is_replaced and bool(self.revision) and machine.definition.revision not in {b"", self.revision}

    def _is_current(self, machine: OwnMachine) -> bool:
        return bool(self.revision) and machine.definition.revision == self.revision and not self.stands_by

    def _is_on_trial(self, machine: OwnMachine, now: float) -> bool:
        """Return whether a machine is a successor that has yet to pass."""
        if not (machine.is_serving or machine.is_idle) or machine.leave_by is not None:
            return False
        if trial := self.judge.trials.get(machine.uuid):
            return not (trial.has_passed or self.stands_by)
        is_doubted = self.is_active or (self.is_stopped and (bool(self._failures) or self._has_fault))
        is_due = machine.uuid in self.judge.unjudged or (is_doubted and now < passes_at(machine))
        return is_due and self._is_current(machine)

    @property
    def fault(self) -> Fault | None:
        """The last one."""
        return next((one.fault for one in reversed(self._failures) if one.fault), None)

    def group_of(self, machine: OwnMachine, now: float) -> Group:
        if self.is_outdated(machine):
            return Group.OUTDATED
        return Group.ON_TRIAL if self.is_active and self._is_on_trial(machine, now) else Group.CURRENT

    def is_replaceable(self, machine: OwnMachine, now: float) -> bool:
        group = self.group_of(machine, now)
        return group not in self.irreplaceable and not (self.is_awaited and group is Group.ON_TRIAL)

    # --- room -------------------------------------------------------------------------------------------

    def lacks_room(self, now: float) -> bool:
        return now >= self.stalled_since + STALLED_SECONDS

    def vacate(self, machines: Sequence[OwnMachine]) -> None:
        self.vacancies.append(Vacancy(machines, sum(one.jobs for one in machines)))
        self.waits_since = math.inf
        for machine in machines:
            self.at_start.note_replaced(machine)

    def room_kept(self) -> list[Allocation]:
        """Return the room that workers have vacated, and that other targets leave to their successors."""
        machines = (one for vacancy in self.vacancies for one in vacancy.machines if not one.waits)
        return [] if self.is_stopped else [one.allocation for one in machines if not one.unfinished]

    def is_vacating(self, machine: OwnMachine) -> bool:
        """Return whether a machine's room will go to its successor."""
        return not self.is_stopped and any(machine is one for each in self.vacancies for one in each.machines)

    @property
    def _vacating(self) -> int:
        return sum(len(one.machines) for one in self.vacancies)

    def save(self, target: str) -> Iterator[PersistRollout]:
        return self.at_start.save(target, self._vacating)

    def _fill_vacancies(self, successor: OwnMachine) -> None:
        """A successor that has the slots of several machines stands for all of them."""
        slots = successor.jobs
        machines = 0
        while self.vacancies and self.vacancies[0].slots <= slots:
            filled = self.vacancies.pop(0)
            slots = slots - filled.slots
            machines = machines + len(filled.machines)
        if machines:
            self.at_start.lower(machines - 1)
        else:
            del self.vacancies[:1]

    # --- trials -----------------------------------------------------------------------------------------

    def review(self, local: LocalTarget, look: Look) -> float:
        """Note which successors have started, passed or failed; return when time alone changes the row."""
        now = look.now
        due = [self.not_made_until]
        if self.stands_by:
            self.judge.end_trials()
        for machine in filter(self._is_current, local.unfinished()):
            if self._is_on_trial(machine, now):
                self.judge.begin_trial(machine, now)
            if trial := self.judge.trials.get(machine.uuid):
                self._review_trial(machine, trial, look)
                due += [trial.due(machine, look), trial.lasts_until]
            if trial.has_passed and not trial.fault if trial else now >= passes_at(machine):
                self._note_work(machine, now)
            due.append(passes_at(machine))
        if now < (retried_until := local.not_made_until + VACATED_SECONDS) and local.not_made_seconds:
            due.append(retried_until)  # a successor waits for its image
        else:
            self.vacancies = [one for one in self.vacancies if now < one.expires_at]
        due += [self._lasts_at, *(one.expires_at for one in self.vacancies)]
        due += [self._judged_at + LASTING_SECONDS, self._judged_at + COUNTED_SECONDS]
        return min((at for at in due if at > now), default=math.inf)

    def _review_trial(self, machine: OwnMachine, trial: Trial, look: Look) -> None:
        if machine.running and not trial.is_running and machine.leave_by is None:
            self._fill_vacancies(machine)
        trial.is_running = machine.running
        fault = trial.fault
        trial.review(machine, look)
        if trial.fault and not fault:
            self._note_failure(trial, Failure(look.now, is_error=True, fault=trial.fault))
        elif fault and not trial.fault:
            self._failures = [one for one in self._failures if one.fault is not fault]
        if trial.has_passed and not trial.fault:
            self._count_pass(machine, trial)

    def _count_pass(self, machine: OwnMachine, trial: Trial) -> None:
        if machine.created_at < self._began_at:  # it may lack the change
            return
        if not trial.is_counted:
            self._passed = self._passed + 1
            trial.is_counted = True
        self._lasts_at = min(self._lasts_at, (machine.started_at or machine.created_at) + LASTING_SECONDS)
        self._succeeded |= {machine.uuid} if trial.has_succeeded else set()

    def _note_work(self, machine: OwnMachine, now: float) -> None:
        self.has_run = None if self.has_run is None else True
        self._fails_anyway = False
        if self._failures and not self.is_active and machine.created_at > self._failures[-1].at:
            crashes_by = machine.created_at + OUTLIVED_FACTOR * self._failures[-1].lived_seconds
            if now >= min(crashes_by, machine.created_at + LASTING_SECONDS):
                self.forget_failures()

    def _note_failure(self, trial: Trial | None, failure: Failure) -> None:
        self._failures = [*self._failures, failure][-FAILURES_KEPT:]
        self._passed = max(0, self._passed - (trial is None or trial.is_counted))
        self._succeeded = set()
        if failure.at < self._lasts_at:  # the next review finds the oldest one that is left
            self._lasts_at = math.inf
        if trial:
            trial.is_counted = False

    def note_end(self, machine: OwnMachine, outcome: Outcome, now: float, *, ran_jobs: bool) -> None:
        """Count a machine that has ended, if it was a successor. `ran_jobs` is known only for errors."""
        trial = self.judge.drop(machine)
        was_on_trial = trial is not None and not trial.has_passed
        is_young = trial is not None and now < machine.created_at + LASTING_SECONDS
        is_watched = was_on_trial or is_young or self.is_active
        is_error = outcome.kind is Kind.ERROR
        is_asked = machine.leave_by is not None or outcome.stopped
        self.at_start.note_end(machine)
        if ran_jobs and (self.is_outdated(machine) or not (is_watched or self._failures)):
            self._usual_exit_at = now
        if is_asked or not self._is_current(machine) or (trial and trial.fault):
            return
        exits_as_usual = ran_jobs and min(now, self._began_at) < self._usual_exit_at + LASTING_SECONDS
        has_finished = not (is_error or machine.proved_at is None or (trial and trial.suspicion))
        if was_on_trial and has_finished and fails_all_jobs(machine):
            return  # the comparison has its results
        passes = was_on_trial and (exits_as_usual or has_finished)
        if passes or machine.end_kind in {EndKind.OK, EndKind.EMPTIED}:
            self._note_work(machine, math.inf)
            if trial:
                self._count_pass(machine, trial)
        elif not is_watched:
            self._fails_anyway |= is_error and self.has_run is not False
        elif (is_error or was_on_trial) and not (self._fails_anyway or exits_as_usual):
            self._note_failure(
                trial, Failure(now, is_error, 0.0 if was_on_trial else now - machine.created_at)
            )

    def note_not_made(self, machine: OwnMachine, failed_until: float) -> None:
        was_on_trial = self.judge.drop(machine) is not None
        if (was_on_trial or self.is_active) and self._is_current(machine) and not self._fails_anyway:
            self.not_made_until = failed_until

    def row(self, local: LocalTarget, now: float) -> Rollout:
        """Return what the other factories get. It includes machines that were started since the review."""
        machines = local.unfinished() if self.revision else ()
        outdated = [one for one in machines if self.is_outdated(one)]
        on_trial = [one for one in machines if self._is_on_trial(one, now)]
        failed = len(self._failures) + (now < self.not_made_until)
        awaits_image = (
            self.is_active and not self._fails_anyway and self.not_made_until <= now < local.not_made_until
        )
        return Rollout(
            restarts=local.restarts,
            outdated=len(outdated),
            on_trial=len(on_trial) + awaits_image,
            passed=self._passed,
            failed=failed,
            slots_outdated=sum(one.jobs for one in outdated),
            slots_on_trial=sum(one.jobs for one in on_trial),
            slots_vacated=sum(one.slots for one in self.vacancies),
            slots_largest=max((one.jobs for one in outdated), default=0),
            has_lasted=now >= self._lasts_at,
            can_vacate=self.can_vacate,
            stopped=self.is_stopped and failed > 0,
            has_run=bool(self.has_run) and not self.is_behind,
            outdated_serving=sum(one.jobs > 0 for one in outdated),
            at_start=self.at_start.count(machines) if self.is_active else 0,
            succeeded=len(self._succeeded),
            fault=self.fault.concern if self.fault else Concern.NONE,
            waits_for=self.judge.waits_for,
            evidence=self.judge.evidence.row if self.is_judging and local.target.is_long_running else None,
        )
