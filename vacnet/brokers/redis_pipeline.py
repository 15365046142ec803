"""Lets any number of queues use one connection to Redis, whatever their databases.

Requests that are made at the same time are sent together, and equal ones only once. So polling many queues
takes as many round trips as polling one. An error in a reply reaches only those who made that request.
"""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress
from functools import partial
from typing import Any, Protocol
from weakref import WeakValueDictionary

from redis import exceptions

from vacnet.agent.queues.asking import TIMEOUT_SECONDS
from vacnet.brokers.connections import MISTAKES, RECONNECT_SECONDS, Link, TooLargeError, explain
from vacnet.brokers.redis_connection import (
    REPLICA_ROLES,
    Command,
    RedisConnection,
    first_error,
    is_busy,
    refusal,
)
from vacnet.brokers.redis_sentinel import make_link
from vacnet.config.queue import Server
from vacnet.drivers.base import HangSafeReader
from vacnet.machines.driver import UnavailableError

RETRY_SECONDS = 0.5
"""How often a server that has gone away is tried."""
_HELLO = ("HELLO", 3)
"""Repeats the version that redis-py asks for. Without one, Dragonfly goes back to version 2."""
_IN_SYNC = (b"connected", b"online", b"stable_sync")
"""The state of a replica that is up to date: Redis's word, and Dragonfly's two."""

_Request = tuple[int, tuple[Command, ...]]
"""The number of a database, and commands for it."""
_Requests = dict[_Request, list[asyncio.Future[list[Any]]]]


class Listener(Protocol):
    """A queue that uses a pipeline."""

    def note_change(self, keys: set[str]) -> None:
        """Hear of keys that have changed since they were read, in any database."""

    def note_gap(self, generation: int) -> None:
        """Hear that the server answers, but reports only keys that were read in this `generation`."""


