"""Keeps this host's trials of one target, and the evidence by which they are decided."""

from __future__ import annotations

import msgspec
from msgspec.structs import replace

from vacnet.agent.local_target import LocalTarget
from vacnet.agent.long_running.concerns import FAILURES_MIN, Look, fails_all_jobs, results_of
from vacnet.agent.long_running.evidence import HostEvidence, SpaceEvidence
from vacnet.agent.long_running.succession import Succession
from vacnet.agent.long_running.trials import State, Trial
from vacnet.agent.own_machine import OwnMachine
from vacnet.agent.space_target import SpaceTarget
from vacnet.gossip.evidence_rows import Concern, Evidence

RETRIAL_SECONDS = 15.0
"""A trial that begins again lasts until the worker's reports, and those of other hosts, are known."""


class Judge(msgspec.Struct):
    """`OwnRollout` says which machines are successors, and `Verdicts` counts how they do."""

    trials: dict[str, Trial] = msgspec.field(default_factory=dict)
    """Of the successors, by UUID."""
    unjudged: set[str] = msgspec.field(default_factory=set)
    """Workers whose trial was cut short. They are no measure for others, and are tried again if current."""
    evidence: HostEvidence = msgspec.field(default_factory=HostEvidence)
    space_evidence: SpaceEvidence = msgspec.field(default_factory=SpaceEvidence)
    succession: Succession = msgspec.field(default_factory=Succession)

    @property
    def row(self) -> Evidence:
        return replace(self.evidence.row, record=self.succession.own_record)

    def begin_trial(self, machine: OwnMachine, now: float) -> None:
        if machine.uuid in self.unjudged:
            self.unjudged.remove(machine.uuid)
            self.trials[machine.uuid] = Trial(lasts_until=now + RETRIAL_SECONDS)
        else:
            self.trials.setdefault(machine.uuid, Trial())

    def end_trials(self) -> None:
        self.unjudged |= {uuid for uuid, one in self.trials.items() if one.state is not State.PASSED}
        self.trials = {}

    def drop(self, machine: OwnMachine) -> Trial | None:
        self.unjudged.discard(machine.uuid)
        return self.trials.pop(machine.uuid, None)

    def begin_again(self) -> None:
        """Let those that have passed count as old workers, and compare from now on."""
        self.evidence.begin_again()
        self.space_evidence = SpaceEvidence()
        self.trials = {uuid: one for uuid, one in self.trials.items() if not one.counts_as_passed}

    def forget_old_workers(self) -> None:
        self.evidence = HostEvidence()
        self.space_evidence = SpaceEvidence()
        self.succession.end_comparison()

    def is_suspected(self, machine: OwnMachine) -> bool:
        trial = self.trials.get(machine.uuid)
        return trial is not None and trial.is_suspected

    def fault_of(self, machine: OwnMachine) -> Concern:
        """Return why a successor that never passed has failed."""
        trial = self.trials.get(machine.uuid)
        return trial.fault.concern if trial and trial.fault and not trial.has_passed else Concern.NONE

    def is_discredited(self, machine: OwnMachine) -> bool:
        """Return whether a worker's trial was cut short, and it has only failed jobs."""
        return machine.uuid in self.unjudged and fails_all_jobs(machine)

    @property
    def waits_for(self) -> Concern:
        return max((one.waits_for for one in self.trials.values()), default=Concern.NONE)

    def failures_on_trial(self, local: LocalTarget) -> int:
        """Return how many jobs have failed in workers on trial that never succeed, if that is not chance."""
        held = {uuid for uuid, one in self.trials.items() if one.waits_for is Concern.FAILED_JOBS}
        workers = (one for one in local.unfinished() if one.uuid in held and fails_all_jobs(one))
        failed = sum(results_of(one).failed for one in workers)
        return failed if failed >= FAILURES_MIN else 0

    def read_reports(self, local: LocalTarget, adopted_at: float, now: float) -> None:
        self.evidence.read_reports(self._workers(local), self.trials, adopted_at, now)
        self._look_at_old(local, now)

    def _workers(self, local: LocalTarget) -> list[OwnMachine]:
        return [one for one in local.unfinished() if one.is_serving and one.uuid not in self.unjudged]

    def _look_at_old(self, local: LocalTarget, now: float) -> None:
        proven = (one for one in self._workers(local) if one.proved_at is not None)
        self.evidence.look_at_old([one for one in proven if one.uuid not in self.trials], now)

    def look(self, space: SpaceTarget, now: float, *, is_judging: bool, is_readable: bool) -> Look:
        """Add up the evidence of all hosts."""
        jobs_wait = space.status.demand.waiting > 0
        if is_judging:
            self._look_at_old(space.local, now)
            rows = {name: one.row.rollout.evidence for name, one in space.totals.rollouts.items()}
            others = {name: row for name, row in rows.items() if row}
            everyone = others | {space.factory: self.evidence.row}
            new = self.space_evidence.read(everyone, now, jobs_wait=jobs_wait)
            records = {name: row.record for name, row in others.items()}
            self.succession.read_space(new, records, now, has_old_workers=self.space_evidence.old.count > 0)
        self.succession.review(
            now,
            is_judging=is_judging,
            has_outdated=space.replacement.outdated_serving > 0,
            old_job_at=self.space_evidence.old_job_at,
        )
        return Look(
            host=self.evidence,
            space=self.space_evidence,
            is_readable=is_readable,
            jobs_wait=jobs_wait,
            slots=space.status.jobs_unproven,
            has_outdated=space.replacement.outdated > 0,
            is_accepted=not is_judging
            or (space.replacement.passed > 0 and not self.space_evidence.old.count),
            worse_than_record=self.succession.worse,
            awaits_jobs=self.succession.awaits_jobs,
            may_pass_early="fizzle_seconds" not in space.local.target.places,
            now=now,
        )
