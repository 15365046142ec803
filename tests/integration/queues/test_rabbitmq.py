"""The counts on a real RabbitMQ."""

import asyncio
import gc
import json
import socket
from base64 import b64encode
from contextlib import ExitStack, closing
from datetime import UTC, datetime, timedelta
from http.client import HTTPConnection

import aiormq
import psutil
import pytest

from tests import wording
from tests.integration.examples.site import Site
from tests.integration.queues.applications import Application
from tests.integration.queues.asking import PATIENCE_SECONDS, uncounted
from tests.integration.queues.brokers import PASSWORD, RabbitMq
from vacnet.agent.workers.news import QueueCounters, Unacked
from vacnet.brokers.counts import Count

pytestmark = [pytest.mark.engine("rabbitmq"), pytest.mark.engine("workers"), pytest.mark.slow]


@pytest.fixture(scope="module")
def rabbit(own_network):
    with Site() as site:
        yield RabbitMq(site, has_management=True)


@pytest.mark.parametrize("kind", ["celery", "dramatiq"])
async def test_the_broker_says_what_waits_and_the_management_api_the_rest(site, rabbit, asker, kind):
    plain, full = asker(kind, rabbit.url), asker(kind, rabbit.url, management_url=rabbit.management_url)
    assert (await plain.count(), await full.count()) == (Count(0), Count(0, 0))
    app = Application(site, kind, rabbit.url)
    for name in ("", "", "other" if kind == "celery" else "second"):  # they declare a queue differently
        app.submit(queue=name)
    assert (await plain.until(waiting=2), await full.count()) == (Count(2), Count(2, 0))
    assert await asker("rabbitmq", rabbit.url, name=["none", app.queue, "nor this"]).count() == Count(2)
    for _ in range(3):
        app.submit(delay=3600)
    await plain.until(waiting=5 if kind == "celery" else 3)
    app.start_worker()
    await plain.until(waiting=0, has_moved=True)
    site.wait(lambda: len(app.ended()) == 2, "the jobs end")
    await full.until(waiting=0, running=1, has_moved=False, unacked=Unacked(3 if kind == "celery" else 0))
    app.submit()
    await full.until(waiting=0, has_moved=True)


def has_statistics(rabbit, name):
    login = b64encode(f"shop:{PASSWORD}".encode()).decode()
    with closing(HTTPConnection(rabbit.management_url.removeprefix("http://"))) as api:
        api.request("GET", f"/api/queues/%2F/{name}", headers={"Authorization": f"Basic {login}"})
        return "message_stats" in json.load(api.getresponse())


async def test_a_queue_that_never_had_a_worker_is_counted_with_the_management_api(site, rabbit, asker):
    Application(site, "celery", rabbit.url).submit(queue="new")
    site.wait(lambda: has_statistics(rabbit, "new"), "the management API knows of the job")
    full = asker("celery", rabbit.url, name="new", management_url=rabbit.management_url)
    assert await full.count() == Count(1, 0)


