"""What long-running workers do, and how many jobs get done. The names are promised."""

from __future__ import annotations

import enum

import msgspec


class WorkerState(enum.StrEnum):
    """What a worker does, as far as its reports to the broker or `worker_health_command` tell it."""

    IDLE = "idle"
    BUSY = "busy"
    PAUSED = "paused"
    """It was told to take no jobs."""
    SILENT = "silent"
    """Its reports have ceased."""
    BLOCKED = "blocked"
    """It starts no job, but messages are held: by a rate limit, for example."""
    STUCK = "stuck"
    """It starts no job, although jobs wait."""
    UNHEALTHY = "unhealthy"


class JobRates(msgspec.Struct, frozen=True, kw_only=True):
    """How a target's jobs are getting on in the whole space. What is not known is None."""

    done_per_minute: int | None = None
    """Attempts that have ended in the last minute, failed ones too."""
    failed_per_minute: int | None = None
    failed_per_hour: int | None = None
    """Attempts that have failed in the last hour."""
    is_partial: bool = False
    """Whether some workers are missing from those numbers, because they or their factories say nothing."""
    oldest_seconds: float | None = None
    """For how long the oldest waiting job has waited, at least."""
