"""Keeps a message that is true for a long time from filling the log."""

from __future__ import annotations

import math
from collections.abc import Hashable

SUBJECTS_MAX = 1000
"""More than a factory has machines. If there are more, all are forgotten, so some messages are repeated."""


class Throttle:
    """Remembers the last message about each subject, such as a machine or a file."""

    def __init__(self, repeat_seconds: float = math.inf) -> None:
        """By default, an unchanged message is never repeated."""
        self._repeat_seconds = repeat_seconds
        self._last: dict[Hashable, tuple[object, float]] = {}

    def is_due(self, subject: Hashable, message: object = None, now: float = 0.0) -> bool:
        """Whether a message is new, has changed or should be repeated. If so, it counts as logged."""
        last = self._last.get(subject)
        if last is not None and last[0] == message and now < last[1] + self._repeat_seconds:
            return False
        if last is None and len(self._last) >= SUBJECTS_MAX:
            self._last.clear()
        self._last[subject] = message, now
        return True

    def forget(self, subject: Hashable) -> None:
        """Treat the next message about a subject as new, because its problem is over."""
        self._last.pop(subject, None)
