"""The events that tell the agent what workers do. Each factory hears only of its own machines."""

from __future__ import annotations

import msgspec

REPORT_SECONDS = 2.0
"""How often the reports of workers are read."""


class Results(msgspec.Struct, frozen=True):
    """Attempts at jobs whose result is known."""

    succeeded: int = 0
    failed: int = 0
    retried: int = 0
    """The part of `failed` that is known to be tried again."""


class WorkerReport(msgspec.Struct, frozen=True, kw_only=True):
    """What the programs in one machine have told their broker. The counters begin at the machine's start."""

    uuid: str
    running: int
    """The jobs that it runs now."""
    done: int | None = None
    """The attempts that have ended, failed ones too; None if it does not count them."""
    failed: int | None = None
    results: Results | None = None
    """None while they are unknown."""
    unheard: int | None = None
    """If results come as events of their own: the part of `done` whose event has not come."""
    is_silent: bool = False
    """Whether its regular reports have ceased. The numbers are then its last ones."""
    is_stale: bool = False
    """The same, but also just after an outage of the broker, which excuses a silence."""
    is_paused: bool = False
    """Whether it was told to take no jobs, as by `rq suspend`."""
    is_paused_for_good: bool = False
    """Whether nothing can undo that. The agent fills this in."""
    programs: int = 1
    """How many programs the numbers add up."""

    @property
    def failed_for_good(self) -> int | None:
        """The failed attempts, without those that are known to be tried again. None if they are unknown."""
        if self.failed is None and self.results:
            return self.results.failed - self.results.retried
        return self.failed


class WorkersReported(msgspec.Struct, frozen=True):
    """What a target's workers on this host do. It comes every `REPORT_SECONDS`."""

    target: str
    reports: tuple[WorkerReport, ...] | None
    """Of the machines that have ever reported; None if the broker cannot be read."""
    held_seconds: float = 0.0
    """For how long the oldest due message of the target has been held by any worker, and unacknowledged."""


class WorkerChecked(msgspec.Struct, frozen=True):
    """The verdict of a worker's health check, when there is a first one and whenever it changes."""

    uuid: str
    is_healthy: bool | None
    """None while there is none."""
    by_image: bool = False
    """Whether it is the image's own check, and not `worker_health_command`. That replaces no worker."""


class Unacked(msgspec.Struct, frozen=True):
    """The messages that workers hold, where the count of running jobs does not tell."""

    count: int
    is_partial: bool = False
    """Whether the broker has more than were read."""


class QueueCounters(msgspec.Struct, frozen=True):
    """What a broker has counted for all workers of a target's queues. Only differences matter."""

    done: int
    """The attempts that have ended, failed ones too."""
    failed: int | None = None
