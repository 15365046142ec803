"""Counting queues on RabbitMQ, with and without its management API."""

import asyncio
import socket
from base64 import b64encode
from contextlib import AsyncExitStack
from zlib import crc32

import pytest

from tests.integration.examples.site import Site
from tests.integration.queues import brokers
from tests.unit.brokers.rabbitmq_replay import Management, RabbitMq
from tests.unit.brokers.replay import REAL, REPLAYED, Recording, check_wording, name_of_both
from tools.waiting import eventually
from vacnet.agent.queues.asking import TIMEOUT_SECONDS
from vacnet.agent.workers.news import QueueCounters, Unacked
from vacnet.brokers.counts import Count
from vacnet.brokers.rabbitmq import RabbitClient
from vacnet.brokers.search import find_queues

QUICK_STATISTICS = {"collect_statistics_interval": 100} | {
    f"management.sample_retention_policies.{policy}.minute": 1 for policy in ("global", "basic", "detailed")
}


@pytest.fixture(scope="module")
def real_server(own_network):
    with Site() as site:
        yield brokers.RabbitMq(site, has_management=True, **QUICK_STATISTICS)


@pytest.fixture(params=[pytest.param(REAL, marks=pytest.mark.engine("rabbitmq")), REPLAYED])
def real(request):
    return request.getfixturevalue("real_server") if request.param == REAL else None


@pytest.fixture
async def rabbit(real, request, clock):
    api = Management(Recording(request.node, "API"), real and int(real.management_url.rpartition(":")[2]))
    broker = RabbitMq(Recording(request.node, "broker"), real, api)
    async with AsyncExitStack() as cleanup:
        for server in (api, broker):
            await server.start()
            cleanup.push_async_callback(server.finish)
        yield broker


@pytest.fixture
def plain(rabbit, queue):
    """Return a function that makes a queue without the management API."""
    return lambda kind="rabbitmq", name="jobs": queue(rabbit.url, kind, name=name)


@pytest.fixture
def own(request):
    """Return a queue's name for this test alone, because the API remembers statistics of deleted queues."""
    return f"jobs-{crc32(name_of_both(request.node.name).encode())}"


@pytest.fixture
def full(rabbit, queue, own):
    return lambda kind="rabbitmq", name=own: queue(
        rabbit.url, kind, name=name, management_url=rabbit.management.url
    )


# --- the broker alone -------------------------------------------------------------------------------


async def test_the_queues_that_exist_are_added_up(rabbit, plain):
    await rabbit.publish("jobs", 2)
    await rabbit.publish("mail")
    assert await plain(name="jobs, none, mail").count() == Count(3)


async def test_a_queue_has_moved_only_if_fewer_messages_are_ready(rabbit, plain):
    await rabbit.publish("jobs")
    await rabbit.publish("mail")
    jobs = plain(name="jobs, mail")
    await jobs.count()
    assert not await jobs.has_moved()
    await rabbit.publish("jobs")
    assert not await jobs.has_moved()
    await rabbit.take("jobs")
    assert await jobs.has_moved()


async def test_polls_use_one_connection_and_one_channel(rabbit, plain):
    await rabbit.publish("jobs")
    jobs = plain()
    await jobs.count()
    rabbit.requests.clear()
    await jobs.count()
    assert rabbit.requests == ["Queue.Declare 1 jobs True"]


async def test_delayed_messages_need_only_one_worker(rabbit, plain):
    await rabbit.publish("jobs.DQ", 3)
    await rabbit.publish("mail.DQ", 0)
    assert await plain("dramatiq", "jobs, mail").waiting() == 1
    assert await plain("dramatiq", "mail").waiting() == 0
    assert await plain("celery").waiting() == 0


async def test_a_connection_that_is_lost_during_a_poll_costs_no_count(rabbit, plain):
    jobs = plain()
    await jobs.count()
    rabbit.hang()
    poll = asyncio.create_task(jobs.waiting())
    await eventually(lambda: rabbit.held)
    rabbit.disconnect()
    rabbit.resume()
    assert await poll == 0


async def test_a_connection_that_is_lost_during_a_declaration_is_a_failure(rabbit, plain):
    await rabbit.publish("jobs")
    queue = plain().target.queue
    client = RabbitClient(queue, queue.servers()[0], "")
    await client.count()
    rabbit.hang()
    count = asyncio.create_task(client.count())
    await eventually(lambda: rabbit.held)
    rabbit.disconnect()
    (error,) = await asyncio.gather(count, return_exceptions=True)
    await client.close()
    assert isinstance(error, ConnectionError)


async def test_a_broker_that_hangs_times_out(rabbit, plain, clock):
    rabbit.hang()
    poll = asyncio.create_task(plain().failure())
    await eventually(lambda: rabbit.held)
    clock.advance(TIMEOUT_SECONDS)
    assert await poll == "queue.timeout"