class RedisPipeline:
    """Is connected from the first request until the last listener has left. The caller limits the time."""

    def __init__(self, server: Server, ca_file: str, *, tracks: bool = True) -> None:
        """If it `tracks`, its listeners hear of changes to the keys that were read."""
        self._tracks = tracks
        self.generation = 0
        """Goes up whenever the server forgets which keys were read."""
        self.is_dragonfly = False
        """As of the last `check_role`."""
        self._make_link = partial(make_link, server, ca_file)
        self._unused_link: Link | None = None
        """That of a failed attempt. Reading the certificates for each retry would be costly."""
        self._link_made_at = 0.0
        self._files = HangSafeReader()
        self._listeners: set[Listener] = set()
        self._unsent: _Requests = {}
        self._sent: _Requests = {}
        self._redis: RedisConnection | None = None
        self._connected_at = 0.0
        self._has_selected = False
        """Whether the connection has ever left database 0. Proxies and some users have no `SELECT`."""
        self._refused: set[Command] = set()
        self._sender: asyncio.Task[None] | None = None
        self._recovery: asyncio.Task[None] | None = None

    def join(self, listener: Listener) -> None:
        self._listeners.add(listener)

    async def leave(self, listener: Listener) -> None:
        self._listeners.discard(listener)
        if not self._listeners:
            tasks = [task for task in (self._sender, self._recovery) if task and task.cancel()]
            self._recovery = None
            self._abort(ConnectionAbortedError())
            if tasks:
                await asyncio.wait(tasks)

    def renew_if_old(self) -> None:
        """Let the next request connect again, if the address may lead to another server by now."""
        is_old = time.monotonic() >= self._connected_at + RECONNECT_SECONDS
        if self._redis and is_old and not self._sender:
            self._lose_connection()

    def report_when_back(self) -> None:
        """Tell the listeners when the server answers: their next polls may be far away."""
        if self._listeners and not self._recovery:
            self._recovery = asyncio.create_task(self._recover())

    # --- requests ---------------------------------------------------------------------------------------

    async def run(self, database: int, *commands: Command) -> list[Any]:
        """Return the replies to commands, which the caller must not change; raises the first error."""
        if not commands:
            return []
        request = (database, commands)
        replies = asyncio.Future[list[Any]]()
        self._unsent.setdefault(request, []).append(replies)
        self._sender = self._sender or asyncio.create_task(self._send_all())
        try:
            return await replies
        except asyncio.CancelledError:
            if any(replies in requests.get(request, ()) for requests in (self._sent, self._unsent)):
                self._abort(TimeoutError())  # all later replies would wait behind this one
            raise

    async def check_role(self) -> bool:
        """Return whether the server is known to be a replica; raises `UnavailableError` for a stale one."""
        reply = await self._ask_if_allowed(_HELLO)  # unlike ROLE, it needs no administrator's rights
        hello = reply if isinstance(reply, dict) else {}
        self.is_dragonfly = b"dragonfly_version" in hello
        role = hello.get(b"role")
        if role == b"master":
            return False
        if hello.get(b"mode") == b"sentinel":
            remedy = "begin url with sentinel://, and set master_name"
            raise UnavailableError("queue.is-sentinel", "the server is a Sentinel, which has no jobs", remedy)
        match await self._ask_if_allowed(("ROLE",)):
            case [b"slave" | b"replica", _host, _port, state, *_] if state in _IN_SYNC:
                return True
            case [b"slave" | b"replica", *_]:
                self._connected_at -= RECONNECT_SECONDS  # its name may lead to the new master
                text = "the server is a replica that is not in sync with its master"
                raise UnavailableError(
                    "queue.stale-replica", text, "point url or its host name to the master"
                )
        return role in REPLICA_ROLES

    async def _ask_if_allowed(self, command: Command) -> object:
        if command not in self._refused:
            with suppress(exceptions.ResponseError):
                return (await self.run(0, command))[0]
            self._refused.add(command)
        return None

    async def _send_all(self) -> None:
        try:
            while self._unsent:
                redis = self._redis or await self._connect()
                await redis.stop_listening()
                await self._exchange(redis)
        except Exception as error:  # noqa: BLE001 (libraries raise anything if a server answers nonsense)
            self._sender = None
            self._abort(error)
        else:
            self._sender = None
            if self._redis:
                self._redis.start_listening(self._lose_connection)

    async def _exchange(self, redis: RedisConnection) -> None:
        self._sent = self._unsent
        self._unsent = {}
        by_database = sorted(self._sent, key=lambda request: request[0])  # 0 comes before the first SELECT
        batch = {request: self._with_database(*request) for request in by_database}
        await redis.send(*(command for commands in batch.values() for command in commands))
        for request, commands in batch.items():
            redis.link.renew_limit()
            try:
                replies = await redis.receive(len(commands))
            except TooLargeError as error:
                _settle(self._sent.pop(request), error)
                self._send_again()
                return
            database, asked = request
            self._has_selected |= database != 0 and not first_error(replies[:1])
            _settle(self._sent.pop(request), first_error(replies) or replies[-len(asked) :])

    def _with_database(self, database: int, commands: tuple[Command, ...]) -> tuple[Command, ...]:
        return (("SELECT", database), *commands) if database or self._has_selected else commands

    def _send_again(self) -> None:
        """Move the requests that have no reply yet to a new connection."""
        for request, callers in self._sent.items():
            self._unsent.setdefault(request, []).extend(callers)
        self._sent = {}
        self._lose_connection()

    # --- the connection ---------------------------------------------------------------------------------

    async def _connect(self) -> RedisConnection:
        link = self._unused_link
        self._unused_link = None
        if link is None or time.monotonic() >= self._link_made_at + RECONNECT_SECONDS:
            link = await self._files.run("the queue's certificates", self._make_link)
            self._link_made_at = time.monotonic()
        redis = RedisConnection(link, database=0)
        try:
            await redis.connect()  # type: ignore[no-untyped-call] # redis-py has no types for it
            if self._tracks:
                await redis.track(self._report_change)
        except BaseException as error:
            redis.abort()
            if explain(error).code not in MISTAKES:
                self._unused_link = link
            raise
        self._redis = redis
        self._connected_at = time.monotonic()
        self._has_selected = False
        self._refused = set()
        return redis

    def _abort(self, error: Exception) -> None:
        """Drop the connection, and fail all requests."""
        if self._sender:
            self._sender.cancel()
        for callers in (*self._sent.values(), *self._unsent.values()):
            _settle(callers, error)
        self._sender = None
        self._sent = {}
        self._unsent = {}
        self._lose_connection()

    def _lose_connection(self) -> None:
        if self._redis:
            self._redis.abort()
            self._redis = None
            self._start_recovery()

    def _start_recovery(self) -> None:
        self.generation += 1
        self.report_when_back()

    async def _recover(self) -> None:
        while True:
            await asyncio.sleep(RETRY_SECONDS)
            if await self._is_back():
                break
        self._recovery = None
        for listener in self._listeners:
            listener.note_gap(self.generation)

    async def _is_back(self) -> bool:
        """Return whether the server answers, if only with a refusal."""
        try:
            async with asyncio.timeout(TIMEOUT_SECONDS):
                await self.run(0, ("PING",))
        except exceptions.RedisError as error:
            return refusal(error) is not None and not is_busy(error)
        except Exception:  # noqa: BLE001 (the polls say what is wrong)
            return False
        return True

    def _report_change(self, keys: list[bytes]) -> None:
        if not keys:  # a database was flushed, after which the server tracks nothing
            self._start_recovery()
        changed = {key.decode(errors="replace") for key in keys}
        for listener in self._listeners:
            listener.note_change(changed)


_shared: WeakValueDictionary[tuple[object, ...], RedisPipeline] = WeakValueDictionary()


def shared_pipeline(server: Server, ca_file: str, *, tracks: bool = True) -> RedisPipeline:
    """Return the pipeline of all queues that log in to this server in the same way."""
    key = server.login, ca_file, tracks
    return _shared.get(key) or _shared.setdefault(key, RedisPipeline(server, ca_file, tracks=tracks))


def _settle(callers: list[asyncio.Future[list[Any]]], result: list[Any] | Exception) -> None:
    for caller in callers:
        if caller.cancelled():
            continue
        if isinstance(result, Exception):
            caller.set_exception(result)
        else:
            caller.set_result(result)
