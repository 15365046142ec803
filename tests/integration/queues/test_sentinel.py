"""Which master real Sentinels lead to, and what is said if they do not. The tests move it themselves."""

import asyncio
import signal

import pytest

from tests import wording
from tests.integration.queues.applications import kill
from tests.integration.queues.asking import uncounted
from tests.integration.queues.brokers import PASSWORD, Redis
from tests.integration.queues.sentinels import KEYS, MASTER_NAME, SENTINEL_PASSWORD, Sentinel, url_of
from tests.integration.queues.test_shared_connection import count_all, tracked_connections
from tools.waiting import eventually
from vacnet.brokers.counts import Count
from vacnet.cli.checks.queues import QueueChecks

pytestmark = pytest.mark.engine("redis")


@pytest.fixture(autouse=True)
def hurry(monkeypatch):
    monkeypatch.setattr("vacnet.brokers.redis_sentinel.POLL_SECONDS", 0.05)


@pytest.fixture
def master(site):
    """Return a server on which one job waits."""
    redis = Redis(site)
    redis.run("lpush", "jobs", "one")
    return redis


@pytest.fixture
def other(site):
    """Return a server on which two jobs wait."""
    redis = Redis(site)
    redis.run("lpush", "jobs", "one", "two")
    return redis


@pytest.fixture
def sentinel(site, master):
    return Sentinel(site, master)


@pytest.fixture
def queue(asker):
    return lambda url, **keys: asker("list", url, **{"name": "jobs", **KEYS, **keys})


def connections(sentinel):
    return len(sentinel.run("client", "list").splitlines()) - 1


@pytest.mark.parametrize("kind", ["celery", "rq", "dramatiq", "sidekiq", "bullmq"])
async def test_each_kind_is_counted_in_the_database_of_the_address(asker, master, sentinel, kind):
    keys = ("mail", "rq:queue:mail", "dramatiq:mail", "queue:mail", "bull:mail:wait")
    master.run("-n", "3", "eval", "for _, key in ipairs(KEYS) do redis.call('lpush', key, 1) end", "5", *keys)
    assert await asker(kind, url_of(sentinel, end="/3"), name="mail", **KEYS).count() == Count(1, 0)


@pytest.mark.parametrize("may_share", [False, True])
async def test_a_master_that_does_not_know_that_it_was_replaced_is_left(queue, sentinel, other, may_share):
    idle = queue(url_of(sentinel), name="mail")
    idle.may_share = may_share
    assert await idle.count() == Count(0)
    other.run("lpush", "mail", "one")
    sentinel.point_to(other.port)
    await idle.changed()
    assert await idle.count() == Count(1)


async def test_the_sentinel_that_knows_the_latest_failover_is_believed(site, queue, sentinel, other):
    newer = Sentinel(site, other, f"sentinel config-epoch {MASTER_NAME} 1")
    assert await queue(url_of(sentinel, newer)).count() == Count(2)


async def test_a_master_that_has_become_a_replica_is_not_counted(queue, master, sentinel):
    master.run("replicaof", "127.0.0.1", "1")
    problem = await queue(url_of(sentinel)).problem()
    assert problem.code == "queue.master-moved"
    wording.check(problem)


@pytest.mark.parametrize("fault", [signal.SIGKILL, signal.SIGSTOP], ids=["dead", "hung"])
async def test_only_the_check_reports_a_first_sentinel_that_is_down(site, queue, master, sentinel, fault):
    jobs = queue(url_of(sentinel, Sentinel(site, master)))
    kill(sentinel.process) if fault is signal.SIGKILL else sentinel.process.send_signal(fault)
    assert await jobs.count() == Count(1)
    assert jobs.counter.problems() == []
    ((_, problem),) = await QueueChecks("").check(jobs.target)
    wording.check(problem)


async def test_one_sentinel_that_rejects_the_password_is_reported(site, queue, master, sentinel):
    jobs = queue(url_of(sentinel, Sentinel(site, master, "requirepass other")))
    assert await jobs.warnings() == ["queue.wrong-password"]


async def test_the_return_of_the_sentinels_is_announced(queue, sentinel):
    sentinel.stop()
    jobs = queue(url_of(sentinel))
    assert await jobs.failure() == "queue.no-sentinel"
    sentinel.start()
    await jobs.changed()
    assert await jobs.count() == Count(1)


