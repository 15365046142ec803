"""Leads connections to the master that Redis Sentinel names, and ends them when it names another.

A master that hangs or is cut off does not close its connections, and may not know that it was replaced. So
the Sentinels are asked for as long as a connection is open. redis-py's `Sentinel` asks only before it
connects, and believes the first answer, which may come from a Sentinel that was cut off too.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterator
from functools import partial
from typing import Annotated, Any

import msgspec
from msgspec.structs import replace
from redis.exceptions import RedisError

from vacnet.brokers.connections import MISTAKES, RECONNECT_SECONDS, Link, explain
from vacnet.brokers.redis_connection import MASTER_MOVED, RedisConnection, refusal
from vacnet.config.queue import Sentinels, Server
from vacnet.drivers.base import HangSafeReader
from vacnet.machines.driver import UnavailableError
from vacnet.problems import Problem

POLL_SECONDS = 2.0
"""How often each Sentinel is asked."""
ANSWER_SECONDS = 8.0
"""How long a Sentinel may take to answer, and the master to accept a connection. A poll waits longer."""
OTHERS_SECONDS = 1.0
"""How long the first connection waits for the other Sentinels, once one has answered."""
LINGER_SECONDS = 10.0
"""The Sentinels are asked for this long after an attempt to connect, so that they are ready for the next."""

_Address = tuple[str, int]
_OF_SENTINEL = {
    "queue.wrong-password": (
        "the Sentinel's own user name or password is wrong or missing",
        "correct sentinel_password and sentinel_user; the password in url is only for the master",
    ),
    "queue.no-password-needed": ("the Sentinel does not require a password", "remove sentinel_password"),
    "queue.forbidden": (
        "sentinel_user has no permission to ask for the master",
        "grant that user +sentinel|master +sentinel|get-master-addr-by-name",
    ),
    "queue.refused": (
        "the server at the address in url is not a Sentinel",
        "check the port, which is usually 26379",
    ),
    "queue.timeout": (
        "the Sentinel did not respond in time",
        "check its address, whether it expects TLS (sentinel_tls), and the firewalls",
    ),
    "queue.not-understood": (
        "the Sentinel closed the connection, or its response was not understood",
        "check the port, and whether it expects TLS (sentinel_tls = true) or a client certificate",
    ),
}
"""The text and remedy for the problems that have another cause at a Sentinel."""


def make_link(server: Server, ca_file: str) -> Link:
    """Return the link to any Redis; this blocks."""
    return _MasterLink(server, server.sentinels, ca_file) if server.sentinels else Link(server, ca_file)


def sentinel_problems(server: Server, ca_file: str) -> Iterator[tuple[int, Problem]]:
    """Yield the position and the problem of each Sentinel whose last answer was not a master."""
    watch = _watches.get((server.login, ca_file))
    for number, sentinel in enumerate(watch.sentinels if watch else (), start=1):
        if isinstance(sentinel.answer, Problem):
            yield number, sentinel.answer


class _MasterLink(Link):
    def __init__(self, server: Server, sentinels: Sentinels, ca_file: str) -> None:
        super().__init__(server, ca_file)
        self.address: _Address | None = None
        self._sentinels = sentinels
        self._ca_file = ca_file
        self._watch: _Watch | None = None
        self._connecting: asyncio.Timeout | None = None

    async def open(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        key = self.server.login, self._ca_file
        if key not in _watches:
            _watches[key] = _Watch(self.server, self._sentinels, self._ca_file)
        watch = self._watch = _watches[key]
        self.address = None
        watch.links.add(self)
        host, port = self.address = await watch.find_master()
        try:
            async with asyncio.timeout(ANSWER_SECONDS) as self._connecting:
                return await self._connect(host, port)
        except (TimeoutError, UnavailableError):
            text = f"the Sentinels name {host}, port {port}, as the master, but it cannot be reached"
            remedy = "unless a failover is under way, check that this host can reach that address"
            raise UnavailableError("queue.master-unreachable", text, remedy) from None
        finally:
            self._connecting = None

    def leave_old_master(self) -> None:
        if not self._connecting:
            self._fail(UnavailableError(MASTER_MOVED))
        elif not self._connecting.expired():
            self._connecting.reschedule(0)

    def abort(self) -> None:
        if self._watch:
            self._watch.links.discard(self)
        super().abort()


class _Master(msgspec.Struct, frozen=True):
    """What one Sentinel says."""

    host: Annotated[str, msgspec.Meta(pattern=r"^[A-Za-z0-9_.:%-]{1,253}\Z")]
    port: Annotated[int, msgspec.Meta(ge=1, le=65535)]
    epoch: int
    """Each failover has a higher one."""


def _parse_master(state: Any, address: Any) -> _Master:
    """Raises any error if the replies are not those of a Sentinel. Before Redis 6, `state` is a flat list."""
    fields = state if isinstance(state, dict) else dict(zip(state[::2], state[1::2], strict=True))
    found = {"host": address[0].decode(), "port": int(address[1]), "epoch": int(fields[b"config-epoch"])}
    return msgspec.convert(found, _Master)


def _explain(error: Exception) -> Problem:
    problem = (refusal(error) if isinstance(error, RedisError) else None) or explain(error)
    return Problem(problem.code, *_OF_SENTINEL[problem.code]) if problem.code in _OF_SENTINEL else problem


class _Sentinel:
    """Stays connected between questions."""

    def __init__(self, server: Server, master_name: str, ca_file: str) -> None:
        self.answer: _Master | Problem = _explain(TimeoutError())
        self.was_asked = False
        self._master_name = master_name
        self._make_link = partial(Link, server, ca_file)
        self._files = HangSafeReader()
        self._link: Link | None = None
        self._link_made_at = 0.0
        self._redis: RedisConnection | None = None

    async def ask(self) -> None:
        try:
            async with asyncio.timeout(ANSWER_SECONDS):
                redis = self._redis = self._redis or RedisConnection(await self._recent_link(), database=0)
                redis.link.renew_limit()
                # The first reply has the old address until all replicas follow the new master.
                words = ("MASTER", "GET-MASTER-ADDR-BY-NAME")
                replies = await redis.run(*(("SENTINEL", word, self._master_name) for word in words))
            self.answer = _parse_master(*replies)
        except Exception as error:  # noqa: BLE001 (libraries raise anything if a server answers nonsense)
            self.answer = _explain(error)
            self.close()
        self.was_asked = True

    async def _recent_link(self) -> Link:
        """Reading the certificates for each attempt would be costly."""
        if self._link is None or time.monotonic() >= self._link_made_at + RECONNECT_SECONDS:
            self._link = await self._files.run("the queue's certificates", self._make_link)
            self._link_made_at = time.monotonic()
        return self._link

    def close(self) -> None:
        if self._redis:
            self._redis.abort()
        self._redis = None


class _Watch:
    """Asks the Sentinels of one master for all connections to it. Ends by itself after the last one.

    A Sentinel that was cut off still names the old master, but with an older epoch. So the master is the one
    with the highest epoch among the last answers, and no majority is needed. Connections to any other are
    ended. While no Sentinel answers, they are kept.
    """

    def __init__(self, server: Server, sentinels: Sentinels, ca_file: str) -> None:
        self.sentinels = [
            _Sentinel(one, sentinels.master_name, ca_file) for one in _servers(server, sentinels)
        ]
        self.links: set[_MasterLink] = set()
        self._is_ready = asyncio.Event()
        self._needed_until = 0.0
        self._task = asyncio.create_task(self._run())
        self._key = server.login, ca_file

    async def find_master(self) -> _Address:
        """Return the address of the master; raises `UnavailableError`."""
        self._needed_until = time.monotonic() + LINGER_SECONDS
        await self._is_ready.wait()
        if master := self._master():
            return master
        problems = [one.answer for one in self.sentinels if isinstance(one.answer, Problem)]
        if mistake := next((one for one in problems if one.code in MISTAKES), None):
            raise UnavailableError(mistake)
        problem = min(problems, key=lambda one: one.code == "queue.unreachable")  # the others say more
        raise UnavailableError(replace(problem, code="queue.no-sentinel").about("no Sentinel answers"))

    def _master(self) -> _Address | None:
        answers = (one.answer for one in self.sentinels if isinstance(one.answer, _Master))
        newest = max(answers, key=lambda master: master.epoch, default=None)
        return (newest.host, newest.port) if newest else None

    async def _run(self) -> None:
        tasks = [asyncio.create_task(self._follow(one)) for one in self.sentinels]
        try:
            while self.links or time.monotonic() < self._needed_until:  # noqa: ASYNC110 (nobody waits for it)
                await asyncio.sleep(POLL_SECONDS)
        finally:
            del _watches[self._key]
            for task in tasks:
                task.cancel()

    async def _follow(self, sentinel: _Sentinel) -> None:
        try:
            while True:
                await sentinel.ask()
                self._note_answer()
                await asyncio.sleep(POLL_SECONDS)
        finally:
            sentinel.close()

    def _note_answer(self) -> None:
        master = self._master()
        if all(one.was_asked for one in self.sentinels):
            self._is_ready.set()
        elif master:
            asyncio.get_running_loop().call_later(OTHERS_SECONDS, self._is_ready.set)
        for link in [link for link in self.links if master and link.address not in {None, master}]:
            link.leave_old_master()


_watches: dict[tuple[object, str], _Watch] = {}


def _servers(master: Server, sentinels: Sentinels) -> list[Server]:
    """Return the Sentinels as servers, with the master's certificates."""
    login = replace(master, user=sentinels.user, password=sentinels.password, has_tls=sentinels.has_tls)
    return [replace(login, host=host, port=port, sentinels=None) for host, port in sentinels.addresses]
