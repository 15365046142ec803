"""Polls a queue as a factory does."""

import asyncio

import pytest
from msgspec.structs import replace

from tools.waiting import eventually
from vacnet.brokers.counter import QueueCounter
from vacnet.cli.checks.queues import QueueChecks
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

    async def findings(self, **options):
        """Return what `config check` says about the queue, for a target with these further options."""
        found = await QueueChecks(self.ca_file).check(replace(self.target, **options))
        return [problem for option, problem in found if option == "queue"]

    async def announced(self, times=1):
        await eventually(lambda: self.announcements >= times, "the factory is told to poll")


def server_at(url, **keys):
    """Return the parsed address of a Redis."""
    return QUEUE({"kind": "list", "url": url, "name": "jobs", **keys}).servers()[0]


async def settle():
    """Let the event loop do all that needs no waiting, before a test looks at what has not happened."""
    for _ in range(20):
        await asyncio.sleep(0)
