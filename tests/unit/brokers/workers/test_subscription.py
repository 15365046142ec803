"""Messages wait in the socket until they are fetched."""

from contextlib import closing

import pytest

from tests.unit.brokers.libraries.filled import queue_on
from vacnet.brokers.workers import subscription
from vacnet.brokers.workers.subscription import Subscription


def subscribed(redis, **options):
    _, server, ca_file = queue_on(redis, "celery")
    return closing(Subscription(server, ca_file, ["news", "more"], **options))


async def test_each_message_of_its_channels_is_fetched_once(redis):
    with subscribed(redis) as news:
        assert await news.fetch() == []
        await redis.run_all(("PUBLISH", "news", "a"), ("PUBLISH", "other", "b"), ("PUBLISH", "more", "c"))
        assert await news.fetch() == [b"a", b"c"]
        assert await news.fetch() == []


@pytest.mark.parametrize(("seconds", "connections"), [(55, 1), (65, 2)])
async def test_the_connection_is_renewed_each_minute_without_a_loss(redis, clock, seconds, connections):
    with subscribed(redis) as news:
        await news.fetch()
        await redis.run("PUBLISH", "news", "a")
        clock.advance(seconds)
        assert await news.fetch() == [b"a"]
    assert redis.accepted == connections


@pytest.mark.parametrize(("samples", "connections"), [(False, 1), (True, 2)])
async def test_only_a_sample_drops_its_connection_after_too_many_messages(
    redis, monkeypatch, samples, connections
):
    with subscribed(redis, samples=samples) as news:
        await news.fetch()
        await redis.run("PUBLISH", "news", "a" * 500)
        monkeypatch.setattr(subscription, "SAMPLE_BYTES", 400)
        assert await news.fetch() == [b"a" * 500]
    assert redis.accepted == connections
