"""The age of the oldest waiting job, and the counters of a whole queue, with the unchanged libraries."""

import time
from datetime import UTC, datetime

import pytest

from tests.integration.queues.applications import KINDS, Application
from tests.integration.queues.brokers import Redis
from tests.integration.queues.test_redis import RIGHTS, add_user
from vacnet.agent.workers.news import QueueCounters

pytestmark = [pytest.mark.engine("redis"), pytest.mark.slow]
WITH_TIMES = [one for one in KINDS if one.values[0] != "celery"]
ROUNDING_SECONDS = 0.002


async def assert_age(queue, queued_from, queued_by):
    least = time.time() - queued_by - ROUNDING_SECONDS
    count = await queue.ask()
    assert least <= count.oldest_seconds <= time.time() - queued_from + ROUNDING_SECONDS


@pytest.mark.parametrize("priority", [0, 5])
@pytest.mark.parametrize("kind", WITH_TIMES)
async def test_the_first_poll_tells_when_the_oldest_job_was_queued(site, asker, kind, priority):
    app = Application(site, kind, Redis(site).url + "/1")
    app.submit(queue="other")
    app.submit(delay=3600)
    assert (await asker(kind, app.url, name=app.queue).ask()).oldest_seconds is None
    before = time.time()
    app.submit(queue="second", priority=priority)
    after = time.time()
    site.wait(lambda: time.time() > after + 0.3, "the job is older than the next")
    app.submit()
    await assert_age(asker(kind, app.url, name=[app.queue, "second"]), before, after)


@pytest.mark.parametrize("kind", [one for one in KINDS if one.values[0] in {"rq", "bullmq"}])
async def test_a_delayed_job_waits_from_when_it_is_due(site, asker, kind):
    app = Application(site, kind, Redis(site).url)
    queue, before = asker(kind, app.url, name=app.queue), time.time()
    app.submit(delay=3)
    after = time.time()
    await queue.until(waiting=1)
    await assert_age(queue, before + 2, after + 3.01)  # RQ rounds to seconds


@pytest.mark.engine("workers")
async def test_a_task_of_celery_is_as_old_as_the_first_poll_that_saw_it(site, asker):
    redis = Redis(site)
    app = Application(site, "celery", redis.url)
    queue = asker("celery", app.url)
    for _ in range(3):
        app.submit()
    before = time.time()
    assert (await queue.ask()).oldest_seconds is None
    after = time.time()
    redis.run("rpop", "celery")
    await assert_age(queue, before, after)
    redis.run("rpop", "celery")
    app.submit()
    await assert_age(queue, before, after)
    redis.run("rpop", "celery")
    redis.run("rpop", "celery")
    app.submit()
    assert (await queue.ask()).oldest_seconds is None


async def test_equal_entries_that_pass_through_a_list_do_not_age(site, asker):
    redis = Redis(site)
    queue = asker("list", redis.url, name="jobs")
    redis.run("lpush", "jobs", "tick")
    await queue.ask()
    assert (await queue.ask()).oldest_seconds > 0
    redis.run("rpoplpush", "jobs", "jobs")
    assert (await queue.ask()).oldest_seconds is None


@pytest.mark.engine("workers")
async def test_a_job_with_the_id_of_an_earlier_one_has_its_own_age(site, asker):
    redis = Redis(site)
    Application(site, "rq", redis.url).submit()
    queue = asker("rq", redis.url)
    await queue.ask()
    job = redis.run("rpoplpush", "rq:queue:default", "rq:queue:default")
    now = datetime.now(UTC)
    redis.run("hset", f"rq:job:{job}", "enqueued_at", now.isoformat())
    await assert_age(queue, now.timestamp(), now.timestamp())


async def test_a_time_that_no_clock_can_show_gives_no_age(site, asker):
    redis = Redis(site)
    redis.run("lpush", "bull:jobs:wait", "1")
    redis.run("hset", "bull:jobs:1", "timestamp", "-1e308", "opts", '{"delay": -1e308}')
    assert (await asker("bullmq", redis.url, name="jobs").ask()).oldest_seconds is None


@pytest.mark.engine("bullmq")
async def test_the_jobs_of_a_paused_queue_do_not_age_the_others(site, asker):
    redis = Redis(site)
    app = Application(site, "bullmq", redis.url)
    app.submit(queue="second", priority=5)
    redis.run("hset", "bull:second:meta", "paused", "1")
    after = time.time()
    site.wait(lambda: time.time() > after + 0.3, "the job is older than the next")
    before = time.time()
    app.submit()
    await assert_age(asker("bullmq", app.url, name=[app.queue, "second"]), before, time.time())


@pytest.mark.engine("workers")
async def test_a_user_who_may_not_read_jobs_still_counts_them(site, asker):
    redis = Redis(site)
    Application(site, "rq", redis.url).submit()
    keys = ("~rq:queue:*", "~rq:scheduled:*", "~rq:wip:*", "~rq:suspended")
    queue = asker("rq", add_user(redis, *keys, *RIGHTS))
    assert [(await queue.ask()).waiting for _ in range(2)] == [1, 1]
    assert redis.run("acl", "log").startswith("count\n1\n")


@pytest.mark.engine("sidekiq")
async def test_the_counters_of_sidekiq_are_those_of_a_target_that_has_all_its_queues(site, asker):
    app = Application(site, "sidekiq", Redis(site).url)
    queue = asker("sidekiq", app.url)
    app.submit()
    app.submit("not a number")
    assert (await queue.ask()).counters == QueueCounters(0, 0)
    app.start_worker()
    await queue.until(counters=QueueCounters(2, 1))
    app.submit(queue="other")
    assert (await queue.ask()).counters is None
