"""How long a target's machines take to reach their queue, learned from the counts alone.

Between two answers the count rises by the jobs that came, and falls by those that were taken. Only the
difference is seen, so a count that stays can mean "still booting", or "taken, and another job came".

There is one guess for each boot time from a second to twelve minutes. Each predicts from the starts how many
jobs were taken, and scores by how likely that makes the change in the count: the difference of two Poisson
counts (Skellam 1946). The best guess wins. `BootTime.learn` has the model.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from collections import deque

import msgspec

GUESSES = tuple(2 ** (step / 2) for step in range(20))
"""Seconds. Each is 1.4 times the last, so the ranges of neighbours overlap and no boot time falls between."""
EARLIEST = 0.6
LATEST = 1.6
"""The range in which machines boot, as multiples of a guess."""
OVERDUE = 3.2
"""Where jobs come one by one, a machine is waited for until this multiple of the guess."""
STRAY_JOBS = 0.02
"""Jobs that come or go between two answers without a known cause."""
PAUSE_CHANCE = 0.15
"""The chance that jobs have just ceased to come, as they do after a burst."""
CHANCE_MIN = 1e-7
"""An answer that no guess explains, such as a burst, costs all of them the same."""
BEHIND_MAX = 12.0
"""No score falls further behind the best, so that a few jobs are enough to learn of a change."""
QUIET_SECONDS = 1800.0
QUIET_BEHIND_MAX = 4.0
"""The same once the queue has been empty for so long: a wrong guess must not outlive its cause for days."""
IN_VAIN = 2.0
"""What a useless machine costs the guess that led to it, and all shorter ones."""
RATE_GAIN = 0.2
"""The weight of an answer in a rate."""
FIRST_GAIN = 0.7
"""The same for a surge into an empty queue, where the old rate says nothing."""
SURGE_RATES = 3
"""A rise is a surge if it exceeds this multiple of the rate by more than one job."""
FLOW_RATES_MAX = 2
"""No guess may assume that jobs come faster than this multiple of the flow that the counts have shown."""
MEMORY_FALLS = 30
"""Scores fade over this many falls of the count."""
CHANGES_KEPT = 8
"""A flow is over when so many answers in a row have shown fewer than two rises."""
TOGETHER_SECONDS = 0.5
"""Starts this close count as one, so that a large space costs no more than a small one."""
HASTE = 0.1
HASTE_IN_FLOW = 0.3
"""What a guess pays for each doubling: in doubt, a useless machine is better than a job that waits."""
SERIES_PRODUCT_MAX = 4
SERIES_TERMS = 8
"""Up to that product of the two means, so many terms of the series for a chance are enough."""


class _Guess(msgspec.Struct):
    seconds: float
    score: float = 0.0
    """The logarithm of its likelihood."""
    rate: float = 0.0
    """Jobs that come between two answers, if it is right."""
    hidden: float = 0.0
    """Jobs that were taken before the last answer while others came, if it is right."""


class BootTime:
    """The boot time of one target."""

    def __init__(self) -> None:
        """Know nothing yet."""
        self._guesses = [_Guess(seconds) for seconds in GUESSES]
        self._best = self._guesses[0]
        self._starts: list[tuple[float, int]] = []
        """When machines were started, and for how many jobs."""
        self._changes = deque([0, 0], maxlen=CHANGES_KEPT)
        self._used_at = math.inf
        """When jobs were last counted."""

    @property
    def _flow(self) -> int:
        """Return the second largest recent rise of the count. One rise alone is a burst, and no flow."""
        return max(0, sorted(self._changes)[-2])

    @property
    def seconds(self) -> float:
        return self._best.seconds

    @property
    def earliest_seconds(self) -> float:
        """Return the age before which a machine has taken no job."""
        return EARLIEST * self.seconds

    @property
    def latest_seconds(self) -> float:
        """Return the age from which a machine is not expected to take a job any more."""
        return (LATEST if self._flow else OVERDUE) * self.seconds

    def note_start(self, jobs: int, now: float) -> None:
        if self._starts and now < self._starts[-1][0] + TOGETHER_SECONDS:
            self._starts[-1] = self._starts[-1][0], self._starts[-1][1] + jobs
        else:
            self._starts.append((now, jobs))

    def forget_starts(self, before: float) -> None:
        del self._starts[: bisect_left(self._starts, (before,))]

    def note_too_short(self, seconds: float) -> None:
        """Note that a machine was started in vain after a guess of so many seconds."""
        for guess in self._guesses:
            guess.score -= IN_VAIN * (guess.seconds <= seconds)

    def learn(self, since: float, before: int, at: float, after: int) -> float:
        """Learn from two answers in a row; return how many jobs were probably taken between them.

        The queue counted `before` jobs at the time `since`, and `after` jobs at the time `at`. The model is

            after - before = jobs that came - jobs that were taken

        where both terms are Poisson counts. Their means depend on the guess:

        - **Taken.** A machine reaches the queue at any age from `EARLIEST` to `LATEST` times the guess, all
          equally likely. So the starts say how many jobs were due to be taken between the two answers.
        - **Came.** That is never seen, so each guess has its own `rate`: the running average of what must
          have come if that guess is right. A short guess could explain any count that stands still by jobs
          that come as fast as they go. So the rate counts only while the count has really been rising
          (`_flow`), and with `PAUSE_CHANCE` nothing came at all.

        The logarithm of the chance of the observed change is added to the guess's score. So the scores are
        log-likelihoods: a guess that is 2 behind is e^2, or about 7, times less likely. For example, if one
        machine starts for one job, and the count falls 20 s later, short guesses lose while it stands still,
        and long ones lose when it falls.

        Boot times change, so old evidence must not weigh for ever. Scores fade with each fall of the count
        (time alone teaches nothing), and none stays more than `BEHIND_MAX` behind the best.

        The result is the fall of the count, plus the jobs that new ones have hidden if the best guess holds.
        """
        change = after - before
        self._changes.append(change)
        self.forget_starts(since - LATEST * GUESSES[-1])
        if not (before or after):
            for guess in self._guesses:
                guess.rate *= 1 - RATE_GAIN
            return 0.0
        if at > self._used_at + QUIET_SECONDS:
            self._limit_scores(QUIET_BEHIND_MAX)
        self._used_at = at
        fade = math.exp(-(change < 0) / MEMORY_FALLS)
        flow = self._flow
        for guess in self._guesses:
            rate = min(guess.rate, FLOW_RATES_MAX * flow)
            taken = self._booted(guess.seconds, since, at)
            if not after:  # machines that found the queue empty took nothing
                taken = min(taken, before + rate)
            flowing = (1 - PAUSE_CHANCE) * _skellam(change, rate + STRAY_JOBS, taken + STRAY_JOBS)
            chance = flowing + PAUSE_CHANCE * _skellam(change, STRAY_JOBS, taken + STRAY_JOBS)
            guess.score = fade * guess.score + math.log(chance + CHANCE_MIN)
            guess.hidden = _hidden(change, rate, taken) * flowing / chance if chance else 0.0
            if before or change <= SURGE_RATES * guess.rate + 1:
                guess.rate = max(0.0, guess.rate + RATE_GAIN * (change + taken - guess.rate))
            else:  # a flow may have just begun
                guess.rate = FIRST_GAIN * change
        self._limit_scores(BEHIND_MAX)
        haste = HASTE_IN_FLOW if flow else HASTE
        unseen = max(GUESSES[0], (at - since) / LATEST)  # shorter boots all end between two answers
        self._best = max(
            self._guesses, key=lambda guess: guess.score - haste * math.log2(max(1.0, guess.seconds / unseen))
        )
        return self._best.hidden + max(0, -change)

    def _limit_scores(self, behind: float) -> None:
        least = max(guess.score for guess in self._guesses) - behind
        for guess in self._guesses:
            guess.score = max(guess.score, least)

    def _booted(self, guess: float, since: float, until: float) -> float:
        """Return for how many jobs machines reached the queue between two times, if a guess is right."""
        earliest = EARLIEST * guess
        latest = LATEST * guess
        first, last = (bisect_left(self._starts, (at,)) for at in (since - latest, until - earliest))
        overlaps = (
            jobs * (min(until, at + latest) - max(since, at + earliest))
            for at, jobs in self._starts[first:last]
        )
        return sum(overlaps) / (latest - earliest)


def _skellam(change: int, coming: float, going: float) -> float:
    """Return the chance of a change in the count, if so many jobs come and go on average.

    That is the sum over all pairs of Poisson counts with this difference. For small means its first terms are
    added up. For large ones that would take too many, and a closed approximation is within a few percent.
    """
    size = abs(change)
    product = coming * going
    if product < SERIES_PRODUCT_MAX:
        term = series = 1.0
        for number in range(1, SERIES_TERMS + 1):
            term *= product / (number * (number + size))
            series += term
        exponent = size * math.log(coming if change > 0 else going) - math.lgamma(size + 1)
        return series * math.exp(exponent - coming - going)
    root = math.sqrt(size**2 + 4 * product)  # the saddlepoint approximation (Daniels 1954)
    exponent = root - size * math.log((size + root) / (2 * (coming if change > 0 else going)))
    return math.exp(exponent - coming - going) / math.sqrt(2 * math.pi * root)


def _hidden(change: int, coming: float, going: float) -> float:
    """Return about how many jobs went while as many came, given the change in the count.

    If k jobs are hidden, the two counts are k and k + |change|. One more is as likely as k where k times
    k + |change| is about the product of the means. This solves that for k, with |change| + 1 in place
    of |change|, which makes the result right for small means too.
    """
    size = abs(change) + 1
    return (math.sqrt(size**2 + 4 * coming * going) - size) / 2
