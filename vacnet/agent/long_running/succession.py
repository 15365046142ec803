"""Compares a target's present version with the record of the one before, in the rollout and after it.

No trial waits for this, so it slows no replacement. It only keeps the rollout from ending while
jobs flow and too few have been seen. A version that proves worse in that time fails its successors. After it,
a command may have reported success, so the same finding only makes health warn.

While the space judges, the comparison gets the jobs of all hosts. Afterwards, each host goes on with its own.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping, Sequence

import msgspec

from vacnet.agent.own_machine import OwnMachine
from vacnet.agent.workers.news import Results
from vacnet.decide.job_record import RECORD_JOBS, Doubt, JobRecord, is_measure
from vacnet.decide.job_results import Round
from vacnet.gossip.evidence_rows import Attempts

FLOW_SECONDS = 60.0
"""Jobs flow until none has begun or ended for so long."""
AWAITED_SECONDS = 300.0
"""A rollout waits so long for jobs after the last outdated worker, or twice as long if some have failed."""
WATCHED_SECONDS = 3600.0
"""A version is compared for so long, and for `RECORD_JOBS`. A warning outlasts its last failure as long."""


class Succession(msgspec.Struct):
    """One target on this host."""

    awaits_jobs: bool = False
    """Whether the rollout has to go on for the comparison."""
    _revision: bytes = b""
    _old_revision: bytes = b""
    _records: dict[bytes, JobRecord] = msgspec.field(default_factory=dict)
    """Of those two revisions."""
    _counted: dict[str, Attempts] = msgspec.field(default_factory=dict)
    _comparison: _Comparison | None = None

    # --- versions ---------------------------------------------------------------------------------------

    def follow_revision(self, revision: bytes, *, is_accepted: bool) -> None:
        """Begin to compare another version. One that was not accepted is no measure for it."""
        old_revision = self._revision if is_accepted else self._old_revision
        self._revision = revision
        self._compare_with(old_revision)

    def _compare_with(self, old_revision: bytes) -> None:
        self._old_revision = old_revision
        kept = filter(None, (old_revision, self._revision))
        self._records = {one: self._records.get(one) or JobRecord() for one in kept}
        self._comparison = None if old_revision in {b"", self._revision} else _Comparison()
        self.awaits_jobs = False

    def end_comparison(self) -> None:
        self._comparison = None
        self.awaits_jobs = False

    @property
    def is_open(self) -> bool:
        """Whether the rollout of this version may still fail."""
        return self._comparison is not None and self._comparison.is_open

    # --- results ----------------------------------------------------------------------------------------

    def read_reports(self, workers: Sequence[OwnMachine], now: float, *, is_judging: bool) -> None:
        """Count the jobs of this host. After a restart, the workers' counters bring the records back."""
        if not self._revision:
            return
        if workers and not self._old_revision:
            oldest = min(workers, key=lambda one: one.created_at)
            self._compare_with(oldest.definition.revision)
        new = self._count(workers)
        if (comparison := self._comparison) is None:
            return
        comparison.began_at = min(comparison.began_at, now)
        if comparison.is_open:
            comparison.own_record = self._records[self._old_revision].results
        if new.failed:
            comparison.failed_here_at = now
        if not (is_judging and comparison.is_open):
            comparison.add(new, now, may_judge=True)
            if comparison.is_over(now):
                self.end_comparison()

    def _count(self, workers: Iterable[OwnMachine]) -> Attempts:
        """Add the jobs since the last reports to the records; return those of the present version."""
        before = self._counted
        self._counted = {}
        new = Attempts()
        for worker in workers:
            counted = last = before.get(worker.uuid, Attempts())
            if report := worker.activity.report:
                results = report.results or Results()
                counted = Attempts.of_ended(results.succeeded, results.failed)
            self._counted[worker.uuid] = counted
            if record := self._records.get(worker.definition.revision):
                record.add(counted - last)
            if worker.definition.revision == self._revision:
                new += counted - last
        return new

    @property
    def own_record(self) -> Attempts:
        """What the other hosts get."""
        return self._comparison.own_record if self._comparison and self.is_open else Attempts()

    def read_space(
        self, new: Attempts, records: Mapping[str, Attempts], now: float, *, has_old_workers: bool
    ) -> None:
        """Take the new jobs of all hosts, and the records of the others. Old workers are a better measure."""
        if (comparison := self._comparison) and comparison.is_open:
            comparison.records.update({name: one for name, one in records.items() if one.ended})
            comparison.add(new, now, may_judge=not has_old_workers)

    # --- conclusions ------------------------------------------------------------------------------------

    def review(self, now: float, *, is_judging: bool, has_outdated: bool, old_job_at: float) -> None:
        """Note whether the rollout has to go on."""
        if (comparison := self._comparison) is None:
            return
        comparison.began_at = min(comparison.began_at, now)
        comparison.job_at = max(comparison.job_at, old_job_at)
        if has_outdated:
            comparison.outdated_at = now
        if not is_judging and now >= comparison.began_at + FLOW_SECONDS:  # it takes a moment to begin
            comparison.is_open = False
        self.awaits_jobs = is_judging and now < comparison.awaited_until

    @property
    def due(self) -> float:
        """When time alone ends the wait."""
        return self._comparison.awaited_until if self._comparison and self.awaits_jobs else math.inf

    @property
    def worse(self) -> Round | None:
        """The jobs of both versions, if the new one is worse."""
        comparison = self._comparison
        if comparison is None or not comparison.doubt.is_worse:
            return None
        return Round(comparison.doubt.total, comparison.record)

    def worse_here(self, now: float) -> Round | None:
        """Return `worse` if this host's workers have had a part in it lately."""
        is_recent = self._comparison and now < self._comparison.failed_here_at + WATCHED_SECONDS
        return self.worse if is_recent else None


class _Comparison(msgspec.Struct):
    """All that begins again with a version."""

    is_open: bool = True
    doubt: Doubt = msgspec.field(default_factory=Doubt)
    own_record: Attempts = Attempts()
    records: dict[str, Attempts] = msgspec.field(default_factory=dict)
    """The last ones that the other factories sent."""
    began_at: float = math.inf
    outdated_at: float = -math.inf
    job_at: float = -math.inf
    failed_here_at: float = -math.inf
    _jobs: int = 0
    _has_enough: bool = False

    @property
    def record(self) -> Attempts:
        return sum(self.records.values(), self.own_record)

    def add(self, new: Attempts, now: float, *, may_judge: bool) -> None:
        if new != Attempts():
            self.job_at = now
        self._jobs += new.ended
        if self.doubt.is_over and new.failed:
            self.doubt = Doubt()
        if self.doubt.is_over or not new.ended:
            return
        record = self.record
        self.doubt.add(new, record, now)
        self._has_enough |= self.doubt.is_over
        if new.failed and may_judge:
            self.doubt.judge(record)

    @property
    def awaited_until(self) -> float:
        if self._has_enough or not (self.is_open and is_measure(self.record)):
            return -math.inf
        seconds = AWAITED_SECONDS * (2 if self.doubt.total.failed else 1)
        return min(self.job_at + FLOW_SECONDS, max(self.began_at, self.outdated_at) + seconds)

    def is_over(self, now: float) -> bool:
        is_known = self._jobs >= RECORD_JOBS and now >= self.began_at + WATCHED_SECONDS
        return is_known and not self.doubt.is_worse
