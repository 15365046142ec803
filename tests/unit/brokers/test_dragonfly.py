"""Where Dragonfly differs from Redis. No package has it, so the replies of Redis are rewritten."""

import pytest

SAYS_ITS_NAME = {b"$7\r\nversion\r\n": b"$17\r\ndragonfly_version\r\n"}
CALLS_A_REPLICA_SLAVE = {b"$7\r\nreplica\r\n": b"$5\r\nslave\r\n"}


async def test_hello_always_names_the_version_of_the_protocol(redis, queue):
    await queue(redis.url).count()
    assert {one for one in redis.requests if one.startswith("HELLO")} == {"HELLO 3"}


@pytest.mark.parametrize("failed_transaction", [b"_\r\n", b"*-1\r\n"], ids=["newer", "older"])
async def test_a_job_that_is_taken_at_once_is_seen(redis, queue, failed_transaction):
    redis.rewrites = SAYS_ITS_NAME | {b"_\r\n": failed_transaction}
    jobs = queue(redis.url)
    await jobs.count()
    await redis.run_all(("LPUSH", "jobs", "a"), ("RPOP", "jobs"))
    assert await jobs.has_moved()
    assert not await jobs.has_moved()


@pytest.mark.parametrize("state", [b"$6\r\nonline", b"$11\r\nstable_sync"], ids=["online", "stable_sync"])
async def test_a_replica_in_sync_is_counted(start_redis, queue, state):
    master = await start_redis("--repl-diskless-sync-delay 0")
    replica = await start_redis()
    replica.rewrites = CALLS_A_REPLICA_SLAVE | {b"$9\r\nconnected": state}
    await master.run("LPUSH", "jobs", "a")
    await replica.follow(master)
    assert await queue(replica.url).waiting() == 1


async def test_a_master_is_preferred_to_a_replica_that_refuses_role(redis, start_redis, queue):
    replica = await start_redis()
    replica.rewrites = CALLS_A_REPLICA_SLAVE
    await replica.run_all(("REPLICAOF", "127.0.0.1", 1), ("ACL", "SETUSER", "default", "-role"))
    await redis.run("LPUSH", "jobs", "a")
    assert await queue(f"{replica.url};{redis.url}").waiting() == 1


async def test_a_replica_that_a_sentinel_still_names_is_left(redis, start_sentinel, queue):
    redis.rewrites = CALLS_A_REPLICA_SLAVE
    sentinel = await start_sentinel(redis)
    await redis.run("REPLICAOF", "127.0.0.1", 1)
    assert await queue(sentinel.url, master_name="main").failure() == "queue.master-moved"
