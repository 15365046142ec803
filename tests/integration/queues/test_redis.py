"""The client against a real Redis and Valkey: addresses, rights, mistakes and outages."""

import asyncio
import signal
from contextlib import ExitStack

import pytest

from tests import wording
from tests.engines.queues import VALKEY
from tests.integration.queues.brokers import PASSWORD, Redis
from vacnet.brokers.connections import BYTES_MAX
from vacnet.brokers.counts import Count

pytestmark = [pytest.mark.engine("redis"), pytest.mark.slow]
PROGRAMS = ["redis-server", pytest.param(VALKEY, id="valkey", marks=pytest.mark.engine("valkey"))]
RIGHTS = ("+@read", "+@connection", "+@transaction")
"""As in docs/workers/queues.md."""


def add_user(redis, *rules):
    """Return the address for a new user."""
    assert redis.run("acl", "setuser", "counter", "on", f">{PASSWORD}", *rules) == "OK"
    return redis.url.replace("//", "//counter")


def tls_url(redis, host="127.0.0.1"):
    return f"rediss://:{PASSWORD}@{host}:{redis.tls_port}"


@pytest.mark.parametrize("program", PROGRAMS)
async def test_a_restricted_user_hears_of_new_jobs_and_sees_those_that_were_taken(site, asker, program):
    redis = Redis(site, program=program)
    queue = asker("list", add_user(redis, "~jobs", "~mail", *RIGHTS), name="jobs, mail")
    assert await queue.count() == Count(0)
    redis.run("lpush", "mail", "one", "two")
    await queue.changed()
    assert await queue.count() == Count(2)
    redis.run("lpush", "jobs", "three")
    redis.run("rpop", "jobs")
    assert await queue.count() == Count(2, has_moved=True)
    assert await queue.count() == Count(2)


@pytest.mark.parametrize("kind", ["celery", "rq", "dramatiq", "sidekiq", "bullmq"])
async def test_no_kind_needs_more_rights_than_the_page_says(site, asker, kind):
    redis = Redis(site)
    assert await asker(kind, add_user(redis, "~*", *RIGHTS) + "/2", name="jobs").count() == Count(0, 0)
    assert redis.run("acl", "log") == ""


@pytest.mark.parametrize("command", ["HELLO", "CLIENT", "WATCH", "MULTI"])
async def test_a_server_without_this_command_is_still_counted(site, asker, command):
    """Redis 5 has no HELLO, and proxies and hosted services lack any of them."""
    redis = Redis(site, "--rename-command", command, "")
    queue = asker("list", redis.url, name="jobs")
    redis.run("lpush", "jobs", "one", "two")
    assert await queue.count() == Count(2)
    redis.run("rpop", "jobs")
    assert await queue.count() == Count(1, has_moved=True)


@pytest.mark.parametrize("program", PROGRAMS)
async def test_each_form_of_address_reaches_the_same_database(site, asker, program):
    redis = Redis(site, program=program)
    redis.run("-n", "3", "lpush", "jobs", "one")
    for url in (
        f"{redis.url}/3",
        f"{redis.url.replace('redis', 'valkey')}?db=3",
        f"redis://127.0.0.1:1/3;{redis.url}/3",
        f"unix://{redis.directory}/socket?db=3&password={PASSWORD}",
        f"redis+socket://:{PASSWORD}@{redis.directory}/socket?virtual_host=3",
        f"{tls_url(redis)}/3?ssl_ca_certs={redis.certificate}",
        f"{tls_url(redis).replace('redis', 'valkey')}/3?ssl_cert_reqs=CERT_NONE",
        f"{tls_url(redis, 'localhost')}/3?ssl_ca_certs={redis.certificate}&ssl_check_hostname=false",
    ):
        assert await asker("list", url, name="jobs").count() == Count(1), url


async def test_tls_trusts_ca_file_and_presents_a_client_certificate(site, asker):
    redis = Redis(site, "--tls-auth-clients", "yes")
    with_key = asker("rq", f"{tls_url(redis)}?ssl_certfile={redis.certificate}&ssl_keyfile={redis.key}")
    without = asker("rq", tls_url(redis))
    with_key.ca_file = without.ca_file = str(redis.certificate)
    assert await with_key.count() == Count(0, 0)
    assert await without.failure() in {"queue.tls-failed", "queue.not-understood"}  # an alert, or a reset
    redis.run("lpush", "rq:queue:default", "one")
    await with_key.changed()


