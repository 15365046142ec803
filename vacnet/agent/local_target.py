"""One target on this factory: its machines, its window, and the row that other factories get.

The row is computed from the machines each time, so its counts are right after any order of events and after
a restart.

A machine proves that it found work by a file, by its own 2xx message, or by its age. A proof by age is
revoked if the machine ends with message 300 before `REVOKE_FACTOR` times `fizzle_seconds`: it was only
waiting for work. Evidence of work comes sooner than a proof. It counts as one in the row, and ends this
host's pause for finding no work.
"""

from __future__ import annotations

import math
from collections.abc import Mapping

import msgspec
from msgspec import structs

from vacnet.agent.learned_times import LearnedTimes
from vacnet.agent.own_evidence import OwnEvidence
from vacnet.agent.own_machine import (
    GOOD_VERDICT_SECONDS,
    REVOKE_FACTOR,
    EndKind,
    MachineCounts,
    OwnMachine,
    Sign,
    count_machines,
    count_proven_earlier,
    end_kind_of,
)
from vacnet.agent.queues.asking import QueueWatch
from vacnet.agent.queues.own_jobs import OwnJobs
from vacnet.agent.self_check import SelfCheck
from vacnet.config.model import Proof, Target
from vacnet.decide import host_failures
from vacnet.decide.evidence import comparison_of
from vacnet.decide.host_failures import LocalBackOff
from vacnet.decide.host_order import Fitness
from vacnet.decide.target_status import TargetStatus
from vacnet.gossip.rows import NO_HOLD, Asking, BackoffWindow, Hold, TargetRow, initial_window, merge_windows
from vacnet.outcomes import Kind, Outcome

LIFE_SECONDS_MIN = 1e-3
"""A machine that never ran proves nothing by its age, even if `fizzle_seconds` is 0."""
NOWORKS_KEPT = 256
"""Enough for the next window of any open target."""
VACANCY_LIVES = 2.0
"""How long the place of a machine that had found work stays vacant, as a multiple of that machine's life."""


