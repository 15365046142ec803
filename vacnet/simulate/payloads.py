"""How simulated machines and their queues behave."""

from __future__ import annotations

import math
from random import Random

import msgspec

from vacnet.config.model import Proof, Target
from vacnet.simulate.scenario import HOUR_SECONDS, Payload, Site

DONE, EMPTY, DEADLINE = 200, 300, 100
"""The codes with which machines end: the work is done, there was no work, the deadline came first."""
LOOK_SECONDS = 5.0
"""How long a machine takes from its start until it has asked its queue for work."""
PROOF_SECONDS = 60.0
"""When a machine writes `job_started` or its first heartbeat, unless the payload has another time."""


class Fate(msgspec.Struct, frozen=True):
    """What a machine does after it has asked its queue for work."""

    code: int
    """The code of its shutdown message."""
    proves: bool
    lives_on_seconds: float
    proves_after_seconds: float = 0.0
    """If the machine ends earlier, it proves nothing."""
    stays: bool = False
    """Whether it then asks for another job instead of ending."""


class Workload(msgspec.Struct):
    """The queue and the machines of one target."""

    target: Target
    payload: Payload
    rng: Random
    """Each target has its own generator, so that its results do not depend on other targets' machines."""
    trial_seconds: float = LOOK_SECONDS
    taken: int = 0
    """How many jobs machines have taken."""

    def try_work(self, factory: str, now: float) -> Fate:  # noqa: ARG002 (all factories are alike)
        """Return what a machine does that asks its queue for work now."""
        payload = self.payload
        chance, life = self.rng.random(), self.rng.uniform(0.5, 1.5)
        if chance < payload.error_part:
            return Fate(payload.error_code, proves=False, lives_on_seconds=0.0)
        is_odd = chance - payload.error_part < (1.0 - payload.error_part) * payload.odd_300_part
        if is_odd or not self._take_job(now):
            beats = self.target.proof is Proof.HEARTBEAT  # heartbeats are written even without work
            return self._fate(EMPTY, payload.empty_seconds, PROOF_SECONDS if beats else None)
        longest = self.target.max_wallclock_seconds - LOOK_SECONDS
        life *= payload.work_seconds
        proves_at = payload.job_started_seconds
        if proves_at is None and self.target.proof is not Proof.FIZZLE:
            proves_at = PROOF_SECONDS
        return self._fate(DONE if life < longest else DEADLINE, min(life, longest), proves_at)

    def _fate(self, code: int, life: float, proves_at: float | None) -> Fate:
        return Fate(code, proves_at is not None, life, proves_at or 0.0, self.payload.stays and code == DONE)

    def next_job(self, now: float, seconds_left: float) -> Fate:
        """Return what a machine that stays does after a job. It begins none that might not end in time."""
        if seconds_left < 1.5 * self.payload.work_seconds:
            return Fate(DONE, proves=False, lives_on_seconds=0.0)
        if not self._take_job(now):
            return Fate(self.payload.drained_code, proves=False, lives_on_seconds=0.0)
        return self._fate(DONE, self.rng.uniform(0.5, 1.5) * self.payload.work_seconds, None)

    def jobs_left(self, now: float) -> float:
        """Return how many jobs are in the queue; infinite if there is always work."""
        payload, hour = self.payload, now / HOUR_SECONDS
        if any(since <= hour < until for since, until in payload.empty_hours):
            return 0.0
        return sum(jobs for at, jobs in payload.jobs if at <= hour) - self.taken if payload.jobs else math.inf

    def _take_job(self, now: float) -> bool:
        if self.jobs_left(now) <= 0:
            return False
        self.taken += 1
        return True


def workloads(site: Site, seed: int) -> dict[str, Workload]:
    """Return the workloads of all targets at the start of a run."""
    return {
        target.name: Workload(
            target, site.payloads.get(target.name, Payload()), Random(f"{seed} {target.name}")
        )
        for target in site.targets
    }
