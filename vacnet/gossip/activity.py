"""Recent starts and ends of machines in the space, worked out from changes of rows. Only shown to people."""

from __future__ import annotations

from collections import deque

import msgspec

from vacnet.gossip.rows import TargetRow

ENDS_KEPT = 24
"""Ends kept per target: as many as fit next to its name in 80 columns."""
SAME_SECONDS = 1.0
"""Two reports of the same end may differ by this much, because ages are rounded on the wire."""
MINUTE = 60.0
STARTS_MAX = 10_000


class End(msgspec.Struct, frozen=True):
    """The end of a machine, with its shutdown code."""

    code: int
    factory: str
    at: float


class RecentActivity(msgspec.Struct):
    """The last ends of each target's machines, and the starts of the last minute.

    If two machines end on another factory between two of its rows, only the second is seen.
    """

    ends: dict[str, deque[End]] = msgspec.field(default_factory=dict)
    """The recent ends of each target, newest last."""
    _starts: deque[float] = msgspec.field(default_factory=lambda: deque(maxlen=STARTS_MAX))

    def row_changed(self, factory: str, before: TargetRow | None, after: TargetRow, now: float) -> None:
        """Add the starts and the end that are new in another factory's row."""
        if before is not None:
            # Earlier versions do not report starts. There were at least as many as there are new tries.
            self.add_starts(
                after.starts - before.starts if after.starts else round(after.tried - before.tried), now
            )
        at = after.message_at
        if at is None or after.message_code == 0:
            return
        if before is not None and before.message_at is not None:
            same = after.message_code == before.message_code and at - before.message_at < SAME_SECONDS
            if same or at <= before.message_at:
                return
        self.add_end(after.target, factory, after.message_code, at)

    def add_end(self, target: str, factory: str, code: int, at: float) -> None:
        """Add an end, and forget the target's oldest if there are too many."""
        self.ends.setdefault(target, deque(maxlen=ENDS_KEPT)).append(End(code, factory, at))

    def add_starts(self, count: int, now: float) -> None:
        """Count new starts, within limits, because a row from outside may contain any number."""
        self._starts.extend([now] * min(max(0, count), STARTS_MAX))

    def sort(self) -> None:
        """Sort all ends by time, because rows of many factories that are read at once come in any order."""
        for target, ends in self.ends.items():
            self.ends[target] = deque(sorted(ends, key=lambda end: end.at), ends.maxlen)

    def starts_last_minute(self, now: float) -> int:
        """Return how many machines were started in the last minute."""
        while self._starts and self._starts[0] < now - MINUTE:
            self._starts.popleft()
        return len(self._starts)
