"""The parts of a target's row that are about its long-running workers, its jobs and its CPU time."""

from __future__ import annotations

import msgspec


class Workers(msgspec.Struct, frozen=True, gc=False):
    """A host's long-running workers that were not asked to leave."""

    count: int
    processors: int
    reporting: int = 0
    """Those whose running jobs are known."""
    jobs_running: int = 0
    """Of those workers. A change waits for the next heartbeat."""
    occupied: int = 0
    slots_occupied: int = 0
    """Those that were not seen idle lately, and their slots."""
    faulty: int = 0
    """Those that are stuck or unhealthy, and that this host could replace."""


class Lost(msgspec.Struct, frozen=True, gc=False):
    """A host's workers that were asked to leave as faulty, and have outlasted their grace."""

    machines: int
    processors: int


class Jobs(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """How jobs are getting on; None where that is unknown. A change waits for the next heartbeat."""

    done_per_minute: int | None = None
    failed_per_minute: int | None = None
    failed_per_hour: int | None = None
    is_whole_queue: bool = False
    """Whether the broker has counted those for all workers. Otherwise they are of this host's."""
    oldest_seconds: int | None = None
    """For how long the oldest job had waited at this row's answer of the queue."""
    succeeded_per_minute: int | None = None
    """None also if it is the difference of the first two, as it is without retries."""
    is_estimated: bool = False
    unacked: int | None = None
    """The messages that workers held at that answer; None if the row's `running` tells, or nothing does."""
    is_unacked_partial: bool = False


class Replaced(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """What a host knows about the last faulty worker that any host has replaced."""

    streak: int = 0
    """How many were replaced in a row without helping."""
    was_unhealthy: bool = False
    """Otherwise it was stuck."""
    successor_works: bool = False
    """Whether a worker that this host has created since then has shown that it lacks that fault."""
    successor_is_faulty: bool = False
    """Whether one that it has created since any recent replacement has soon turned faulty."""


class Work(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """What a host's machines have done. The counts begin when its factory starts, so only differences matter.

    A change waits for the next heartbeat.
    """

    succeeded: int = 0
    failed: int = 0
    estimated: int = 0
    """The part of those jobs whose result was estimated from the results of others."""
    unjudged: int = 0
    """Further jobs that have ended, with an unknown result."""
    misses: int = 0
    """How often jobs may have gone uncounted."""
    empty_seconds: int = 0
    """The life of the machines that found no work, times their processors."""
    is_whole_queue: bool = False
    """Whether the jobs are the broker's own counts for all workers, at this row's answer of the queue."""
    cpu_percent: int | None = None
    """How much of their processors the machines have used lately; None if that is not measured."""


NO_WORK = Work()
