"""Following the master that the Sentinels name."""

import asyncio
from unittest.mock import Mock

import pytest

from tests.unit.brokers.polling import settle
from tests.unit.brokers.redis_replay import Sentinel
from tests.unit.brokers.replay import check_wording
from tools.waiting import eventually
from vacnet.brokers.connections import RECONNECT_SECONDS, Link
from vacnet.brokers.redis_sentinel import ANSWER_SECONDS, LINGER_SECONDS, OTHERS_SECONDS, POLL_SECONDS

ASKED = "SENTINEL MASTER main"
AFTER_A_FAILOVER = {b"config-epoch\r\n$1\r\n0": b"config-epoch\r\n$1\r\n1"}
NONSENSE = {b"config-epoch": b"other-field-"}


@pytest.fixture
async def master(redis):
    await redis.run("LPUSH", "jobs", "a")
    return redis


@pytest.fixture
async def other(start_redis):
    """Return a server with two jobs, where `master` has one."""
    redis = await start_redis()
    await redis.run("LPUSH", "jobs", "a", "b")
    return redis


@pytest.fixture
async def sentinel(start_sentinel, master):
    return await start_sentinel(master)


@pytest.fixture
def behind(queue):
    """Return a function that makes a queue behind these Sentinels."""

    def make(*sentinels, **keys):
        return queue(";".join(one.url for one in sentinels), **{"master_name": "main", **keys})

    return make


async def next_round(clock, sentinel):
    """Let the Sentinel be asked again."""
    before = sentinel.requests.count(ASKED)
    await settle()
    clock.advance(POLL_SECONDS)
    await eventually(lambda: sentinel.requests.count(ASKED) > before, "the Sentinel is asked", seconds=30)
    await settle()


async def test_the_master_is_counted(sentinel, behind):
    assert await behind(sentinel).waiting() == 1


async def test_a_sentinel_without_hello_is_understood(start_redis, master, behind):
    sentinel = await start_redis('--sentinel --rename-command HELLO ""', Sentinel)
    await sentinel.point_to(master)
    assert await behind(sentinel).waiting() == 1


@pytest.mark.parametrize("order", [1, -1], ids=["listed last", "listed first"])
async def test_the_sentinel_that_knows_the_latest_failover_is_believed(
    start_sentinel, sentinel, other, behind, order
):
    newer = await start_sentinel(other)
    newer.rewrites = AFTER_A_FAILOVER
    assert await behind(*[sentinel, newer][::order]).waiting() == 2


async def test_the_first_connection_waits_a_little_for_a_slower_sentinel(
    start_sentinel, sentinel, other, behind, monkeypatch
):
    monkeypatch.setattr("vacnet.brokers.redis_sentinel.OTHERS_SECONDS", ANSWER_SECONDS)
    slower = await start_sentinel(other)
    slower.rewrites = AFTER_A_FAILOVER
    slower.hang()
    poll = asyncio.create_task(behind(slower, sentinel).waiting())
    await eventually(lambda: ASKED in sentinel.requests and slower.held)
    await settle()
    slower.resume()
    assert await poll == 2


async def test_a_sentinel_that_hangs_delays_the_first_count_only_a_little(
    start_sentinel, sentinel, master, behind, clock
):
    hung = await start_sentinel(master)
    hung.hang()
    poll = asyncio.create_task(behind(hung, sentinel).waiting())
    await eventually(lambda: ASKED in sentinel.requests)
    await settle()
    clock.advance(OTHERS_SECONDS)
    assert await poll == 1


async def test_a_master_that_does_not_know_that_it_was_replaced_is_left(
    master, sentinel, other, behind, clock
):
    jobs = behind(sentinel)
    await jobs.count()
    await sentinel.point_to(other)
    await next_round(clock, sentinel)
    await eventually(lambda: not master.clients, "the old master is left")
    assert await jobs.waiting() == 2


@pytest.mark.parametrize("is_sentinel_up", [True, False], ids=["it is still named", "no Sentinel answers"])
async def test_a_master_is_kept_until_another_is_named(master, sentinel, behind, clock, is_sentinel_up):
    jobs = behind(sentinel)
    await jobs.count()
    if not is_sentinel_up:
        sentinel.rewrites = NONSENSE
    await next_round(clock, sentinel)
    await jobs.count()
    assert master.accepted == 1


