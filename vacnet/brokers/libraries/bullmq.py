"""BullMQ on Redis: its jobs and their ages."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from vacnet.brokers.libraries.parts import Parts
from vacnet.brokers.redis_ages import Ages, Ends
from vacnet.brokers.redis_layout import Jobs, Layout, decode


class BullMqLayout(Layout):
    """Lists of waiting and active ids, and sorted sets of those with a priority or a delay."""

    list_pattern = r"(.+):(.+):wait"
    SCORES_PER_SECOND = 1000 * 4096

    def lists(self) -> list[str]:
        return self._keys("{}:wait", "{}:active")

    def entrances(self) -> list[str]:
        return self._keys("{}:wait", "{}:prioritized")

    async def count(self, lengths: Mapping[str, int], now: float, /) -> Jobs:
        replies = await self._for_each(
            ("HEXISTS", "{}:meta", "paused"),
            ("ZCARD", "{}:prioritized"),
            ("ZCOUNT", "{}:delayed", 0, int(now * self.SCORES_PER_SECOND)),
        )
        queues = zip(self._keys("{}:wait"), *replies, strict=True)
        waiting = sum(lengths[key] + ranked + due for key, is_paused, ranked, due in queues if not is_paused)
        return Jobs(waiting, sum(lengths[key] for key in self._keys("{}:active")))


class _BullOptions(msgspec.Struct):
    delay: float = 0


class BullMqAges(Ages):
    """A job has the time at which it was made. That says nothing once it has been tried."""

    async def _queued_times(self, ends: Ends, now: float, /) -> list[float]:
        starts = [f"{self._prefix}{name}:" for name in self._names]
        paused = await self._run(*(("HEXISTS", f"{start}meta", "paused") for start in starts))
        starts = [start for start, is_paused in zip(starts, paused, strict=True) if not is_paused]
        ranked = await self._run(*(("ZRANGE", f"{start}prioritized", 0, 0) for start in starts))
        keys = {
            start.encode() + job
            for start, first in zip(starts, ranked, strict=True)
            for job in (*first, *ends.get(f"{start}wait", ()))
        }
        jobs = await self._run(*(("HMGET", key, "timestamp", "opts", "processedOn") for key in keys))
        times = [
            max((made + (decode(options, _BullOptions) or _BullOptions()).delay) / 1000, self._empty_at)
            for timestamp, options, was_tried in jobs
            if (made := decode(timestamp, float)) and not was_tried
        ]
        delayed = (f"{start}delayed" for start in starts)
        due = await self._first_due(delayed, int(now * BullMqLayout.SCORES_PER_SECOND))
        return times + [score / BullMqLayout.SCORES_PER_SECOND for score in due]


PARTS = Parts(layout=BullMqLayout, ages=BullMqAges)
