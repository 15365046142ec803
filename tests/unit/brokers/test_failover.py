"""Which address of a queue is counted, and what is said about the others."""

import asyncio
import json
from contextlib import AsyncExitStack

import pytest

from tests.unit.brokers.polling import settle
from tests.unit.brokers.replay import check_wording
from tests.unit.fetch.fetch_servers import answer, says, serving
from tools.waiting import eventually
from vacnet.brokers.counts import Count
from vacnet.brokers.failover import STRANDED_POLLS


@pytest.fixture
async def first(start_redis):
    return await start_redis()


@pytest.fixture
async def second(start_redis):
    """Return a server on which two jobs wait."""
    redis = await start_redis("--repl-diskless-sync-delay 0")
    await redis.run("LPUSH", "jobs", "a", "b")
    return redis


@pytest.fixture
def both(first, second, queue):
    return queue(f"{first.url};{second.url}")


async def warnings(polled, polls=STRANDED_POLLS):
    for _ in range(polls):
        await polled.count()
    return [problem.code for problem in polled.counter.problems()]


async def test_the_first_address_is_counted(both):
    assert await both.waiting() == 0


async def test_the_second_address_is_counted_until_the_first_is_back(both, first):
    first.stop()
    assert await both.waiting() == 2
    await first.start()
    async with asyncio.timeout(60):
        while await both.waiting():
            pass


async def test_an_address_that_was_down_is_not_waited_for_while_any_other_answers(
    first, second, start_redis, queue
):
    third = await start_redis()
    jobs = queue(f"{first.url};{second.url};{third.url}")
    first.stop()
    await jobs.count()
    await first.start()
    first.hang()
    third.stop()
    poll = asyncio.create_task(jobs.waiting())
    await eventually(poll.done, "the second address is counted", seconds=3)
    assert poll.result() == 2


async def test_an_address_that_was_down_is_waited_for_if_the_others_fail(both, first, second):
    first.stop()
    await both.count()
    await first.start()
    first.hang()
    second.stop()
    poll = asyncio.create_task(both.waiting())
    await eventually(lambda: first.held)
    await settle()
    first.resume()
    assert await poll == 0


async def test_if_all_fail_the_problem_is_that_of_the_first(both, first, second):
    await first.run("CONFIG", "SET", "requirepass", "other")
    second.stop()
    assert await both.failure() == "queue.wrong-password"


async def test_a_master_is_preferred_to_a_replica(both, first):
    await first.run_all(("REPLICAOF", "127.0.0.1", 1), ("ACL", "SETUSER", "default", "-role"))
    assert await both.waiting() == 2


async def test_a_job_that_is_taken_at_another_address_moves_the_queue(both, second):
    await both.count()
    await second.run("RPOP", "jobs")
    assert await both.count() == Count(0, has_moved=True)


@pytest.mark.parametrize(
    ("at_each_address", "running"),
    [
        pytest.param([0, 0, 0], 0, id="none"),
        pytest.param([0, 0, 5], 1, id="only elsewhere"),
        pytest.param([2, 0, 5], 2, id="here too"),
    ],
)
async def test_workers_that_have_failed_over_do_not_look_idle(queue, at_each_address, running):
    async with AsyncExitStack() as servers:
        stories = (says(answer(json.dumps([0, jobs]).encode())) for jobs in at_each_address)
        urls = [(await servers.enter_async_context(serving(one))).url() for one in stories]
        assert (await queue(";".join(urls), "http", waiting="[0]", running="[1]").count()).running == running


# --- what the count leaves out ----------------------------------------------------------------------


@pytest.mark.parametrize("jobs_at_first", ["", "abc"], ids=["fewer at the first", "more at the first"])
async def test_jobs_at_another_address_are_reported_after_some_polls(both, first, jobs_at_first):
    await first.run_all(*(("LPUSH", "jobs", job) for job in jobs_at_first))
    assert await warnings(both, STRANDED_POLLS - 1) == []
    assert await warnings(both, 1) == ["queue.stranded"]
    check_wording(both.counter.problems()[0])


async def test_the_report_ends_when_a_job_is_taken_there(both, second):
    await warnings(both)
    await second.run("RPOP", "jobs")
    assert await warnings(both, 1) == []


async def test_an_empty_queue_at_another_address_is_not_reported(first, second, queue):
    assert await warnings(queue(f"{second.url};{first.url}")) == []


async def test_two_addresses_of_one_queue_are_not_reported(second, queue):
    assert await warnings(queue(f"{second.url};{second.url}/0")) == []


async def test_the_copy_on_a_replica_is_not_reported(both, second):
    await second.run_all(("REPLICAOF", "127.0.0.1", 1), ("ACL", "SETUSER", "default", "-role"))
    assert await warnings(both) == []


async def test_an_address_that_is_down_is_reported_only_by_the_check(both, first):
    first.stop()
    assert await warnings(both, 1) == []
    (problem,) = both.counter.failover.problems(with_outages=True)
    check_wording(problem)


async def test_an_address_with_a_wrong_password_is_reported(both, first):
    await first.run("CONFIG", "SET", "requirepass", "other")
    assert await warnings(both, 1) == ["queue.wrong-password"]


async def test_nothing_is_added_to_a_failure_of_all_addresses(both, first, second):
    await second.run("CONFIG", "SET", "requirepass", "other")
    first.stop()
    await both.failure()
    assert both.counter.problems() == []


async def test_other_addresses_over_http_are_not_reported(queue):
    async with serving(says(answer(b"0"))) as good, serving(says(answer(status="403 Forbidden"))) as bad:
        assert await warnings(queue(f"{good.url()};{bad.url()}", "http"), 1) == []
