"""How long a target's machines take to reach their queue, learned from the counts alone.

Between two answers the count rises by the jobs that came, and falls by those that were taken. Only the
difference is seen, so a count that stays can mean "still booting", or "taken, and another job came".

There is one guess for each boot time from a second to twelve minutes. Each predicts from the starts how many
jobs were taken, and scores by how likely that makes the change in the count: the difference of two Poisson
counts (Skellam 1946). The best guess wins.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from collections import deque

import msgspec

GUESSES = tuple(2 ** (step / 2) for step in range(20))
EARLIEST, LATEST = 0.6, 1.6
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
QUIET_SECONDS, QUIET_BEHIND_MAX = 1800.0, 4.0
"""The same once the queue has been empty for so long: a wrong guess must not outlive its cause for days."""
IN_VAIN = 2.0
"""What a useless machine costs the guess that led to it, and all shorter ones."""
RATE_GAIN, FIRST_GAIN = 0.2, 0.7
"""The weight of an answer in a rate, and that of the first one after an empty queue."""
MEMORY_FALLS = 30
"""Scores fade over this many falls of the count."""
CHANGES_KEPT = 8
TOGETHER_SECONDS = 0.5
"""Starts this close count as one, so that a large space costs no more than a small one."""
HASTE, HASTE_IN_FLOW = 0.1, 0.3
"""What a guess pays for each doubling: in doubt, a useless machine is better than a job that waits."""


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
        """Learn from two answers in a row; return how many jobs were probably taken between them."""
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
            rate = min(guess.rate, 2 * flow)
            taken = self._booted(guess.seconds, since, at)
            if not after:  # machines that found the queue empty took nothing
                taken = min(taken, before + rate)
            flowing = (1 - PAUSE_CHANCE) * _skellam(change, rate + STRAY_JOBS, taken + STRAY_JOBS)
            chance = flowing + PAUSE_CHANCE * _skellam(change, STRAY_JOBS, taken + STRAY_JOBS)
            guess.score = fade * guess.score + math.log(chance + CHANCE_MIN)
            guess.hidden = _hidden(change, rate, taken) * flowing / chance if chance else 0.0
            if before or change <= 3 * guess.rate + 1:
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
    """Return the chance of a change in the count, if so many jobs come and go on average."""
    size = abs(change)
    product = coming * going
    if product < 4:  # noqa: PLR2004 (up to here, eight terms of the series are enough)
        term = series = 1.0
        for number in range(1, 9):
            term *= product / (number * (number + size))
            series += term
        exponent = size * math.log(coming if change > 0 else going) - math.lgamma(size + 1)
        return series * math.exp(exponent - coming - going)
    root = math.sqrt(size**2 + 4 * product)  # the saddlepoint approximation (Daniels 1954)
    exponent = root - size * math.log((size + root) / (2 * (coming if change > 0 else going)))
    return math.exp(exponent - coming - going) / math.sqrt(2 * math.pi * root)


def _hidden(change: int, coming: float, going: float) -> float:
    """Return about how many jobs went while as many came, given the change in the count."""
    size = abs(change) + 1
    return (math.sqrt(size**2 + 4 * coming * going) - size) / 2