@pytest.mark.parametrize(
    ("old", "new", "code"),
    [
        pytest.param("@", "x@", "queue.wrong-password", id="password"),
        pytest.param("#", "/other", "queue.no-virtual-host", id="virtual host"),
    ],
)
async def test_a_refused_login_is_explained(rabbit, queue, old, new, code):
    problem = await queue(f"{rabbit.url}#".replace(old, new), "celery").problem()
    assert problem.code == code
    check_wording(problem)


async def test_an_address_without_a_login_means_guest(rabbit, queue):
    await queue(f"amqp://127.0.0.1:{rabbit.port}", "celery").failure()
    assert r"Connection.StartOk 0 \x00guest\x00guest" in rabbit.requests


# --- with the management API ------------------------------------------------------------------------


async def test_a_queue_that_never_had_a_worker_has_no_running_jobs(rabbit, own, full):
    await rabbit.publish(own)
    await rabbit.update_api()
    assert await full().count() == Count(1, 0, unacked=Unacked(0))


@pytest.mark.parametrize(("kind", "running"), [("rabbitmq", 2), ("dramatiq", 2), ("celery", 1)])
async def test_held_messages_are_running_unless_they_may_be_for_later(rabbit, own, full, kind, running):
    await rabbit.publish(own, 3)
    await rabbit.take(own, 2)
    await rabbit.update_api()
    assert await full(kind).count() == Count(1, running, unacked=Unacked(2))


async def test_a_job_that_is_finished_between_polls_is_seen_and_counted(rabbit, own, full):
    await rabbit.publish(own, 0)
    await rabbit.update_api()
    jobs = full()
    await jobs.count()
    await rabbit.publish(own)
    await rabbit.take(own, acknowledges=True)
    await rabbit.update_api()
    assert await jobs.count() == Count(0, 0, has_moved=True, counters=QueueCounters(1), unacked=Unacked(0))
    assert not await jobs.has_moved()


@pytest.mark.parametrize(
    ("ages", "held", "seconds"),
    [
        pytest.param([60, 3600], 0, 3600, id="the older of two queues"),
        pytest.param([None, None], 0, None, id="no timestamps"),
        pytest.param([60, -60], 0, 60, id="a time in the future"),
        pytest.param([60, 3600], 1, 60, id="the first message may be held"),
    ],
)
async def test_the_age_is_that_of_the_oldest_first_message(rabbit, own, full, clock, ages, held, seconds):
    for name, age in zip((own, f"{own}-2"), ages, strict=True):
        await rabbit.publish(name, 2, timestamp=age and clock.START - age)
    if held:
        await rabbit.take(f"{own}-2")
    await rabbit.update_api()
    assert (await full(name=f"{own}, {own}-2").count()).oldest_seconds == seconds


async def test_a_user_in_the_address_of_the_api_replaces_that_of_the_broker(rabbit, own, queue):
    await rabbit.publish(own)
    await rabbit.update_api()
    api = rabbit.management.url.replace("//", "//other:wrong@")
    problem = await queue(rabbit.url, "rabbitmq", name=own, management_url=api).problem()
    assert problem.code == "queue.wrong-password"
    assert rabbit.management.requests[0].endswith(b64encode(b"other:wrong").decode())


async def test_an_api_that_hangs_is_named(rabbit, own, full, clock):
    await rabbit.publish(own)
    await rabbit.update_api()
    rabbit.management.hang()
    poll = asyncio.create_task(full().problem())
    await eventually(lambda: rabbit.management.held)
    clock.advance(TIMEOUT_SECONDS)
    check_wording(await poll)


async def test_a_broker_that_is_passed_over_for_its_api_is_reported(rabbit, own, queue):
    await rabbit.publish(own)
    await rabbit.update_api()
    with socket.socket() as down:
        down.bind(("127.0.0.1", 0))
        apis = f"http://127.0.0.1:{down.getsockname()[1]};{rabbit.management.url}"
        jobs = queue(f"{rabbit.url};{rabbit.url}//", "rabbitmq", name=own, management_url=apis)
        await jobs.count()
    assert len(jobs.counter.problems()) == 1


# --- other queues -----------------------------------------------------------------------------------


async def others_beside(polled):
    queue = polled.target.queue
    return {one.name for one in await find_queues(queue, queue.servers()[0], "", [queue])}


async def test_the_api_lists_the_queues_with_messages_and_without_a_consumer(rabbit, own, full):
    for name, count in {own: 1, "empty": 0, "served": 3, "left": 4}.items():
        await rabbit.publish(name, count)
    await rabbit.consume("served")
    await rabbit.update_api()
    assert await others_beside(full()) == {"left"}


async def test_without_the_api_only_the_usual_names_are_tried(rabbit, plain):
    await rabbit.publish("celery")
    await rabbit.publish("left")
    assert await others_beside(plain()) == {"celery"}
