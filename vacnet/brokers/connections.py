"""Connects to a broker, limits what it may send, and explains failures.

The words of libraries and servers are not quoted, because they may repeat a password.
"""

from __future__ import annotations

import asyncio
import os
import socket
import ssl
from collections.abc import Iterable
from contextlib import suppress
from typing import SupportsIndex, cast

from vacnet.config.queue import Server
from vacnet.config.text import resolver_problem
from vacnet.config.values import RefusedError
from vacnet.fetch.fetcher import tls_context
from vacnet.fetch.http import certificate_problem
from vacnet.machines.driver import UnavailableError
from vacnet.problems import Problem, ProblemError

BYTES_MAX = 8 << 20
"""What a server may send for one question."""
RECONNECT_SECONDS = 60.0
"""After a failover, a host name or a proxy leads only new connections to the new server."""

WRONG_PASSWORD = Problem(
    "queue.wrong-password",
    "the user name or password is wrong or missing",
    "correct it in the queue's url, or in the variable that the url refers to",
)
MISTAKES = {
    "queue.wrong-password",
    "queue.no-password-needed",
    "queue.forbidden",
    "queue.no-database",
    "queue.no-virtual-host",
    "queue.unknown-master",
    "queue.bad-file",
    "queue.status",
    "tls.untrusted",
}
"""Unlike after an outage, applications may well be using a server that fails in one of these ways."""
_CHECK_PORT = "check the port, and whether the server expects TLS (rediss://, amqps://)"


class TooLargeError(UnavailableError):
    """A server has sent more than `BYTES_MAX`."""

    def __init__(self) -> None:
        super().__init__(
            "queue.too-large", f"the server sent more than {BYTES_MAX} bytes", "check the queue's url"
        )


class _LimitedReader(asyncio.StreamReader):
    """The libraries believe any length that a server announces."""

    bytes_left = BYTES_MAX

    def feed_data(self, data: Iterable[SupportsIndex]) -> None:
        data = bytes(data)
        self.bytes_left -= len(data)
        if self.bytes_left >= 0:
            super().feed_data(data)
        else:
            self.set_exception(TooLargeError())
            self._transport.abort()  # type: ignore[attr-defined] # the base class has it


class Link:
    """The connection to one broker, which its client library then uses."""

    def __init__(self, server: Server, ca_file: str) -> None:
        """Read the certificates, which blocks."""
        self.server = server
        self._tls = _make_tls(server, ca_file) if server.has_tls else None
        self._streams: tuple[_LimitedReader, asyncio.StreamWriter] | None = None

    async def open(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        """Connect; raises `UnavailableError`."""
        return await self._connect(self.server.host, self.server.port)

    async def _connect(self, host: str, port: int) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        loop = asyncio.get_running_loop()
        reader = _LimitedReader()
        server = self.server
        protocol = asyncio.StreamReaderProtocol(reader)
        try:
            transport, _ = await (
                loop.create_unix_connection(lambda: protocol, server.socket)
                if server.socket
                else loop.create_connection(lambda: protocol, host, port, ssl=self._tls)
            )
        except (socket.gaierror, UnicodeError) as error:
            raise UnavailableError(
                resolver_problem(error).about("the host name in url cannot be resolved")
            ) from None
        except (ssl.SSLError, ConnectionResetError):
            raise
        except OSError as error:
            why = f" ({os.strerror(error.errno)})" if error.errno else ""
            text = f"no server can be reached at the address in url{why}"
            remedy = "check its host and port, that the server is running, and the firewalls"
            raise UnavailableError("queue.unreachable", text, remedy) from None
        self._streams = reader, asyncio.StreamWriter(transport, protocol, reader, loop)
        return self._streams

    def renew_limit(self) -> None:
        if self._streams:
            self._streams[0].bytes_left = BYTES_MAX

    async def read(self) -> bytes:
        """Wait for what the server sends, in place of the client library."""
        if self._streams and (data := await self._streams[0].read(BYTES_MAX)):
            return data
        raise ConnectionResetError

    def set_reading(self, *, is_on: bool) -> None:
        """While it is off, what the server sends waits in the socket."""
        if self._streams:
            transport = cast("asyncio.Transport", self._streams[1].transport)
            (transport.resume_reading if is_on else transport.pause_reading)()

    def _fail(self, error: Exception) -> None:
        """Close the socket, and raise the error in whoever reads from it."""
        if self._streams:
            self._streams[0].set_exception(error)
        self.abort()

    def abort(self) -> None:
        """Close the socket at once; TLS would wait for the server."""
        if self._streams:
            with suppress(AttributeError):  # Python 3.11 raises it if a lost TLS connection has been closed
                self._streams[1].transport.abort()
        self._streams = None


def _make_tls(server: Server, ca_file: str) -> ssl.SSLContext:
    """Follow the options that Celery and redis-py take in an address."""
    context = tls_context(ca_file)
    options = server.options
    trusts_all = options.get("ssl_cert_reqs", "").lower() in {"none", "cert_none"}
    if trusts_all or options.get("ssl_check_hostname", "").lower() == "false":
        context.check_hostname = False
    if trusts_all:
        context.verify_mode = ssl.CERT_NONE
    option = "ssl_ca_certs"
    try:
        if option in options:
            context.load_verify_locations(options[option])
        option = "ssl_certfile or ssl_keyfile"
        if "ssl_certfile" in options:  # without a password, OpenSSL would ask for one on the terminal
            context.load_cert_chain(options["ssl_certfile"], options.get("ssl_keyfile"), password="")
    except (OSError, ValueError) as error:
        why = "not a suitable PEM file" if isinstance(error, ssl.SSLError | ValueError) else error.strerror
        remedy = "put the certificate there on every host, and make it readable by the factory's user"
        raise UnavailableError("queue.bad-file", f"{option} in url cannot be used ({why})", remedy) from None
    return context


def invalid(error: RefusedError) -> Problem:
    return Problem("queue.invalid", error.why, "correct it, or the variable that it refers to")


def _causes(error: BaseException | None) -> list[BaseException]:
    """Return an error and all that led to it. aiormq makes errors that are their own cause."""
    causes: list[BaseException] = []
    while error and error not in causes:
        causes.append(error)
        error = error.__cause__ or error.__context__
    return causes


def explain(error: BaseException) -> Problem:
    """Say why a question failed. Libraries wrap the cause in errors of their own."""
    for cause in _causes(error):
        match cause:
            case ProblemError():
                return cause.problem
            case TimeoutError():
                text = "the server at the address in url did not respond in time"
                return Problem("queue.timeout", text, "check the address and its scheme, and the firewalls")
            case ssl.SSLCertVerificationError():
                return certificate_problem(cause)
            case ssl.SSLError():
                why = (getattr(cause, "reason", "") or "closed").replace("_", " ").lower()
                remedy = "check that this port uses TLS, and whether it needs ssl_certfile in url"
                return Problem("queue.tls-failed", f"the TLS connection failed ({why})", remedy)
    text = "the server closed the connection, or its response was not understood"
    return Problem("queue.not-understood", text, f"{_CHECK_PORT} or a client certificate")