@pytest.mark.parametrize("program", PROGRAMS)
async def test_mistakes_are_named(site, asker, program, caplog):
    redis = Redis(site, program=program)
    redis.run("-n", "1", "set", "jobs", "text")
    mistakes = {
        redis.url.replace("@", "x@"): "queue.wrong-password",
        redis.url.replace("//", "//nobody"): "queue.wrong-password",
        f"redis://127.0.0.1:{redis.port}": "queue.wrong-password",
        add_user(redis, "~other", *RIGHTS): "queue.forbidden",
        f"{redis.url}/1": "queue.wrong-type",
        f"{redis.url}/99": "queue.no-database",
        "redis://127.0.0.1:1": "queue.unreachable",
        f"unix://{redis.directory}/missing": "queue.unreachable",
        tls_url(redis).replace("rediss", "redis"): "queue.not-understood",
        tls_url(redis): "tls.untrusted",
        f"{tls_url(redis, 'localhost')}?ssl_ca_certs={redis.certificate}": "tls.untrusted",
        f"{tls_url(redis)}?ssl_ca_certs={redis.directory}/missing": "queue.bad-file",
        f"{tls_url(redis)}?ssl_certfile={redis.certificate}": "queue.bad-file",
    }
    problems = [await asker("list", url, name="jobs").problem() for url in mistakes]
    assert [problem.code for problem in problems] == list(mistakes.values())
    wording.check_named("test_redis: mistakes", "\n".join(map(str, problems)))
    assert not caplog.records


async def test_a_password_for_a_server_that_has_none_does_no_harm(site, asker):
    assert await asker("rq", Redis(site, "--requirepass", "").url).count() == Count(0, 0)


async def test_a_login_without_a_colon_is_the_password_only_for_sidekiq(site, asker):
    url = Redis(site).url.replace("//:", "//")
    assert await asker("sidekiq", url).count() == Count(0, 0)
    assert await asker("rq", url).failure() == "queue.wrong-password"


async def test_a_cluster_is_named(site, asker):
    redis = Redis(site, "--cluster-enabled", "yes", "--cluster-port", "7999")
    assert await asker("celery", redis.url).failure() == "queue.cluster"


@pytest.mark.parametrize("has_tls", [False, True])
async def test_a_dropped_connection_costs_no_answer_and_new_jobs_are_announced_again(site, asker, has_tls):
    redis = Redis(site)
    queue = asker("list", tls_url(redis) if has_tls else redis.url, name="jobs")
    queue.ca_file = str(redis.certificate)
    await queue.count()
    assert redis.run("client", "kill", "type", "normal") == "1"
    assert await queue.count() == Count(0)
    redis.stop()
    assert await queue.failure() == "queue.unreachable"
    redis.start()
    assert await queue.count() == Count(0)
    redis.run("lpush", "jobs", "one")
    await queue.changed()


@pytest.mark.parametrize("has_tls", [False, True])
async def test_a_server_that_hangs_times_out_and_is_asked_again(site, asker, monkeypatch, has_tls):
    redis = Redis(site)
    queue = asker("list", tls_url(redis) if has_tls else redis.url, name="jobs")
    queue.ca_file = str(redis.certificate)
    await queue.count()
    with monkeypatch.context() as patch, ExitStack() as frozen:
        redis.process.send_signal(signal.SIGSTOP)
        frozen.callback(redis.process.send_signal, signal.SIGCONT)
        patch.setattr("vacnet.brokers.poller.TIMEOUT_SECONDS", 0.4)
        async with asyncio.timeout(5):
            assert await queue.failure() == "queue.timeout"
    assert await queue.count() == Count(0)


async def test_jobs_that_are_too_large_to_read_are_still_counted(site, asker):
    redis = Redis(site)
    redis.run("lpush", "celery", "small")
    redis.run("eval", f"redis.call('lpush', 'celery', string.rep('x', {BYTES_MAX + 1}))", "0")
    assert await asker("celery", redis.url).count() == Count(2)
