"""Failures that are this host's fault: back-off here, and the suspicion that this host is a black hole.

After a local failure, only this factory pauses the target. The pause grows with each failure in a row and
ends when a machine finds work. The failure counts against the target everywhere only if the newest verdict
of most factories is a local failure too (`fails_on_most_hosts`).

A black hole fails every machine at once, and so drains a queue faster than all sound hosts can work on it.
Each factory therefore counts its *strikes*, the rounds in a row that went wrong only there, and suspects
itself when there are more than chance explains.
"""

from __future__ import annotations

import enum
import math
from collections.abc import Iterable

import msgspec

from vacnet.config.model import Target
from vacnet.decide.backoff import length_seconds
from vacnet.decide.target_status import TargetReport
from vacnet.outcomes import Blame, Kind, Outcome, means

SHORT_SECONDS = 60
"""The longest first back-off after a transient fault or an end without a message."""
DOUBLINGS_MAX = 3
"""The back-off doubles this many times, so it grows to 8 times the first."""
PAUSE_SECONDS_MAX = 1800.0
"""The pause of a suspect host, and where a back-off ceases to double: the host may have been fixed."""
TRIAL_SECONDS = 900.0
"""For so long after a back-off, a host first tries one machine. A suspect host always does."""
VERDICT_SECONDS = 600.0
"""A verdict counts for at least this long."""
VOTES = 3
"""So many hosts with errors can speak for a space of any size, if fewer have done well."""


class LocalBackOff(msgspec.Struct, frozen=True):
    """How often in a row a target failed here, and until when this factory pauses it."""

    count: int = 0
    until: float = 0.0
    no_work: bool = False
    """Whether the reason is not a failure, but that machines find work only on other hosts."""


def pause_seconds(target: Target, earlier_failures: int, *, short: bool) -> float:
    """Return the pause after a failure. `short` is for those that need not be this host's lasting fault."""
    first = min(target.backoff_seconds, SHORT_SECONDS) if short else target.backoff_seconds
    return max(first, min(PAUSE_SECONDS_MAX, first * 2.0 ** min(earlier_failures, DOUBLINGS_MAX)))


def after_failure(target: Target, before: LocalBackOff, *, short: bool, now: float) -> LocalBackOff:
    """Return the back-off after one more local failure."""
    length = pause_seconds(target, before.count, short=short)
    return LocalBackOff(before.count + 1, max(before.until, now + length))


def after_no_work(target: Target, before: LocalBackOff, now: float) -> LocalBackOff:
    """Return the back-off after only this host found no work. It is as long as a new window's would be."""
    count = before.count + 1
    length = length_seconds(target, count, target.backoff_max_seconds)
    return LocalBackOff(count, max(before.until, now + length), no_work=True)


def after_work_returned(target: Target, before: LocalBackOff, now: float) -> LocalBackOff:
    """Return a shorter back-off for a host that found no work, because machines elsewhere now find some."""
    return LocalBackOff(0, min(before.until, now + target.backoff_seconds), no_work=True)


