"""Opens the sockets of asyncpg, which takes none from outside and believes any length that is announced."""

from __future__ import annotations

import asyncio
import ssl
import struct
from collections.abc import Callable
from typing import Any, cast

from vacnet.machines.driver import UnavailableError

BYTES_MAX = 1 << 16
"""What a server may send for a login, and for one poll."""
_TLS_REQUEST = struct.pack("!ii", 8, 80877103)

_Opened = tuple[asyncio.Transport, asyncio.Protocol]


class Link:
    """Stands in for the event loop of one connection."""

    def __init__(self, tls: ssl.SSLContext | None, *, needs_tls: bool) -> None:
        self.bytes_left = BYTES_MAX
        """Below 0, the connection has been closed."""
        self.has_tls = False
        """Whether the server has agreed to TLS."""
        self._tls = tls
        self._needs_tls = needs_tls
        self._loop = asyncio.get_running_loop()

    def __getattr__(self, name: str) -> Any:
        return getattr(self._loop, name)

    async def create_unix_connection(self, make: Callable[[], asyncio.Protocol], path: str) -> _Opened:
        _, meter = await self._loop.create_unix_connection(lambda: _Meter(self), path)
        return meter.hand_over(meter.socket, make)

    async def create_connection(self, make: Callable[[], asyncio.Protocol], host: str, port: int) -> _Opened:
        _, meter = await self._loop.create_connection(lambda: _Meter(self), host, port)
        try:
            return meter.hand_over(await self._negotiate_tls(meter, host), make)
        except BaseException:
            meter.socket.abort()
            raise

    async def _negotiate_tls(self, meter: _Meter, host: str) -> asyncio.Transport:
        if self._tls is None:
            return meter.socket
        meter.socket.write(_TLS_REQUEST)
        answer = await meter.first_answer
        if answer == b"S":
            self.has_tls = True
            if secure := await self._loop.start_tls(meter.socket, meter, self._tls, server_hostname=host):
                return secure
        if answer != b"N":
            raise ConnectionResetError
        if self._needs_tls:
            remedy = "check the port, and sslmode in the queue's url"
            raise UnavailableError("queue.no-tls", "the server does not offer TLS", remedy)
        return meter.socket


class _Meter(asyncio.Protocol):
    """Passes on what the server sends, up to the limit."""

    socket: asyncio.Transport

    def __init__(self, link: Link) -> None:
        self.first_answer = asyncio.get_running_loop().create_future()
        self._link = link
        self._client = asyncio.Protocol()  # so that nothing from before the TLS handshake reaches asyncpg

    def hand_over(self, transport: asyncio.Transport, make: Callable[[], asyncio.Protocol]) -> _Opened:
        if self.socket.is_closing():
            raise ConnectionResetError
        self._client = make()
        self._client.connection_made(transport)
        return transport, self._client

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.socket = cast("asyncio.Transport", transport)

    def data_received(self, data: bytes) -> None:
        self._note_answer(data)
        self._link.bytes_left -= len(data)
        if self._link.bytes_left >= 0:
            self._client.data_received(data)
        else:
            self.socket.abort()

    def connection_lost(self, exc: Exception | None) -> None:
        self._note_answer(b"")
        self._client.connection_lost(exc)

    def _note_answer(self, data: bytes) -> None:
        if not self.first_answer.done():
            self.first_answer.set_result(data)
