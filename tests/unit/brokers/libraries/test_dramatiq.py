"""Dramatiq's messages and their ages, from keys that the real Dramatiq has written."""

import json

import pytest

from tests.unit.brokers.libraries.filled import HOUR, QUEUED_SECONDS, Recorded, about, layout_on, other_queues
from vacnet.brokers.libraries import dramatiq

RECORDED = Recorded("dramatiq")
NO_WORKERS = ("DEL", "dramatiq:__heartbeats__")
(SECOND_JOB,) = RECORDED.words_of("dramatiq:second")
ACKS = next(key for _, key, *_ in RECORDED.commands if b"__acks__" in key and key.endswith(b".default"))


@pytest.fixture(autouse=True)
async def _filled(redis, clock):
    await RECORDED.fill(redis, clock)


@pytest.mark.parametrize(
    ("name", "seconds", "waiting"),
    [
        pytest.param("default", 0, 2, id="queued messages"),
        pytest.param("second", 0, 1, id="not one that is delayed"),
        pytest.param("second", HOUR, 2, id="and one that is due"),
        pytest.param("second, other", HOUR, 3, id="in one of two queues"),
        pytest.param("default", HOUR, 2, id="not one that a worker holds"),
    ],
)
async def test_messages_wait_once_they_are_due(redis, queue, clock, name, seconds, waiting):
    clock.advance(seconds)
    assert await queue(redis.url, "dramatiq", name=name).waiting() == waiting


@pytest.mark.parametrize(
    ("name", "changes", "running"),
    [
        pytest.param("default", [], 2, id="one runs, and one is held for later"),
        pytest.param("second", [], 0, id="no worker has any"),
        pytest.param("default", [NO_WORKERS], 0, id="no worker would recover them"),
        pytest.param("default", [("SADD", ACKS, "gone")], 2, id="an id without a message"),
    ],
)
async def test_the_messages_that_workers_hold_run(redis, queue, name, changes, running):
    await redis.run_all(*changes)
    assert (await queue(redis.url, "dramatiq", name=name).count()).running == running


async def test_with_too_many_workers_to_ask_all_fetched_messages_run(redis, queue, monkeypatch):
    monkeypatch.setattr(dramatiq, "READ_MAX", 1)
    await redis.run("DEL", ACKS)
    assert (await queue(redis.url, "dramatiq").count()).running == 2


async def test_no_worker_is_asked_if_no_message_is_fetched(redis, queue):
    await queue(redis.url, "dramatiq", name="other").count()
    assert not any("__heartbeats__" in request for request in redis.requests)


async def test_delayed_messages_that_are_too_large_to_read_need_one_worker(redis, clock):
    async with layout_on(redis, "dramatiq", name="second") as layout:
        layout.reads_jobs = False
        assert (await layout.count({"dramatiq:second": 1}, clock.time())).for_later == 1


async def test_the_age_is_that_of_the_first_message(redis, queue):
    assert (await queue(redis.url, "dramatiq").count()).oldest_seconds == about(QUEUED_SECONDS)


@pytest.mark.parametrize(
    "message",
    [json.dumps({"message_timestamp": 1000, "options": {"retries": 1}}), "pickled"],
    ids=["a retry", "another format"],
)
async def test_a_message_whose_time_says_nothing_has_no_age_at_first(redis, queue, message):
    await redis.run("HSET", "dramatiq:second.msgs", SECOND_JOB, message)
    assert (await queue(redis.url, "dramatiq", name="second").count()).oldest_seconds is None


async def test_a_message_has_not_waited_since_before_the_queue_was_empty(redis, queue, clock):
    jobs = queue(redis.url, "dramatiq", name="second")
    await redis.run("DEL", "dramatiq:second")
    await jobs.count()
    await redis.run("RPUSH", "dramatiq:second", SECOND_JOB)
    clock.advance(5)
    assert (await jobs.count()).oldest_seconds == 5


async def test_only_lists_with_messages_are_other_queues(redis):
    await redis.run("RPUSH", "dramatiq:visitors", "a")
    assert await other_queues(redis, "dramatiq") == dict.fromkeys(("second", "second.DQ", "other"))