async def test_the_management_api_tells_the_age_of_a_message_and_counts_acknowledgements(site, rabbit, asker):
    full = asker("rabbitmq", rabbit.url, name="stamped", management_url=rabbit.management_url)
    async with aiormq.Connection(f"{rabbit.url}/") as connection:
        channel = await connection.channel()
        await channel.queue_declare("stamped")
        an_hour_ago = aiormq.spec.Basic.Properties(timestamp=datetime.now(UTC) - timedelta(hours=1))
        await channel.basic_publish(b"job", routing_key="stamped", properties=an_hour_ago)
        async with asyncio.timeout(PATIENCE_SECONDS):
            while (count := await full.ask()).oldest_seconds is None:  # noqa: ASYNC110 (no event)
                await asyncio.sleep(0.1)
        assert (count.oldest_seconds // 600, count.counters) == (6, None)
        await channel.basic_ack((await channel.basic_get("stamped")).delivery.delivery_tag)
        await full.until(counters=QueueCounters(1), oldest_seconds=None)


async def test_addresses_are_written_as_for_celery(rabbit, asker):
    tls = f"amqps://shop:{PASSWORD}@127.0.0.1:{rabbit.tls_port}//"
    for url in (
        *(rabbit.url + end for end in ("/", "//", "/%2F", "/%2f?heartbeat=30")),
        f"py{rabbit.url}",
        f"amqp://127.0.0.1:1//;{rabbit.url}",
        f"{tls}?ssl_ca_certs={rabbit.certificate}",
    ):
        assert await asker("celery", url, name="none").count() == Count(0)
    assert await asker("celery", tls).failure() == "tls.untrusted"


async def test_the_check_finds_jobs_in_a_similar_queue_until_it_has_a_consumer(site, rabbit, asker):
    app = Application(site, "celery", rabbit.url)
    for _ in range(8):
        app.submit(3600, queue="reports")
    queue = asker("rabbitmq", rabbit.url, name="report", management_url=rabbit.management_url)
    assert [one.code for one in await uncounted(queue)] == ["queue.uncounted"]
    app.start_worker("-Q", "reports")
    site.wait(app.started, "a job starts")
    assert await uncounted(queue) == []


async def test_the_check_tries_the_management_api_before_the_queue_exists(rabbit, asker):
    wrong = rabbit.management_url.replace("//", "//shop:wrong@")
    found = await uncounted(asker("celery", rabbit.url, name="none", management_url=wrong))
    assert [one.code for one in found] == ["queue.wrong-password"]


async def test_counting_fails_over_and_returns_with_each_brokers_management_api(
    site, rabbit, asker, monkeypatch
):
    monkeypatch.setattr("vacnet.brokers.poller.RECONNECT_SECONDS", 0)
    first = RabbitMq(site, has_management=True)
    Application(site, "celery", rabbit.url).submit(queue="left")
    apis = f"{first.management_url};{rabbit.management_url}"
    queue = asker("celery", f"{first.url};{rabbit.url}", name="left", management_url=apis)
    first.stop()
    assert await queue.count() == Count(1, 0)
    first.start()
    await queue.until(waiting=0)
    assert await queue.warnings() == ["queue.stranded"]


@pytest.mark.parametrize("hangs", [False, True])
async def test_a_broker_that_is_passed_over_for_its_management_api_is_reported(site, rabbit, asker, hangs):
    Application(site, "celery", rabbit.url).submit(queue="unseen")
    with socket.socket() as api:
        api.bind(("127.0.0.1", 0))
        if hangs:
            api.listen()
        apis = f"http://127.0.0.1:{api.getsockname()[1]};{rabbit.management_url}"
        queue = asker("celery", f"{rabbit.url};{rabbit.url}//", name="unseen", management_url=apis)
        await queue.count()
        (problem,) = queue.counter.problems()
    if hangs:  # the other message has the port in it
        wording.check(problem)


async def test_any_name_that_the_broker_takes_is_counted(site, rabbit, asker):
    name = "größe {1}/a+b%"
    Application(site, "celery", rabbit.url).submit(queue=name)
    await asker("celery", rabbit.url, name=name, management_url=rabbit.management_url).until(waiting=1)
    wrong = rabbit.management_url.replace("//", "//shop:wrong@")
    assert (
        await asker("celery", rabbit.url, name=name, management_url=wrong).failure() == "queue.wrong-password"
    )


async def test_a_missing_queue_can_be_asked_for_more_often_than_there_are_channels(rabbit, asker):
    queue = asker("rabbitmq", rabbit.url, name=[f"none{number}" for number in range(64)])
    for _ in range(34):
        assert await queue.count() == Count(0)


async def test_mistakes_are_named(rabbit, asker, caplog):
    for url, code in {
        rabbit.url.replace("@", "x@"): "queue.wrong-password",
        f"{rabbit.url}/shop": "queue.no-virtual-host",
        "amqp://127.0.0.1:1": "queue.unreachable",
        rabbit.url.replace("amqp", "redis"): "queue.not-understood",
        f"amqp://127.0.0.1:{rabbit.tls_port}": "queue.not-understood",
    }.items():
        assert await asker("celery", url).failure() == code
    gc.collect()  # asyncio complains of lost tasks only then
    assert not caplog.records


async def test_a_broker_that_hangs_or_restarts_is_asked_again(rabbit, asker, monkeypatch, caplog):
    queue = asker("celery", rabbit.url, name="none")
    await queue.count()
    with monkeypatch.context() as patch, ExitStack() as frozen:
        patch.setattr("vacnet.brokers.poller.TIMEOUT_SECONDS", 1)
        for child in psutil.Process(rabbit.process.pid).children(recursive=True):
            child.suspend()
            frozen.callback(child.resume)
        async with asyncio.timeout(5):
            assert await queue.failure() == "queue.timeout"
    await queue.count()
    rabbit.stop()
    assert await queue.failure() == "queue.unreachable"
    rabbit.start()
    assert await queue.count() == Count(0)
    gc.collect()
    assert not caplog.records
