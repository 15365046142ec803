"""Many queues on one connection to Redis."""

import asyncio
from contextlib import AsyncExitStack
from unittest.mock import Mock

import pytest
from redis.exceptions import RedisError, ResponseError

from tests import codes
from tests.unit.brokers.polling import server_at, settle
from tools.waiting import eventually
from vacnet.brokers.connections import RECONNECT_SECONDS, TooLargeError
from vacnet.brokers.redis_pipeline import RedisPipeline, shared_pipeline
from vacnet.brokers.redis_sentinel import make_link
from vacnet.machines.driver import UnavailableError

LENGTH = ("LLEN", "jobs")
CUT_OFF = ("REPLICAOF", "127.0.0.1", 1)
NO_ROLE = ("ACL", "SETUSER", "default", "-role")
NO_HELLO = '--rename-command HELLO ""'


class Listener:
    def __init__(self):
        self.changes = []
        self.gaps = []

    def note_change(self, keys):
        self.changes.append(keys)

    def note_gap(self, generation):
        self.gaps.append(generation)


@pytest.fixture
def listener():
    return Listener()


@pytest.fixture
async def join(listener):
    """Return a function that makes a pipeline for `listener`."""
    async with AsyncExitStack() as cleanup:

        def make(url, **options):
            pipeline = RedisPipeline(server_at(url), "", **options)
            pipeline.join(listener)
            cleanup.push_async_callback(pipeline.leave, listener)
            return pipeline

        yield make


@pytest.fixture
def pipeline(redis, join):
    return join(redis.url)


def together(*requests):
    return asyncio.gather(*requests, return_exceptions=True)


# --- requests ---------------------------------------------------------------------------------------


async def test_equal_requests_are_sent_once(redis, pipeline):
    assert await together(pipeline.run(0, LENGTH), pipeline.run(0, LENGTH)) == [[0], [0]]
    assert redis.requests.count("LLEN jobs") == 1


async def test_no_commands_need_no_connection(redis, pipeline):
    assert await pipeline.run(0) == []
    assert redis.accepted == 0


async def test_a_request_that_is_made_during_another_follows_on_the_same_connection(redis, pipeline):
    await pipeline.run(0, LENGTH)
    redis.hang()
    first = asyncio.create_task(pipeline.run(0, LENGTH))
    await eventually(lambda: redis.held)
    second = asyncio.create_task(pipeline.run(0, ("PING",)))
    await settle()
    redis.resume()
    assert await together(first, second) == [[0], [b"PONG"]]
    assert redis.accepted == 1


async def test_each_request_gets_its_own_database(redis, pipeline):
    await redis.run_all(("SELECT", 2), ("LPUSH", "jobs", "a"))
    for _ in range(2):  # the second round finds the connection in another database
        assert await together(*(pipeline.run(number, LENGTH) for number in (1, 2, 0))) == [[0], [1], [0]]


async def test_select_is_not_sent_for_database_0_after_it_was_refused_for_another(redis, pipeline):
    await redis.run("ACL", "SETUSER", "default", "-select")
    with pytest.raises(ResponseError):
        await pipeline.run(1, LENGTH)
    for _ in range(2):
        assert await pipeline.run(0, LENGTH) == [0]


async def test_an_error_reaches_only_who_asked_for_it(redis, pipeline):
    await redis.run("SET", "text", "a")
    bad, good = await together(pipeline.run(0, ("LLEN", "text")), pipeline.run(0, LENGTH))
    assert isinstance(bad, ResponseError)
    assert good == [0]


async def test_the_requests_behind_a_reply_that_is_too_large_are_sent_again(redis, pipeline, monkeypatch):
    monkeypatch.setattr("vacnet.brokers.connections.BYTES_MAX", 400)
    await redis.run("SET", "text", "x" * 401)
    bad, good = await together(pipeline.run(0, ("GET", "text")), pipeline.run(0, LENGTH))
    assert isinstance(bad, TooLargeError)
    assert good == [0]


async def test_a_caller_that_gives_up_fails_those_who_would_wait_behind_it(redis, pipeline):
    await pipeline.run(0, LENGTH)
    redis.hang()
    impatient = asyncio.create_task(pipeline.run(0, LENGTH))
    other = asyncio.create_task(pipeline.run(0, ("PING",)))
    await eventually(lambda: redis.held)
    impatient.cancel()
    await settle()
    assert isinstance(other.exception(), TimeoutError)


async def test_a_caller_that_gives_up_when_its_reply_has_come_keeps_the_connection(redis, pipeline):
    async def ask_and_cancel_the_other():
        await pipeline.run(0, LENGTH)
        other.cancel()

    first = asyncio.create_task(ask_and_cancel_the_other())
    other = asyncio.create_task(pipeline.run(0, LENGTH))
    await together(first, other)
    await pipeline.run(0, LENGTH)
    assert redis.accepted == 1


# --- the connection ---------------------------------------------------------------------------------


async def test_the_connection_ends_with_the_last_listener(redis, pipeline, listener):
    other = Listener()
    pipeline.join(other)
    await pipeline.run(0, LENGTH)
    await pipeline.leave(other)
    await pipeline.run(0, LENGTH)
    assert redis.accepted == 1
    await pipeline.leave(listener)
    await eventually(lambda: not redis.clients, "the connection is closed")


@pytest.mark.parametrize(("seconds", "connections"), [(0, 1), (RECONNECT_SECONDS, 2)], ids=["new", "old"])
async def test_only_an_old_connection_is_renewed(redis, pipeline, clock, seconds, connections):
    await pipeline.run(0, LENGTH)
    clock.advance(seconds)
    pipeline.renew_if_old()
    await pipeline.run(0, LENGTH)
    assert redis.accepted == connections


