"""Reads the keys that mix the jobs of all queues once for all targets, whichever connections they use.

If each target read them itself, the work would grow with the targets times the jobs.
"""

from __future__ import annotations

import asyncio
import math
import time
from abc import ABC, abstractmethod
from typing import Any, Generic, Self, TypeVar, cast
from weakref import WeakValueDictionary

from vacnet.brokers.connections import TooLargeError
from vacnet.brokers.redis_connection import Run
from vacnet.config.queue import Server

T = TypeVar("T")

UNREAD_SECONDS = 300.0
"""After jobs were too large to read, they are only counted for this long."""


class SummaryReader(ABC, Generic[T]):
    """Sums up such keys by queue, so that each target only has to look up its own."""

    def __init__(self, prefix: str) -> None:
        self._prefix = prefix
        self._summary: T | None = None
        self._valid_until = -math.inf
        """Who asked before this time gets `_summary`."""
        self._reading: asyncio.Event | None = None
        """Is set when the read that is under way ends."""

    @classmethod
    def shared(cls, server: Server, prefix: str, *more: str) -> Self:
        """Return the reader of all targets that see the same keys. Call this in the event loop's thread."""
        key = cls, server.login, server.database, prefix, more
        return cast("Self", _shared.setdefault(key, cls(prefix, *more)))

    async def read(self, run: Run, max_age_seconds: float = 0.0) -> T | None:
        """Return the summary, or None while the jobs are too large. One caller reads for all who wait."""
        asked_at = time.monotonic() - max_age_seconds
        while self._valid_until <= asked_at:
            await (self._reading.wait() if self._reading else self._renew(run))
        return self._summary

    async def _renew(self, run: Run) -> None:
        self._reading = asyncio.Event()
        try:
            await asyncio.sleep(0)  # the other targets of this round ask meanwhile
            began = time.monotonic()
            self._summary = await self._summarize(run)
            self._valid_until = began
        except TooLargeError:
            self._summary = None
            self._valid_until = time.monotonic() + UNREAD_SECONDS
        finally:
            self._reading.set()
            self._reading = None

    @abstractmethod
    async def _summarize(self, run: Run) -> T:
        """Read the keys."""


_shared: WeakValueDictionary[tuple[object, ...], SummaryReader[Any]] = WeakValueDictionary()
