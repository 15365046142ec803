"""Spaces out the requests to a cloud, and holds them back while a service asks clients to wait."""

from __future__ import annotations

import asyncio
import math
import time

import msgspec

from vacnet.machines.driver import UnavailableError
from vacnet.problems import Problem

FIRST_PAUSE_SECONDS = 1.0
"""The pause if a service does not say how long to wait. It doubles while the service goes on refusing."""
PAUSE_SECONDS_MAX = 600.0
RECOVERY_SECONDS = 60.0
"""A lowered rate doubles again in each such time without a refusal."""
RATE_MIN = 0.5
DOUBLINGS_MAX = 16


class _Pause(msgspec.Struct, frozen=True):
    """The last of a service's refusals in a row."""

    first_at: float
    at: float
    seconds: float
    why: Problem

    @property
    def until(self) -> float:
        return self.at + self.seconds


class Pace:
    """Gives each request its moment. Others may share a cloud's limit, so a refusal halves the rate."""

    patience_seconds = 60.0
    """For this long, requests wait for a service that refuses. After that they fail during its pauses."""

    def __init__(self, per_second: float) -> None:
        self.per_second = per_second
        self._lowered = math.inf
        self._lowered_at = time.monotonic()
        self._sent_at = -math.inf
        self._queue = asyncio.Lock()
        self._pauses: dict[str, _Pause] = {}

    async def wait(self, service: str) -> float:
        """Wait until a request may be sent, and return that time; or raise `UnavailableError`."""
        while True:
            await asyncio.sleep(self._pause_left(service))
            async with self._queue:
                await asyncio.sleep(self._sent_at + 1 / self._rate() - time.monotonic())
                if not self._pause_left(service):
                    self._sent_at = time.monotonic()
                    return self._sent_at

    def note_refusal(self, service: str, sent_at: float, why: Problem, seconds: float) -> None:
        """Leave a service alone; `seconds` is 0 if it did not say for how long."""
        last = self._pauses.get(service)
        now = time.monotonic()
        if last and sent_at <= last.at:  # requests that were under way together count as one
            return
        seconds = seconds or (2 * last.seconds if last else FIRST_PAUSE_SECONDS)
        self._pauses[service] = _Pause(
            last.first_at if last else now, now, min(seconds, PAUSE_SECONDS_MAX), why
        )
        self._lowered = max(RATE_MIN, self._rate() / (1 if last else 2))
        self._lowered_at = now

    def note_answer(self, service: str, sent_at: float) -> None:
        """Note that a service has taken a request."""
        if (pause := self._pauses.get(service)) and sent_at > pause.at:
            del self._pauses[service]

    def _rate(self) -> float:
        doublings = min((time.monotonic() - self._lowered_at) // RECOVERY_SECONDS, DOUBLINGS_MAX)
        return min(self.per_second, self._lowered * math.pow(2, doublings))

    def _pause_left(self, service: str) -> float:
        if (pause := self._pauses.get(service)) is None:
            return 0.0
        left = max(0.0, pause.until - time.monotonic())
        if left and pause.until > pause.first_at + self.patience_seconds:
            raise UnavailableError(pause.why, retry_seconds=left)
        return left
