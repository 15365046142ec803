"""Queues without workers share one connection to a real Redis."""

import asyncio
import json
import re
import signal
from unittest.mock import Mock

import pytest

from tests.integration.queues.brokers import PASSWORD, Redis
from vacnet.brokers.connections import BYTES_MAX
from vacnet.brokers.counts import Count
from vacnet.brokers.libraries.celery import CeleryLayout
from vacnet.fetch.fetcher import tls_context

pytestmark = pytest.mark.engine("redis")
MANY = 30


@pytest.fixture
def redis(site):
    return Redis(site)


@pytest.fixture
def queue(asker, redis):
    def make(name, kind="list", url=redis.url):
        made = asker(kind, url, name=name)
        made.may_share = True
        return made

    return make


async def count_all(*queues):
    return await asyncio.gather(*(one.count() for one in queues))


def connections(redis):
    return len(redis.run("client", "list").splitlines()) - 1


def tracked_connections(redis):
    """Return the ids of vacnet's connections."""
    return set(re.findall(r"^id=(\d+) .* flags=t ", redis.run("client", "list"), re.MULTILINE))


def statistic(redis, name):
    return int(re.search(rf"{name}:(\d+)", redis.run("info", "stats"))[1])


def reader_url(redis, keys):
    redis.run("acl", "setuser", "reader", "on", f">{PASSWORD}", keys, "+@read", "+@connection")
    return redis.url.replace("//", "//reader")


def test_a_factory_polls_many_queues_on_one_connection(site, redis):
    target = '[targets.q{0}]\ntarget_share = 1\ncommand = "/bin/sleep 600"\nwork_seconds = 3600\n'
    target += 'queue = {{ kind = "rq", url = "{1}", name = "q{0}" }}\n'
    site.start("".join(target.format(number, redis.url) for number in range(MANY)))

    def are_all_counted():
        space = site.factories[0].space()  # None while a busy host delays the answer
        return space and all(one.waiting == 0 for one in space.targets)

    site.wait(are_all_counted, "all are counted")
    assert connections(redis) == 1
    redis.stop()
    redis.start()
    redis.run("lpush", "rq:queue:q7", "job")
    site.wait(lambda: site.machines("q7"), "a worker starts long before the next poll")


@pytest.mark.parametrize(("kind", "commands_each"), [("celery", 1), ("rq", 2)])
async def test_an_empty_queue_costs_few_commands_and_no_round_trip(queue, redis, kind, commands_each):
    queues = [queue(f"q{number}", kind) for number in range(MANY)]
    await count_all(*queues)
    redis.run("config", "resetstat")
    await count_all(*queues)
    assert statistic(redis, "total_commands_processed") < (commands_each + 1) * MANY
    assert statistic(redis, "total_reads_processed") < MANY


def hold_task(redis, name):
    redis.run("hset", "unacked", name, json.dumps([{"headers": {}}, "", name]))
    redis.run("zadd", "unacked_index", "1", name)


async def test_unused_celery_queues_do_not_read_the_held_tasks_at_each_poll(queue, redis):
    unused = queue("unused", "celery")
    hold_task(redis, "other")
    await unused.count()
    redis.run("config", "resetstat")
    assert await unused.count() == Count(0, 0)
    assert "zrevrange" not in redis.run("info", "commandstats")


@pytest.mark.parametrize("had", ["a worker", "a job", "a held task"])
async def test_a_celery_queue_that_was_in_use_counts_held_tasks_at_once(queue, redis, had):
    used = queue("used", "celery")
    used.may_share = had != "a worker"
    if had == "a job":
        redis.run("lpush", "used", "job")
    if had == "a held task":
        hold_task(redis, "used")
    await used.count()
    used.may_share = True
    redis.run("del", "used", "unacked_index")
    if had != "a held task":
        hold_task(redis, "used")
    assert (await used.count()).running == (had != "a held task")


@pytest.mark.parametrize("kind", ["celery", "rq", "dramatiq", "sidekiq", "bullmq"])
async def test_it_only_reads(queue, redis, kind):
    assert await queue("jobs", kind, reader_url(redis, "~*") + "/2").count() == Count(0, 0)
    assert redis.run("acl", "log") == ""


