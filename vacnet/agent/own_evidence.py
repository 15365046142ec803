"""Applies `decide.evidence` to this host's machines of one target, and remembers those that were empty."""

from __future__ import annotations

import math

import msgspec

from vacnet.agent.learned_times import Longest
from vacnet.agent.own_machine import EndKind, OwnMachine, Sign
from vacnet.decide.evidence import Comparison

SECONDS_MIN = 0.1
"""The least that a row can tell from "unknown"."""


class OwnEvidence(msgspec.Struct):
    """The evidence of one target."""

    comparison: Comparison | None = None
    """None while evidence does not count."""
    empty_life: Longest = msgspec.field(default_factory=Longest)
    empty_cpu: Longest = msgspec.field(default_factory=Longest)
    """Of this host's machines only, as in `LearnedTimes`."""

    @property
    def age_needed(self) -> float:
        return self.comparison.age_needed if self.comparison else math.inf

    def sign_of(self, machine: OwnMachine, now: float) -> Sign:
        """Return what the CPU time of a running machine shows."""
        cpu = machine.cpu
        if self.comparison is None or machine.started_at is None or not machine.ages:
            return Sign.NONE
        if cpu.busy_since is not None:
            works = self.comparison.shows_work(cpu.seconds, now - cpu.busy_since, machine.ticket.number)
            return Sign.WORKS if works else Sign.NONE
        waits = cpu.is_idle and self.comparison.shows_waiting(machine.started_at, now)
        return Sign.WAITS if waits else Sign.NONE

    def note_end(self, machine: OwnMachine, lived_seconds: float, now: float) -> None:
        """Learn from a machine that had no work.

        One that failed on this host counts only if it seemed to work. Otherwise pilots that hang and then
        fail would fill the hosts again and again.
        """
        has_failed = machine.end_kind in {EndKind.LOCAL_ERROR, EndKind.SILENT} and machine.proved_at is None
        if machine.end_kind is EndKind.NOWORK or (has_failed and machine.has_had_evidence):
            self.empty_life.note(max(SECONDS_MIN, lived_seconds), now)
            if machine.cpu.is_measured:
                self.empty_cpu.note(max(SECONDS_MIN, machine.cpu.seconds), now)

    def forget(self, news_at: float) -> bool:
        """Forget machines that ended long before the last back-off began; return whether there were any."""
        before = self.empty_life.seconds, self.empty_cpu.seconds
        self.empty_life.note(0.0, news_at)
        self.empty_cpu.note(0.0, news_at)
        return before != (self.empty_life.seconds, self.empty_cpu.seconds)
