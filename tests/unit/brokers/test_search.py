"""Looking for other queues on Redis. `test_rabbitmq.py` has the search on RabbitMQ."""

import asyncio

import pytest

from tests import codes
from tools.waiting import eventually
from vacnet.agent.queues.asking import TIMEOUT_SECONDS
from vacnet.brokers.search import find_queues
from vacnet.config.queue import NAME_BYTES_MAX, QUEUE
from vacnet.machines.driver import UnavailableError


async def found(redis, *known):
    """Return the names of the lists that are found beside the list `jobs` and the known ones."""
    queue, *others = (QUEUE({"kind": "list", "url": redis.url, "name": name}) for name in ("jobs", *known))
    return {one.name for one in await find_queues(queue, queue.servers()[0], "", [queue, *others])}


def lists(*names):
    return (("LPUSH", name, "job") for name in names)


def scans(redis):
    return sum(one.startswith("SCAN") for one in redis.requests)


async def test_the_lists_that_no_target_counts_are_found(redis):
    await redis.run_all(*lists("jobs", "mail", "reports"), ("SET", "text", "a"))
    assert await found(redis, "mail") == {"reports"}
    assert scans(redis) == 1


async def test_a_name_that_no_target_could_have_is_left_out(redis):
    await redis.run_all(*lists("x" * NAME_BYTES_MAX, "x" * (NAME_BYTES_MAX + 1)))
    assert await found(redis) == {"x" * NAME_BYTES_MAX}


async def test_a_user_who_may_not_scan_finds_the_usual_names(redis):
    await redis.run_all(
        *lists("default", "reports"), ("SET", "celery", "a"), ("ACL", "SETUSER", "default", "-scan")
    )
    assert await found(redis) == {"default"}


@pytest.mark.parametrize(
    ("lists_max", "expected"), [(2, 1), (3, 2), (100, 4)], ids=["enough lists", "one too few", "the limit"]
)
async def test_the_search_of_a_large_database_is_bounded(redis, monkeypatch, lists_max, expected):
    monkeypatch.setattr("vacnet.brokers.search.SCANS_MAX", 4)
    monkeypatch.setattr("vacnet.brokers.search.LISTS_MAX", lists_max)
    await redis.run_all(*lists("a", "b"))
    redis.rewrites = {b"*2\r\n$1\r\n0\r\n": b"*2\r\n$2\r\n00\r\n"}  # a cursor that never ends
    await found(redis)
    assert scans(redis) == expected


async def test_a_search_that_takes_too_long_finds_nothing(redis, clock):
    redis.hang()
    search = asyncio.create_task(found(redis))
    await eventually(lambda: redis.held)
    clock.advance(TIMEOUT_SECONDS)
    assert await search == set()


async def test_a_server_that_is_down_is_a_failure(redis):
    redis.stop()
    with codes.raises(UnavailableError, "queue.unreachable"):
        await found(redis)
