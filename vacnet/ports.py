"""Serves HTTP on every listening socket of vacnet, within the same bounds of connections, time and bytes.

A connection carries one request. It is a stranger's until the handler admits that request. Strangers have
little time, may send little, and give way to newer connections, so silent clients keep nobody out. Admitted
requests are counted apart from them, by client.

Bytes are counted before they are read, because the HTTP parser would store all that it is given.
"""

from __future__ import annotations

import asyncio
import logging
import math
import resource
import socket
import time
from collections.abc import Awaitable, Callable
from functools import cached_property, partial
from typing import Any

from aiohttp import StreamReader, web
from aiohttp.http import HttpProcessingError

from vacnet.throttle import Throttle

REQUEST_BYTES = 16 << 10
"""The size of a request's headers and body together, unless it is an upload."""
STRANGER_SECONDS = 10.0
"""The time from connecting until a request is admitted."""
REQUEST_SECONDS = 60.0
"""The time for the body of an admitted request and for its answer. The slowest answer takes seconds."""
UPLOAD_SECONDS = 600.0
UPLOAD_BYTES_PER_SECOND = 1024
"""An upload is ended when it has fallen `UPLOAD_SECONDS` behind this rate."""
LINGER_SECONDS = 1.0
"""How long a client that is refused while it sends may take to read the reason."""

STRANGERS_MAX = 512
STRANGERS_PART = 1 / 8
REQUESTS_MAX, REQUESTS_PART = 2048, 1 / 4
"""The connections of a port: at most so many, and at most this part of the files that a process may open."""
CLIENT_REQUESTS_MAX = 128
"""cloud-init sends about eighty requests at once."""
BACKLOG = 2048
"""How many connections wait in the kernel, as when all servers of a cloud report at once."""

READ_BYTES = 1 << 18
LOG_SECONDS = 3600.0
_TOO_LARGE = b"HTTP/1.1 431 Request Header Fields Too Large\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"

Handler = Callable[[web.BaseRequest], Awaitable[web.StreamResponse]]


class Groups:
    """Open connections by their client, oldest first."""

    def __init__(self, most: int, part_of_files: float) -> None:
        self.most = min(most, int(resource.getrlimit(resource.RLIMIT_NOFILE)[0] * part_of_files))
        self.by_client: dict[str, list[Connection]] = {}
        self._clients: dict[Connection, str] = {}

    def __len__(self) -> int:
        return len(self._clients)

    def of(self, client: str) -> list[Connection]:
        return self.by_client.get(client, [])

    def largest(self) -> list[Connection]:
        return max(self.by_client.values(), key=len)

    def add(self, connection: Connection, client: str) -> None:
        self._clients[connection] = client
        self.by_client.setdefault(client, []).append(connection)

    def discard(self, connection: Connection) -> None:
        client = self._clients.pop(connection, None)
        if client is not None:
            self.by_client[client].remove(connection)
            if not self.by_client[client]:
                del self.by_client[client]


