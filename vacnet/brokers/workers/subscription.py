"""Listens to channels of Redis whose messages are one line each, as JSON is.

Messages wait in the socket until they are fetched, and are then picked out all at once. Waking up for each
one, or passing it through redis-py's parser, would cost several times as much as decoding it.
"""

from __future__ import annotations

import re
import secrets
import time
from collections.abc import Sequence
from functools import partial

from vacnet.brokers.connections import BYTES_MAX, RECONNECT_SECONDS, Link
from vacnet.brokers.redis_connection import RedisConnection
from vacnet.brokers.redis_sentinel import make_link
from vacnet.config.queue import Server
from vacnet.drivers.base import HangSafeReader

_MESSAGE = re.compile(rb"\r\nmessage\r\n\$\d+\r\n[^\r]*\r\n\$\d+\r\n([^\r]*)")
"""The same in both versions of the protocol: the word, the channel and the message, each after its length."""
SAMPLE_BYTES = BYTES_MAX * 3 // 4
"""The link reads a little ahead, and must not reach its limit."""


class _Subscribed:
    """One connection."""

    def __init__(self, link: Link, *, samples: bool) -> None:
        self.redis = RedisConnection(link, database=0)  # all databases have the same channels
        self.made_at = time.monotonic()
        self.is_cut_off = False
        self._samples = samples
        self._mark = secrets.token_hex(16).encode()
        self._unread = bytearray()

    async def subscribe(self, channels: Sequence[str]) -> None:
        await self.redis.connect()  # type: ignore[no-untyped-call] # redis-py has no types for it
        await self.redis.send(("SUBSCRIBE", *channels))
        await self.redis.read_response(push_request=True)  # raises a refusal

    async def drain(self) -> list[bytes]:
        """Return the messages before the answer to a `PING`, which also shows that the connection works."""
        link = self.redis.link
        unread = self._unread
        searched = 0
        link.renew_limit()
        link.set_reading(is_on=True)
        await self.redis.send(("PING", self._mark))
        while (end := unread.find(self._mark, searched)) < 0:
            if self._samples and len(unread) >= SAMPLE_BYTES:
                self.is_cut_off = True
                self.redis.abort()
                return _MESSAGE.findall(unread)
            searched = max(0, len(unread) - len(self._mark))
            unread += await link.read()
        link.set_reading(is_on=False)
        self._unread = unread[end + len(self._mark) :]
        return _MESSAGE.findall(unread, 0, end)


class Subscription:
    """The caller limits the time, and calls `close` after any error."""

    def __init__(
        self, server: Server, ca_file: str, channels: Sequence[str], *, samples: bool = False
    ) -> None:
        """With `samples`, too many messages are no error: `fetch` then returns only the first ones."""
        self._make_link = partial(make_link, server, ca_file)
        self._files = HangSafeReader()
        self._channels = channels
        self._samples = samples
        self._current: _Subscribed | None = None

    async def fetch(self) -> list[bytes]:
        """Return what was published since the last call."""
        old = self._current
        if old and time.monotonic() < old.made_at + RECONNECT_SECONDS:
            messages = await old.drain()
            return messages + await self._renew(None) if old.is_cut_off else messages
        return await self._renew(old)

    async def _renew(self, old: _Subscribed | None) -> list[bytes]:
        try:
            link = await self._files.run("the queue's certificates", self._make_link)
            new = self._current = _Subscribed(link, samples=self._samples)
            await new.subscribe(self._channels)  # before the old connection ends, so that nothing is missed
            messages = (await old.drain() if old else []) + await new.drain()
            return list(dict.fromkeys(messages))  # both have those in between
        finally:
            if old:
                old.redis.abort()

    def close(self) -> None:
        if self._current:
            self._current.redis.abort()
        self._current = None
