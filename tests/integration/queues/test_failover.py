"""Which of two real Redis servers is counted."""

import asyncio
import signal

import pytest

from tests import wording
from tests.integration.queues.brokers import PASSWORD, Redis
from vacnet.brokers.counts import Count
from vacnet.brokers.failover import STRANDED_POLLS
from vacnet.cli.checks.queues import QueueChecks

pytestmark = pytest.mark.engine("redis")


@pytest.fixture
def first(site):
    return Redis(site, "--masterauth", PASSWORD)


@pytest.fixture
def second(site):
    """Return a server on which two jobs wait."""
    redis = Redis(site, "--repl-diskless-sync-delay", "0")
    redis.run("lpush", "jobs", "one", "two")
    return redis


@pytest.fixture
def both(asker, first, second):
    return asker("list", f"{first.url};{second.url}", name="jobs")


@pytest.fixture
async def moved(site, asker, first, second):
    """Return a queue that is connected to the first server by a name that now leads to the second."""
    name = site.directory / "broker"
    name.symlink_to(first.directory / "socket")
    queue = asker("list", f"unix://{name}?password={PASSWORD}", name="jobs")
    await queue.count()
    name.unlink()
    name.symlink_to(second.directory / "socket")
    return queue


def demote(redis):
    redis.run("replicaof", "127.0.0.1", "1")


async def test_counting_returns_to_the_first_address(both, first):
    first.stop()
    assert await both.count() == Count(2)
    first.start()
    first.run("lpush", "jobs", "new")
    await both.until(waiting=1)


@pytest.mark.parametrize("jobs_at_first", [0, 5])
async def test_jobs_at_the_second_address_are_reported_until_one_is_taken(both, first, second, jobs_at_first):
    for _ in range(jobs_at_first):
        first.run("lpush", "jobs", "new")
    assert await both.warnings() == ["queue.stranded"]
    wording.check(both.counter.problems()[0])
    second.run("rpop", "jobs")
    assert await both.count() == Count(jobs_at_first, has_moved=True)
    assert both.counter.problems() == []


async def test_two_addresses_of_one_queue_are_neither_added_up_nor_reported(asker, second):
    queue = asker("list", f"{second.url};{second.url}/0", name="jobs")
    for waiting in range(2, 2 * STRANDED_POLLS):
        assert await queue.count() == Count(waiting)
        second.run("lpush", "jobs", "new")
    assert await queue.warnings() == []


async def test_an_address_that_is_down_is_not_reported(both, first):
    first.stop()
    assert await both.warnings() == []


@pytest.mark.parametrize("position", [0, 1])
async def test_the_check_reports_any_address_that_does_not_answer(both, first, second, position):
    (first, second)[position].stop()
    problems = [problem for _, problem in await QueueChecks("").check(both.target)]
    assert [one.code for one in problems] == ["queue.unreachable"]
    wording.check(problems[0])


async def test_an_address_with_a_wrong_password_is_reported(both, first):
    first.change_password("other")
    assert await both.warnings() == ["queue.wrong-password"]


async def test_an_address_that_was_down_is_not_waited_for(both, first, monkeypatch):
    first.stop()
    await both.count()
    first.start()
    first.process.send_signal(signal.SIGSTOP)
    monkeypatch.setattr("vacnet.brokers.poller.TIMEOUT_SECONDS", 3600)
    assert await asyncio.wait_for(both.count(), 60) == Count(2)


async def test_a_name_that_moves_is_followed_at_the_next_reconnection(moved, monkeypatch):
    monkeypatch.setattr("vacnet.brokers.poller.RECONNECT_SECONDS", 0)
    assert await moved.count() == Count(2)


async def test_a_name_is_followed_at_once_if_the_old_master_is_a_stale_replica(moved, first):
    demote(first)
    assert await moved.count() == Count(2)


async def test_reconnecting_misses_neither_a_taken_job_nor_a_new_one(asker, first, monkeypatch):
    monkeypatch.setattr("vacnet.brokers.poller.RECONNECT_SECONDS", 0)
    queue = asker("list", first.url, name="jobs")
    await queue.count()
    first.run("lpush", "jobs", "one")
    first.run("rpop", "jobs")
    await queue.changed()
    assert await queue.count() == Count(0, has_moved=True)
    first.run("lpush", "jobs", "two")
    await queue.changed()


@pytest.mark.parametrize("right", ["+role", "-role"])
async def test_a_master_is_preferred_to_a_replica(both, first, right):
    first.run("acl", "setuser", "default", right)
    await both.count()
    demote(first)
    assert await both.count() == Count(2)


async def test_a_replica_is_counted_only_while_it_is_in_sync(site, asker, first, second):
    first.run("replicaof", "127.0.0.1", str(second.port))
    site.wait(lambda: "connected" in first.run("role"), "the replica is in sync")
    queue = asker("list", first.url, name="jobs")
    assert await queue.count() == Count(2)
    demote(first)
    assert await queue.failure() == "queue.stale-replica"
