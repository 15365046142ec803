"""The simulated queue of a target: when jobs arrive, how long they run, and when they were taken.

Jobs are taken in the order of their arrival. Arrivals and lengths have random generators of their own, so
with one seed every rule gets the same jobs.
"""

from __future__ import annotations

import math
from bisect import bisect_right
from collections.abc import Iterator
from itertools import accumulate
from random import Random

from vacnet.simulate.site import HOUR_SECONDS, Arrival, Payload

SHORTEST, LONGEST = 0.5, 1.5
"""The range of a job's length, as multiples of `work_seconds`."""


class JobQueue:
    """The jobs of one target during a run."""

    def __init__(self, payload: Payload, seconds: float, seed: str) -> None:
        """Draw the arrivals for a run of `seconds`."""
        self.payload = payload
        self._lengths = Random(f"{seed} lengths")
        batches = (Arrival(hour * HOUR_SECONDS, math.ceil(jobs)) for hour, jobs in payload.jobs)
        drawn = _poisson(payload, seconds, Random(f"{seed} arrivals"))
        arrivals = (*batches, *drawn, *(payload.traced or ()))
        self.arrivals = sorted((one for one in arrivals if one.at <= seconds), key=lambda one: one.at)
        self.taken_at: list[float] = []
        self._times = [one.at for one in self.arrivals]
        self._totals = [0, *accumulate(one.jobs for one in self.arrivals)]
        """How many jobs the first n arrivals bring."""

    def changes(self) -> list[float]:
        """Return the times at which `waiting` can change although no job is taken, in order."""
        return sorted({*self._times, *self.payload.empty_hours.edges()})

    def waiting(self, now: float) -> float:
        """Return how many jobs could be taken at a time, which may be past; infinite for endless work."""
        if self.payload.empty_hours.contains(now):
            return 0
        if self.payload.is_endless:
            return math.inf
        return self._totals[bisect_right(self._times, now)] - bisect_right(self.taken_at, now)

    def longest_seconds(self) -> float:
        """Return how long the next job can run at most."""
        known = self._next_seconds()
        return LONGEST * self.payload.work_seconds if known is None else known

    def take(self, now: float) -> float:
        """Take the job that has waited longest, and return how long it runs."""
        known = self._next_seconds()
        self.taken_at.append(now)
        return (
            self._lengths.uniform(SHORTEST, LONGEST) * self.payload.work_seconds if known is None else known
        )

    def _next_seconds(self) -> float | None:
        """Return the length of the next job, if it comes from a trace."""
        index = bisect_right(self._totals, len(self.taken_at)) - 1
        return self.arrivals[index].seconds if index < len(self.arrivals) else None

    def waits(self, now: float) -> Iterator[tuple[float, int]]:
        """Yield each wait with the number of jobs that had it. Jobs that still wait count until `now`."""
        arrived = self.arrivals[: bisect_right(self._times, now)]
        for arrival, before in zip(arrived, self._totals, strict=False):
            taken_at = self.taken_at[before : before + arrival.jobs]
            yield from ((at - arrival.at, 1) for at in taken_at)
            if left := arrival.jobs - len(taken_at):
                yield now - arrival.at, left


def _poisson(payload: Payload, seconds: float, rng: Random) -> Iterator[Arrival]:
    """Yield jobs that arrive independently of each other, at the payload's rates."""
    for at, until, jobs_per_second in payload.rates(seconds):
        while (at := at + rng.expovariate(jobs_per_second)) < until:
            yield Arrival(at)
