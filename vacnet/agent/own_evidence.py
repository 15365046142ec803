"""Applies `decide.evidence` to this host's machines of one target, and remembers those that were empty."""

from __future__ import annotations

import math
from collections.abc import Collection

import msgspec

from vacnet.agent.own_machine import EndKind, OwnMachine, Sign
from vacnet.decide.evidence import Comparison

SECONDS_MIN = 0.1
"""The least that a row can tell from "unknown"."""
WINDOWS_KEPT = 50
"""Empty machines are remembered for so many windows, and so for as many probes. A rare one, as on a slow
host, costs about three more machines each time that it has been forgotten."""


class EmptyMachines(msgspec.Struct, frozen=True):
    """The longest life and the most CPU time of some machines without work; 0 if that is not known."""

    seconds: float = 0.0
    cpu_seconds: float = 0.0


class OwnEvidence(msgspec.Struct):
    """The evidence of one target."""

    comparison: Comparison | None = None
    """None beside an older factory, or if the target's jobs are counted."""
    empty: EmptyMachines = EmptyMachines()
    """Those of this host only. If it repeated those of others, one that hung would never be forgotten."""
    _by_window: dict[int, EmptyMachines] = msgspec.field(default_factory=dict)

    @property
    def is_weighed(self) -> bool:
        return self.comparison is not None

    @property
    def is_accepted(self) -> bool:
        """Whether machines can show work without a file."""
        return self.comparison is not None and self.comparison.accepts_evidence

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

    def note_end(self, machine: OwnMachine, lived_seconds: float, window_number: int) -> None:
        """Learn from a machine that had no work.

        One that failed on this host counts only if it seemed to work. Otherwise pilots that hang and then
        fail would fill the hosts again and again.
        """
        has_failed = machine.end_kind in {EndKind.LOCAL_ERROR, EndKind.SILENT} and machine.proved_at is None
        if machine.end_kind is EndKind.NOWORK or (has_failed and machine.has_had_evidence):
            cpu_seconds = max(SECONDS_MIN, machine.cpu.seconds) if machine.cpu.is_measured else 0.0
            ended = EmptyMachines(max(SECONDS_MIN, lived_seconds), cpu_seconds)
            self._by_window[window_number] = _most([ended, self._by_window.get(window_number, ended)])
            self.empty = _most(self._by_window.values())

    def begin_window(self, number: int) -> None:
        """Forget the machines of windows that are long past."""
        self._by_window = {
            past: one for past, one in self._by_window.items() if number - past <= WINDOWS_KEPT
        }
        self.empty = _most(self._by_window.values())


def _most(machines: Collection[EmptyMachines]) -> EmptyMachines:
    return EmptyMachines(
        max((one.seconds for one in machines), default=0.0),
        max((one.cpu_seconds for one in machines), default=0.0),
    )
