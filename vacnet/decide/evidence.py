"""Evidence: how a running machine differs from its target's machines that found no work.

A machine without work does much the same each time: it starts up, asks for a job, waits and ends. So one that
uses far more CPU time, or lives far longer, probably has a job. One that is idle at an age at which others
show their work probably has none.

Evidence may be wrong, so unlike a proof it only decides how many machines may start. If it was wrong, the
machine ends without work, and the next ones are compared with that machine.
"""

from __future__ import annotations

import math

import msgspec
from msgspec.structs import replace

from vacnet.decide.target_status import TargetStatus

CPU_FACTOR = 1.25
"""With a greater factor, a guest that boots for five minutes would have to work for more than two."""
CPU_MARGIN_SECONDS = 20.0
LIFE_FACTOR = 2.0
"""PanDA's pilot sleeps at random, and so lives for 130 to 390 s without a job."""
LIFE_SECONDS_MIN = 60.0
"""If empty machines end within seconds, a slow answer of their server must not look like work."""
LASTING_SECONDS = 90.0
"""While there is nothing to compare with, a machine must be busy for longer than a benchmark usually runs."""
LASTING_TICKETS = 3
"""Even that may be a boot, so it counts only on the first tickets of a window."""
WAITING_PART = 0.75
"""An idle machine waits after this part of the time that a proof takes. So it is known to wait before those
that started with it show their work, and add tickets."""
ROUND_SECONDS = 10.0
"""Machines that start within this time find the queue in the same state."""


class Comparison(msgspec.Struct, frozen=True):
    """What a target's running machines are compared with."""

    empty_seconds: float = 0.0
    empty_cpu_seconds: float = 0.0
    """The longest life and the most CPU time of recent machines without work; 0 if that is not known."""
    waiting_age_seconds: float = math.inf
    """From this age on, an idle machine waits."""
    earliest_start: float = math.inf
    """A machine that started earlier says nothing about the queue, because a later one has found work."""
    accepts_evidence: bool = True
    """False if only files show that the target's machines have work. They can still be seen to wait."""

    @property
    def age_needed(self) -> float:
        """Return the age in seconds that is evidence of work."""
        if not (self.accepts_evidence and self.empty_seconds):
            return math.inf
        return max(LIFE_SECONDS_MIN, LIFE_FACTOR * self.empty_seconds)

    def shows_work(self, cpu_seconds: float, busy_seconds: float, ticket: int) -> bool:
        """Return whether the CPU time of a machine that has been busy for so long is evidence of work."""
        if not self.accepts_evidence:
            return False
        if self.empty_cpu_seconds:
            return cpu_seconds >= CPU_FACTOR * self.empty_cpu_seconds + CPU_MARGIN_SECONDS
        return busy_seconds >= LASTING_SECONDS and ticket < LASTING_TICKETS

    def shows_waiting(self, started_at: float, now: float) -> bool:
        """Return whether a machine that is idle now is evidence that the queue is empty."""
        return self.earliest_start <= started_at <= now - self.waiting_age_seconds


def comparison_of(status: TargetStatus) -> Comparison:
    """Return what follows from all rows. No machine is known to wait until the window has seen work."""
    comparison = Comparison(
        status.empty_seconds, status.empty_cpu_seconds, accepts_evidence=status.target.accepts_evidence
    )
    started_at = status.proof_started_at
    if status.proof_at is None or started_at is None or not (status.proofs or status.window.open):
        return comparison
    return replace(
        comparison,
        waiting_age_seconds=WAITING_PART * status.seconds_to_show_work,
        earliest_start=started_at - ROUND_SECONDS,
    )
