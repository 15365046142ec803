"""Keys that all queues share are read once for all targets."""

import asyncio

import pytest

from tests.unit.brokers.polling import server_at, settle
from vacnet.brokers.connections import TooLargeError
from vacnet.brokers.redis_summaries import UNREAD_SECONDS, SummaryReader


class Reader(SummaryReader):
    async def _summarize(self, run):
        return await run()


class Keys:
    """Each read returns its own number."""

    def __init__(self):
        self.reads = 0
        self.answers = asyncio.Event()
        self.answers.set()

    async def __call__(self):
        self.reads += 1
        await self.answers.wait()
        return self.reads


def fails_with(error):
    async def run():
        raise error

    return run


async def test_targets_that_ask_together_share_one_read():
    reader = Reader("")
    keys = Keys()
    assert await asyncio.gather(*(reader.read(keys) for _ in range(3))) == [1, 1, 1]


async def test_who_asks_during_a_read_gets_a_newer_one():
    reader = Reader("")
    keys = Keys()
    keys.answers.clear()
    first = asyncio.create_task(reader.read(keys))
    await settle()
    second = asyncio.create_task(reader.read(keys))
    await settle()
    keys.answers.set()
    assert await asyncio.gather(first, second) == [1, 2]


@pytest.mark.parametrize(("seconds", "read"), [(10, 1), (30, 2)], ids=["recent", "too old"])
async def test_a_summary_is_used_again_up_to_its_greatest_age(clock, seconds, read):
    reader = Reader("")
    keys = Keys()
    await reader.read(keys)
    clock.advance(seconds)
    assert await reader.read(keys, max_age_seconds=30) == read


async def test_jobs_that_were_too_large_are_not_read_for_a_while(clock):
    reader = Reader("")
    assert await reader.read(fails_with(TooLargeError())) is None
    assert await reader.read(Keys()) is None
    clock.advance(UNREAD_SECONDS)
    assert await reader.read(Keys()) == 1


async def test_if_a_read_fails_another_target_reads_on_its_own_connection():
    reader = Reader("")
    reads = reader.read(fails_with(ConnectionError())), reader.read(Keys())
    failed, summary = await asyncio.gather(*reads, return_exceptions=True)
    assert isinstance(failed, ConnectionError)
    assert summary == 1


@pytest.mark.parametrize(
    ("url", "prefix", "is_shared"),
    [
        pytest.param("redis://127.0.0.1:1/0", "", True, id="the same keys"),
        pytest.param("redis://127.0.0.1:1/1", "", False, id="another database"),
        pytest.param("redis://127.0.0.1:1", "shop:", False, id="another prefix"),
        pytest.param("redis://other:a@127.0.0.1:1", "", False, id="another user"),
    ],
)
def test_a_reader_is_shared_by_those_who_see_the_same_keys(url, prefix, is_shared):
    usual = Reader.shared(server_at("redis://127.0.0.1:1"), "")
    assert (Reader.shared(server_at(url), prefix) is usual) is is_shared