async def test_a_connection_is_not_renewed_during_a_request(redis, pipeline, clock):
    await pipeline.run(0, LENGTH)
    redis.hang()
    request = asyncio.create_task(pipeline.run(0, LENGTH))
    await eventually(lambda: redis.held)
    clock.advance(RECONNECT_SECONDS)
    pipeline.renew_if_old()
    redis.resume()
    assert await request == [0]


@pytest.mark.parametrize(("seconds", "reads"), [(0, 1), (RECONNECT_SECONDS, 2)], ids=["soon", "later"])
async def test_the_certificates_are_read_once_a_minute_during_an_outage(
    redis, join, clock, monkeypatch, seconds, reads
):
    read = Mock(wraps=make_link)
    monkeypatch.setattr("vacnet.brokers.redis_pipeline.make_link", read)
    pipeline = join(redis.url)
    redis.stop()
    await together(pipeline.run(0, LENGTH))
    clock.advance(seconds)
    await together(pipeline.run(0, LENGTH))
    assert read.call_count == reads


@pytest.mark.parametrize(
    ("url", "options", "is_shared"),
    [
        pytest.param("redis://127.0.0.1:1/5", {}, True, id="another database"),
        pytest.param("redis://:other@127.0.0.1:1", {}, False, id="another password"),
        pytest.param("redis://127.0.0.1:1", {"tracks": False}, False, id="without tracking"),
    ],
)
def test_a_pipeline_is_shared_by_those_who_log_in_alike(url, options, is_shared):
    usual = shared_pipeline(server_at("redis://127.0.0.1:1"), "")
    assert (shared_pipeline(server_at(url), "", **options) is usual) is is_shared


# --- listeners --------------------------------------------------------------------------------------


@pytest.mark.parametrize(("tracks", "changes"), [(True, [{"jobs"}]), (False, [])], ids=["tracks", "does not"])
async def test_listeners_hear_of_changed_keys(redis, join, listener, tracks, changes):
    pipeline = join(redis.url, tracks=tracks)
    await pipeline.run(0, LENGTH)
    await redis.run("LPUSH", "jobs", "a")
    await pipeline.run(0, LENGTH)
    assert listener.changes == changes
    assert pipeline.generation == 0


async def test_listeners_hear_of_a_gap_after_a_flush(redis, pipeline, listener, quick_retries):
    await pipeline.run(0, LENGTH)
    await redis.run("FLUSHALL")
    await eventually(lambda: listener.gaps)
    assert listener.gaps == [1]


async def test_listeners_hear_of_a_lost_connection_without_asking(redis, pipeline, listener, quick_retries):
    await pipeline.run(0, LENGTH)
    redis.disconnect()
    await eventually(lambda: listener.gaps)


async def test_a_server_that_is_waited_for_twice_is_reported_once(redis, pipeline, listener, quick_retries):
    pipeline.report_when_back()
    pipeline.report_when_back()
    await eventually(lambda: listener.gaps)
    await settle()
    assert listener.gaps == [0]


async def test_a_server_that_refuses_the_login_is_back(redis, pipeline, listener, quick_retries):
    await redis.run("CONFIG", "SET", "requirepass", "other")
    pipeline.report_when_back()
    await eventually(lambda: listener.gaps)


@pytest.mark.parametrize("reply", [b"-LOADING Redis is loading", b"?nonsense"], ids=["busy", "nonsense"])
async def test_a_server_is_not_back_while_it_cannot_answer(redis, pipeline, listener, quick_retries, reply):
    redis.rewrites = {b"+OK": reply}
    with pytest.raises(RedisError):
        await pipeline.run(0, LENGTH)
    pipeline.report_when_back()
    await eventually(lambda: redis.accepted > 3 or listener.gaps)
    assert not listener.gaps


# --- roles ------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("options", "commands", "is_replica"),
    [
        pytest.param("", [], False, id="a master"),
        pytest.param(NO_HELLO, [], False, id="a master without HELLO"),
        pytest.param("", [CUT_OFF, NO_ROLE], True, id="a replica that forbids ROLE"),
        pytest.param(NO_HELLO, [CUT_OFF, NO_ROLE], False, id="a replica that tells nothing"),
    ],
)
async def test_the_role_is_found_with_any_command_that_is_allowed(
    start_redis, join, options, commands, is_replica
):
    redis = await start_redis(options)
    await redis.run_all(*commands)
    assert await join(redis.url).check_role() is is_replica


async def test_a_master_is_not_asked_for_role(redis, pipeline):
    await pipeline.check_role()
    assert "ROLE" not in redis.requests


async def test_a_command_that_was_refused_is_not_sent_again(redis, pipeline):
    await redis.run_all(CUT_OFF, NO_ROLE)
    await pipeline.check_role()
    await pipeline.check_role()
    assert redis.requests.count("ROLE") == 1


async def test_a_replica_in_sync_is_used(start_redis, join):
    master = await start_redis("--repl-diskless-sync-delay 0")
    replica = await start_redis()
    await replica.follow(master)
    assert await join(replica.url).check_role()


async def test_a_replica_that_is_cut_off_is_refused_and_left(redis, pipeline):
    await redis.run(*CUT_OFF)
    with codes.raises(UnavailableError, "queue.stale-replica"):
        await pipeline.check_role()
    pipeline.renew_if_old()
    await eventually(lambda: 1 not in redis.clients, "the connection is closed")


async def test_a_sentinel_is_not_taken_for_a_master(redis, start_sentinel, join):
    sentinel = await start_sentinel(redis)
    with codes.raises(UnavailableError, "queue.is-sentinel"):
        await join(sentinel.url.replace("sentinel", "redis")).check_role()
