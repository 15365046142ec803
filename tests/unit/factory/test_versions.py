"""Which push has last changed what a target runs."""

import os
import time
from contextlib import asynccontextmanager

import msgspec
import pytest

from tests.unit.factory.test_revisions import harness, host  # noqa: F401 (fixtures)
from vacnet.decide.versions import NO_VERSION, edited, pushed
from vacnet.factory.host import HostMonitor
from vacnet.factory.revisions import versions
from vacnet.factory.revisions.versions import LOAD_SECONDS, Versions
from vacnet.host.pushes import CURRENT, RECORD, Push

CHANGE = 'working_directory = "/srv"\n'
OTHER = '[targets.other]\nmachine_model = "process"\nuser_data = "/dev/null"\n'


class Factory:
    def __init__(self, host):  # noqa: F811
        self.host, self.monitor = host, HostMonitor(lambda: host.settings, {}, set, lambda _facts: None)

    @asynccontextmanager
    async def running(self):
        async with self.host.running():
            self.versions = Versions(self.host.revisions, self.monitor)
            await self.versions.load(self.host.config)
            self.versions.review()
            yield
            await self.host.stage.record.flush()

    def push(self, generation):
        (self.host.config / CURRENT).mkdir(parents=True, exist_ok=True)
        push = Push(generation=generation, id=f"{generation:016}", time=0, author="", switched_at=time.time())
        (self.host.config / CURRENT / RECORD).write_bytes(msgspec.json.encode(push))

    def version(self, target="shop"):
        self.versions.review()
        return self.monitor.facts.versions[target]

    async def settled(self, target="shop"):
        self.versions.review()
        await self.host.settle()
        await self.host.look(LOAD_SECONDS)
        self.versions.review()
        return self.version(target)


@pytest.fixture
def factory(host, monkeypatch):  # noqa: F811
    monkeypatch.setattr(versions, "boot_seconds", host.stage.clock.boottime)
    return Factory(host)


async def test_the_targets_of_the_first_start_are_no_change_but_a_later_one_is(factory):
    async with factory.running():
        assert await factory.settled() == NO_VERSION
        factory.host.edit(OTHER)
        assert await factory.settled("other") == edited(0)
        assert [factory.versions.is_latest(name) for name in ("shop", "other")] == [False, True]


async def test_a_push_changes_only_the_targets_that_differ_and_a_restart_of_the_factory_none(factory):
    async with factory.running():
        factory.host.edit(CHANGE)
        assert await factory.settled() == edited(0)
        factory.push(1)
        assert await factory.settled() == pushed(1, 1)
        factory.push(2)
        factory.host.edit(CHANGE + OTHER)
        assert (await factory.settled(), factory.version("other")) == (pushed(1, 2), pushed(2, 2))
        assert [factory.versions.is_latest(name) for name in ("shop", "other")] == [False, True]
    async with factory.running():
        assert await factory.settled() == pushed(1, 2)


async def test_a_push_does_not_count_until_it_is_read(factory):
    async with factory.running():
        factory.push(1)
        factory.version()
        await factory.host.look()
        assert [factory.version(), factory.version()] == [NO_VERSION] * 2
        (factory.host.folder / "run").write_text("two")
        assert await factory.settled() == pushed(1, 1)


async def test_an_edit_right_after_a_push_counts_as_a_change_by_the_next_one(factory):
    async with factory.running():
        factory.push(1)
        (factory.host.folder / "run").write_text("two")
        os.utime(factory.host.folder / "run", (time.time() + 1,) * 2)
        await factory.settled()
        factory.push(2)
        assert await factory.settled() == pushed(2, 2)
        factory.push(3)
        assert await factory.settled() == pushed(2, 3)


async def test_an_edit_ceases_to_count_when_it_is_taken_back_or_restarted(factory):
    async with factory.running():
        factory.host.edit(CHANGE)
        assert await factory.settled() == edited(0)
        factory.host.edit("")
        assert await factory.settled() == NO_VERSION
        factory.host.edit(CHANGE)
        assert await factory.settled() == edited(0)
        factory.host.revisions.order_restart("shop", 1)
        factory.host.revisions.restart("shop", 1)
        assert await factory.settled() == NO_VERSION
        factory.push(1)
        assert await factory.settled() == pushed(1, 1)