async def test_a_master_that_has_become_a_replica_is_not_counted(master, sentinel, behind):
    await master.run("REPLICAOF", "127.0.0.1", 1)
    problem = await behind(sentinel).problem()
    assert problem.code == "queue.master-moved"
    check_wording(problem)


async def test_a_master_that_is_down_is_named(master, sentinel, behind):
    master.stop()
    problem = await behind(sentinel).problem()
    assert problem.code == "queue.master-unreachable"
    assert str(master.port) in str(problem)


# --- Sentinels that do not help ---------------------------------------------------------------------

MISTAKES = {
    "master's name": ([], {"master_name": "other"}, "queue.unknown-master"),
    "password": ([("ACL", "SETUSER", "default", ">right")], {}, "queue.wrong-password"),
    "rights": ([("ACL", "SETUSER", "default", "-sentinel")], {}, "queue.forbidden"),
}


@pytest.mark.parametrize("case", MISTAKES)
async def test_a_mistake_is_named_rather_than_an_outage(start_sentinel, master, sentinel, behind, case):
    commands, keys, code = MISTAKES[case]
    await sentinel.run_all(*commands)
    down = await start_sentinel(master)
    down.stop()
    problem = await behind(down, sentinel, **keys).problem()
    assert problem.code == code
    check_wording(problem)


async def test_a_server_that_is_no_sentinel_is_named_rather_than_an_outage(master, sentinel, queue):
    sentinel.stop()
    problem = await queue(f"{sentinel.url};sentinel://127.0.0.1:{master.port}", master_name="main").problem()
    assert problem.code == "queue.no-sentinel"
    check_wording(problem)


async def test_a_sentinel_that_hangs_is_given_up(sentinel, behind, clock):
    sentinel.hang()
    poll = asyncio.create_task(behind(sentinel).failure())
    await eventually(lambda: sentinel.held)
    clock.advance(ANSWER_SECONDS)
    assert await poll == "queue.no-sentinel"


@pytest.mark.parametrize(
    ("fault", "in_health", "in_check"),
    [
        pytest.param("none", [], [], id="none"),
        pytest.param("down", [], ["queue.unreachable"], id="an outage"),
        pytest.param("password", ["queue.wrong-password"], ["queue.wrong-password"], id="a mistake"),
    ],
)
async def test_one_sentinel_of_two_is_reported(
    start_sentinel, master, sentinel, behind, fault, in_health, in_check
):
    faulty = await start_sentinel(master)
    if fault == "down":
        faulty.stop()
    if fault == "password":
        await faulty.run("ACL", "SETUSER", "default", ">other")
    jobs = behind(faulty, sentinel)
    await jobs.count()
    assert [one.code for one in jobs.counter.problems()] == in_health
    assert [one.code for one in jobs.counter.failover.problems(with_outages=True)] == in_check


# --- connections to the Sentinels -------------------------------------------------------------------


async def test_all_queues_ask_on_one_connection_for_as_long_as_they_are_connected(sentinel, behind, clock):
    await behind(sentinel).count()
    await behind(sentinel, name="mail").count()
    clock.advance(LINGER_SECONDS)
    await next_round(clock, sentinel)
    assert sentinel.accepted == 1


async def test_the_sentinels_are_left_a_while_after_the_last_queue(sentinel, behind, clock):
    jobs = behind(sentinel)
    await jobs.count()
    await jobs.counter.close()
    await next_round(clock, sentinel)
    assert sentinel.clients
    clock.advance(LINGER_SECONDS)
    await eventually(lambda: not sentinel.clients, "the Sentinel is left")


@pytest.mark.parametrize(("seconds", "reads"), [(0, 1), (RECONNECT_SECONDS, 2)], ids=["soon", "later"])
async def test_the_certificates_are_read_once_a_minute_while_a_sentinel_fails(
    sentinel, behind, clock, monkeypatch, seconds, reads
):
    read = Mock(wraps=Link)
    monkeypatch.setattr("vacnet.brokers.redis_sentinel.Link", read)
    await behind(sentinel).count()
    sentinel.rewrites = NONSENSE
    await next_round(clock, sentinel)
    await eventually(lambda: not sentinel.clients, "the answer is refused")
    clock.advance(seconds + POLL_SECONDS)
    await eventually(lambda: sentinel.accepted > 1, "the Sentinel is tried again")
    assert read.call_count == reads
