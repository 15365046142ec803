"""Keys that mix the jobs of all queues are read once for all targets, on a real Redis."""

import asyncio
import json
import re

import msgspec
import pytest

from tests.integration.queues.brokers import Redis
from vacnet.brokers.connections import BYTES_MAX
from vacnet.brokers.counts import Count

pytestmark = pytest.mark.engine("redis")
TARGETS, JOBS = 10, 50


@pytest.fixture
def redis(site):
    return Redis(site)


@pytest.fixture
def decoded(monkeypatch):
    """Return a list that grows by each entry that is decoded."""
    entries, decode = [], msgspec.json.decode

    def decode_and_note(raw, **options):
        entries.append(raw)
        return decode(raw, **options)

    monkeypatch.setattr(msgspec.json, "decode", decode_and_note)
    return entries


@pytest.fixture
def connected(asker, redis, monkeypatch):
    """Return a function that makes queues named q0, q1 and so on, and polls them once."""
    monkeypatch.setattr("vacnet.brokers.libraries.celery._UNUSED_SECONDS", 0.0)  # so that each poll reads

    async def make(kind, *, may_share=True):
        queues = [asker(kind, redis.url, name=f"q{number}") for number in range(TARGETS)]
        for one in queues:
            one.may_share = may_share
        await count_all(queues)
        redis.run("config", "resetstat")
        return queues

    return make


async def count_all(queues):
    return await asyncio.gather(*(one.count() for one in queues))


def calls(redis, command):
    found = re.search(rf"cmdstat_{command}:calls=(\d+)", redis.run("info", "commandstats"))
    return int(found[1]) if found else 0


def schedule(redis, queue, *, jobs=1, padding=0, database=0):
    """Add Sidekiq jobs that are due."""
    job = f"cjson.encode({{queue = '{queue}', jid = n, args = string.rep('x', {padding})}})"
    script = f"for n = 1, {jobs} do redis.call('zadd', 'schedule', n, {job}) end"
    redis.run("-n", str(database), "eval", script, "0")


def hold(redis, routing_key, *, exchange="", jobs=1, padding=0):
    """Add Celery tasks that a worker has not yet acknowledged."""
    task = json.dumps([{"headers": {}, "body": "BODY"}, exchange, routing_key])
    script = f"""
        local task = string.gsub('{task}', 'BODY', string.rep('x', {padding}))
        for n = 1, {jobs} do
            redis.call('hset', 'unacked', '{routing_key}' .. n, task)
            redis.call('zadd', 'unacked_index', n, '{routing_key}' .. n)
        end"""
    redis.run("eval", script, "0")


@pytest.mark.parametrize("may_share", [True, False], ids=["without workers", "with workers"])
async def test_held_celery_tasks_are_decoded_once_for_all_targets_and_polls(
    connected, redis, decoded, may_share
):
    queues = await connected("celery", may_share=may_share)
    hold(redis, "q0", jobs=JOBS)
    for _ in range(2):
        assert [count.running for count in await count_all(queues)] == [JOBS] + [0] * (TARGETS - 1)
    assert len(decoded) == JOBS


async def test_celery_tasks_that_are_too_large_are_asked_for_only_once(connected, redis):
    queues = await connected("celery")
    hold(redis, "q0", padding=2 * BYTES_MAX)
    assert [await one.count() for one in queues] == [Count(0)] * TARGETS
    assert calls(redis, "hmget") == 1


@pytest.mark.parametrize("mark", ["\x06\x16", ":"])
@pytest.mark.parametrize(
    ("names", "running"), [("eu:mail", 1), ("all", 3), ("eu:mail, all", 3), ("other", 0)]
)
async def test_a_celery_task_counts_once_for_a_target_to_which_its_exchange_leads(
    asker, redis, mark, names, running
):
    bindings = (mark.join((key, "", name)) for key, name in (("send", "eu:mail"), ("#", "all")))
    redis.run("sadd", "_kombu.binding.tasks", *bindings)
    hold(redis, "send", exchange="tasks")
    hold(redis, "print", exchange="tasks", jobs=2)
    assert await asker("celery", redis.url, name=names).count() == Count(0, running)


async def test_due_sidekiq_jobs_are_read_and_decoded_once_for_all_targets(connected, redis, decoded):
    queues = await connected("sidekiq")
    schedule(redis, "q0", jobs=JOBS)
    assert await count_all(queues) == [Count(JOBS, 0)] + [Count(0, 0)] * (TARGETS - 1)
    assert calls(redis, "zrangebyscore") == len(["schedule", "retry"])
    assert len(decoded) == JOBS


@pytest.mark.parametrize("may_share", [True, False], ids=["without workers", "with workers"])
async def test_sidekiq_jobs_that_are_too_large_are_asked_for_only_once(connected, redis, may_share):
    first, *others = await connected("sidekiq", may_share=may_share)
    schedule(redis, "q0", padding=2 * BYTES_MAX)
    assert (await first.count()).waiting == 1
    assert [count.waiting for count in await count_all(others)] == [1] * len(others)
    assert calls(redis, "zrangebyscore") == len(["schedule", "retry"])


async def test_jobs_that_are_too_large_do_not_affect_another_database_or_prefix(asker, redis):
    places = ((1, {}), (0, {}), (1, {"prefix": "other"}))
    queues = [asker("sidekiq", f"{redis.url}/{database}", **keys) for database, keys in places]
    schedule(redis, "default", padding=2 * BYTES_MAX, database=1)
    assert await queues[0].count() == Count(1)
    assert await count_all(queues[1:]) == [Count(0, 0), Count(0, 0)]