async def test_each_database_has_its_own_count(queue, redis):
    redis.run("-n", "2", "lpush", "jobs", "one")
    queues = [queue("jobs", url=f"{redis.url}/{number}") for number in (1, 2, 0)]
    for _ in range(2):  # the second poll finds the connection in another database
        assert await count_all(*queues) == [Count(0), Count(1), Count(0)]
    assert connections(redis) == 1


async def test_a_wrong_password_does_not_get_the_connection_of_another_queue(queue, redis):
    await queue("one").count()
    assert await queue("two", url=redis.url.replace("@", "x@")).failure() == "queue.wrong-password"


async def test_a_job_with_a_priority_is_announced_only_to_its_queue(queue, redis):
    one, other = queue("one", "celery"), queue("other", "celery")
    await count_all(one, other)
    redis.run("lpush", "one\x06\x163", "job")
    await one.changed()
    assert await one.count() == Count(1, 0)
    assert other.changes.empty()


@pytest.mark.parametrize(
    ("name", "database", "code"),
    [("q-text", 0, "queue.wrong-type"), ("private", 0, "queue.forbidden"), ("q", 99, "queue.no-database")],
)
async def test_a_bad_queue_does_not_disturb_the_others(queue, redis, name, database, code):
    url = reader_url(redis, "~q*")
    redis.run("set", "q-text", "text")
    bad, good = queue(name, url=f"{url}/{database}"), queue("q", url=url)
    await good.count()
    (connection,) = tracked_connections(redis)
    failure, count = await asyncio.gather(bad.failure(), good.count())
    assert failure == code
    assert count == Count(0)
    assert tracked_connections(redis) == {connection}
    redis.run("lpush", "q", "job")
    await good.changed()


async def test_a_huge_job_does_not_stop_other_queues_from_counting_running_jobs(queue, redis):
    huge, small = queue("huge", "celery"), queue("small", "celery")
    await count_all(huge, small)
    redis.run("eval", f"redis.call('lpush', 'huge', string.rep('x', {BYTES_MAX}))", "0")
    redis.run("lpush", "small", "job")
    assert await count_all(huge, small) == [Count(1), Count(1, 0)]


@pytest.mark.parametrize("may_share", [True, False], ids=["without workers", "with workers"])
@pytest.mark.parametrize("was_counted", [True, False], ids=["counted before", "never counted"])
async def test_a_queue_that_failed_hears_when_the_server_is_back(queue, redis, may_share, was_counted):
    jobs = queue("jobs")
    jobs.may_share = may_share
    if was_counted:
        await jobs.count()
    redis.stop()
    for _ in range(2):
        assert await jobs.failure() == "queue.unreachable"
    redis.start()
    await jobs.changed()


async def test_queues_with_workers_wait_on_one_connection_and_then_get_their_own_again(queue, redis):
    queues = one, two = queue("one"), queue("two")
    one.may_share = two.may_share = False
    redis.stop()
    await asyncio.gather(one.failure(), two.failure())
    redis.start()
    await asyncio.gather(one.changed(), two.changed())
    assert connections(redis) == 1
    await count_all(*queues)
    redis.run("lpush", "one", "job")
    redis.run("rpop", "one")
    assert await count_all(*queues) == [Count(0, has_moved=True), Count(0)]


async def test_a_queue_whose_workers_ended_during_an_outage_is_counted_again(queue, redis):
    jobs = queue("jobs", kind="celery")
    jobs.may_share = False
    await jobs.count()
    redis.stop()
    await jobs.failure()
    jobs.may_share = True
    redis.start()
    await jobs.changed()
    assert await jobs.count() == Count(0, 0)


async def test_certificates_are_not_read_for_each_try_of_a_proxy_that_hangs_up(queue, monkeypatch):
    read = Mock(wraps=tls_context)
    monkeypatch.setattr("vacnet.brokers.connections.tls_context", read)
    async with await asyncio.start_server(lambda _, writer: writer.close(), "127.0.0.1") as server:
        jobs = queue("jobs", url=f"rediss://127.0.0.1:{server.sockets[0].getsockname()[1]}")
        for _ in range(3):
            await jobs.failure()
    assert read.call_count == 1


async def test_certificates_are_read_only_once_while_the_server_is_down(queue, redis, monkeypatch):
    read = Mock(wraps=tls_context)
    monkeypatch.setattr("vacnet.brokers.connections.tls_context", read)
    jobs = queue("jobs", url=f"rediss://:{PASSWORD}@127.0.0.1:{redis.tls_port}?ssl_cert_reqs=none")
    redis.stop()
    await jobs.failure()
    redis.start()
    await jobs.changed()
    assert read.call_count == 1