def fails_on_most_hosts(target: Target, reports: Iterable[TargetReport], now: float) -> bool:
    """Return whether the newest verdict of most factories on the target is a local error.

    Only live factories with a verdict within max(backoff_seconds, 10 min) are asked. More than half of them
    must have an error, and at least min(3, floor(n / 2) + 1) of the n factories that offer the target.
    """
    live = [report for report in reports if report.live]
    bad, good = _count_verdicts(target, live, now)
    return bad > good and bad >= min(VOTES, len(live) // 2 + 1)


def _count_verdicts(target: Target, live: Iterable[TargetReport], now: float) -> tuple[int, int]:
    """Return for how many live factories the newest verdict is a local error, and for how many it is good."""
    horizon = now - max(float(target.backoff_seconds), VERDICT_SECONDS)
    verdicts = [_verdict(report, horizon) for report in live]
    return verdicts.count("error"), verdicts.count("good")


def _verdict(report: TargetReport, horizon: float) -> str:
    error_at = report.row.error_at if report.row.error_at is not None else -math.inf
    good_at = report.row.verdict_at if report.row.verdict_at is not None else -math.inf
    if max(error_at, good_at) < horizon:
        return ""
    return "error" if error_at > good_at else "good"


FAILED_JOBS_MIN = 2
"""A single failed job says nothing about a host."""
OUTLIVED_LIVES = 2
"""A machine is sound once it has lived so many times as long as any that failed."""
TOGETHER_SECONDS = 30.0
"""Machines that start this close to each other take jobs from the same part of the queue."""


class FailedJobs(msgspec.Struct, frozen=True):
    """The machines here that failed after they had found work, since one last did well."""

    count: int = 0
    since: float = math.inf
    """When the first of them began."""
    last_at: float = -math.inf
    longest_seconds: float = 0.0
    blames_host: bool = False
    """Whether the last one itself said that this host is broken."""

    def with_one_more(self, began: float, outcome: Outcome, now: float) -> FailedJobs:
        blames_host = outcome.blame is Blame.FACTORY and not (outcome.transient or outcome.by_vacnet)
        longest = max(self.longest_seconds, now - began)
        return FailedJobs(self.count + 1, min(self.since, began), now, longest, blames_host)

    def outnumber(self, machines: int) -> bool:
        """Return whether they count beside so many that still run: bad jobs end sooner than good ones."""
        return self.count >= max(FAILED_JOBS_MIN, machines)

    @property
    def outlived_seconds(self) -> float:
        """The age at which a machine with work has done better than they did."""
        return OUTLIVED_LIVES * self.longest_seconds + TOGETHER_SECONDS


class Cause(enum.Enum):
    """Why jobs fail on this host, as far as the other hosts show."""

    JOBS = enum.auto()
    UNKNOWN = enum.auto()
    """Too few other hosts have taken a job since. This one slows down, but gets no strikes."""
    HOST = enum.auto()


def cause_of(failed: FailedJobs, struck_at: float, others: Iterable[TargetReport], now: float) -> Cause:
    """Blame this host if more hosts do well with the same jobs, or could take them, than fail too.

    Each live host has one vote. It is *bad* if its last machine failed in the same period, and no later one
    has outlived ours. Otherwise it is *good* if it has room or has begun a job in that period, and *busy* if
    it only runs older jobs, which say nothing about those that fail.

    A job elsewhere speaks for one strike only, so it must have begun after `struck_at`.
    """
    good = bad = busy = 0
    for row in (report.row for report in others if report.live):
        ended_at = row.message_at or -math.inf
        began_at = row.proof_started_at or -math.inf
        has_recovered = row.proven_running and ended_at < began_at < now - failed.outlived_seconds
        if ended_at >= failed.since and means(row.message_code, Kind.ERROR) and not has_recovered:
            bad += 1
        elif row.can_start or began_at >= max(struck_at, failed.since - TOGETHER_SECONDS):
            good += 1
        elif row.proven_running:
            busy += 1
    if good > bad or (failed.blames_host and good + busy):
        return Cause.HOST
    return Cause.UNKNOWN if good + busy >= max(1, bad) else Cause.JOBS


STRIKES_MAX = 30
CHANCE_MAX = 1e-6
"""A host is suspect if its strikes are less likely than this."""
RATE_MIN = 0.05
"""Even beside perfect hosts, that takes five strikes."""
ASSUMED_FAILURES = 3
"""They are added to those of the other hosts, so that a few good machines prove little."""
NO_WORK_SECONDS = 900.0
"""Short, because new work may suit this host too, and a test costs the others at most one back-off."""


class Suspicion(msgspec.Struct, frozen=True):
    """The suspicion that this host is to blame for a target's failures; by default there is none."""

    count: int = 0
    """How often in a row it was confirmed; 0 if there is no suspicion."""
    since: float = 0.0
    until: float = 0.0
    """When this host may try machines again, one at a time."""
    failed: float = 0.0
    """The same as `tried`, or 0 if machines found no work instead of failing."""
    tried: float = 0.0
    """The strikes."""
    rate: float = 0.0
    """The part of machines that fail, or find no work, on other hosts."""

    @property
    def no_work(self) -> bool:
        """Return whether the reason is machines that found no work, and not errors."""
        return self.count > 0 and not self.failed


NOT_SUSPECTED = Suspicion()


def failure_rate(target: Target, others: Iterable[TargetReport], now: float) -> float:
    """Return how likely a machine fails on a sound host, judged by the rows of live factories."""
    live = [report for report in others if report.live]
    tried = sum(report.row.tried for report in live)
    failed = min(tried, sum(report.row.failed for report in live))
    bad, good = _count_verdicts(target, live, now)
    return max(_rate(failed, tried), bad / (bad + good) if bad + good else 0.0)


def nowork_rate(others: Iterable[TargetReport]) -> float:
    """Return how likely a machine finds no work on a sound host, judged by the rows of live factories."""
    rows = [report.row for report in others if report.live]
    tried = sum(row.tried for row in rows)
    return _rate(max(0.0, tried - sum(row.found for row in rows)), tried)


def _rate(bad: float, tried: float) -> float:
    return max(RATE_MIN, (bad + ASSUMED_FAILURES) / (tried + ASSUMED_FAILURES))


def is_suspect(strikes: int, rate: float) -> bool:
    """Return whether a host that is as good as the others would hardly ever get so many strikes.

    On such a host each round goes wrong by itself with the chance `rate`, so all do with its power. A fixed
    number of strikes would blame sound hosts wherever many jobs fail.
    """
    return rate**strikes < CHANCE_MAX


def suspected(before: Suspicion, strikes: int, rate: float, now: float) -> Suspicion:
    """Return the suspicion, new or confirmed once more."""
    since = before.since if before.count else now
    return Suspicion(before.count + 1, since, now + PAUSE_SECONDS_MAX, float(strikes), float(strikes), rate)


def suspected_of_no_work(before: Suspicion, strikes: int, rate: float, now: float) -> Suspicion:
    """Return the suspicion, new or confirmed once more, after finding no work."""
    since = before.since if before.no_work else now
    return Suspicion(before.count + 1, since, now + NO_WORK_SECONDS, 0.0, float(strikes), rate)
