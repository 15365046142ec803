"""Counting a `queue` over HTTP, and servers of any kind that misbehave."""

import asyncio
import gzip
import json
from contextlib import closing, suppress

import pytest

from tests import codes, wording
from tests.unit.fetch.fetch_servers import answer, says, serving
from vacnet.brokers import web
from vacnet.brokers.counter import QueueCounter
from vacnet.brokers.counts import JOBS_MAX, Count
from vacnet.config.model import Target
from vacnet.config.queue import QUEUE
from vacnet.machines.driver import UnavailableError


@pytest.fixture
async def count(tmp_path):
    """Return a function that asks one counter. The target's variables are in `tmp_path/shop.env`."""
    target = Target(name="shop", environment_file="shop.env", files_directory=str(tmp_path))
    counter = QueueCounter()
    yield lambda url, kind="http", **keys: counter.count(target, QUEUE({"kind": kind, "url": url, **keys}))
    await counter.close()


def as_json(value):
    return answer(json.dumps(value).encode())


@pytest.mark.parametrize(
    ("value", "waiting", "jobs"),
    [
        (3, "", 3),
        ({"size": "1e+06"}, "size", 1_000_000),
        ({"size": 0.2}, "size", 1),
        ({"size": 10**12}, "size", JOBS_MAX),
        ([{"name": "a", "size": 1}, {"name": "b", "size": 2}], "[?name=='b'].size", 2),
        ({"jobs": [{}, {}]}, "length(jobs)", 2),
    ],
)
async def test_the_count_is_taken_from_the_json(count, value, waiting, jobs):
    async with serving(says(as_json(value))) as server:
        assert await count(server.url(), **({"waiting": waiting} if waiting else {})) == Count(jobs)


async def test_a_queue_has_moved_if_fewer_jobs_wait_or_another_number_runs(count):
    answers = [
        Count(2, 0),
        Count(3, 0),
        Count(2, 0, has_moved=True),
        Count(2, 1, has_moved=True),
        Count(2, 1),
    ]
    async with serving(says(*(as_json([one.waiting, one.running]) for one in answers))) as server:
        assert [await count(server.url(), waiting="[0]", running="[1]") for _ in answers] == answers


async def test_a_changed_token_in_the_file_is_used_for_the_next_question(count, tmp_path):
    async with serving(says(as_json(0))) as server:
        for token in ("old", "new"):
            (tmp_path / "shop.env").write_text(f"TOKEN={token}")
            await count(server.url(), token="${TOKEN}")  # noqa: S106
    assert [one.headers["authorization"] for one in server.requests] == ["Bearer old", "Bearer new"]


async def test_a_user_in_the_address_logs_in_but_not_together_with_a_token(count):
    async with serving(says(as_json(0))) as server:
        url = server.url().replace("//", "//me:a%2Fb@")
        await count(url)
        with wording.raises(UnavailableError, "queue.invalid"):
            await count(url, token="other")  # noqa: S106
    assert [one.headers["authorization"] for one in server.requests] == ["Basic bWU6YS9i"]


async def test_a_server_with_tls_is_trusted_through_ca_file(queue, certificate):
    async with serving(says(as_json(3)), certificate.for_server()) as server:
        jobs = queue(server.url(), "http")
        assert await jobs.failure() == "tls.untrusted"
        jobs.ca_file = str(certificate.path)
        assert await jobs.waiting() == 3


BAD_ANSWERS = {
    "forbidden": (answer(b"hunter2", "403 Forbidden"), "queue.wrong-password"),
    "redirect": (answer(b"", "302 Found", Location="/hunter2"), "queue.status"),
    "error": (answer(b"0", "503 Service Unavailable"), "queue.status"),
    "page": (answer(b"<html>hunter2"), "queue.not-json"),
    "nothing": (as_json({}), "queue.no-number"),
    "negative": (as_json({"size": -1}), "queue.no-number"),
    "several": (as_json({"size": [1, 2]}), "queue.no-number"),
    "bomb": (answer(gzip.compress(b" " * 2 * web.BYTES_MAX), Content_Encoding="gzip"), "fetch.too-large"),
    "other protocol": (b"-ERR hunter2\r\n\r\n", "http.not-http"),
}


@pytest.mark.parametrize("case", BAD_ANSWERS)
async def test_a_bad_answer_is_a_failure_that_quotes_nothing(count, case):
    sent, code = BAD_ANSWERS[case]
    async with serving(says(sent)) as server:
        with wording.raises(UnavailableError, code) as caught:
            await count(server.url("/jobs?key=hunter2"), waiting="size")
    assert "hunter2" not in str(caught.value)
    assert len(server.requests) == 1


async def test_a_path_that_is_not_jmespath_is_named(count):
    async with serving(says(as_json(0))) as server:
        with wording.raises(UnavailableError, "queue.invalid"):
            await count(server.url(), waiting="size[")


async def test_an_unsupported_address_in_a_variable_points_to_work_command(count, tmp_path):
    (tmp_path / "shop.env").write_text("BROKER_URL=sqs://key:hunter2@")
    with wording.raises(UnavailableError, "queue.invalid"):
        await count("${BROKER_URL}", "celery")


async def never_answers(reader, writer):
    with closing(writer), suppress(ConnectionError):
        await reader.read()


async def closes(reader, writer):
    with closing(writer):
        await reader.read(8)


def floods(start):
    """Return a server that announces a huge answer, and sends until the client leaves."""

    async def serve(_reader, writer):
        with closing(writer), suppress(ConnectionError):
            writer.write(start)
            while True:
                writer.write(bytes(1 << 16))
                await writer.drain()

    return serve


def without_tls(serve):
    """Return a server that first declines TLS, as PostgreSQL does."""

    async def decline(reader, writer):
        await reader.readexactly(8)
        writer.write(b"N")
        await reader.read(1)
        await serve(reader, writer)

    return decline


@pytest.mark.medium
@pytest.mark.parametrize(
    ("kind", "scheme", "serve", "code"),
    [
        ("http", "http", never_answers, "queue.timeout"),
        ("rq", "redis", never_answers, "queue.timeout"),
        ("rq", "rediss", never_answers, "queue.timeout"),
        ("celery", "amqp", never_answers, "queue.timeout"),
        ("postgresql", "postgresql", never_answers, "queue.timeout"),
        ("postgresql", "postgresql", closes, "queue.not-understood"),
        ("postgresql", "postgresql", without_tls(floods(b"R\x7f\xff\xff\xff")), "queue.too-large"),
        ("celery", "amqp", closes, "queue.not-understood"),
        ("rq", "redis", floods(b"$4000000000\r\n"), "queue.too-large"),
        ("celery", "amqp", floods(b"\x01\0\0\x7f\xff\xff\xff"), "queue.too-large"),
    ],
)
async def test_a_server_that_hangs_closes_or_floods_is_left(count, monkeypatch, kind, scheme, serve, code):
    if serve is never_answers:
        monkeypatch.setattr("vacnet.brokers.poller.TIMEOUT_SECONDS", 0.2)
    served = []
    user, keys = ("shop@", {"query": "SELECT 0"}) if kind == "postgresql" else ("", {})
    async with await asyncio.start_server(
        lambda *streams: served.append(asyncio.create_task(serve(*streams))), "127.0.0.1", 0
    ) as server:
        with codes.raises(UnavailableError, code):
            await count(f"{scheme}://{user}127.0.0.1:{server.sockets[0].getsockname()[1]}", kind, **keys)
        await asyncio.wait_for(asyncio.gather(*served), 10)
