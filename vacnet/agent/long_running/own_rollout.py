"""This host's part of a target's rollout: which machines are outdated or on trial, and the row that says so.

It joins the parts, and carries out the steps of their two tables:

- `phase`: how far the space is, and so for how long verdicts count.
- `trials`, which `judge` keeps: how each successor stands.
- `succession`, which it keeps too: how the version does against the record of the one before.
- `verdicts`: how many have passed and failed.
- `vacancies`: the room that outdated machines have given up.
- `at_start`: the workers from which the floor is taken. Only this part is saved.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from typing import assert_never

import msgspec

from vacnet.agent.events import PersistRollout
from vacnet.agent.local_target import LocalTarget
from vacnet.agent.long_running import phase, trials
from vacnet.agent.long_running.at_start import AtStart
from vacnet.agent.long_running.census import Group
from vacnet.agent.long_running.concerns import Look
from vacnet.agent.long_running.judge import Judge
from vacnet.agent.long_running.phase import NEWS_SECONDS, Phase, Progress
from vacnet.agent.long_running.trials import Trial, passes_at
from vacnet.agent.long_running.vacancies import Vacancies
from vacnet.agent.long_running.verdicts import End, Verdicts
from vacnet.agent.own_machine import OwnMachine
from vacnet.agent.self_check import SelfCheck
from vacnet.decide.placement import Allocation
from vacnet.decide.rollout import Replacement, RolloutStart
from vacnet.gossip.evidence_rows import Concern
from vacnet.gossip.rows import Rollout
from vacnet.outcomes import Outcome


class OwnRollout(msgspec.Struct):
    """One target on this host. It is all about the present revision."""

    revision: bytes = b""
    """The last one that was known."""
    progress: Progress = msgspec.field(default_factory=Progress)
    judge: Judge = msgspec.field(default_factory=Judge)
    verdicts: Verdicts = msgspec.field(default_factory=Verdicts)
    vacancies: Vacancies = msgspec.field(default_factory=Vacancies)
    at_start: AtStart = msgspec.field(default_factory=AtStart)
    irreplaceable: frozenset[Group] = frozenset()
    """As in the last plan."""
    retirement_held_at: float = -math.inf
    """When a plan last kept old workers."""
    is_behind: bool = False
    """Whether another host has a newer version."""
    stands_by: bool = False
    """Whether it is, and has nothing to replace either. Its machines are then no successors."""
    is_awaited: bool = False
    """Whether a command waits for a successor."""

    @property
    def is_active(self) -> bool:
        """Whether any host is replacing machines of the target, so that new ones are successors."""
        return self.progress.phase is Phase.REPLACING

    @property
    def is_judging(self) -> bool:
        """Whether any host replaces machines or has one on trial, so that all hosts collect evidence."""
        return self.progress.phase in {Phase.REPLACING, Phase.TRYING}

    @property
    def is_stopped(self) -> bool:
        return self.verdicts.is_stopped

    @property
    def census_due(self) -> float:
        """When the groups can be trusted. Before, each host would give up its own outdated workers first."""
        if not self.is_active:
            return -math.inf
        return max(self.at_start.began_at, self.progress.since) + NEWS_SECONDS

    def restore(self, saved: RolloutStart, local: LocalTarget) -> None:
        self.at_start.restore(saved)
        workers = (one for one in local.unfinished() if one.is_serving)
        self.judge.unjudged = {one.uuid for one in workers if one.created_at >= saved.began_at}

    def save(self, target: str) -> Iterator[PersistRollout]:
        return self.at_start.save(target, len(self.vacancies.machines))

    # --- the revision and the phase ---------------------------------------------------------------------

    def follow_revision(self, local: LocalTarget) -> bool:
        """Begin again if the target runs something else now; return whether it does."""
        before = self.revision
        self.revision = local.target.revision or before
        if before == self.revision:
            return False
        succession = self.judge.succession
        is_unsettled = self.is_stopped or (self.is_judging and succession.is_open)
        succession.follow_revision(self.revision, is_accepted=not is_unsettled)
        if not before:
            return False
        if self.verdicts.has_failures:  # that was the revision's fault, although no other host has tried it
            local.self_check = SelfCheck(saved_suspicion=local.self_check.saved_suspicion)
            local.error_code = 0
            local.error_at = None
        self.judge.end_trials()
        self._forget_passes()
        self.verdicts.begin_revision()
        self.vacancies.stalled_since = math.inf
        return True

    def follow_space(self, sums: Replacement, now: float) -> None:
        """Take the sums of all hosts, and carry out what the table of phases says."""
        for step in self.progress.follow(sums, now):
            match step:
                case phase.Step.BEGIN_COUNT:
                    self.verdicts.begin_count(now)
                case phase.Step.END_COUNT:
                    self.verdicts.end_count()
                case phase.Step.FORGET_PASSES:
                    self._forget_passes()
                case phase.Step.EXPIRE_FAILURES:
                    self.verdicts.expire_failures()
                case _:
                    assert_never(step)
        if not self.is_active:
            self.verdicts.forget_early_ends()
        self.verdicts.follow_successes(sums.succeeded, now)
        self.verdicts.has_fault_anywhere = bool(sums.fault)
        self.at_start.follow(self.revision, now, is_active=self.is_active)

    def read_reports(self, local: LocalTarget, adopted_at: float, now: float) -> None:
        self.judge.read_reports(local, adopted_at, now)
        self.judge.succession.read_reports(local.unfinished(), now, is_judging=self.is_judging)

    def _forget_passes(self) -> None:
        self.verdicts.forget_passes()
        self.judge.begin_again()

    def set_awaited(self, *, is_awaited: bool) -> None:
        self.is_awaited = is_awaited
        if is_awaited:
            self.verdicts.demand_verdict()

    def note_none_stays(self) -> None:
        """This host is to have no workers. That is how the admin overrides a verdict."""
        self.at_start.forget_replaced()
        self.judge.forget_old_workers()
        self.verdicts.forget_faults()

    # --- the groups of machines -------------------------------------------------------------------------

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
        is_doubted = self.is_active or self.judge.succession.awaits_jobs or self.verdicts.doubts_new_workers
        is_due = machine.uuid in self.judge.unjudged or (is_doubted and now < passes_at(machine))
        return is_due and self._is_current(machine)

    def group_of(self, machine: OwnMachine, now: float) -> Group:
        if self.is_outdated(machine):
            return Group.OUTDATED
        return Group.ON_TRIAL if self.is_active and self._is_on_trial(machine, now) else Group.CURRENT

    def is_replaceable(self, machine: OwnMachine, now: float) -> bool:
        group = self.group_of(machine, now)
        return group not in self.irreplaceable and not (self.is_awaited and group is Group.ON_TRIAL)

    # --- room -------------------------------------------------------------------------------------------

    def vacate(self, machines: Sequence[OwnMachine]) -> None:
        self.vacancies.add(machines)
        for machine in machines:
            self.at_start.note_replaced(machine)

    def room_kept(self) -> list[Allocation]:
        """Return the room that workers have vacated, and that other targets leave to their successors."""
        if self.is_stopped:
            return []
        return [one.allocation for one in self.vacancies.machines if not (one.waits or one.unfinished)]

    def is_vacating(self, machine: OwnMachine) -> bool:
        """Return whether a machine's room will go to its successor."""
        return not self.is_stopped and any(machine is one for one in self.vacancies.machines)

    # --- trials -----------------------------------------------------------------------------------------

    def review(self, local: LocalTarget, look: Look) -> float:
        """Note which successors have started, passed or failed; return when time alone changes the row."""
        now = look.now
        due: list[float] = []
        if self.stands_by:
            self.judge.end_trials()
        for machine in filter(self._is_current, local.unfinished()):
            if self._is_on_trial(machine, now):
                self.judge.begin_trial(machine, now)
            if trial := self.judge.trials.get(machine.uuid):
                self._review_trial(machine, trial, look)
                due += [trial.due(machine, look), trial.lasts_until]
            works = trial.counts_as_passed if trial else now >= passes_at(machine)
            if works:
                self.verdicts.note_work(machine, now, is_replacing=self.is_active)
            due.append(passes_at(machine))
        due += [*self.vacancies.expire(local, now), self.judge.succession.due, self.verdicts.outlived_at]
        due += [self.verdicts.not_made_until, self.verdicts.lasts_at, *self.progress.timers().values()]
        return min((at for at in due if at > now), default=math.inf)

    def _review_trial(self, machine: OwnMachine, trial: Trial, look: Look) -> None:
        """Carry out what the table of trials says."""
        for step in trial.review(machine, look):
            match step:
                case trials.Step.FILL_VACANCY:
                    if machine.leave_by is None:
                        self.at_start.lower(self.vacancies.fill(machine) - 1)
                case trials.Step.COUNT_FAULT:
                    self.verdicts.count_fault(trial, look.now)
                case trials.Step.WITHDRAW_FAULT:
                    self.verdicts.withdraw_fault(machine.uuid)
                case _:
                    assert_never(step)
        if trial.counts_as_passed:
            self.verdicts.count_pass(machine, trial)

    def note_end(self, machine: OwnMachine, outcome: Outcome, now: float, *, ran_jobs: bool) -> None:
        """Count a machine that has ended, if it was a successor. `ran_jobs` is known only for errors."""
        end = End(
            machine=machine,
            trial=self.judge.drop(machine),
            outcome=outcome,
            at=now,
            ran_jobs=ran_jobs,
            is_replacing=self.is_active,
        )
        self.at_start.note_end(machine)
        self.verdicts.note_usual_exit(end, is_outdated=self.is_outdated(machine))
        if self._is_current(machine):
            self.verdicts.count_end(end)

    def note_not_made(self, machine: OwnMachine, failed_until: float) -> None:
        was_on_trial = self.judge.drop(machine) is not None
        if (was_on_trial or self.is_active) and self._is_current(machine):
            self.verdicts.count_not_made(failed_until)

    def row(self, local: LocalTarget, now: float) -> Rollout:
        """Return what the other factories get. It includes machines that were started since the review."""
        verdicts = self.verdicts
        machines = local.unfinished() if self.revision else ()
        outdated = [one for one in machines if self.is_outdated(one)]
        on_trial = [one for one in machines if self._is_on_trial(one, now)]
        failed = verdicts.failed(now)
        awaits_image = not verdicts.fails_anyway and verdicts.not_made_until <= now < local.not_made_until
        return Rollout(
            restarts=local.restarts,
            outdated=len(outdated),
            on_trial=len(on_trial) + (self.is_active and awaits_image),
            passed=verdicts.passed,
            failed=failed,
            slots_outdated=sum(one.jobs for one in outdated),
            slots_on_trial=sum(one.jobs for one in on_trial),
            slots_vacated=self.vacancies.slots,
            slots_largest=max((one.jobs for one in outdated), default=0),
            has_lasted=now >= verdicts.lasts_at,
            can_vacate=self.vacancies.can_vacate,
            stopped=verdicts.is_stopped and failed > 0,
            has_run=bool(verdicts.has_run) and not self.is_behind,
            outdated_serving=sum(one.jobs > 0 for one in outdated),
            at_start=self.at_start.count(machines) if self.is_active else 0,
            succeeded=len(verdicts.succeeded),
            fault=verdicts.fault.concern if verdicts.fault else Concern.NONE,
            waits_for=self.judge.waits_for,
            evidence=self.judge.row if self.is_judging and local.target.is_long_running else None,
            awaits_jobs=self.judge.succession.awaits_jobs,
        )
