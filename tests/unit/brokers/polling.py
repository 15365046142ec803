"""Polls a queue as a factory does."""

import pytest

from tools.waiting import eventually
from vacnet.brokers.counter import QueueCounter
from vacnet.config.model import Target
from vacnet.config.queue import QUEUE
from vacnet.machines.driver import UnavailableError


class Polled:
    """The queue of one target."""

    def __init__(self, table, *, may_share):
        self.target = Target(name="shop", queue=QUEUE(table))
        self.may_share = may_share
        self.ca_file = ""
        self.announcements = 0
        """How often the factory was told to poll at once."""
        self.counter = QueueCounter(self._note_announcement)

    def _note_announcement(self):
        self.announcements += 1

    async def count(self):
        target = self.target
        return await self.counter.count(target, target.queue, self.ca_file, may_share=self.may_share)

    async def waiting(self):
        return (await self.count()).waiting

    async def has_moved(self):
        return (await self.count()).has_moved

    async def problem(self):
        """Return the problem with which a poll fails."""
        with pytest.raises(UnavailableError) as caught:
            await self.count()
        return caught.value.problem

    async def failure(self):
        return (await self.problem()).code

    async def announced(self, times=1):
        await eventually(lambda: self.announcements >= times, "the factory is told to poll")
