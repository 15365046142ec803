"""Polling one address: when the connection is kept, and how long an answer may take."""

from contextlib import AsyncExitStack

import pytest

from tests.unit.brokers.polling import settle
from tools.waiting import eventually
from vacnet.agent.queues.asking import TIMEOUT_SECONDS
from vacnet.brokers.connections import RECONNECT_SECONDS
from vacnet.brokers.counts import Count
from vacnet.brokers.poller import Poller
from vacnet.config.queue import QUEUE


@pytest.fixture
async def make_poller():
    async with AsyncExitStack() as cleanup:

        def make(url):
            queue = QUEUE({"kind": "list", "url": url, "name": "jobs"})
            made = Poller(queue, queue.servers()[0], "")
            cleanup.push_async_callback(made.close)
            return made

        yield make


@pytest.fixture
def poller(redis, make_poller):
    return make_poller(redis.url)


@pytest.mark.parametrize(("seconds", "connections"), [(0, 1), (RECONNECT_SECONDS, 2)], ids=["new", "old"])
async def test_a_connection_is_kept_for_a_minute(redis, poller, clock, seconds, connections):
    await poller.count()
    clock.advance(seconds)
    await poller.count()
    assert redis.accepted == connections


async def test_renewing_the_connection_does_not_hide_a_job_that_was_taken(redis, poller, clock):
    await poller.count()
    await redis.run_all(("LPUSH", "jobs", "a"), ("RPOP", "jobs"))
    clock.advance(RECONNECT_SECONDS)
    assert await poller.count() == Count(0, has_moved=True)


async def test_a_shared_connection_is_renewed_without_a_second_count(redis, poller, clock):
    await poller.count(may_share=True)
    clock.advance(RECONNECT_SECONDS)
    await poller.count(may_share=True)
    assert redis.requests.count("LLEN jobs") == 2


async def test_a_queue_has_its_own_connection_only_while_it_has_workers(redis, poller, make_poller):
    await make_poller(redis.url).count(may_share=True)
    await poller.count(may_share=True)
    assert redis.accepted == 1
    await poller.count(may_share=False)
    assert redis.accepted == 2
    await poller.count(may_share=True)
    await eventually(lambda: len(redis.clients) == 1, "its own connection is closed")


async def test_a_connection_that_was_dropped_costs_no_count(redis, poller):
    await poller.count()
    redis.disconnect()
    assert await poller.count() == Count(0)


async def test_the_problem_lasts_until_the_next_count(redis, poller):
    redis.stop()
    assert await poller.count() is None
    assert poller.problem.code == "queue.unreachable"
    await redis.start()
    await poller.count()
    assert poller.problem is None


async def test_a_poll_that_runs_is_not_started_again(poller):
    poll = poller.poll()
    assert poller.poll() is poll
    await poll
    assert poller.poll() is not poll


async def test_closing_ends_a_poll_that_hangs(redis, poller):
    redis.hang()
    poll = poller.poll()
    await eventually(lambda: redis.held)
    await poller.close()
    assert poll.cancelled()


async def has_timed_out(redis, poller, clock, seconds):
    """Return whether a poll fails if the server hangs for so long."""
    redis.hang()
    poll = poller.poll()
    await eventually(lambda: redis.held)
    clock.advance(seconds)
    await settle()
    redis.resume()
    return await poll is None and poller.problem.code == "queue.timeout"


@pytest.mark.parametrize(
    ("addresses", "part", "times_out"),
    [
        pytest.param(1, 0.5, False, id="one address, half of the time"),
        pytest.param(1, 1, True, id="one address, all of it"),
        pytest.param(2, 0.5, True, id="two addresses, half of the time"),
    ],
)
async def test_time_is_left_for_the_other_addresses(redis, make_poller, clock, addresses, part, times_out):
    poller = make_poller(";".join([redis.url] * addresses))
    assert await has_timed_out(redis, poller, clock, part * TIMEOUT_SECONDS) is times_out


async def test_an_old_connection_that_hangs_leaves_time_for_a_new_one(redis, poller, clock):
    await poller.count()
    assert not await has_timed_out(redis, poller, clock, TIMEOUT_SECONDS / 2)
    assert redis.accepted == 2


async def test_a_server_that_has_just_failed_gets_one_attempt_with_all_the_time(redis, poller, clock):
    redis.stop()
    await poller.count()
    await redis.start()
    assert await has_timed_out(redis, poller, clock, TIMEOUT_SECONDS)
