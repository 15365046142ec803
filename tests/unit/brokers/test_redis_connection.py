"""One connection to Redis, and what its refusals mean."""

from contextlib import ExitStack

import pytest
from redis.exceptions import RedisError

from tests.unit.brokers.polling import server_at
from tests.unit.brokers.replay import check_wording
from tools.waiting import eventually
from vacnet.brokers.connections import Link
from vacnet.brokers.redis_connection import RedisConnection, is_busy, refusal, scored

NO_HELLO = '--rename-command HELLO ""'
"""As with Redis 5 and some proxies."""


@pytest.fixture
async def connect():
    with ExitStack() as cleanup:

        def make(url):
            server = server_at(url)
            connection = RedisConnection(Link(server, ""), int(server.database))
            cleanup.callback(connection.abort)
            return connection

        yield make


PASSWORD = ("CONFIG", "SET", "requirepass", "right")
CUT_OFF = ("REPLICAOF", "127.0.0.1", 1)
REFUSALS = {
    "no password": ("", [PASSWORD], "//", "queue.wrong-password"),
    "a wrong password": ("", [PASSWORD], "//:wrong@", "queue.wrong-password"),
    "a needless password": (NO_HELLO, [], "//:needless@", "queue.no-password-needed"),
    "no right to the key": ("", [("ACL", "SETUSER", "default", "resetkeys")], "//", "queue.forbidden"),
    "another type": ("", [("SELECT", 1), ("SET", "jobs", "text")], "//", "queue.wrong-type"),
    "no such database": ("--databases 1", [], "//", "queue.no-database"),
    "a cluster": ("--cluster-enabled yes", [], "//", "queue.cluster"),
    "no master": ("--replica-serve-stale-data no", [CUT_OFF], "//", "queue.busy"),
    "no such command": ('--rename-command LLEN ""', [], "//", "queue.refused"),
}
"""The server's options and commands, the start of the address, and the problem."""


@pytest.mark.parametrize("case", REFUSALS)
async def test_a_refusal_is_explained(start_redis, connect, case):
    options, commands, login, code = REFUSALS[case]
    redis = await start_redis(options)
    await redis.run_all(*commands)
    with pytest.raises(RedisError) as caught:
        await connect(f"{redis.url}/1".replace("//", login)).run(("LLEN", "jobs"))
    assert refusal(caught.value).code == code
    assert is_busy(caught.value) is (code == "queue.busy")
    check_wording(refusal(caught.value))


async def test_a_server_that_is_out_of_memory_is_named(start_redis, connect):
    redis = await start_redis("--maxmemory 1")
    with pytest.raises(RedisError) as caught:
        await connect(redis.url).run(("LPUSH", "jobs", "a"))
    assert refusal(caught.value).code == "queue.out-of-memory"


async def test_a_lost_connection_is_no_refusal(redis, connect):
    connection = connect(redis.url)
    await connection.run(("LLEN", "jobs"))
    redis.disconnect()
    with pytest.raises(RedisError) as caught:
        await connection.run(("LLEN", "jobs"))
    assert refusal(caught.value) is None
    assert not is_busy(caught.value)


async def test_a_user_logs_in_with_its_password(redis, connect):
    await redis.run("ACL", "SETUSER", "counter", "on", ">right", "+@all")
    connection = connect(redis.url.replace("//", "//counter:right@"))
    assert await connection.run(("ACL", "WHOAMI")) == [b"counter"]


@pytest.mark.parametrize("options", ["", NO_HELLO], ids=["RESP3", "RESP2"])
@pytest.mark.parametrize("scores", [{}, {b"a": 1.5, b"b": 2}], ids=["empty", "two members"])
async def test_scores_are_read_in_both_versions_of_the_protocol(start_redis, connect, options, scores):
    redis = await start_redis(options)
    await redis.run_all(*(("ZADD", "due", score, member) for member, score in scores.items()))
    (reply,) = await connect(redis.url).run(("ZRANGE", "due", 0, -1, "WITHSCORES"))
    assert scored(reply) == scores


async def test_a_key_that_was_read_is_reported_when_it_changes(redis, connect):
    reports = []
    connection = connect(redis.url)
    await connection.run(("PING",))
    await connection.track(reports.append)
    await connection.run(("LLEN", "jobs"))
    connection.start_listening(lambda: reports.append("lost"))
    await redis.run("LPUSH", "jobs", "a")
    await redis.run("FLUSHALL")
    await eventually(lambda: len(reports) == 2)
    redis.disconnect()
    await eventually(lambda: len(reports) == 3)
    assert reports == [[b"jobs"], [], "lost"]


async def test_a_server_that_forbids_tracking_is_still_used(redis, connect):
    await redis.run("ACL", "SETUSER", "default", "-client")
    connection = connect(redis.url)
    await connection.run(("PING",))
    await connection.track(print)
    assert await connection.run(("LLEN", "jobs")) == [0]


async def test_a_server_that_is_too_busy_for_tracking_is_not_kept(redis, connect):
    redis.rewrites = {b"+OK": b"-BUSY Redis is busy running a script."}
    connection = connect(redis.url)
    await connection.run(("PING",))
    with pytest.raises(RedisError):
        await connection.track(print)
