"""What a queue answers."""

from __future__ import annotations

import math
import re
from abc import ABC, abstractmethod

import msgspec

from vacnet.agent.workers.news import QueueCounters, Unacked

JOBS_MAX = 999_999_999
"""A larger answer counts as this, which fits into a target's row."""
COUNTER_MAX = 1 << 50
_NUMBER = re.compile(r"[0-9]+(\.[0-9]*)?([eE][+-]?[0-9]+)?")


class Count(msgspec.Struct, frozen=True):
    """The other fields mean the same as in `QueueAnswered`."""

    waiting: int
    running: int | None = None
    has_moved: bool = False
    is_replica: bool = False
    """Whether the server only has a copy of the queue, from which no worker can take jobs."""
    oldest_seconds: float | None = None
    counters: QueueCounters | None = None
    unacked: Unacked | None = None


class QueueName(msgspec.Struct, frozen=True):
    """A queue that was found beside a target's own."""

    name: str
    prefix: str | None = None
    """None if it is the target's."""


class Client(ABC):
    """Counts a queue on one server, and stays connected between questions."""

    awaits_management: bool = False
    """Whether the broker has answered the last question, but its management API has not."""
    can_share: bool = False
    is_shared: bool = False
    """Whether other queues use its connection too. That is then repaired and renewed without `close`."""

    async def share(self, *, is_allowed: bool) -> None:  # noqa: B027 (most cannot)
        """Use one connection with other queues, if it can. It may then miss jobs that are taken at once."""

    async def watch_for_return(self) -> None:  # noqa: B027 (most cannot)
        """Move to the shared connection, if it can, and report a change once the server answers."""

    @abstractmethod
    async def count(self) -> Count:
        """Connect if necessary, and ask. After any error, the caller calls `close` unless `is_shared`."""

    @abstractmethod
    async def close(self) -> None:
        """Drop the connection, without waiting long for the server. `count` connects again."""


def parse_number(text: str) -> int | None:
    """Read a count as monitoring systems print it: `3`, `3.0` or `1e+06`. A part of a job counts as one."""
    return math.ceil(min(JOBS_MAX, float(text))) if _NUMBER.fullmatch(text) else None
