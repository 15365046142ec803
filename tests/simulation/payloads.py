"""What machines turn out to be: workloads that stand in for those of a scenario file."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from random import Random
from typing import Any

from vacnet.simulate.clock import Clock
from vacnet.simulate.payloads import DONE, EMPTY, START_SECONDS


@dataclass(frozen=True, slots=True)
class Fate:
    """What a machine does after its trial."""

    code: int
    proves: bool
    lives_on_seconds: float
    proves_after_seconds: float = 0.0
    """If the machine ends earlier, it proves nothing."""


@dataclass(frozen=True, slots=True)
class StandIn:
    """The workload for one of the behaviours below: after `trial_seconds`, `try_work` gives a fate."""

    behaviour: Any
    clock: Clock

    def start(self, worker):
        self.clock.after(START_SECONDS, self.clock.after, self.behaviour.trial_seconds, self._live, worker)

    def stop(self, worker):
        worker.is_over = True

    def _live(self, worker):
        fate = self.behaviour.try_work(worker.factory, self.clock.now)
        if fate.proves and fate.proves_after_seconds:
            self.clock.after(fate.proves_after_seconds, worker.on_proof)
        elif fate.proves:
            worker.on_proof()
        self.clock.after(fate.lives_on_seconds, worker.on_end, fate.code)


@dataclass(slots=True)
class Queue:
    """Pull-style workers on a queue: each takes a job, or says 300."""

    jobs: list[tuple[float, int]] = field(default_factory=list)
    """When so many jobs enter the queue, seconds."""
    trial_seconds: float = 5.0
    work_seconds: float = 60.0
    taken: int = 0

    def try_work(self, factory, now):
        if self.taken >= sum(jobs for since, jobs in self.jobs if since <= now):
            return Fate(EMPTY, proves=False, lives_on_seconds=0.0)
        self.taken += 1
        return Fate(DONE, proves=True, lives_on_seconds=self.work_seconds)


@dataclass(slots=True)
class Always:
    """Every machine ends with one code after its trial; `broken` names factories where it is another."""

    code: int
    trial_seconds: float = 2.0
    broken: Sequence[str] = ()
    broken_code: int = 500

    def try_work(self, factory, now):
        code = self.broken_code if factory in self.broken else self.code
        return Fate(code, proves=False, lives_on_seconds=0.0)


@dataclass(slots=True)
class Scripted:
    """A function from factory, time and a generator to the verdict."""

    course: Callable[[str, float, Random], Fate]
    trial_seconds: float = 5.0
    rng: Random = field(default_factory=lambda: Random(1))
    tried: int = 0

    def try_work(self, factory, now):
        self.tried += 1
        return self.course(factory, now, self.rng)


@dataclass(slots=True)
class Shifts:
    """A queue that has work for ever or none at all, by the time: jobs of about one length.

    A machine that comes while there is none says 300 after `empty_seconds`; one that finds work proves
    after `proof_seconds` and ends 200. Both are counted from the end of the trial, which takes no time.
    """

    has_work: Callable[[float], bool]
    proof_seconds: float
    empty_seconds: float
    work_seconds: float
    trial_seconds: float = 0.0
    rng: Random = field(default_factory=lambda: Random(1))

    def try_work(self, factory, now):
        if not self.has_work(now):
            return Fate(EMPTY, proves=False, lives_on_seconds=self.empty_seconds)
        seconds = self.work_seconds * self.rng.uniform(0.5, 1.5)
        return Fate(DONE, proves=True, lives_on_seconds=seconds, proves_after_seconds=self.proof_seconds)


def works(seconds, proves_after=0.0):
    """Return the verdict on a machine that finds a job of this length."""
    return Fate(DONE, proves=True, lives_on_seconds=seconds, proves_after_seconds=proves_after)


def says(code, after=0.0):
    """Return the verdict on a machine that proves nothing and says this code in the end."""
    return Fate(code, proves=False, lives_on_seconds=after)
