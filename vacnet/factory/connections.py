"""Limits the connections to an HTTP server: their number, their duration and the bytes that they send.

Bytes are counted before they reach the HTTP parser, which would store an endless header.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable

import msgspec
from aiohttp import web


class Bounds(msgspec.Struct, frozen=True, kw_only=True):
    """Limits for the clients of a server."""

    connections: int
    patience_seconds: float
    """How long a client may take until its first request."""
    life_seconds: float
    """How long a connection may last, busy or not."""
    bytes_in: float = math.inf
    """How many bytes a client may send over one connection."""
    per_group: float = math.inf
    """How many connections each group of clients may have."""
    evict: bool = False
    """Whether a connection over a limit replaces the oldest one of its group that has sent no request."""
    full: bytes = b""
    """The raw HTTP response for a connection that is refused."""


class ConnectionLimit:
    """Applies limits to a server's connections; pass `accept` to `loop.create_server`."""

    def __init__(
        self,
        server: Callable[[], asyncio.Protocol],
        bounds: Bounds,
        group_of: Callable[[str], str] = lambda _peer: "",
    ) -> None:
        """`server` creates the HTTP protocol of each connection. By default, all clients are one group."""
        self.server = server
        self.bounds = bounds
        self.groups: dict[str, list[Connection]] = {}
        """The open connections, oldest first."""
        self._group_of = group_of

    def accept(self, peer: str = "") -> asyncio.Protocol:
        """Return the protocol of a new connection. `peer` names the client, by default by its address."""
        return Connection(self, peer)

    def mark_active(self, request: web.BaseRequest) -> None:
        """Note that a client has sent a valid request."""
        if connection := connection_of(request):
            connection.active = True

    def keep_open(self, request: web.BaseRequest) -> None:
        """Exempt a connection from the time limit."""
        if connection := connection_of(request):
            connection.kept_open = True

    @property
    def connected(self) -> int:
        return sum(map(len, self.groups.values()))

    @property
    def kept_open(self) -> int:
        """The number of connections without a time limit."""
        return sum(connection.kept_open for group in self.groups.values() for connection in group)

    def admit(self, connection: Connection) -> bool:
        """Count a new connection, or return False if there is no room for it."""
        connection.group = self._group_of(connection.peer)
        group = self.groups.get(connection.group, [])
        if len(group) >= self.bounds.per_group or self.connected >= self.bounds.connections:
            idle = next((other for other in group if not other.active), None)
            if idle is None or not self.bounds.evict:
                return False
            idle.abort()
        self.groups.setdefault(connection.group, []).append(connection)
        return True

    def release(self, connection: Connection) -> None:
        group = self.groups.get(connection.group, [])
        if connection in group:
            group.remove(connection)
            if not group:
                del self.groups[connection.group]


class Connection(asyncio.Protocol):
    """One connection: passes all data on to the HTTP protocol, within the limits."""

    _transport: asyncio.Transport

    def __init__(self, limit: ConnectionLimit, peer: str) -> None:
        self.peer, self.group = peer, ""
        self.active = self.kept_open = False
        self._limit = limit
        self._bytes_left = limit.bounds.bytes_in
        self._http = asyncio.Protocol()  # ignores everything, unless the connection is admitted
        self._timers: tuple[asyncio.TimerHandle, ...] = ()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)  # noqa: S101 (it is a stream socket)
        self._transport = transport
        self.peer = self.peer or str((transport.get_extra_info("peername") or ("",))[0])
        bounds, loop = self._limit.bounds, asyncio.get_running_loop()
        if not self._limit.admit(self):
            transport.write(bounds.full)
            transport.close()
            return
        self._timers = (
            loop.call_later(bounds.patience_seconds, self._abort_unless_active),
            loop.call_later(bounds.life_seconds, self._abort_unless_kept_open),
        )
        self._http = self._limit.server()
        self._http.connection_made(transport)

    def connection_lost(self, exc: Exception | None) -> None:
        for timer in self._timers:
            timer.cancel()
        self._limit.release(self)
        self._http.connection_lost(exc)

    def data_received(self, data: bytes) -> None:
        self._bytes_left -= len(data)
        if self._bytes_left >= 0:
            self._http.data_received(data)
        else:
            self.abort()

    def eof_received(self) -> bool | None:
        return self._http.eof_received()

    def pause_writing(self) -> None:
        self._http.pause_writing()

    def resume_writing(self) -> None:
        self._http.resume_writing()

    def abort(self) -> None:
        """Close at once, because a normal close would wait for a client that does not read."""
        self._limit.release(self)
        self._transport.abort()

    def _abort_unless_active(self) -> None:
        if not self.active:
            self.abort()

    def _abort_unless_kept_open(self) -> None:
        if not self.kept_open:
            self.abort()


def connection_of(request: web.BaseRequest) -> Connection | None:
    """Return the connection of a request, or None if it is closed."""
    protocol = request.transport.get_protocol() if request.transport else None
    return protocol if isinstance(protocol, Connection) else None
