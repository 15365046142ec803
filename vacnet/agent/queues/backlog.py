"""Since when a target's jobs have been waiting. Only shown to people, and used for warnings."""

from __future__ import annotations

import math

import msgspec

from vacnet.decide.target_status import TargetStatus


class Backlog(msgspec.Struct):
    """What this factory has seen of a queue's count since it started."""

    since: float = math.inf
    """Since when the count has been above zero; infinity if it is not."""
    fell_at: float = -math.inf
    _waiting: int = 0

    def note(self, status: TargetStatus) -> None:
        """Note the newest answer. A time without answers changes nothing."""
        if not status.demand.is_known:
            return
        if status.demand.waiting < self._waiting:
            self.fell_at = status.answer.at
        self.since = min(self.since, status.answer.at) if status.demand.waiting else math.inf
        self._waiting = status.demand.waiting
