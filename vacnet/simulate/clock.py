"""The virtual time of a simulation."""

from __future__ import annotations

import heapq
from collections.abc import Callable
from itertools import count
from typing import Any

import msgspec

STEP_SECONDS = 5.0
"""Simulated time between two reports of progress."""

OnProgress = Callable[[float], None]
"""Called regularly with the completed part of the run, from 0 to 1."""


class Clock(msgspec.Struct):
    """Virtual time in seconds. Actions that are due at the same time run in the order of scheduling."""

    now: float = 0.0
    _heap: list[tuple[float, int, Callable[..., None], tuple[Any, ...]]] = msgspec.field(default_factory=list)
    _serial: count[int] = msgspec.field(default_factory=count)

    def at(self, time: float, action: Callable[..., None], *arguments: Any) -> None:
        """Schedule an action at a time. If that time has passed, it runs next."""
        heapq.heappush(self._heap, (max(time, self.now), next(self._serial), action, arguments))

    def after(self, seconds: float, action: Callable[..., None], *arguments: Any) -> None:
        """Schedule an action in `seconds` from now."""
        heapq.heappush(self._heap, (self.now + seconds, next(self._serial), action, arguments))

    def run_until(self, time: float) -> None:
        """Run all actions that are due up to `time`."""
        heap = self._heap
        pop = heapq.heappop
        while heap and heap[0][0] <= time:
            self.now, _, action, arguments = pop(heap)
            action(*arguments)
        self.now = time

    def run_next(self, until: float) -> bool:
        """Run one action that is due up to `until`. If there is none, advance to then and return False."""
        if not self._heap or self._heap[0][0] > until:
            self.now = max(self.now, until)
            return False
        self.now, _, action, arguments = heapq.heappop(self._heap)
        action(*arguments)
        return True


def pass_time(clock: Clock, seconds: float, progress: OnProgress) -> None:
    """Run a simulation for `seconds` of virtual time. Report progress, as a large space takes a while."""
    while clock.now < seconds:
        clock.run_until(min(seconds, clock.now + STEP_SECONDS))
        progress(clock.now / seconds)
