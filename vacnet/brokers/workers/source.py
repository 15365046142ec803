"""What all sources of workers' reports have in common. They only read."""

from __future__ import annotations

import asyncio
import math
import time
from abc import ABC, abstractmethod
from typing import Any

from redis.exceptions import RedisError

from vacnet.agent.queues.asking import TIMEOUT_SECONDS
from vacnet.agent.workers.news import Results
from vacnet.brokers.connections import MISTAKES, RECONNECT_SECONDS, explain
from vacnet.brokers.redis_connection import Command, refusal
from vacnet.brokers.redis_pipeline import RedisPipeline, shared_pipeline
from vacnet.brokers.workers.programs import Machines, Reading
from vacnet.config.queue import Queue, Server
from vacnet.problems import Problem

PROGRAMS_MAX = 10_000
"""How many workers of one database are looked at."""
RETURN_SECONDS = 45.0
"""How long workers may take to report after an outage. Celery waits up to 32 s between its attempts."""
REFUSALS = {*MISTAKES, "queue.refused"}
"""After these, the next attempt is a minute later, because the server may log each one."""


class Source(ABC):
    """The reports in one database of Redis, for all targets that use it."""

    def __init__(self, queue: Queue, server: Server, ca_file: str) -> None:
        self.reading: Reading | None = None
        """The result of the last `read`; None if that failed."""
        self.problem: Problem | None = None
        self.wants_all_results = False
        """Whether `read` gets the result of every job, even where that is costly."""
        self._prefix = queue.prefix
        self._server = server
        self._ca_file = ca_file
        self._pipeline: RedisPipeline | None = None
        self._retry_at = -math.inf
        """When the next attempt after the last failure was due."""

    @property
    def is_just_back(self) -> bool:
        """Whether workers may be silent only because of an outage."""
        return time.monotonic() < self._retry_at + RETURN_SECONDS

    async def read(self, machines: Machines) -> None:
        """Renew `reading`. Call this every few seconds, but never twice at the same time."""
        if time.monotonic() < self._retry_at:
            return
        try:
            async with asyncio.timeout(TIMEOUT_SECONDS):
                self.reading = await self._read(machines)
                self.problem = None
        except Exception as error:  # noqa: BLE001 (libraries raise anything if a server answers nonsense)
            problem = (refusal(error) if isinstance(error, RedisError) else None) or explain(error)
            self.reading = None
            self.problem = problem
            self._retry_at = time.monotonic() + (RECONNECT_SECONDS if problem.code in REFUSALS else 0.0)
            await self.close()

    @abstractmethod
    async def _read(self, machines: Machines) -> Reading:
        """Connect if necessary, and ask."""

    def take_results(self, uuid: str) -> Results | None:  # noqa: ARG002 (most have no such results)
        """Return a machine's results since the last call, if its programs do not count them themselves."""
        return None

    async def close(self) -> None:
        """Drop the connections. `read` connects again."""
        pipeline = self._pipeline
        self._pipeline = None
        if pipeline:
            await pipeline.leave(self)

    def _join(self) -> RedisPipeline:
        if self._pipeline is None:
            # With tracking, each job of each worker would wake the factory.
            self._pipeline = shared_pipeline(self._server, self._ca_file, tracks=False)
            self._pipeline.join(self)
        return self._pipeline

    async def _run(self, *commands: Command) -> list[Any]:
        return await self._join().run(int(self._server.database), *commands)

    def note_change(self, keys: set[str]) -> None:  # noqa: B027 (nothing is tracked)
        """See `Listener`."""

    def note_gap(self, generation: int) -> None:  # noqa: B027 (the next read is near)
        """See `Listener`."""
