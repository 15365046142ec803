"""The counts on Redis, against the unchanged libraries and their workers."""

import asyncio
import json

import pytest

from tests import wording
from tests.integration.queues.applications import KINDS, Application, kill
from tests.integration.queues.asking import uncounted
from tests.integration.queues.brokers import PASSWORD, Redis
from vacnet.brokers.counts import Count
from vacnet.cli.checks.queues import QueueChecks

pytestmark = [pytest.mark.engine("redis"), pytest.mark.slow]
LATE = json.dumps({"task_acks_late": True})
HOUR = 3600


@pytest.mark.parametrize("kind", KINDS)
async def test_jobs_of_our_queues_wait_whatever_their_priority_and_are_announced(site, asker, kind):
    app = Application(site, kind, Redis(site).url + "/3")
    queue = asker(kind, app.url, name=[app.queue, "second"])
    app.submit(queue="other")
    assert await queue.count() == Count(0, 0)
    app.submit(priority=5)
    await queue.changed()
    assert await queue.count() == Count(1, 0)
    for waiting, job in enumerate([{}, {}, {"priority": 9}, {"queue": "second"}], start=2):
        app.submit(**job)
        assert await queue.count() == Count(waiting, 0)
    assert queue.changes.empty()


@pytest.mark.parametrize("kind", KINDS)
async def test_a_worker_moves_its_own_queue_and_only_when_it_has_a_job(site, asker, kind):
    app = Application(site, kind, Redis(site).url, APP_SETTINGS=LATE)
    queue = asker(kind, app.url, **({"name": "default"} if kind == "bullmq" else {}))
    other = asker(kind, app.url, name="other")
    await other.count()
    job = app.submit(HOUR)
    app.start_worker()
    await queue.until(waiting=0, running=1)
    assert await other.count() == Count(0, 0)
    app.finish(job)
    await queue.until(waiting=0, running=0, has_moved=True)
    site.wait(app.ended, "the job ends")
    await queue.until(running=0, has_moved=False)
    await asyncio.sleep(11)  # for heartbeats and polling
    assert await queue.count() == Count(0, 0)
    for priority in (0, 5):
        job = app.submit(priority=priority)
        site.wait(lambda job=job: job in app.ended(), "a job ends that no count has shown")
        assert (await queue.count()).has_moved
    assert (await other.count(), other.changes.empty()) == (Count(0, 0), True)


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("mistake", ["name", "prefix"])
async def test_the_check_finds_jobs_that_a_wrong_name_or_prefix_hides(site, asker, kind, mistake):
    redis = Redis(site)
    redis.run("lpush", "cache:recent", "not a job")
    app = Application(site, kind, redis.url)
    app.submit()
    (problem,) = await uncounted(asker(kind, app.url, **{"name": app.queue, mistake: "wrong"}))
    wording.check(problem)


@pytest.mark.parametrize("kind", KINDS[1:])
async def test_a_delayed_job_needs_no_worker_until_it_is_due(site, asker, kind):
    app = Application(site, kind, Redis(site).url)
    queue = asker(kind, app.url, name="default")
    app.submit(delay=HOUR)
    assert await queue.count() == Count(0, 0)
    app.submit(delay=0.5, queue="other")
    app.submit(delay=1)
    assert await queue.until(waiting=1) == Count(1, 0)
    assert (await asker(kind, app.url, name="other, default").count()).waiting == 2


@pytest.mark.engine("workers")
@pytest.mark.parametrize(
    ("kind", "index"), [("celery", "unacked_index"), ("dramatiq", "dramatiq:__heartbeats__")]
)
async def test_jobs_held_for_later_count_as_one_for_as_long_as_they_can_be_recovered(
    site, asker, kind, index
):
    redis = Redis(site)
    app, queue = Application(site, kind, redis.url, APP_SETTINGS=LATE), asker(kind, redis.url)
    for _ in range(5):
        app.submit(delay=HOUR)
    app.submit(HOUR, delay=1)
    worker = app.start_worker()
    site.wait(app.started, "the job that is due starts")
    kill(worker)
    assert await queue.count() == Count(0, 2)
    redis.run("del", index)
    assert (await queue.count()).running == 0


@pytest.mark.parametrize("kind", [one for one in KINDS if one.values != ("sidekiq",)])
async def test_a_prefix_is_written_as_in_the_application(site, asker, kind):
    app = Application(site, kind, Redis(site).url, KEY_PREFIX="{shop}", RQ_KEY_PREFIX="{shop}")
    app.submit()
    assert await asker(kind, app.url, name=app.queue, prefix="{shop}").count() == Count(1, 0)
    assert await asker(kind, app.url, name=app.queue).count() == Count(0, 0)


@pytest.mark.engine("workers")
@pytest.mark.parametrize("keys", [{}, {"sep": "-"}], ids=["colon", "dash"])
async def test_celery_with_ten_priorities_and_an_exchange_shows_what_it_fetched_ahead(site, asker, keys):
    settings = {
        "broker_transport_options": {"priority_steps": list(range(10)), "sep": ":", **keys},
        "task_default_exchange": "tasks",
        "task_default_exchange_type": "topic",
        "task_default_routing_key": "task.default",
    }
    app = Application(site, "celery", Redis(site).url, APP_SETTINGS=json.dumps(settings))
    queue = asker("celery", app.url, **keys)
    for priority in range(10):
        app.submit(HOUR, priority=priority)
    assert await queue.count() == Count(10, 0)
    app.start_worker()
    await queue.until(waiting=5, running=4)
    assert await asker("celery", app.url, name="other").count() == Count(0, 0)


@pytest.mark.engine("workers")
async def test_the_check_names_the_sep_with_which_all_priorities_are_counted(site, asker):
    settings = {"broker_transport_options": {"sep": "-"}}
    app = Application(site, "celery", Redis(site).url, APP_SETTINGS=json.dumps(settings))
    for priority in (0, 3, 9):
        app.submit(priority=priority)
    ((_, problem),) = await QueueChecks("").check(asker("celery", app.url).target)
    assert problem.code == "queue.other-sep"
    wording.check(problem)
    queue = asker("celery", app.url, sep="-")
    assert await queue.count() == Count(3, 0)
    assert await QueueChecks("").check(queue.target) == []


@pytest.mark.engine("workers")
async def test_the_check_advises_to_remove_sep_if_the_application_has_not_set_it(site, asker):
    app = Application(site, "celery", Redis(site).url)
    app.submit(priority=3)
    ((_, problem),) = await QueueChecks("").check(asker("celery", app.url, sep=":").target)
    wording.check(problem)


@pytest.mark.engine("workers")
async def test_an_option_for_tls_turns_it_on_as_in_celery(site, asker):
    redis = Redis(site)
    url = f"redis://:{PASSWORD}@127.0.0.1:{redis.tls_port}?ssl_cert_reqs=none"
    Application(site, "celery", url).submit()
    assert await asker("celery", url).count() == Count(1, 0)


@pytest.mark.engine("bullmq")
async def test_no_job_waits_in_a_paused_queue(site, asker):
    app = Application(site, "bullmq", Redis(site).url)
    app.submit()
    app.submit(priority=1)
    app.submit(name="pause")
    assert await asker("bullmq", app.url, name="default").count() == Count(0, 0)


@pytest.mark.engine("workers")
async def test_no_job_waits_while_rq_is_suspended(site, asker):
    app = Application(site, "rq", Redis(site).url)
    app.submit()
    app.command[1:] = ["suspend"]
    assert app.start_worker().wait() == 0
    assert await asker("rq", app.url).count() == Count(0, 0)