async def test_many_queues_share_their_connections_and_leave_none(queue, master, sentinel, monkeypatch):
    monkeypatch.setattr("vacnet.brokers.redis_sentinel.LINGER_SECONDS", 0)
    queues = [queue(url_of(sentinel, end=f"/{number}")) for number in range(10)]
    for one in queues:
        one.may_share = True
    assert await count_all(*queues) == [Count(1), *[Count(0)] * 9]
    assert len(tracked_connections(master)) == 1
    await eventually(lambda: connections(sentinel) == 1, "one connection asks the Sentinel", in_thread=True)
    await asyncio.gather(*(one.counter.close() for one in queues))
    await eventually(lambda: not connections(sentinel), "the Sentinel is left", in_thread=True)


async def test_two_masters_of_the_same_sentinel_are_kept_apart(site, queue, master, other):
    url = url_of(Sentinel(site, master, f"sentinel monitor second 127.0.0.1 {other.port} 1"))
    queues = queue(url), queue(url, master_name="second")
    for one in queues:
        one.may_share = True
    assert await count_all(*queues) == [Count(1), Count(2)]


async def test_the_check_searches_the_master_for_similar_queues(queue, sentinel, monkeypatch):
    monkeypatch.setattr("vacnet.cli.checks.similar_queues.WATCH_SECONDS", 0)
    assert [one.code for one in await uncounted(queue(url_of(sentinel), name="job"))] == ["queue.uncounted"]


async def test_tls_is_chosen_separately_for_the_master_and_the_sentinels(queue, master, sentinel):
    sentinel.point_to(master.tls_port)
    plain, secure = (
        f"sentinel://:{PASSWORD}@127.0.0.1:{port}" for port in (sentinel.port, sentinel.tls_port)
    )
    trust = f"?ssl_ca_certs={master.certificate}"
    assert await queue(f"{plain};{plain}{trust}").count() == Count(1)
    assert await queue(secure + trust, sentinel_tls=True).count() == Count(1)
    assert await queue(f"{plain}?ssl_cert_reqs=required").failure() == "tls.untrusted"
    assert await queue(f"{secure}?ssl_cert_reqs=required", sentinel_tls=True).failure() == "tls.untrusted"


async def test_a_user_of_the_sentinels_needs_no_more_rights_than_the_page_says(site, queue, master):
    rights = "+@connection +sentinel|master +sentinel|get-master-addr-by-name"
    sentinel = Sentinel(site, master, f"user counter on >other {rights}")
    jobs = queue(url_of(sentinel), sentinel_user="counter", sentinel_password="other")  # noqa: S106
    assert await jobs.count() == Count(1)


async def test_mistakes_are_named(site, asker, queue, master, caplog):
    hidden = "sentinel monitor hidden 127.0.0.2 1 1"
    sentinel = Sentinel(site, master, f"user nobody on >{SENTINEL_PASSWORD} +@connection", hidden)
    url, dead = url_of(sentinel), "sentinel://127.0.0.1:1"
    mistakes = [
        (queue(url, master_name="other"), "queue.unknown-master"),
        (queue(f"{dead};{url}", master_name="other"), "queue.unknown-master"),
        (queue(url, master_name="hidden"), "queue.master-unreachable"),
        (queue(f"{dead};{dead}"), "queue.no-sentinel"),
        (queue(f"{dead};sentinel://127.0.0.1:{sentinel.tls_port}"), "queue.no-sentinel"),
        (queue(f"sentinel://127.0.0.1:{master.port}", sentinel_password=PASSWORD), "queue.no-sentinel"),
        (queue(url, sentinel_password=PASSWORD), "queue.wrong-password"),
        (asker("rq", url, master_name=MASTER_NAME), "queue.wrong-password"),
        (queue(url.replace("@", "x@")), "queue.wrong-password"),
        (queue(url, sentinel_user="nobody"), "queue.forbidden"),
        (asker("rq", f"redis://:{SENTINEL_PASSWORD}@127.0.0.1:{sentinel.port}"), "queue.is-sentinel"),
    ]
    problems = [await one.problem() for one, _ in mistakes]
    assert [problem.code for problem in problems] == [code for _, code in mistakes]
    wording.check(problems)
    assert not caplog.records
