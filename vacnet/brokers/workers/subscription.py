"""Listens to channels of Redis.

Messages wait in the socket until they are fetched. Waking up for each one would cost more than decoding it.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from functools import partial

from vacnet.brokers.connections import RECONNECT_SECONDS, Link
from vacnet.brokers.redis_connection import RedisConnection
from vacnet.config.queue import Server
from vacnet.drivers.base import HangSafeReader


class Subscription:
    """The caller limits the time, and calls `close` after any error."""

    def __init__(self, server: Server, ca_file: str, channels: Sequence[str]) -> None:
        self._make_link = partial(Link, server, ca_file)
        self._files = HangSafeReader()
        self._channels = channels
        self._redis: RedisConnection | None = None
        self._connected_at = 0.0

    async def fetch(self) -> list[bytes]:
        """Return what was published since the last call. The end of that may be repeated in the next."""
        old = self._redis
        if old and time.monotonic() < self._connected_at + RECONNECT_SECONDS:
            return await _drain(old)
        try:
            first = await self._subscribe()  # before the old connection ends, so that nothing is missed
            return await _drain(old) if old else first
        finally:
            if old:
                old.abort()

    async def _subscribe(self) -> list[bytes]:
        link = await self._files.run("the queue's certificates", self._make_link)
        redis = self._redis = RedisConnection(link, database=0)  # all databases have the same channels
        self._connected_at = time.monotonic()
        await redis.connect()  # type: ignore[no-untyped-call] # redis-py has no types for it
        await redis.send(("SUBSCRIBE", *self._channels))
        return await _drain(redis)

    def close(self) -> None:
        if self._redis:
            self._redis.abort()
        self._redis = None


async def _drain(redis: RedisConnection) -> list[bytes]:
    """Return the messages before the answer to a `PING`, which also shows that the connection works."""
    redis.link.renew_limit()
    redis.link.set_reading(is_on=True)
    await redis.send(("PING",))
    messages = []
    while True:
        match await redis.read_response(push_request=True):
            case [b"message", _channel, bytes(message)]:
                messages.append(message)
            case b"PONG" | [b"pong", _]:
                redis.link.set_reading(is_on=False)
                return messages
