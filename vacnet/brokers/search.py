"""Looks for the other queues of a broker in which jobs wait. It only reads, and may not find all."""

from __future__ import annotations

import asyncio
from collections.abc import Collection
from contextlib import suppress
from functools import partial

from msgspec.structs import replace
from redis.exceptions import ResponseError

from vacnet.agent.queues.asking import TIMEOUT_SECONDS
from vacnet.brokers.connections import explain
from vacnet.brokers.counts import QueueName
from vacnet.brokers.libraries.parts import parts_of
from vacnet.brokers.rabbitmq import RabbitClient
from vacnet.brokers.redis_connection import RedisConnection
from vacnet.brokers.redis_sentinel import make_link
from vacnet.config.queue import NAME_BYTES_MAX, USUAL_NAMES, Queue, Server, Service
from vacnet.drivers.base import HangSafeReader
from vacnet.machines.driver import UnavailableError

SCANS_MAX = 100
KEYS_PER_SCAN = 1000
LISTS_MAX = 500
_CERTIFICATES = "the queue's certificates"


async def find_queues(queue: Queue, server: Server, ca_file: str, known: Collection[Queue]) -> set[QueueName]:
    """Return the queues that may be of the same kind as `queue`, except the known ones.

    Raises:
        UnavailableError: the broker does not tell.
    """
    search = _search_redis if server.service is Service.REDIS else _search_rabbitmq
    try:
        async with asyncio.timeout(TIMEOUT_SECONDS):
            return await search(queue, server, ca_file, known)
    except TimeoutError:  # the broker may just have very many queues
        return set()
    except Exception as error:  # noqa: BLE001 (libraries raise anything if a server answers nonsense)
        raise UnavailableError(explain(error)) from None


async def _search_rabbitmq(
    queue: Queue, server: Server, ca_file: str, known: Collection[Queue]
) -> set[QueueName]:
    client = await HangSafeReader().run(_CERTIFICATES, partial(RabbitClient, queue, server, ca_file))
    try:
        names = await client.unserved_queues()
    finally:
        await client.close()
    return set(map(QueueName, names.difference(*(one.names() for one in known))))


async def _search_redis(
    queue: Queue, server: Server, ca_file: str, known: Collection[Queue]
) -> set[QueueName]:
    link = await HangSafeReader().run(_CERTIFICATES, partial(make_link, server, ca_file))
    redis = RedisConnection(link, int(server.database))
    layout = parts_of(queue.kind).layout(queue, server, redis.run)
    usual = parts_of(queue.kind).layout(replace(queue, name=USUAL_NAMES), server, redis.run).lists()
    counted = {key for one in known for key in parts_of(one.kind).layout(one, server, redis.run).lists()}
    found = set()
    try:
        keys = [key for key in dict.fromkeys((*usual, *await _scan_lists(redis))) if key not in counted]
        for key in keys[:LISTS_MAX]:
            link.renew_limit()
            with suppress(ResponseError):  # the key is forbidden, or is not a list
                if await redis.run(("LLEN", key)) != [0] and (name := await layout.queue_at(key)):
                    found.add(name)
    finally:
        redis.abort()
    return found


async def _scan_lists(redis: RedisConnection) -> list[str]:
    cursor = b"0"
    keys = list[bytes]()
    with suppress(ResponseError):  # SCAN may be forbidden, and has no TYPE before Redis 6
        for _ in range(SCANS_MAX):
            ((cursor, more),) = await redis.run(("SCAN", cursor, "COUNT", KEYS_PER_SCAN, "TYPE", "list"))
            keys += more
            if cursor == b"0" or len(keys) >= LISTS_MAX:
                break
    return [key.decode(errors="replace") for key in keys if len(key) <= NAME_BYTES_MAX]
