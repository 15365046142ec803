"""Tells the age of the oldest job, if jobs are all different but have no time, as with Celery.

They enter a list on the left, and leave it on the right. So the position of the last poll's newest job says
how many have arrived since, and the list's length then says before which poll the oldest one has arrived.
"""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from vacnet.brokers.redis_ages import Ages, Ends
from vacnet.brokers.redis_connection import Run
from vacnet.brokers.redis_layout import READ_MAX

JOB_BYTES_MAX = 1 << 16
"""A larger job is not kept, nor sent back to find it."""
POLLS_MAX = 256


class _Arrivals(msgspec.Struct):
    """One list. Its jobs are numbered in the order of their arrival."""

    newest: bytes
    polls: list[tuple[int, float]]
    """The number of the newest job at some polls, and their times."""

    def add(self, count: int, newest: bytes, now: float) -> None:
        self.newest = newest
        if count:
            # Fewer polls only make jobs look younger.
            kept = self.polls[::2] if len(self.polls) >= POLLS_MAX else self.polls
            self.polls = [*kept, (self.polls[-1][0] + count, now)]

    def oldest_seen_at(self, length: int) -> float:
        gone = self.polls[-1][0] - max(1, length)
        self.polls = [poll for poll in self.polls if poll[0] > gone]
        return self.polls[0][1]


class AgesByArrival(Ages):
    """Follows the arrivals in each list, for as long as it has jobs from the poll before."""

    def __init__(self, run: Run, prefix: str, names: Iterable[str]) -> None:
        super().__init__(run, prefix, names)
        self._lists: dict[str, _Arrivals] = {}

    def note_empty(self, now: float) -> None:
        super().note_empty(now)
        self._lists = {}

    async def _queued_times(self, ends: Ends, now: float, /) -> list[float]:
        newest = {key: job for key, (job, _) in ends.items() if len(job) <= JOB_BYTES_MAX}
        known = {key: self._lists[key] for key in newest if key in self._lists}
        self._lists = {key: _Arrivals(job, [(0, now)]) for key, job in newest.items()}
        questions = (
            (("LPOS", key, one.newest, "MAXLEN", READ_MAX), ("LLEN", key)) for key, one in known.items()
        )
        replies = iter(await self._run(*(command for pair in questions for command in pair)))
        times = []
        for key, arrivals in known.items():
            position, length = next(replies), next(replies)
            if position is not None:
                arrivals.add(max(0, int(position)), newest[key], now)
                self._lists[key] = arrivals
                times.append(arrivals.oldest_seen_at(int(length)))
        return times
