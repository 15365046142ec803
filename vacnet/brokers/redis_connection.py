"""One connection to Redis or Valkey, which also hears when keys that it has read change."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import lru_cache
from typing import Any

from redis import exceptions
from redis.asyncio.connection import Connection

from vacnet.brokers.connections import WRONG_PASSWORD, Link
from vacnet.machines.driver import UnavailableError
from vacnet.problems import Problem

Command = tuple[str | bytes | float, ...]
Run = Callable[..., Awaitable[list[Any]]]
"""Sends commands together, and returns their replies."""
PACKED_COMMANDS_MAX = 2048
"""Each poll repeats the commands of the last one, so a connection keeps this many in their encoded form."""
REPLICA_ROLES = (b"replica", b"slave")
"""The word depends on the command and on the server."""

MASTER_MOVED = Problem(
    "queue.master-moved",
    "the server that the Sentinels have named is no longer the master",
    "see their logs if this persists",
)
OUT_OF_MEMORY = Problem(
    "queue.out-of-memory",
    "the server has reached its limit of memory, and refuses new jobs and some other commands",
    "raise its maxmemory, or delete data that are not needed",
)
_REFUSALS = {
    "without any password|no password is set": Problem(
        "queue.no-password-needed",
        "url has a password, but the server does not require one",
        "remove the password from url",
    ),
    "WRONGPASS|NOAUTH|AuthenticationError": WRONG_PASSWORD,
    "NoPermissionError": Problem(
        "queue.forbidden",
        "the user in url has no permission to read the queue",
        "grant that user +@read +@connection +@transaction on the queue's keys",
    ),
    "WRONGTYPE": Problem(
        "queue.wrong-type",
        "a Redis key contains data that is not a queue of this kind",
        "check the queue's kind and name",
    ),
    "DB index": Problem("queue.no-database", "the server has no such database", "correct its number in url"),
    "MovedError|Cluster|cluster mode": Problem(
        "queue.cluster", "the server is part of a Redis Cluster", "count the jobs with a work_command instead"
    ),
    "BusyLoadingError|BUSY |MasterDownError|max number of clients": Problem(
        "queue.busy", "the server is starting or overloaded", "see its log if this persists"
    ),
    "OutOfMemoryError|Out of memory": OUT_OF_MEMORY,
    "protected mode": Problem(
        "queue.protected",
        "the server is in protected mode and refuses connections from other hosts",
        "set a password on the server",
    ),
    "No such master": Problem(
        "queue.unknown-master",
        "the Sentinel does not know the master in master_name",
        "use the name that follows `sentinel monitor` in its configuration",
    ),
    "ResponseError": Problem(
        "queue.refused", "the server refused a command", "check that url points directly to Redis"
    ),
}
"""By words in the error or its class; the first that fits counts."""


def refusal(error: exceptions.RedisError) -> Problem | None:
    """Explain an error that the server has sent."""
    said = f"{type(error).__name__} {error}"
    return next((problem for pattern, problem in _REFUSALS.items() if re.search(pattern, said)), None)


def is_busy(error: exceptions.RedisError) -> bool:
    """Return whether the server refuses only for the moment."""
    problem = refusal(error)
    return problem is not None and problem.code == "queue.busy"


def first_error(replies: list[Any]) -> exceptions.ResponseError | None:
    return next((one for one in replies if isinstance(one, exceptions.ResponseError)), None)


def scored(reply: list[Any]) -> dict[bytes, float]:
    """Return the members of a sorted set with their scores. Before Redis 6 they do not come in pairs."""
    pairs = reply if reply and isinstance(reply[0], list) else zip(reply[::2], reply[1::2], strict=True)
    return {member: float(score) for member, score in pairs}


class RedisConnection(Connection):
    """redis-py's connection on our own socket. The caller limits the time."""

    def __init__(self, link: Link, database: int) -> None:
        server = link.server
        super().__init__(
            db=database,
            username=server.user or None,
            password=server.password or None,
            socket_timeout=None,
            driver_info=None,
        )
        self.link = link
        self._listener: asyncio.Task[None] | None = None
        self._pack = lru_cache(PACKED_COMMANDS_MAX)(self.pack_command)

    async def _connect(self) -> None:
        self._reader, self._writer = await self.link.open()

    async def on_connect_check_health(self, check_health: bool = True) -> None:  # noqa: FBT001, FBT002
        await super().on_connect_check_health(check_health)
        hello: object = self.handshake_metadata
        if self.link.server.sentinels and isinstance(hello, dict) and hello.get(b"role") in REPLICA_ROLES:
            raise UnavailableError(MASTER_MOVED)

    def abort(self) -> None:
        """Close the connection at once, for good."""
        if self._listener:
            self._listener.cancel()
        self.link.abort()
        self._reader = self._writer = None

    async def run(self, *commands: Command) -> list[Any]:
        """Send commands together, and return their replies; raises the first error among them."""
        await self.send(*commands)
        replies = await self.receive(len(commands))
        if error := first_error(replies):
            raise error
        return replies

    async def send(self, *commands: Command) -> None:
        if commands:
            await self.send_packed_command(b"".join(part for one in commands for part in self._pack(*one)))

    async def receive(self, count: int) -> list[Any]:
        """Read so many replies, which may be errors."""
        return [await self._reply() for _ in range(count)]

    async def _reply(self) -> Any:
        try:
            return await self.read_response()
        except exceptions.ResponseError as error:
            return error

    async def track(self, on_change: Callable[[list[bytes]], None]) -> None:
        """Have the server report changed keys, if it can and will. It does so once after each read."""

        async def changed(message: list[Any]) -> list[Any]:
            on_change(message[1] or [])
            return message

        if set_handler := getattr(self._parser, "set_invalidation_push_handler", None):  # not before RESP3
            set_handler(changed)
            try:
                await self.run(("CLIENT", "TRACKING", "ON"))
            except exceptions.ResponseError as error:
                if is_busy(error):  # the connection would be kept, and never report a job
                    raise

    def start_listening(self, on_loss: Callable[[], None]) -> None:
        """Take the server's reports until `stop_listening`."""
        self._listener = asyncio.create_task(self._listen(on_loss))

    async def _listen(self, on_loss: Callable[[], None]) -> None:
        with suppress(Exception):  # the next question connects again, and says what is wrong
            while True:
                await self.read_response(push_request=True, disconnect_on_error=False)
        on_loss()

    async def stop_listening(self) -> None:
        listener = self._listener
        self._listener = None
        if listener:
            listener.cancel()
            await asyncio.wait([listener])