async def test_a_queue_that_keeps_failing_hears_only_once_that_the_server_answers(queue, redis):
    """Each report causes a poll, which would otherwise never back off."""
    redis.run("set", "text", "text")
    bad, good = queue("text"), queue("good")
    await bad.failure()
    await bad.changed()
    await bad.failure()
    await good.count()
    redis.run("flushall")  # all queues of the connection hear of this together
    await good.changed()
    assert bad.changes.empty()


async def test_a_job_is_announced_after_a_flush(queue, redis):
    jobs = queue("jobs")
    await jobs.count()
    redis.run("flushall")
    redis.run("lpush", "jobs", "job")
    await jobs.changed()


async def test_a_job_is_announced_after_another_queue_has_renewed_the_connection(queue, redis, monkeypatch):
    rare, frequent = queue("rare"), queue("frequent")
    await count_all(rare, frequent)
    monkeypatch.setattr("vacnet.brokers.redis_pipeline.RECONNECT_SECONDS", 0)
    await frequent.count()
    redis.run("lpush", "rare", "job")
    await rare.changed()


async def test_all_queues_are_counted_on_a_new_connection_after_a_hang(queue, redis, monkeypatch):
    queues = queue("one"), queue("two")
    await count_all(*queues)
    hung = tracked_connections(redis)
    redis.process.send_signal(signal.SIGSTOP)
    with monkeypatch.context() as patch:
        patch.setattr("vacnet.brokers.poller.TIMEOUT_SECONDS", 0.2)
        assert await asyncio.gather(*(one.failure() for one in queues)) == ["queue.timeout"] * 2
    redis.process.send_signal(signal.SIGCONT)
    redis.run("lpush", "two", "job")
    assert await count_all(*queues) == [Count(0), Count(1)]
    assert tracked_connections(redis) - hung


async def test_a_queue_has_its_own_connection_only_while_it_has_workers(site, queue, redis):
    busy, idle = queue("busy"), queue("idle")
    redis.run("lpush", "busy", "job")
    await count_all(busy, idle)
    redis.run("rpop", "busy")
    busy.may_share = False
    assert await busy.count() == Count(0, has_moved=True)
    assert connections(redis) == 2
    busy.may_share = True
    await busy.count()
    site.wait(lambda: connections(redis) == 1, "its own connection is closed")


async def test_a_job_that_the_last_worker_took_at_once_is_seen_when_the_queue_begins_to_share(queue, redis):
    jobs = queue("jobs")
    jobs.may_share = False
    await jobs.count()
    redis.run("lpush", "jobs", "job")
    redis.run("rpop", "jobs")
    jobs.may_share = True
    assert await jobs.count() == Count(0, has_moved=True)


async def test_a_job_that_arrives_during_the_first_poll_after_a_failure_is_announced(
    queue, redis, monkeypatch
):
    count = CeleryLayout.count

    async def count_after_a_job_has_arrived(*arguments):
        redis.run("lpush", "jobs", "job")
        return await count(*arguments)

    jobs = queue("jobs", "celery")
    redis.stop()
    await jobs.failure()
    redis.start()
    monkeypatch.setattr(CeleryLayout, "count", count_after_a_job_has_arrived)
    assert await jobs.count() == Count(0, 0)
    await jobs.changed()


async def test_a_queue_that_may_not_select_its_database_does_not_disturb_the_others(queue, redis):
    url = reader_url(redis, "~*")
    redis.run("acl", "setuser", "reader", "-select")
    bad, good = queue("jobs", url=f"{url}/1"), queue("jobs", url=url)
    failure, count = await asyncio.gather(bad.failure(), good.count())
    assert failure == "queue.forbidden"
    assert count == Count(0)


async def test_a_job_is_announced_after_the_server_was_busy_with_a_script(site, queue, redis):
    jobs = queue("jobs")
    redis.run("config", "set", "lua-time-limit", "1")
    script = asyncio.get_running_loop().run_in_executor(None, redis.run, "eval", "while true do end", "0")
    try:
        site.wait(lambda: "BUSY" in redis.run("ping"), "the script runs")
        assert await jobs.failure() == "queue.busy"
    finally:
        redis.run("script", "kill")
        await script
    await jobs.count()
    redis.run("lpush", "jobs", "job")
    await jobs.changed()