class Port:
    """One HTTP service, on one or more sockets. Its handler calls `admit` or `admit_anybody`."""

    def __init__(
        self,
        handler: Handler,
        *,
        group_of: Callable[[str], str] = str,
        request_factory: Callable[..., web.BaseRequest] | None = None,
    ) -> None:
        """`group_of` says which peers count as one stranger; by default, each counts by itself."""
        self.strangers = Groups(STRANGERS_MAX, STRANGERS_PART)
        self.admitted = Groups(REQUESTS_MAX, REQUESTS_PART)
        self.http = web.Server(
            partial(_answer_once, handler),
            request_factory=request_factory,
            logger=_sparing_logger(),
            access_log=None,
            lingering_time=LINGER_SECONDS,
            auto_decompress=False,  # a small body could unpack to any size
        )
        self.http.request_factory = partial(_begin_request, self.http.request_factory)
        self._group_of = group_of

    @classmethod
    async def for_application(cls, application: web.Application) -> Port:
        runner = web.AppRunner(application)
        await runner.setup()
        assert runner.server is not None  # noqa: S101 (there is one after setup)
        return cls(runner.server.request_handler, request_factory=runner.server.request_factory)

    async def listen(
        self,
        where: socket.socket | tuple[str, int],
        peer: str = "",
        wrap: Callable[[Connection], asyncio.BufferedProtocol] = lambda connection: connection,
    ) -> asyncio.Server:
        """Serve at a socket or an address. `peer` names all its clients; by default, their addresses do.

        `wrap` can put a layer such as TLS between the socket and each connection.

        Raises:
            OSError: the address cannot be used.
        """
        place: dict[str, Any] = (
            {"host": where[0], "port": where[1]} if isinstance(where, tuple) else {"sock": where}
        )
        # asyncio accepts a whole backlog before it reads a byte. With a long one, a crowd would use up the
        # files, and push out its own first requests. So only the kernel is told the real length.
        at_once = max(1, self.strangers.most // 16)
        loop = asyncio.get_running_loop()
        listening = await loop.create_server(lambda: wrap(Connection(self, peer)), backlog=at_once, **place)
        for one in listening.sockets:
            with one.dup() as same:
                same.listen(BACKLOG)
        return listening

    async def close(self, seconds: float = 0.2) -> None:
        """Close all connections; handlers have some time to finish."""
        for connection in self.lasting:
            if connection.is_websocket:  # its handler ends only with the connection
                connection.abort()
        self.http.pre_shutdown()
        await self.http.shutdown(seconds)

    def admit(self, request: web.BaseRequest, client: str = "") -> Connection | None:
        """Count a request as a known client's. Return None if that has too many, or has disconnected.

        If the port is full, a client that has more requests loses its oldest.
        """
        connection = connection_of(request)
        own = len(self.admitted.of(client))
        if connection is None or own >= CLIENT_REQUESTS_MAX:
            return None
        if len(self.admitted) >= self.admitted.most:
            largest = self.admitted.largest()
            if len(largest) <= own + 1:
                return None
            largest[0].abort()
        self.strangers.discard(connection)
        self.admitted.add(connection, client)
        connection.end_in(REQUEST_SECONDS)
        return connection

    def admit_anybody(self, request: web.BaseRequest) -> None:
        """Count a request to a port that is open to all. If there are too many, the oldest gives way."""
        others = self.admitted.of("")
        if len(others) >= min(CLIENT_REQUESTS_MAX, self.admitted.most):
            next((other for other in others if not other.is_lasting), others[0]).abort()
        self.admit(request)

    @property
    def lasting(self) -> list[Connection]:
        """The connections without a time limit."""
        return [one for group in self.admitted.by_client.values() for one in group if one.is_lasting]

    @cached_property
    def buffer(self) -> memoryview:
        """What all connections read into, one at a time."""
        return memoryview(bytearray(READ_BYTES))

    def add_stranger(self, connection: Connection) -> None:
        """Count a new connection. If there are too many, the stranger with the most loses its oldest."""
        if len(self.strangers) >= self.strangers.most:
            self.strangers.largest()[0].abort()
        self.strangers.add(connection, self._group_of(connection.peer))

    def release(self, connection: Connection) -> None:
        self.strangers.discard(connection)
        self.admitted.discard(connection)


class Connection(asyncio.BufferedProtocol):
    """One connection: passes data on to the HTTP protocol, within the bounds."""

    _transport: asyncio.Transport

    def __init__(self, port: Port, peer: str) -> None:
        self.peer = peer
        self.is_websocket = False
        self._port = port
        self._http = port.http()
        self._loop = asyncio.get_running_loop()
        self._bytes_left = REQUEST_BYTES
        self._body: StreamReader | None = None
        """None until the headers are complete."""
        self._is_upload = self._is_answered = False
        self._deadline = math.inf
        self._timer: asyncio.TimerHandle | None = None

    # --- what handlers may allow ------------------------------------------------------------------------

    def allow_upload(self) -> None:
        """Accept a long and slow body. The handler limits its size."""
        self._is_upload = True
        self.end_in(UPLOAD_SECONDS)
        self._transport.resume_reading()

    def allow_stream(self) -> None:
        """Let the answer last for ever. The handler limits the number of such answers."""
        self.end_in(math.inf)

    def allow_websocket(self) -> None:
        """Like `allow_stream`, and the client may go on sending. The handler limits each message."""
        self.is_websocket = True
        self.allow_stream()

    # --- time -------------------------------------------------------------------------------------------

    @property
    def is_lasting(self) -> bool:
        return self._deadline == math.inf

    def end_in(self, seconds: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._deadline = self._loop.time() + seconds
        if not self.is_lasting:
            self._timer = self._loop.call_at(self._deadline, self._end_if_late)

    def _end_if_late(self) -> None:
        left = self._deadline - self._loop.time()  # an upload moves its deadline, but not the timer
        if left > 0:
            self.end_in(left)
        else:
            self.abort()

    def abort(self) -> None:
        """Close at once, because a normal close would wait for a client that does not read."""
        self._port.release(self)
        self._transport.abort()

    # --- bytes ------------------------------------------------------------------------------------------

    def begin(self, request: web.BaseRequest) -> None:
        """Note that the headers are complete."""
        self._body = request.content
        if self._body.is_eof():
            self._transport.resume_reading()  # to notice when the client leaves

    def finish(self) -> None:
        """Note that the handler has returned."""
        self._is_answered = True
        self._transport.resume_reading()  # some clients read the answer only when they have sent all
        if self.is_websocket:
            self.end_in(REQUEST_SECONDS)

    @property
    def _is_complete(self) -> bool:
        """Whether all that the client still sends is dropped."""
        if self.is_websocket:
            return False
        return self._is_answered or (self._body is not None and self._body.is_eof())

    @property
    def _is_counted(self) -> bool:
        """Whether what the client sends now is a part of `REQUEST_BYTES`."""
        return not (self._is_complete or self._is_upload or self.is_websocket)

    def get_buffer(self, _sizehint: int) -> memoryview:
        return self._port.buffer[: max(1, self._bytes_left)] if self._is_counted else self._port.buffer

    def buffer_updated(self, nbytes: int) -> None:
        if self._is_complete:
            return
        if self._is_upload:
            earned = self._deadline + nbytes / UPLOAD_BYTES_PER_SECOND
            self._deadline = min(earned, self._loop.time() + UPLOAD_SECONDS)
        elif self._is_counted:
            self._bytes_left -= nbytes
            if self._bytes_left < 0:  # the handler asks for more than it allowed
                self.abort()
                return
        self._http.data_received(bytes(self._port.buffer[:nbytes]))
        if self._bytes_left == 0 and self._is_counted:
            self._transport.pause_reading()  # the rest may be an upload that the handler will allow
            self._loop.call_soon(self._refuse_long_headers)  # after the HTTP protocol has had its turn

    def _refuse_long_headers(self) -> None:
        if self._body is None and not self._transport.is_closing():
            self._transport.write(_TOO_LARGE)
            self.finish()
            self.end_in(LINGER_SECONDS)

    # --- the rest of asyncio's protocol -----------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)  # noqa: S101 (it is a stream socket)
        self._transport = transport
        self.peer = self.peer or str((transport.get_extra_info("peername") or ("",))[0])
        self.end_in(STRANGER_SECONDS)
        self._port.add_stranger(self)
        self._http.connection_made(transport)

    def connection_lost(self, exc: Exception | None) -> None:
        self.end_in(math.inf)
        self._port.release(self)
        self._http.connection_lost(exc)

    def pause_writing(self) -> None:
        self._http.pause_writing()

    def resume_writing(self) -> None:
        self._http.resume_writing()


def connection_of(request: web.BaseRequest) -> Connection | None:
    """Return the connection of a request, or None if it is closed.

    One that is only closing counts: a client that sent a whole request need not wait for the answer.
    """
    protocol = request.transport.get_protocol() if request.transport else None
    return protocol if isinstance(protocol, Connection) else None


def _begin_request(make: Callable[..., web.BaseRequest], *parts: Any) -> web.BaseRequest:
    request = make(*parts)
    if connection := connection_of(request):
        connection.begin(request)
    return request


async def _answer_once(handler: Handler, request: web.BaseRequest) -> web.StreamResponse:
    try:
        response = await handler(request)
    except web.HTTPException as refusal:
        refusal.force_close()
        raise
    finally:
        if connection := connection_of(request):
            connection.finish()
    response.force_close()
    return response


def _sparing_logger() -> logging.Logger:
    """Return a logger that no client can flood: it drops invalid HTTP, and rarely repeats other errors."""
    throttle = Throttle(LOG_SECONDS)

    def is_news(record: logging.LogRecord) -> bool:
        error = record.exc_info[1] if record.exc_info else None
        if isinstance(error, HttpProcessingError | web.RequestPayloadError | ConnectionError):
            return False
        return throttle.is_due(type(error).__name__, now=time.monotonic())

    logger = logging.Logger("aiohttp.server", logging.WARNING)  # noqa: LOG001 (each port has its own filter)
    logger.parent = logging.getLogger()
    logger.addFilter(is_news)
    return logger
