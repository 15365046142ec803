"""The part of a target's row by which a new version is judged. It is only there during a rollout."""

from __future__ import annotations

import enum

import msgspec


class Concern(enum.IntEnum):
    """Why a new worker that keeps running has not passed its trial, or has failed it."""

    NONE = 0
    NO_REPORT = 1
    NO_JOBS = 2
    HEALTH = 3
    FAILED_JOBS = 4
    FIRST_JOBS = 5
    """They have not ended. That is never a fault."""

    @property
    def word(self) -> str:
        """Return its name in the control API."""
        return self.name.lower().replace("_", "-") if self else ""

    @classmethod
    def _missing_(cls, _value: object) -> Concern:
        return cls.NONE  # of a later release


class Attempts(msgspec.Struct, frozen=True, gc=False):
    """Attempts at jobs, in workers that report the results."""

    begun: int = 0
    succeeded: int = 0
    failed: int = 0

    @classmethod
    def of_ended(cls, succeeded: int, failed: int) -> Attempts:
        return cls(succeeded + failed, succeeded, failed)

    def __add__(self, other: Attempts) -> Attempts:
        return Attempts(
            self.begun + other.begun, self.succeeded + other.succeeded, self.failed + other.failed
        )

    def __sub__(self, other: Attempts) -> Attempts:
        """A counter that has fallen was reset."""
        return Attempts(
            max(0, self.begun - other.begun),
            max(0, self.succeeded - other.succeeded),
            max(0, self.failed - other.failed),
        )

    @property
    def ended(self) -> int:
        return self.succeeded + self.failed


class OldWorkers(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """The workers that are no successors, and were not asked to leave."""

    count: int = 0
    reporting: int = 0
    silent: int = 0
    quiet: int = 0
    """Those that report, but have had no job lately."""
    healthy: int = 0
    unhealthy: int = 0
    """From here on, the fields describe the last ones that the host had."""
    start_seconds: int = 0
    """The longest time that one has taken until its first report."""
    did_report: bool = False
    were_healthy: bool = False
    did_succeed: bool = False


class Evidence(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """What the old and the new workers of one host do. Only the differences of counters matter."""

    new: Attempts = Attempts()
    old: Attempts = Attempts()
    old_jobs: int = 0
    """A counter of the jobs that old workers were seen to take, also if the results are unknown."""
    old_workers: OldWorkers = OldWorkers()
    has_worked: bool = False
    """Whether a job has succeeded in a successor, or has ended if the results are unknown."""
    record: Attempts = Attempts()
    """No counter, but the last jobs that the version before has ended here."""
