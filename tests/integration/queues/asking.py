"""Asks a queue as a factory does."""

import asyncio
import time

import pytest
from msgspec.structs import replace

from tests.integration.queues.brokers import PASSWORD
from vacnet.brokers.counter import QueueCounter
from vacnet.brokers.failover import STRANDED_POLLS
from vacnet.cli.checks.queues import QueueChecks
from vacnet.config.model import Target
from vacnet.config.queue import QUEUE
from vacnet.machines.driver import UnavailableError

PATIENCE_SECONDS = 60


async def uncounted(*askers, **options):
    """Return what `config check` finds beside the queues of these targets."""
    targets = [
        Target(name=f"shop{number}", queue=one.target.queue, **options) for number, one in enumerate(askers)
    ]
    checks = QueueChecks("")
    for target in targets:
        await checks.check(target)
    return [problem for _, problem in await checks.find_uncounted(targets)]


class Asker:
    def __init__(self, table):
        self.target = Target(name="shop", queue=QUEUE(table))
        self.ca_file = ""
        self.may_share = False
        self.changes = asyncio.Queue()
        self.counter = QueueCounter(lambda: self.changes.put_nowait(None))

    async def count(self):
        """Return the answer without the figures that no decision uses."""
        return replace(await self.ask(), oldest_seconds=None, counters=None, unacked=None)

    async def ask(self):
        return await self.counter.count(
            self.target, self.target.queue, self.ca_file, may_share=self.may_share
        )

    async def until(self, **wanted):
        """Ask until the answer has these fields."""
        end = time.monotonic() + PATIENCE_SECONDS
        while True:
            count = await self.ask()
            if all(getattr(count, field) == value for field, value in wanted.items()):
                return replace(count, oldest_seconds=None, counters=None, unacked=None)
            assert time.monotonic() < end, count
            await asyncio.sleep(0.05)

    async def warnings(self):
        """Poll for long enough, and return the codes of what is wrong at other addresses."""
        for _ in range(STRANDED_POLLS):
            await self.count()
        return [problem.code for problem in self.counter.problems()]

    async def changed(self):
        await asyncio.wait_for(self.changes.get(), PATIENCE_SECONDS)

    async def problem(self):
        """Return the problem with which a question fails."""
        with pytest.raises(UnavailableError) as caught:
            await self.count()
        assert PASSWORD not in str(caught.value)
        return caught.value.problem

    async def failure(self):
        return (await self.problem()).code
