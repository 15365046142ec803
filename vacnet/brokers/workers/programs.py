"""What a broker shows of the programs in this host's machines."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Protocol

import msgspec

from vacnet.agent.workers.news import Results
from vacnet.config.model import Target
from vacnet.config.queue import Queue


def queue_with_reports(target: Target) -> Queue | None:
    """Return the target's queue if its workers report, provided that their broker is Redis."""
    queue = target.queue
    return queue if target.is_long_running and queue and queue.library.has_reports else None


def add_up(before: Results | None, new: Results) -> Results:
    if before is None:
        return new
    return Results(before.succeeded + new.succeeded, before.failed + new.failed, before.retried + new.retried)


class Program(msgspec.Struct, frozen=True):
    """One run of a worker program. The other fields mean the same as in `WorkerReport`."""

    machine: str
    """The UUID of the machine that it runs in."""
    key: str
    """Differs from that of every other run in its machine."""
    running: int
    done: int | None = None
    failed: int | None = None
    is_silent: bool = False
    is_paused: bool = False
    signed_off_pid: int = 0
    """Its own PID, if this is the report in which it says that it has ended."""


class Machines(Protocol):
    """The machines whose reports are wanted."""

    def __contains__(self, uuid: str) -> bool: ...

    def find(self, host: str, pid: int, alive_wall: float) -> str | None:
        """Return the UUID of the machine of a program that was running at that Unix time."""


class Reading(msgspec.Struct, frozen=True):
    """What one server has said."""

    programs: list[Program]
    """Of the wanted machines. One that has exited is among them once more."""
    held_seconds: Callable[[Iterable[str]], float] = lambda _names: 0.0
    """Returns the value for `WorkersReported`, given the names of a target's queues."""
