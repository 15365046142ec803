"""A failed poll names its server, and never a part of the password."""

import pytest

from tests import wording
from vacnet.brokers.causes import name_of
from vacnet.brokers.counter import NoCountError, QueueCounter
from vacnet.config.model import Target
from vacnet.config.queue import QUEUE


@pytest.mark.parametrize(
    ("table", "name"),
    [
        ({"kind": "rq", "url": "redis://me:secret@db/1"}, "Redis at db:6379"),
        ({"kind": "rq", "url": "redis://[::1]:7?password=secret"}, "Redis at [::1]:7"),
        ({"kind": "rq", "url": "unix:///run/redis.sock"}, "Redis at /run/redis.sock"),
        ({"kind": "rq", "url": "sentinel://a", "master_name": "m"}, "Redis behind the Sentinel at a:26379"),
        ({"kind": "celery", "url": "amqp://me:p@secret/x@mq"}, "RabbitMQ"),
        ({"kind": "http", "url": "http://me:1234/secret@web", "waiting": "n"}, "the web server"),
    ],
)
def test_a_server_is_named_without_its_login(table, name):
    assert name_of(QUEUE(table).servers()[0]) == name


async def test_queues_of_different_kinds_on_one_dead_server_have_the_same_cause():
    causes = set()
    for kind, database in (("rq", 0), ("celery", 1)):
        counter = QueueCounter()
        queue = QUEUE({"kind": kind, "url": f"redis://:secret@127.0.0.1:1/{database}"})
        with pytest.raises(NoCountError) as caught:
            await counter.count(Target(name=kind), queue)
        await counter.close()
        causes.add(caught.value.cause)
    (cause,) = causes
    assert caught.value.server == "Redis at 127.0.0.1:1"
    wording.check(cause)
