"""Failures that are this host's fault: back-off here, and the suspicion that this host is a black hole.

After a local failure, only this factory pauses the target. The pause grows with each failure in a row and
ends when a machine finds work. The failure counts against the target everywhere only if the newest verdict
of most factories is a local failure too (`fails_on_most_hosts`).

A black hole fails every machine at once, and so drains a queue faster than all sound hosts can work on it.
Each factory therefore tests itself: how likely is it that a sound host fails this often, if others fail at
`rate`? It uses two bounds of that chance: `rate ** streak`, and the Chernoff bound for the failures among all
tries. Failures and tries decay over an hour (the bound holds for weights of at most 1). The limit for both is
`FALSE_ALARMS_A_DAY` divided by the number of tests in a day (Bonferroni). `rate` is the upper end of Wilson's
interval, so that silence does not prove health, or the part of factories whose newest verdict is a failure,
whichever is higher.

A host can also close a target for everybody again and again, because its machines find no work, or end with
an error of the target, while later machines elsewhere find some. It is tested in the same way, by how often
in a row that happened. Noworks come in clusters, so all that fall between two proofs elsewhere count once.

`tests/simulation/test_blackholes.py` has the figures: among 100 hosts, a black hole uses up at most 10
machines, and then one every half hour.

Sources: Chernoff 1952; Wilson 1927; Wald 1945 on sequential tests; black-hole hosts in HTCondor's manual.
"""

from __future__ import annotations

import math
from collections.abc import Iterable

import msgspec

from vacnet.config.model import Target
from vacnet.decide.backoff import length_seconds
from vacnet.decide.target_status import TargetReport

SHORT_SECONDS = 60
"""The longest first back-off after a transient fault or an end without a message."""
DOUBLINGS_MAX = 3
"""The back-off doubles this many times, so it grows to 8 times the first."""
PAUSE_SECONDS_MAX = 1800.0
"""The pause of a suspect host, and where a back-off ceases to double: the host may have been mended."""
TRIAL_SECONDS = 900.0
"""For so long after a back-off, a host first tries one machine. A suspect host always does."""
VERDICT_SECONDS = 600.0
"""A verdict counts for at least this long."""
VOTES = 3


class LocalBackOff(msgspec.Struct, frozen=True):
    """How often in a row a target failed here, and until when this factory pauses it."""

    count: int = 0
    until: float = 0.0
    no_work: bool = False
    """Whether the reason is not a failure, but that machines find work only on other hosts."""


def after_failure(target: Target, before: LocalBackOff, *, short: bool, now: float) -> LocalBackOff:
    """Return the back-off after one more local failure.

    `short` is for transient faults and ends without a message.
    """
    first = min(target.backoff_seconds, SHORT_SECONDS) if short else target.backoff_seconds
    length = max(first, min(PAUSE_SECONDS_MAX, first * 2 ** min(before.count, DOUBLINGS_MAX)))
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


FALSE_ALARMS_A_DAY = 1e-3
TRIES_AN_HOUR_MIN = 4.0
"""A host that tries fewer machines is tested as if it tried this many."""
DEVIATIONS = 2.0
"""Half the width of Wilson's interval, in standard deviations."""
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
    """Local errors here; 0 if machines found no work here instead, `tried` times in a row."""
    tried: float = 0.0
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
    return max(wilson_upper(failed, tried), bad / (bad + good) if bad + good else 0.0)


def nowork_rate(others: Iterable[TargetReport]) -> float:
    """Return how likely a machine finds no work on a sound host, judged by the rows of live factories."""
    rows = [report.row for report in others if report.live]
    tried = sum(row.tried for row in rows)
    return wilson_upper(max(0.0, tried - sum(row.found for row in rows)), tried)


def wilson_upper(failed: float, tried: float) -> float:
    """Return the upper end of Wilson's score interval for the part that failed; 1 if nothing was tried."""
    squared = DEVIATIONS**2
    part = failed / tried if tried else 0.0
    spread = DEVIATIONS * math.sqrt(part * (1 - part) * tried + squared / 4)
    return min(1.0, (part * tried + squared / 2 + spread) / (tried + squared))


def is_suspect(streak: int, failed: float, tried: float, rate: float) -> bool:
    """Return whether a sound host would hardly ever fail this often."""
    tests_a_day = 2 * 24 * max(TRIES_AN_HOUR_MIN, tried)
    return min(rate**streak, _tail(failed, tried * rate)) < FALSE_ALARMS_A_DAY / tests_a_day


def suspected(before: Suspicion, failed: float, tried: float, rate: float, now: float) -> Suspicion:
    """Return the suspicion, new or confirmed once more."""
    since = before.since if before.count else now
    return Suspicion(before.count + 1, since, now + PAUSE_SECONDS_MAX, failed, tried, rate)


def suspected_of_no_work(before: Suspicion, in_row: int, rate: float, now: float) -> Suspicion:
    """Return the suspicion, new or confirmed once more, after finding no work `in_row` times in a row."""
    since = before.since if before.no_work else now
    return Suspicion(before.count + 1, since, now + NO_WORK_SECONDS, 0.0, float(in_row), rate)


def _tail(failures: float, expected: float) -> float:
    """Return an upper bound for the chance of at least `failures` if `expected` are normal."""
    if not 0 < expected < failures:  # counts that are a month old decay to 0
        return 1.0
    return math.exp(-(failures * math.log(failures / expected) - failures + expected))
