"""One connection to Redis or Valkey, which also hears when keys that it has read change."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from redis import exceptions
from redis.asyncio.connection import Connection

from vacnet.brokers.connections import WRONG_PASSWORD, Link
from vacnet.machines.driver import UnavailableError
from vacnet.problems import Problem

Command = tuple[str | bytes | float, ...]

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
    "protected mode": Problem(
        "queue.protected",
        "the server is in protected mode and refuses connections from other hosts",
        "set a password on the server",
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


class RedisConnection(Connection):
    """redis-py's connection on our own socket. The caller limits the time."""

    def __init__(self, link: Link) -> None:
        server = link.server
        super().__init__(
            db=int(server.database),
            username=server.user or None,
            password=server.password or None,
            socket_timeout=None,
            driver_info=None,
        )
        self._link = link
        self._refused: set[str] = set()
        self._listener: asyncio.Task[None] | None = None

    async def _connect(self) -> None:
        self._reader, self._writer = await self._link.open()

    async def run(self, *commands: Command) -> list[Any]:
        """Send commands together, and return their replies; raises the first error among them."""
        if commands:
            await self.send_packed_command(self.pack_commands(commands))
        replies = [await self._reply() for _ in commands]
        if error := next((one for one in replies if isinstance(one, exceptions.ResponseError)), None):
            raise error
        return replies

    async def _reply(self) -> Any:
        try:
            return await self.read_response()
        except exceptions.ResponseError as error:
            return error

    async def allows(self, *commands: Command) -> bool:
        """Run commands that the server may lack or forbid."""
        try:
            await self.run(*commands)
        except exceptions.ResponseError:
            return False
        return True

    async def check_role(self) -> bool:
        """Return whether the server is known to be a replica; raises `UnavailableError` for a stale one."""
        hello = await self._ask_if_allowed("HELLO")  # unlike ROLE, it needs no administrator's rights
        role = hello.get(b"role") if isinstance(hello, dict) else None
        if role == b"master":
            return False
        match await self._ask_if_allowed("ROLE"):
            case [b"slave" | b"replica", _host, _port, b"connected", *_]:
                return True
            case [b"slave" | b"replica", *_]:
                text = "the server is a replica that is not in sync with its master"
                raise UnavailableError(
                    "queue.stale-replica", text, "point url or its host name to the master"
                )
        return role == b"replica"

    async def _ask_if_allowed(self, command: str) -> object:
        if command not in self._refused:
            with suppress(exceptions.ResponseError):
                return (await self.run((command,)))[0]
            self._refused.add(command)
        return None

    async def track(self, on_change: Callable[[list[bytes]], None]) -> None:
        """Have the server report changed keys, if it can and will. It does so once after each read."""

        async def changed(message: list[Any]) -> list[Any]:
            on_change(message[1] or [])
            return message

        if set_handler := getattr(self._parser, "set_invalidation_push_handler", None):  # not before RESP3
            set_handler(changed)
            await self.allows(("CLIENT", "TRACKING", "ON"))

    def start_listening(self) -> None:
        """Take the server's reports until `stop_listening`."""
        self._listener = asyncio.create_task(self._listen())

    async def _listen(self) -> None:
        with suppress(Exception):  # the next question connects again, and says what is wrong
            while True:
                await self.read_response(push_request=True, disconnect_on_error=False)
        await self.disconnect(nowait=True)

    async def stop_listening(self) -> None:
        listener, self._listener = self._listener, None
        if listener:
            listener.cancel()
            await asyncio.wait([listener])
