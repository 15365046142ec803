"""What a target's machines have shown about this host: whether it is in doubt, or even suspect.

There are three stages, each of which needs more evidence and costs the host more:

- *Doubted*: any failure. The host only goes last in line, so a mistake costs nothing.
- *Singled out*: jobs fail here in a row, and other hosts do well. The host pauses briefly between trials.
- *Suspect*: so many *strikes* in a row that chance hardly explains them. The host pauses for long.

Strikes are taken to be independent, so machines that ran side by side, and may have had the same bad batch of
jobs, are one strike. For the same reason, only a machine that began after the trouble can clear the host.

`decide.host_failures` has the comparisons with other hosts, and `fitness` what follows for decisions.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Sequence

import msgspec

from vacnet.agent.own_machine import OwnMachine
from vacnet.config.model import Target
from vacnet.decide import host_failures
from vacnet.decide.host_failures import NOT_SUSPECTED, STRIKES_MAX, Cause, FailedJobs, Suspicion, cause_of
from vacnet.decide.target_status import TargetReport
from vacnet.outcomes import Blame, Outcome

DECAY_SECONDS = 3600.0
DOUBT_SECONDS = 600.0


class Verdicts(msgspec.Struct):
    """How machines have done here, for other hosts to compare with. The counts decay over an hour."""

    found: float = 0.0
    failed: float = 0.0
    no_work: float = 0.0
    _at: float = -math.inf

    @property
    def tried(self) -> float:
        return self.found + self.failed + self.no_work

    def add(self, now: float, *, found: int = 0, failed: int = 0, no_work: int = 0) -> None:
        kept = math.exp(min(0.0, self._at - now) / DECAY_SECONDS)
        self._at = max(now, self._at)
        self.found = max(0.0, kept * self.found + found)
        self.failed = kept * self.failed + failed
        self.no_work = kept * self.no_work + no_work


class SelfCheck(msgspec.Struct):
    """One target on this host."""

    verdicts: Verdicts = msgspec.field(default_factory=Verdicts)
    doubted_until: float = -math.inf
    failed_jobs: FailedJobs = FailedJobs()
    cause: Cause = Cause.JOBS
    """Of the failed jobs."""
    strikes: int = 0
    """Rounds in a row that failed only here. Machines that ran side by side are one round."""
    nowork_strikes: int = 0
    nowork_at: float | None = None
    """When a machine found no work. That is a strike once a later machine elsewhere finds some."""
    suspicion: Suspicion = NOT_SUSPECTED
    saved_suspicion: Suspicion = NOT_SUSPECTED
    """The suspicion as it is stored in the record."""
    _struck_at: float = -math.inf
    _has_new_error: bool = False
    _has_new_nowork: bool = False

    @property
    def is_singled_out(self) -> bool:
        """Whether jobs keep failing here, and not on other hosts."""
        return self.cause is not Cause.JOBS

    def restore(self, suspicion: Suspicion) -> None:
        self.suspicion = self.saved_suspicion = suspicion
        self.nowork_strikes = round(min(STRIKES_MAX, suspicion.tried)) if suspicion.no_work else 0
        self.strikes = round(min(STRIKES_MAX, suspicion.failed))

    def doubt(self, now: float) -> None:
        """Go to the end of the order of hosts for a while, or until a machine does well here."""
        self.doubted_until = max(self.doubted_until, now + DOUBT_SECONDS)

    # --- what speaks for this host ----------------------------------------------------------------------

    def note_proof(self, machine: OwnMachine, now: float) -> None:
        """Note that a machine found work. That is not enough where jobs have failed after it."""
        self.verdicts.add(now, found=1)
        self.forget_noworks()
        if not self.failed_jobs.count:
            self.note_success(machine)

    def forget_noworks(self) -> None:
        """Note that machines can find work here."""
        self.nowork_at = None
        self.nowork_strikes = 0

    def note_success(self, machine: OwnMachine) -> None:
        """Note that a machine did well. One from before the failures says nothing about them."""
        if self.failed_jobs.count and machine.busy_since < self.failed_jobs.since:
            return
        self.failed_jobs = FailedJobs()
        self.cause = Cause.JOBS
        self.strikes = 0
        if not (machine.proved_by_age and machine.unfinished):  # it may hang
            self.doubted_until = -math.inf
        if machine.created_at >= self.suspicion.since:
            self.suspicion = NOT_SUSPECTED

    def note_survivor(self, machines: Iterable[OwnMachine], now: float) -> None:
        """Count it as a success if a machine with work has outlived the jobs that failed."""
        if (failed := self.failed_jobs).count:
            for machine in machines:
                if (
                    machine.has_work
                    and failed.since <= machine.busy_since
                    and now >= machine.busy_since + failed.outlived_seconds
                ):
                    self.note_success(machine)

    # --- what speaks against it -------------------------------------------------------------------------

    def note_no_work(self, created_at: float, now: float) -> None:
        """Note a machine that ran but found no work. That clears a suspicion that machines do not run."""
        self.verdicts.add(now, no_work=1)
        self.nowork_at = now if self.nowork_at is None else self.nowork_at
        if not self.failed_jobs.count:
            self.strikes = 0
        if self.suspicion.no_work:
            self._has_new_nowork |= created_at >= self.suspicion.until
        elif created_at >= self.suspicion.since and not self.failed_jobs.count:
            self.suspicion = NOT_SUSPECTED

    def note_success_elsewhere(self, newest_start: float) -> bool:
        """Note the start of the newest machine with work; return whether one had found none here before."""
        if self.nowork_at is None or newest_start <= self.nowork_at:
            return False
        self.nowork_strikes = min(STRIKES_MAX, self.nowork_strikes + 1)
        self.nowork_at = None
        self._has_new_nowork = True
        return True

    def note_error(self, machine: OwnMachine, outcome: Outcome, now: float) -> None:
        """Note an error. After a proof it is no strike until other hosts show that the jobs are good."""
        self.doubt(now)
        if machine.proved_at is not None:
            self.failed_jobs = self.failed_jobs.with_one_more(machine.busy_since, outcome, now)
            self.verdicts.add(now, found=-1, failed=1)
            if self.cause is not Cause.HOST and not self.suspicion.count:
                return
        elif outcome.blame is Blame.FACTORY:
            self.verdicts.add(now, failed=1)
        else:
            return  # it counts as a machine without work
        if machine.created_at >= max(self._struck_at, self.suspicion.until):
            self.strikes = min(STRIKES_MAX, self.strikes + 1)
            self._struck_at = now
            self._has_new_error = True

    def review(
        self, target: Target, machines: int, others: Callable[[], Sequence[TargetReport]], now: float
    ) -> None:
        """Compare this host, which has so many machines of the target, with the others.

        A suspicion begins or is renewed only by a new strike, never because the other hosts' rates have
        moved. Strikes during its pause are from machines that were already running, and do not extend it.
        """
        failed = self.failed_jobs
        self.cause = (
            cause_of(failed, self._struck_at, others(), now) if failed.outnumber(machines) else Cause.JOBS
        )
        has_new_error = self._has_new_error
        self._has_new_error = False
        has_new_nowork = self._has_new_nowork
        self._has_new_nowork = False
        if now < self.suspicion.until:
            return
        if has_new_error:
            rate = host_failures.failure_rate(target, others(), now)
            if self.suspicion.count or host_failures.is_suspect(self.strikes, rate):
                self.suspicion = host_failures.suspected(self.suspicion, self.strikes, rate, now)
        elif has_new_nowork:
            rate = host_failures.nowork_rate(others())
            if host_failures.is_suspect(self.nowork_strikes, rate):
                self.suspicion = host_failures.suspected_of_no_work(
                    self.suspicion, self.nowork_strikes, rate, now
                )
            elif self.suspicion.no_work:  # others find as little by now
                self.suspicion = NOT_SUSPECTED

    # --- what follows -----------------------------------------------------------------------------------

    def paused_until(self, target: Target) -> float:
        """Return until when failed jobs pause the target here."""
        if not self.is_singled_out:
            return -math.inf
        return self.failed_jobs.last_at + host_failures.pause_seconds(target, self.strikes, short=True)

    def trial_ends_at(
        self, machines: Iterable[OwnMachine], error_at: float | None, until: float = math.inf
    ) -> float:
        """Return when the machines created between the failures and `until` will have passed their trial.

        That is infinity while it cannot be foreseen, and minus infinity if no machine is on trial. After an
        error in booting, finding work is enough. After failed jobs, one job must outlive them.

        Without a strike, a trial is short even if the jobs that failed had run for days.
        """
        failed = self.failed_jobs
        since = failed.since if failed.count else -math.inf if error_at is None else error_at
        trials = [one for one in machines if since <= one.created_at < until]
        if not failed.count:
            return math.inf if any(one.proved_at is None for one in trials) else -math.inf
        seconds = min(failed.outlived_seconds, math.inf if self.strikes else host_failures.TRIAL_SECONDS)
        return min(
            (one.busy_since + seconds if one.has_work else math.inf for one in trials), default=-math.inf
        )
