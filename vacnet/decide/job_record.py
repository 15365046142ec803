"""Whether a new version fails clearly more jobs than the old one did before it.

`job_results` needs old workers beside the new ones, and a small target has none after its first success. What
remains is the old version's *record*: its last jobs. Nothing then shows that the old one would have failed
too, so only time can tell a bad version from a bad moment. A burst of failures therefore counts for little,
and a verdict needs failures that go on.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Sequence
from functools import partial
from itertools import accumulate

import msgspec

from vacnet.decide.job_results import LIKELY, MARGIN, Round, surprise
from vacnet.gossip.evidence_rows import Attempts

RECORD_JOBS = 200
JOBS_MIN = 20
"""A shorter record is no measure. And so many successes clear a version that has failed no job."""
OWED_MAX = 2 * JOBS_MIN
BAD_PART = 1 / 4
"""A version that fails this part of the jobs that used to succeed is cleared about once in 100 times."""
RUN_MAX = 2
"""Of failures in a row, only so many count. The others are most likely an outage."""
OUTAGE_SECONDS = 300.0
OUTAGE_FAILURES = 10
"""Failures in a row that reach both are blamed on the version after all, or it would pass with them."""
ROUND_SECONDS = 5.0
ROUNDS_KEPT = 180
BURST_ROUNDS = 7
"""A burst of half a minute reaches so many. The verdict must be sure without the worst such stretch."""
LONG_BURST_ROUNDS = 13
"""And it must be likely without the worst minute."""
FAILURES_MIN = 5
FAILURES_MIN_WITHOUT_LONG_BURST = 3
SURE = 9.0
SURE_IF_SPOTLESS = 5.0
"""Most versions fail hardly any job. So a record without a failure is seldom luck, even if it is short."""


class JobRecord(msgspec.Struct):
    """The last `RECORD_JOBS` that one version has ended on one host."""

    _readings: deque[Attempts] = msgspec.field(default_factory=deque)
    _total: Attempts = Attempts()

    def add(self, ended: Attempts) -> None:
        if ended.ended:
            self._readings.append(ended)
            self._total += ended
            while self._total.ended - self._readings[0].ended >= RECORD_JOBS:
                self._total -= self._readings.popleft()

    @property
    def results(self) -> Attempts:
        """Only the latest jobs, if those fail more often: the next version meets the same trouble."""
        latest = Attempts()
        for one in reversed(self._readings):
            latest += one
            if latest.ended >= JOBS_MIN:
                break
        earlier = self._total - latest
        return latest if earlier.ended and surprise([Round(latest, earlier)]) >= LIKELY else self._total


def is_measure(record: Attempts) -> bool:
    return record.ended >= JOBS_MIN and record.failed <= record.succeeded


class Doubt(msgspec.Struct):
    """The jobs of a new version, until enough of them have succeeded. Each failure asks for more."""

    total: Attempts = Attempts()
    is_worse: bool = False
    """Once it is, it stays so until the doubt is over."""
    _owed: float = JOBS_MIN
    """The successes that are still needed."""
    _in_a_row: int = 0
    _failing_since: float = math.inf
    _has_long_outage: bool = False
    _rounds: list[Attempts] = msgspec.field(default_factory=list)
    """The jobs that count. Rounds without any are left out, so that both ends of an outage are neighbours."""
    _round_number: float = -math.inf

    @property
    def is_over(self) -> bool:
        return self._owed <= 0

    def add(self, new: Attempts, record: Attempts, now: float) -> None:
        """Take the jobs since the last call. Their order is unknown, so a success may have ended any run."""
        failed = min(new.failed, RUN_MAX * (new.succeeded + 1) - min(RUN_MAX, self._in_a_row))
        self._in_a_row = 0 if new.succeeded else self._in_a_row + new.failed
        self._failing_since = min(self._failing_since, now) if self._in_a_row else math.inf
        is_long = now >= self._failing_since + OUTAGE_SECONDS
        self._has_long_outage = is_long and self._in_a_row >= OUTAGE_FAILURES
        self.total += new
        self._owed = min(OWED_MAX, self._owed - new.succeeded + failed * _successes_per_failure(record))
        if counted := failed + new.succeeded:
            if (number := now // ROUND_SECONDS) != self._round_number:
                self._round_number = number
                self._rounds = [*self._rounds, Attempts()][-ROUNDS_KEPT:]
            self._rounds[-1] += Attempts(counted, new.succeeded, failed)
        self.is_worse &= not self.is_over

    def judge(self, record: Attempts) -> None:
        if self.is_worse or self.is_over or not is_measure(record):
            return
        is_worse = partial(_is_worse_without_burst, self._rounds, record)
        sure = SURE if record.failed else SURE_IF_SPOTLESS
        self.is_worse = self._has_long_outage or (
            is_worse(length=BURST_ROUNDS, failures=FAILURES_MIN, limit=sure)
            and is_worse(length=LONG_BURST_ROUNDS, failures=FAILURES_MIN_WITHOUT_LONG_BURST, limit=LIKELY)
        )


def _successes_per_failure(record: Attempts) -> float:
    """Return the weight of a failure in Wald's sequential test of a good against a bad version."""
    old_rate = record.failed / (record.ended + 1)
    good, bad = (old_rate + part * (1 - old_rate) for part in (MARGIN, BAD_PART))
    return math.log(bad / good) / math.log((1 - good) / (1 - bad))


def _is_worse_without_burst(
    rounds: Sequence[Attempts], record: Attempts, *, length: int, failures: int, limit: float
) -> bool:
    """Leave out the `length` rounds in a row that have the most failures beyond the average."""
    sums = list(accumulate(rounds, initial=Attempts()))
    total = sums[-1]
    bursts = (last - first for first, last in zip(sums, sums[length:], strict=False))
    rest = total - max(
        bursts, key=lambda one: one.failed * total.ended - total.failed * one.ended, default=total
    )
    return rest.failed >= failures and surprise([Round(rest, record)]) >= limit
