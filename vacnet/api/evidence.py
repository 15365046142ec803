"""What shows, before a proof, whether machines have work; and the words for it in `why` and `machines`."""

from __future__ import annotations

import enum

import msgspec

from vacnet.quantities import MINUTE

DECIMAL_BELOW_SECONDS = 10
MINUTES_FROM_SECONDS = 2 * MINUTE


class EvidenceKind(enum.StrEnum):
    """How a running machine differs from others; `decide/evidence.py` has the rules."""

    CPU_TIME = "cpu-time"
    LASTING_USE = "lasting-use"
    AGE = "age"
    WAITING = "waiting"


class Evidence(msgspec.Struct, frozen=True):
    """What suggests that a running machine without a proof has work, or only waits for some."""

    kind: str
    """`cpu-time`, `lasting-use` or `age` if it seems to work; `waiting` if it seems to have no job."""
    seconds: float
    """Its CPU time with `cpu-time`, how long it has been busy with `lasting-use`, and otherwise its age."""
    compared_seconds: float = 0.0
    """The same figure of machines that found no work; with `waiting`, the age at which another machine showed
    work. 0 if there is none."""

    @property
    def is_of_work(self) -> bool:
        return self.kind in {EvidenceKind.CPU_TIME, EvidenceKind.LASTING_USE, EvidenceKind.AGE}

    def __str__(self) -> str:
        own = wall_time(self.seconds)
        compared = wall_time(self.compared_seconds)
        match self.kind:
            case EvidenceKind.CPU_TIME:
                used = cpu_time(self.compared_seconds)
                return f"works: {cpu_time(self.seconds)} of CPU time, where empty machines used {used}"
            case EvidenceKind.LASTING_USE:
                return f"works: busy for {own}, before any empty machine was measured"
            case EvidenceKind.AGE if self.compared_seconds:
                return f"works: has run for {own}, where empty machines ended after {compared}"
            case EvidenceKind.AGE:
                return f"works: has run for {own}, far longer than earlier empty machines"
            case EvidenceKind.WAITING:
                return f"waits: idle after {own}, where another showed work after {compared}"
        return self.kind  # of a newer release


class EvidenceFacts(msgspec.Struct, frozen=True, kw_only=True):
    """What a target's running machines are compared with, and what that shows on this host."""

    shows_work: bool
    """False if the target's `proof` accepts only files, so that evidence shows only which machines wait."""
    empty_seconds: float
    """The longest life of recent machines that found no work, on any host. 0 if it is unknown."""
    empty_cpu_seconds: float
    """The most CPU time that one of them used. 0 if it is unknown."""
    waiting_age_seconds: float | None
    """The age from which an idle machine counts as waiting. Null until the window has seen work."""
    machines: tuple[Evidence, ...]
    """One for each machine of this host that shows any, the oldest machine first."""

    def describe_empty(self) -> str:
        """Return what machines without work did; empty if nothing is known."""
        if not self.empty_seconds:
            return ""
        ran = f"empty machines ran for up to {wall_time(self.empty_seconds)}"
        used = f" and used up to {cpu_time(self.empty_cpu_seconds)} of CPU time"
        return ran + used if self.empty_cpu_seconds else ran


def cpu_time(seconds: float) -> str:
    """Return `0.4 s` or `395 s`. Minutes would hide the difference that is the evidence."""
    return f"{round(seconds, 1):g} s" if seconds < DECIMAL_BELOW_SECONDS else f"{seconds:.0f} s"


def wall_time(seconds: float) -> str:
    """Return `95 s` or `5 min`."""
    return cpu_time(seconds) if seconds < MINUTES_FROM_SECONDS else f"{seconds / MINUTE:.0f} min"
