"""Whether new workers fail clearly more jobs than old ones do at the same time.

The results are compared in *rounds*, so that an outage counts against both sides alike. A round ends when it
has lasted `ROUND_SECONDS` and both sides have tried jobs in it.

The model is that each job fails by chance, at a rate that may differ from round to round, but that is the
same for both versions if the new one is good. The new one is *worse* if its rate is above a margin, and if
chance hardly explains that. The test is repeated after every round, which is why its limit is so strict.
"""

from __future__ import annotations

import math
from collections.abc import Sequence

import msgspec

from vacnet.gossip.evidence_rows import Attempts

ROUND_SECONDS = 10.0
"""The counts of other hosts arrive sooner, except in spaces of several hundred hosts."""
ROUNDS_KEPT = 60
ROUNDS_EXCUSED = 2
"""One side may be seen to suffer first when an outage begins, and last when it ends."""
RECENT_ROUNDS = 3
SURE = 12.0
"""By chance, `surprise` reaches this about once in a million times."""
LIKELY = 3.0
"""And this about once in 100."""
MARGIN = 0.05
"""New workers may fail this part of their jobs more than old ones, and half as many again."""
ALL_FAILED_JOBS = 10
ALL_FAILED_SECONDS = 30.0
OLD_SUCCESSES = 3


class Round(msgspec.Struct, frozen=True):
    """Where it is unclear how many jobs were tried, the new version gets the benefit of the doubt.

    Jobs may fail at once and succeed slowly. A worker that has just started then ends only failures, and one
    that finds no further job ends only successes.
    """

    new: Attempts = Attempts()
    old: Attempts = Attempts()

    @property
    def new_tried(self) -> int:
        return max(self.new.begun, self.new.ended)

    @property
    def old_tried(self) -> int:
        return max(self.old.failed, min(self.old.begun, self.old.ended))

    @property
    def has_both(self) -> bool:
        return self.new_tried > 0 and self.old_tried > 0

    @property
    def expected(self) -> float:
        """How many jobs the new workers would have failed at the rate of the old ones."""
        return self.new_tried * self.old.failed / self.old_tried


class Comparison(msgspec.Struct):
    """The results of one rollout in the whole space."""

    total: Round = Round()
    is_worse: bool = False
    failed_at: float = -math.inf
    """When a new worker last failed a job."""
    _rounds: list[Round] = msgspec.field(default_factory=list)
    _may_be_worse: bool = False
    _open: Round = Round()
    _opened_at: float = math.inf
    _first_failure_at: float = math.inf
    _old_before_failure: Attempts = Attempts()
    _old_begun_meanwhile: int = 0
    """The jobs that old workers began between the first and the latest failure of the new ones."""

    def add(self, new: Attempts, old: Attempts, now: float) -> None:
        """Take the attempts since the last call.

        The verdict changes only at the end of a round, and leaves out the worst `ROUNDS_EXCUSED`.
        """
        if new.failed:
            self.failed_at = now
            if self._first_failure_at == math.inf:
                self._first_failure_at = now
                self._old_before_failure = self.total.old
        if not self._open.new_tried and now >= self._opened_at + ROUND_SECONDS:
            self._open = Round()  # those of the old workers were too early
            self._opened_at = now
        self.total = Round(self.total.new + new, self.total.old + old)
        if now < self.failed_at + ROUND_SECONDS:
            self._old_begun_meanwhile = (self.total.old - self._old_before_failure).begun
        self._open = Round(self._open.new + new, self._open.old + old)
        self._opened_at = min(self._opened_at, now)
        if self._open.has_both and now >= self._opened_at + ROUND_SECONDS:
            self._rounds = [*self._rounds, self._open][-ROUNDS_KEPT:]
            self._open = Round()
            self._opened_at = now
            by_excess = sorted(self._rounds, key=lambda one: one.new.failed - one.expected)
            strength = surprise(by_excess[:-ROUNDS_EXCUSED])
            self.is_worse = strength >= SURE
            self._may_be_worse = strength >= LIKELY

    @property
    def _recent(self) -> list[Round]:
        return [one for one in (*self._rounds[-RECENT_ROUNDS:], self._open) if one.has_both]

    @property
    def has_baseline(self) -> bool:
        return bool(self._recent)

    @property
    def may_be_worse(self) -> bool:
        return self._may_be_worse or surprise(self._recent) >= LIKELY

    @property
    def old_mostly_fail(self) -> bool:
        last = [*self._rounds[-1:], self._open]
        return sum(one.old.failed for one in last) > sum(one.old.succeeded for one in last)

    def fails_every_job(self, now: float, *, old_are_gone: bool) -> bool:
        """Return whether no job succeeds, although there are too few rounds to compare.

        A version that fails at once may empty the queue. Or it has replaced the only worker: `old_are_gone`
        means that there are none, and that their last jobs succeeded.
        """
        new = self.total.new
        old = self.total.old - self._old_before_failure
        if new.succeeded or new.failed < ALL_FAILED_JOBS or self.total.old.failed:
            return False
        has_had_time = now >= self._first_failure_at + ALL_FAILED_SECONDS
        # A long job that began before an outage may succeed during it.
        return has_had_time and (
            old_are_gone or min(old.succeeded, self._old_begun_meanwhile) >= OLD_SUCCESSES
        )


def surprise(rounds: Sequence[Round]) -> float:
    """Return the log-likelihood ratio of a G-test for more failures in new workers; 0 within the margin.

    It says how much better two rates of failure explain the results than one pooled rate does. The old
    workers' rate is averaged as if they had had the new workers' jobs in each round, so it does not matter
    which side was busier during an outage.
    """
    if not rounds:
        return 0.0
    tried = sum(one.new_tried for one in rounds)
    rate = sum(one.new.failed for one in rounds) / tried
    old_rate = sum(one.expected for one in rounds) / tried
    if rate < old_rate + MARGIN + min(old_rate, 1 - old_rate) / 2:
        return 0.0
    # Each round has the weight of its new jobs, so fewer old jobs count (Kish's effective sample size).
    old_tried = tried**2 / sum(one.new_tried**2 / one.old_tried for one in rounds)
    pooled = (tried * rate + old_tried * old_rate) / (tried + old_tried)
    return tried * _divergence(rate, pooled) + old_tried * _divergence(old_rate, pooled)


def _divergence(seen: float, assumed: float) -> float:
    """Return the Kullback-Leibler divergence of two rates: the evidence of one job against `assumed`."""
    return sum(p * math.log(p / q) for p, q in ((seen, assumed), (1 - seen, 1 - assumed)) if p > 0)
