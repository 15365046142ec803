"""Which other queues of a real Redis `config check` reports. `test_libraries.py` has the real libraries."""

import pytest

from tests import wording
from tests.integration.queues.asking import uncounted
from tests.integration.queues.brokers import Redis

pytestmark = pytest.mark.engine("redis")


@pytest.fixture
def redis(site, monkeypatch):
    """Return a server on which a job waits in RQ's usual queue."""
    monkeypatch.setattr("vacnet.cli.checks.similar_queues.WATCH_SECONDS", 0)
    server = Redis(site)
    server.run("lpush", "rq:queue:default", "one")
    return server


async def test_a_queue_is_reported_once_at_the_target_with_the_closest_name(redis, asker):
    (problem,) = await uncounted(*(asker("rq", redis.url, name=name) for name in ("mail", "defaults")))
    wording.check(problem)


@pytest.mark.parametrize(("kind", "name"), [("rq", "default"), ("list", "rq:queue:default")])
async def test_a_queue_that_another_target_counts_is_not_reported(redis, asker, kind, name):
    assert await uncounted(asker("rq", redis.url, name="mail"), asker(kind, redis.url, name=name)) == []


async def test_a_queue_that_other_workers_serve_is_not_reported(redis, asker):
    redis.run("zadd", "rq:wip:default", "1", "two")
    assert await uncounted(asker("rq", redis.url, name="mail")) == []


@pytest.mark.parametrize(
    ("flags", "other", "problems"),
    [
        ("-Q mail", "celery", 0),
        ("--queues=mail", "reports", 0),
        ("-Q mail", "mails", 1),
        ("-Q mail,reports", "reports", 1),
        ("-Q ${QUEUES:-reports}", "reports", 1),
        ("", "reports", 1),
    ],
)
async def test_a_worker_that_lists_its_queues_is_not_told_of_unrelated_ones(
    redis, asker, flags, other, problems
):
    redis.run("lpush", other, '{"headers": {"task": "send"}}')
    command = ("celery", "worker", *flags.split())
    assert len(await uncounted(asker("celery", redis.url, name="mail"), command=command)) == problems


@pytest.mark.parametrize(("kind", "prefix", "problems"), [("sidekiq", "queue:", 1), ("list", "", 0)])
async def test_only_a_plain_list_called_processing_is_taken_for_running_jobs(
    redis, asker, kind, prefix, problems
):
    redis.run("lpush", f"{prefix}shop_images_processing", "one")
    assert len(await uncounted(asker(kind, redis.url, name="shop_images_pending"))) == problems


@pytest.mark.parametrize("kind", ["celery", "dramatiq", "sidekiq", "bullmq", "list"])
async def test_a_queue_of_another_library_is_not_reported(redis, asker, kind):
    assert await uncounted(asker(kind, redis.url, name="default")) == []


@pytest.mark.parametrize(("key", "problems"), [("shop:order", 1), ("shop:orders:dead", 0), ("visitors", 0)])
async def test_a_plain_list_is_reported_only_if_its_name_may_be_misspelt(redis, asker, key, problems):
    redis.run("lpush", key, "one")
    assert len(await uncounted(asker("list", redis.url, name="shop:orders"))) == problems


async def test_a_user_who_may_neither_write_nor_scan_finds_the_usual_queue(redis, asker):
    redis.run("acl", "setuser", "default", "-@write", "-scan")
    assert len(await uncounted(asker("rq", redis.url, name="mail"))) == 1


async def test_the_search_of_a_large_database_is_bounded(redis, asker, monkeypatch):
    monkeypatch.setattr("vacnet.brokers.search.SCANS_MAX", 2)
    redis.run("eval", "for n = 1, 10000 do redis.call('set', n, '') end", "0")
    await uncounted(asker("rq", redis.url, name="mail"))
    assert "cmdstat_scan:calls=2," in redis.run("info", "commandstats")
