"""How long a target's machines live, and the waits that follow from that.

A factory publishes the life without work of its own machines only. If it repeated that of others, one machine
that hung would never be forgotten.
"""

from __future__ import annotations

import math

import msgspec

from vacnet.agent.own_machine import REVOKE_FACTOR, OwnMachine
from vacnet.config.model import Target

MEMORY_SECONDS = 1800.0
PROOF_SECONDS_MAX = 7200.0
PROOF_AGE_FACTOR = 1.5
NOWORK_LIFE_FACTOR = 2.0
LIFE_GAIN = 0.2
"""The weight of the last machine in the usual life."""
OVERRUN_PART = 0.25
"""A machine that has outlived the usual life is expected to go on for this part of its age."""


class Longest(msgspec.Struct):
    """The longest of recent durations. Any that is seen `MEMORY_SECONDS` after it takes its place."""

    seconds: float = 0.0
    _at: float = -math.inf

    def note(self, seconds: float, at: float) -> None:
        if seconds >= self.seconds or at > self._at + MEMORY_SECONDS:
            self.seconds = seconds
            self._at = at


class LearnedTimes(msgspec.Struct):
    """The times of one target.

    A machine without work is assumed to end by itself, at about the same age each time. The longest such life
    gives two limits. A machine that is `PROOF_AGE_FACTOR` times as old as one whose proof was revoked counts
    as proven. One that has no verdict after `NOWORK_LIFE_FACTOR` such lives may hang, and gives its ticket
    back. Neither limit is below `fizzle_seconds` unless `proof_seconds` says so, and both fall again when
    machines without work leave in time.
    """

    own_nowork_life: Longest = msgspec.field(default_factory=Longest)
    """Of this host's machines that found no work."""
    nowork_life_seconds: float = 0.0
    """The greatest in any factory's row."""
    proof_age_seconds: float = 0.0
    """The age that a proof needs since one was revoked. All factories repeat it, so it outlasts restarts."""
    usual_life_seconds: float = 0.0
    """How long machines with work have lately lived here; 0 if none has ended."""

    def learn(self, target: Target, proof_age_seconds: float, nowork_life_seconds: float) -> bool:
        """Take the greatest times in any row; return whether that changes anything."""
        before = self.proof_age_seconds, self.nowork_life_seconds
        is_known = nowork_life_seconds > 0 or target.is_long_running  # sound workers never show such a life
        leave_in_time = is_known and nowork_life_seconds < target.fizzle_seconds
        self.proof_age_seconds = 0.0 if leave_in_time else max(self.proof_age_seconds, proof_age_seconds)
        self.nowork_life_seconds = nowork_life_seconds
        return before != (self.proof_age_seconds, self.nowork_life_seconds)

    def note_revoked_proof(self, target: Target, lived_seconds: float, now: float) -> None:
        """Require a higher age from the next machines."""
        age = min(REVOKE_FACTOR * target.fizzle_seconds, PROOF_AGE_FACTOR * lived_seconds)
        self.proof_age_seconds = max(self.proof_age_seconds, age)
        self.own_nowork_life.note(lived_seconds, now)

    def age_needed(self, target: Target) -> float:
        """Return the age in seconds at which a machine counts as proven."""
        return float(
            min(REVOKE_FACTOR * target.fizzle_seconds, max(target.fizzle_seconds, self.proof_age_seconds))
        )

    def proof_seconds(self, target: Target) -> float:
        """Return how long a machine may go without a verdict before its ticket is free again."""
        life = max(self.nowork_life_seconds, self.own_nowork_life.seconds)
        needed = min(PROOF_SECONDS_MAX, max(self.age_needed(target), NOWORK_LIFE_FACTOR * life))
        return float(target.proof_seconds or max(target.fizzle_seconds, needed))

    def note_life_with_work(self, seconds: float) -> None:
        usual = self.usual_life_seconds or seconds
        self.usual_life_seconds = usual + LIFE_GAIN * (seconds - usual)

    def likely_end(self, machine: OwnMachine, now: float) -> float:
        """Return when a machine will probably end. One that is older than usual goes on for a while.

        Long-running workers end when they are asked, so earlier lives say nothing about them.
        """
        if not self.usual_life_seconds or machine.definition.is_long_running:
            return math.inf
        age = now - machine.created_at
        return min(machine.deadline_at, now + max(self.usual_life_seconds - age, OVERRUN_PART * age))
