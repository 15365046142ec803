"""The age of jobs that have no time of their own, or a wrong one."""

import json

import pytest


async def age(jobs):
    return (await jobs.count()).oldest_seconds


async def test_a_job_is_as_old_as_the_first_poll_that_saw_it(redis, queue, clock):
    await redis.run("LPUSH", "jobs", "old")
    jobs = queue(redis.url)
    assert await age(jobs) is None
    clock.advance(5)
    await redis.run("LPUSH", "jobs", "new")
    await jobs.count()
    clock.advance(5)
    assert await age(jobs) == 10


async def test_the_oldest_task_of_a_moving_backlog_is_as_old_as_the_poll_after_its_arrival(
    redis, queue, clock
):
    jobs = queue(redis.url, "celery", sep=":")
    ages = []
    for poll in range(7):  # two arrive, and one is taken
        await redis.run_all(("LPUSH", "celery", f"{poll}a", f"{poll}b"), ("RPOP", "celery"))
        ages.append(await age(jobs))
        clock.advance(10)
    assert ages == [None, None, 10, 10, 20, 20, 30]


async def test_a_job_that_looks_like_one_before_the_queue_was_empty_is_new(redis, queue):
    jobs = queue(redis.url, "celery")
    for command in (("LPUSH", "celery", "a"), ("DEL", "celery")):
        await redis.run(*command)
        await jobs.count()
    await redis.run("LPUSH", "celery", "a")
    assert await age(jobs) is None


async def test_a_clock_that_is_set_back_gives_no_negative_age(redis, queue, clock):
    await redis.run("LPUSH", "jobs", "a")
    jobs = queue(redis.url)
    await jobs.count()
    clock.START -= 100
    assert await age(jobs) == 0


@pytest.mark.parametrize(
    ("seconds_ago", "expected"),
    [
        pytest.param(100, 105, id="its own time counts"),
        pytest.param(-5, 0, id="it has just been queued again"),
        pytest.param(-100, 5, id="a time in the future"),
        pytest.param(None, 5, id="a time of zero"),
    ],
)
async def test_a_time_that_cannot_be_true_is_ignored(redis, queue, clock, seconds_ago, expected):
    queued_at = 0 if seconds_ago is None else clock.time() - seconds_ago
    await redis.run("LPUSH", "queue:default", json.dumps({"enqueued_at": queued_at}))
    jobs = queue(redis.url, "sidekiq")
    await jobs.count()
    clock.advance(5)
    assert await age(jobs) == expected


async def test_jobs_that_may_not_be_read_are_asked_for_only_once(redis, queue, clock):
    await redis.run_all(("RPUSH", "rq:queue:default", "a"), ("ACL", "SETUSER", "default", "-hget"))
    jobs = queue(redis.url, "rq")
    await jobs.count()
    clock.advance(5)
    assert await age(jobs) == 5
    assert sum(request.startswith("HGET") for request in redis.requests) == 1