class LocalTarget(msgspec.Struct):
    """What this factory knows about a target from its own machines."""

    target: Target
    window: BackoffWindow
    digest: bytes
    """Digest of the target's definition; cached because every row has it."""
    hold: Hold = NO_HOLD
    restarts: int = 0
    machines: dict[str, OwnMachine] = msgspec.field(default_factory=dict)
    nowork_ends: list[float] = msgspec.field(default_factory=list)
    """When machines ended without work. Cleared when a machine that started later finds work."""
    paused_for: list[float] = msgspec.field(default_factory=list)
    """The entry of `nowork_ends` for which the target was last paused on this host alone."""
    back_off: LocalBackOff = msgspec.field(default_factory=LocalBackOff)
    back_off_code: int = 0
    """Message code of the last machine that failed here, or ended early without a proof."""
    vacancies: list[float] = msgspec.field(default_factory=list)
    """For each machine that ended after finding work: until when its place may be filled at once."""
    not_made: str = ""
    """Why the last machine could not be created."""
    not_made_until: float = 0.0
    not_made_seconds: float = 0.0
    """The last wait for a retry; it doubles until a machine starts."""
    message_code: int = 0
    message_at: float | None = None
    proof_at: float | None = None
    proof_started_at: float | None = None
    proved_at: float = -math.inf
    """When a machine last proved. Unlike in `proof_at`, evidence does not count."""
    times: LearnedTimes = msgspec.field(default_factory=LearnedTimes)
    evidence: OwnEvidence = msgspec.field(default_factory=OwnEvidence)
    error_code: int = 0
    error_at: float | None = None
    verdict_at: float | None = None
    """When a machine last showed that this host is sound."""
    emptied_until: float = 0.0
    """Until when this host starts no machine, because one has found the queue empty after its work."""
    processors_possible: int = 0
    """How many processors this host could give to the target; only known if it takes any back."""
    fitness: Fitness = Fitness.FIT
    starts: int = 0
    queue: QueueWatch = msgspec.field(default_factory=QueueWatch)
    jobs: OwnJobs = msgspec.field(default_factory=OwnJobs)
    self_check: SelfCheck = msgspec.field(default_factory=SelfCheck)
    _counts: MachineCounts | None = None
    """Cached counts; None after a machine or the rules for counting machines have changed."""

    # --- what the space knows -------------------------------------------------------------------------

    def define(self, target: Target) -> None:
        """Set the target's definition."""
        if target.proof is not self.target.proof:  # machines from before need not write job_started
            for machine in [one for one in self.unfinished() if not one.is_serving]:
                self.give_up(machine)
        if target is not self.target:
            self.target = target
            self.digest = target.digest()
            for machine in self.unfinished():
                machine.guess_definition(target)
            self.invalidate_counts()

    def learn(
        self, proof_age_seconds: float, nowork_life_seconds: float, newest_start: float | None, now: float
    ) -> bool:
        """Learn from machines of the whole space; return whether this factory's row has changed.

        Args:
            proof_age_seconds: The age at which a machine counts as proven.
            nowork_life_seconds: The longest life of a machine without work.
            newest_start: When the youngest machine that found work was started.
            now: The time.
        """
        has_learned = self.times.learn(self.target, proof_age_seconds, nowork_life_seconds)
        noworks = len(self.nowork_ends)
        if newest_start is not None:
            self.nowork_ends = [end for end in self.nowork_ends if end >= newest_start]
            if self.self_check.note_success_elsewhere(newest_start) and self.back_off.no_work:
                self.back_off = host_failures.after_work_returned(self.target, self.back_off, now)
        if not has_learned and noworks == len(self.nowork_ends):
            return False
        self.invalidate_counts()
        return True

    def compare_with(self, status: TargetStatus, *, weighs_evidence: bool) -> bool:
        """Take what machines are compared with from all rows; return whether this factory's row changes."""
        evidence = self.evidence
        before = evidence.is_weighed, evidence.is_accepted, evidence.age_needed
        evidence.comparison = comparison_of(status) if weighs_evidence else None
        if before == (evidence.is_weighed, evidence.is_accepted, evidence.age_needed):
            return False
        if not evidence.is_accepted:
            for machine in self.unfinished():
                machine.sign = Sign.NONE
                machine.has_outlived = False
        self.invalidate_counts()
        return True

    def forget_nowork_life(self, news_at: float) -> bool:
        """Forget an old life without work after news of the queue; return whether there was one."""
        before = self.times.own_nowork_life.seconds
        self.times.own_nowork_life.note(0.0, news_at)
        if is_forgotten := before != self.times.own_nowork_life.seconds:
            self.invalidate_counts()
        return is_forgotten

    def adopt(self, window: BackoffWindow) -> None:
        """Merge a window into this factory's, and forget machines that ended under an older one."""
        merged = merge_windows(self.target.name, (self.window, window))
        if merged.identity != self.window.identity:
            self.machines = {
                uuid: machine
                for uuid, machine in self.machines.items()
                if machine.unfinished or (machine.used_ticket and machine.under(merged.identity))
            }
            self.vacancies = []
            self.evidence.begin_window(merged.number)
            self.jobs.set_aside.begin(0, merged.opened_at)
            if merged.is_woken:
                self.end_pauses(merged.opened_at)
            self.invalidate_counts()
        self.window = merged

    def end_pauses(self, now: float) -> None:
        """Try the target again on this host. A suspicion stays, because hooks may call this often."""
        self.back_off = structs.replace(self.back_off, until=min(self.back_off.until, now))
        self.not_made_until = min(self.not_made_until, now)
        self.emptied_until = 0.0
        self.nowork_ends = []

    def excuse_noworks(self, empty_at: float) -> bool:
        """Forget noworks and a back-off from before the queue was empty; return whether there were any."""
        before = self.window, self.nowork_ends
        self.nowork_ends = [end for end in self.nowork_ends if end > empty_at]
        if (self.self_check.nowork_at or math.inf) <= empty_at:
            self.self_check.nowork_at = None
        if self.window.opened_at < empty_at and (self.window.length_seconds or self.window.streak):
            self.window = structs.replace(self.window, length_seconds=0.0, streak=0)
        return before != (self.window, self.nowork_ends)

    def age_needed(self) -> float:
        return self.times.age_needed(self.target)

    def proof_seconds(self) -> float:
        return self.times.proof_seconds(self.target)

    # --- what happens to machines -----------------------------------------------------------------------

    def invalidate_counts(self) -> None:
        self._counts = None

    def unfinished(self) -> list[OwnMachine]:
        """Return the machines that take room."""
        return [machine for machine in self.machines.values() if machine.unfinished]

    def add(self, machine: OwnMachine) -> None:
        """Add a machine that is about to be created, or one from before a restart."""
        self.machines[machine.uuid] = machine
        self.jobs.served += machine.jobs
        self.invalidate_counts()
        if machine.started_at is not None:
            self.starts += 1

    def drop(self, uuid: str, reason: str, retry_seconds: float, now: float) -> None:
        """Remove a machine that could not be created, and start no other until the retry."""
        if machine := self.machines.pop(uuid, None):
            self.jobs.take_back(machine)
        self.invalidate_counts()
        self.not_made = reason
        self.not_made_until = now + retry_seconds
        self.not_made_seconds = retry_seconds
        self.self_check.doubt(self.not_made_until)

    def release(self, uuid: str) -> None:
        """Free the room of a machine whose end could not be recorded."""
        if uuid in self.machines and self.machines[uuid].unfinished:
            del self.machines[uuid]
        self.invalidate_counts()

    def begin(self, machine: OwnMachine, now: float) -> None:
        """Record that a machine has started to run."""
        machine.started_at = now
        self.not_made_seconds = 0.0
        self.invalidate_counts()
        self.starts += 1

    def mark_booted(self, machine: OwnMachine) -> None:
        """Record that a machine is no longer silent."""
        machine.silent = False
        machine.cpu.begin_again()
        self.invalidate_counts()

    def set_gpus(self, machine: OwnMachine, gpus: tuple[int, ...]) -> None:
        machine.gpus = gpus
        self.invalidate_counts()

    def ask_to_leave(self, machine: OwnMachine, leave_by: float) -> None:
        if machine.is_serving:
            self.jobs.take_back(machine)
        machine.is_leaving = True
        machine.leave_by = leave_by
        self.invalidate_counts()

    def write_off(self, worker: OwnMachine) -> None:
        """Cease to count a worker that does not leave. Nobody waits for its room either."""
        worker.is_lost = True
        worker.is_leaving = False
        self.invalidate_counts()

    def count_as_staying(self, overdue_at: float, now: float) -> bool:
        """Cease to count on machines that should have left by a time; return whether there are any."""
        if not self.counts(now).row.processors_leaving:
            return False
        late = [one for one in self.unfinished() if one.is_leaving and (one.leave_by or 0.0) <= overdue_at]
        for machine in late:
            machine.is_leaving = False
            self.invalidate_counts()
        return bool(late)

    def give_up(self, machine: OwnMachine) -> None:
        """Cease to expect that a machine takes counted jobs."""
        self.jobs.take_back(machine)
        self.invalidate_counts()

    def prove(self, machine: OwnMachine, now: float, *, by_age: bool = False) -> None:
        """Record that a machine found work. A second proof of the same machine changes nothing."""
        if machine.proved_at is not None:
            return
        machine.proved_at = now
        machine.proved_by_age = by_age
        self.invalidate_counts()
        self._note_work(machine, now)
        self.proved_at = max(now, self.proved_at)
        self.verdict_at = max(now, self.verdict_at or now)
        self.back_off = LocalBackOff()
        self.self_check.note_proof(machine, now)

    def _note_work(self, machine: OwnMachine, now: float) -> None:
        """Record when a machine first showed work. From this, all factories learn how long that takes."""
        if not machine.has_had_evidence:
            started = machine.started_at if machine.started_at is not None else machine.created_at
            self.proof_at = max(now, self.proof_at or now)
            self.proof_started_at = max(started, self.proof_started_at or started)

    def measure(self, cpu_seconds: Mapping[str, float], now: float) -> bool:
        """Take the CPU time of machines by UUID; return whether any now shows something else."""
        has_changed = False
        for machine in self.machines.values():
            if machine.uuid not in cpu_seconds or not machine.running or machine.proved_at is not None:
                continue
            machine.cpu.add(cpu_seconds[machine.uuid], now)
            if (sign := self.evidence.sign_of(machine, now)) is not machine.sign:
                machine.sign = sign
                has_changed = True
                self.invalidate_counts()
                if sign is Sign.WORKS:
                    self._note_evidence(machine, now)
        return has_changed

    def _note_evidence(self, machine: OwnMachine, now: float) -> None:
        """Record a machine's first evidence. That speaks against earlier noworks, but excuses no error."""
        if machine.has_had_evidence:
            return
        self._note_work(machine, now)
        machine.has_had_evidence = True
        self.self_check.forget_noworks()
        if self.back_off.no_work:
            self.back_off = LocalBackOff()

    def end(self, machine: OwnMachine, outcome: Outcome, lived_seconds: float, now: float) -> EndKind:
        """Record how a machine ended, and return what that means for the window.

        The proof is settled first, because the same message means different things with and without one: a
        300 is a nowork from a machine that never worked, and the normal end of a pilot that did. Noworks
        count against the target, and local errors against this host. The machine is kept only if it has used
        a ticket of this window, since the row is counted from the machines.
        """
        self._correct_proof_by_age(machine, outcome, lived_seconds, now)
        kind = end_kind_of(machine, outcome, lived_seconds, self.target)
        machine.end_kind = kind
        machine.ended_at = now
        if self.message_at is None or now >= self.message_at:  # after a restart, older ends are reported too
            self.message_code = outcome.wire_code
            self.message_at = now
        if kind is EndKind.OK:
            self.prove(machine, now)
        elif kind is EndKind.EMPTIED:
            self._end_emptied(machine, now)
        elif kind is EndKind.NOWORK:
            self._end_without_work(machine, outcome, lived_seconds, now)
        elif kind in (EndKind.LOCAL_ERROR, EndKind.SILENT):
            self._end_badly(machine, outcome, now)
        if self.target.is_probed:
            self.evidence.note_end(machine, lived_seconds, self.window.number)
        if outcome.kind is Kind.ERROR:
            self.self_check.note_error(machine, outcome, now)
        if machine.proved_at is not None:
            self._end_after_work(machine, outcome, lived_seconds, now)
        if not (machine.used_ticket and machine.under(self.window.identity)):
            del self.machines[machine.uuid]
        self.invalidate_counts()
        return kind

    def _end_after_work(
        self, machine: OwnMachine, outcome: Outcome, lived_seconds: float, now: float
    ) -> None:
        has_successor = machine.end_kind is not EndKind.EMPTIED and machine.leave_by is None
        if has_successor and outcome.kind in {Kind.OK, Kind.NEUTRAL}:
            self.open_vacancies(now).append(now + VACANCY_LIVES * lived_seconds)
        has_ended_well = outcome.kind is not Kind.ERROR and not outcome.stopped  # a pilot's last word is 300
        if has_ended_well and self.self_check.failed_jobs.count:  # otherwise its proof has counted
            self.self_check.note_success(machine)
        self.times.note_life_with_work(lived_seconds)

    def open_vacancies(self, now: float) -> list[float]:
        """Return the vacancies that have not expired, and forget the others."""
        if self.vacancies:
            self.vacancies = [until for until in self.vacancies if until > now]
        return self.vacancies

    def fill_vacancy(self, now: float) -> bool:
        """Use up the vacancy that expires first; return False if there is none."""
        if not (left := self.open_vacancies(now)):
            return False
        left.remove(min(left))
        return True

    def _correct_proof_by_age(
        self, machine: OwnMachine, outcome: Outcome, lived_seconds: float, now: float
    ) -> None:
        """Check a proof by age against the machine's real life, because its end may have been seen late.

        If the machine's last message cannot be read, it may have said that there was no work. Its age then
        proves nothing.
        """
        machine.over = False
        by_age = machine.proved_at is None or machine.proved_by_age
        if by_age and lived_seconds < self.target.fizzle_seconds:
            self._unprove(machine)
        elif by_age and outcome.unreadable and lived_seconds < REVOKE_FACTOR * self.target.fizzle_seconds:
            self._revoke_proof(machine, lived_seconds, now)
        elif self._is_of_age(machine, lived_seconds):
            self.prove(machine, now, by_age=True)

    def _is_of_age(self, machine: OwnMachine, lived_seconds: float) -> bool:
        by_age = self.target.proof is Proof.FIZZLE and not machine.silent
        return by_age and lived_seconds >= max(self.age_needed(), LIFE_SECONDS_MIN)

    def _revoke_proof(self, machine: OwnMachine, lived_seconds: float, now: float) -> None:
        self._unprove(machine)
        self.times.note_revoked_proof(self.target, lived_seconds, now)

    def _unprove(self, machine: OwnMachine) -> None:
        if machine.proved_at is not None:
            self.self_check.verdicts.add(machine.proved_at, found=-1)
        machine.proved_at = None
        machine.proved_by_age = False

    def _end_emptied(self, machine: OwnMachine, now: float) -> None:
        """Record work, and that there is no more. If the queue is asked, its next answer says so anyway."""
        self.prove(machine, now)
        if self.queue.since is None:
            self.nowork_ends = [*self.nowork_ends, now][-NOWORKS_KEPT:]
        pause = self.target.backoff_seconds if self.queue.since is None else self.target.work_seconds
        if not machine.is_counted:
            self.emptied_until = now + pause

    def _end_without_work(
        self, machine: OwnMachine, outcome: Outcome, lived_seconds: float, now: float
    ) -> None:
        if machine.proved_at is not None:
            self._revoke_proof(machine, lived_seconds, now)
            machine.jobs = 0
        self.times.own_nowork_life.note(lived_seconds, now)
        self.jobs.has_target_error = outcome.kind is not Kind.NOWORK
        if not (machine.is_counted and outcome.kind is Kind.NOWORK):
            self.count_nowork(machine)
        else:
            self.jobs.unjudged.append(machine)
            if self.fitness is not Fitness.UNFIT:
                self.queue.ask_why_no_work(self.target, now)

    def count_unjudged(self) -> None:
        """Count the machines that found no work, because no answer of the queue will say why."""
        while self.jobs.unjudged:
            self.count_nowork(self.jobs.unjudged.pop(0))

    def count_nowork(self, machine: OwnMachine) -> None:
        """Count a machine that ended without work towards the next window, and against this host."""
        ended_at = machine.ended_at or machine.created_at
        self.self_check.note_no_work(machine.created_at, ended_at)
        self.nowork_ends = [*self.nowork_ends, ended_at][-NOWORKS_KEPT:]

    def pause_here(self, now: float) -> None:
        """Pause the target on this host alone, because machines find work on other hosts.

        Only the last nowork still counts towards the next window, in case another host confirms it.
        """
        self.nowork_ends = self.nowork_ends[-1:]
        if self.nowork_ends != self.paused_for:  # each of them counts once
            self.paused_for = self.nowork_ends
            self.back_off = host_failures.after_no_work(self.target, self.back_off, now)

    def _end_badly(self, machine: OwnMachine, outcome: Outcome, now: float) -> None:
        if machine.started_at is None:  # its engine refused it
            self.starts += 1
        short = outcome.transient or machine.end_kind is EndKind.SILENT
        self.back_off = host_failures.after_failure(self.target, self.back_off, short=short, now=now)
        self.back_off_code = outcome.message.code
        if machine.end_kind is EndKind.LOCAL_ERROR:
            self.error_code = outcome.message.code
            self.error_at = now
            if machine.proved_at is None and now < machine.created_at + GOOD_VERDICT_SECONDS:
                self.jobs.take_back(machine)

    # --- what time alone does ---------------------------------------------------------------------------

    def pass_time(self, now: float) -> bool:
        """Record what the age of machines shows by now; return whether there was anything.

        After `GOOD_VERDICT_SECONDS`, a machine shows that this host can run the target, which outweighs
        earlier errors. Later it is taken to have work, because one without would have ended: first as
        evidence, and after `age_needed` as a proof. A busy host renews its good verdict only once in
        `GOOD_VERDICT_SECONDS`, so that not every machine changes the row.
        """
        self.self_check.note_survivor(self.machines.values(), now)
        if not self.counts(now).is_due:
            return False
        due = [machine for machine in self.unfinished() if self._is_due(machine, now)]
        for machine in due:
            good_at = (machine.started_at or now) + GOOD_VERDICT_SECONDS
            if now >= good_at > (self.error_at or -math.inf):
                self.verdict_at = max(good_at, self.verdict_at or good_at)
            self.prove_by_age(machine, now)
            if (outlives_at := self._outlives_at(machine)) <= now:
                machine.has_outlived = True
                self._note_evidence(machine, outlives_at)
        self.invalidate_counts()
        return bool(due)

    def prove_by_age(self, machine: OwnMachine, now: float) -> None:
        """Record a proof by age if the machine is old enough."""
        if self._proves_by_age(machine, now):
            self.prove(machine, now, by_age=True)

    def _is_due(self, machine: OwnMachine, now: float) -> bool:
        if machine.started_at is None or not machine.ages:
            return False
        good_at = machine.started_at + GOOD_VERDICT_SECONDS
        is_good = now >= good_at > self._good_until()
        is_proven = machine.proved_at is None and self._proves_by_age(machine, now)
        return is_good or is_proven or now >= self._outlives_at(machine)

    def _outlives_at(self, machine: OwnMachine) -> float:
        """Return when a machine's age becomes evidence of work; infinity if it needs none any more."""
        if machine.started_at is None or machine.has_outlived or machine.proved_at is not None:
            return math.inf
        return machine.started_at + self.evidence.age_needed

    def _proves_by_age(self, machine: OwnMachine, now: float) -> bool:
        by_age = self.target.proof is Proof.FIZZLE and machine.started_at is not None and machine.ages
        return by_age and now >= (machine.started_at or 0.0) + self.age_needed()

    def failed_last(self) -> bool:
        """Return whether the newest verdict on this host is a local error."""
        return self.error_at is not None and self.error_at > (self.verdict_at or -math.inf)

    def on_trial(self, now: float, until: float = math.inf, *, accepts_evidence: bool = False) -> bool:
        """Return whether a machine created between the failures and `until` has yet to do better.

        Evidence of work is enough after machines found no work here, but excuses no error.
        """
        machines = (one for one in self.unfinished() if not (accepts_evidence and one.has_evidence))
        return now < self.self_check.trial_ends_at(machines, self.error_at, until)

    def next_change(self, now: float) -> float:
        """Return when the row or the window's state changes next if nothing else happens."""
        check = self.self_check
        due = [self.not_made_until, self.back_off.until, self.emptied_until, self.window.ends_at()]
        due += [self.counts(now).changes_at, check.suspicion.until, check.doubted_until]
        if check.failed_jobs.count:
            due += [check.paused_until(self.target), check.trial_ends_at(self.unfinished(), self.error_at)]
        return min((at for at in due if at > now), default=math.inf)

    # --- the row ----------------------------------------------------------------------------------------

    def counts(self, now: float) -> MachineCounts:
        """Return the counts of all machines."""
        if self._counts is None or now >= self._counts.changes_at:
            counts = count_machines(
                self.machines.values(),
                self.window,
                proof_seconds=self.proof_seconds(),
                age_needed=self.age_needed() if self.target.proof is Proof.FIZZLE else math.inf,
                evidence_age=self.evidence.age_needed,
                good_until=self._good_until(),
                now=now,
            )
            if self.evidence.is_weighed:
                earlier = count_proven_earlier(self.machines.values(), self.window.identity)
                counts = structs.replace(counts, row=structs.replace(counts.row, proven_earlier=earlier))
            self._counts = counts
        return self._counts

    def _good_until(self) -> float:
        """Return until when this host needs no new good verdict."""
        if self.verdict_at is None or self.failed_last():
            return self.error_at or -math.inf
        return self.verdict_at + GOOD_VERDICT_SECONDS

    def row(self, now: float) -> TargetRow:
        """Return the row for other factories, without the room and the claim that the scheduler adds."""
        counted = self.counts(now).row
        jobs = self.jobs
        return structs.replace(
            counted,
            target=self.target.name,
            window=self.window,
            hold=self.hold,
            share=self.target.target_share,
            digest=self.digest,
            message_code=self.message_code,
            message_at=self.message_at,
            proof_at=self.proof_at,
            proof_started_at=self.proof_started_at,
            uncontradicted=len(self.nowork_ends),
            proof_age_seconds=self.times.proof_age_seconds,
            nowork_life_seconds=self.times.own_nowork_life.seconds,
            empty_seconds=self.evidence.empty.seconds,
            empty_cpu_seconds=self.evidence.empty.cpu_seconds,
            error_code=self.error_code,
            error_at=self.error_at,
            verdict_at=self.verdict_at,
            starts=self.starts,
            tried=self.self_check.verdicts.tried,
            failed=self.self_check.verdicts.failed,
            found=self.self_check.verdicts.found,
            asking=self.queue.asking if self.target.has_count else Asking.NO_COMMAND,
            processors_possible=self.processors_possible,
            waiting=self.queue.waiting,
            running=self.queue.running,
            has_moved=self.queue.has_moved,
            waiting_at=self.queue.answered_at,
            asking_seconds=self.queue.asking_seconds,
            asks_last=self.fitness is Fitness.UNFIT,
            jobs_served=jobs.served,
            jobs_unproven=counted.jobs_unproven + sum(machine.jobs for machine in jobs.unjudged),
            jobs_set_aside=jobs.set_aside.jobs,
            unneeded=jobs.unneeded,
            doubted=self.fitness is not Fitness.FIT,
        )


def new_local_target(target: Target, now: float) -> LocalTarget:
    """Return the state of a target that this factory has never tried."""
    return LocalTarget(target, initial_window(now), target.digest())
