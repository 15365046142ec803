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
    is_oldest_partial: bool = False
    """Whether that may be far too low, because the jobs do not say when they were submitted."""
    succeeded_per_minute: int | None = None
    """The part of `done_per_minute` that has succeeded. A Celery task that is retried has neither succeeded
    nor failed."""
    is_estimated: bool = False
    """Whether the results of some jobs were estimated from those of others."""
    succeeded_per_hour: int | None = None
    """For targets whose machines count their jobs themselves, and so have no figures for a minute."""
    is_hour_partial: bool = False
    """Whether jobs may be missing from the figures for an hour, for example because a factory restarted."""


class WorkTotals(msgspec.Struct, frozen=True, kw_only=True):
    """What a target's machines have done on all hosts since the responding factory started."""

    succeeded: int = 0
    failed: int = 0
    estimated: int = 0
    """The part of those jobs whose result was estimated."""
    unjudged: int = 0
    """Further jobs that have ended, with an unknown result."""
    misses: int = 0
    """How often jobs may have gone uncounted."""
    empty_seconds: int = 0
    """The life of the machines that found no work, times their processors."""


class CpuUse(msgspec.Struct, frozen=True, kw_only=True):
    """How much CPU time a target's machines have used in the last minute, on the hosts that measure it."""

    efficiency: float
    """CPU seconds / (wall seconds x processors), so 1.0 means fully busy."""
    processors: int
    """The processors of the machines that were measured."""
    low_seconds: float = 0.0
    """For how long pilots have held processors and used almost none. 0 for other machines."""
