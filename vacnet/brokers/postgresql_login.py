"""Logs in to a PostgreSQL server.

The factory runs as root, so the client is given every parameter. It then reads neither `PG...` variables nor
`~/.pgpass` and `~/.postgresql`, whose secrets it would offer to any server that a target names.
"""

from __future__ import annotations

import asyncio
import os
import socket
import ssl
import time
from contextlib import suppress

import asyncpg

from vacnet.brokers.connections import WRONG_PASSWORD, explain
from vacnet.brokers.postgresql_link import BYTES_MAX, Link
from vacnet.config.postgresql_address import Address, SslMode
from vacnet.config.text import resolver_problem
from vacnet.fetch.fetcher import tls_context
from vacnet.machines.driver import UnavailableError
from vacnet.problems import Problem

SEARCH_SECONDS = 4.0
"""All hosts of an address but the last must answer within this time together."""

STANDBY = Problem(
    "queue.standby",
    "the server is a standby, whose copy of the jobs may be out of date",
    "put the primary into url, or list all servers as in postgresql://USER@HOST1,HOST2/DATABASE",
)
_NO_DATABASE = Problem("queue.no-database", "the database in url does not exist", "correct its name")
_NOT_UNDERSTOOD = Problem(
    "queue.not-understood",
    "the server closed the connection, or its response was not understood",
    "check that PostgreSQL listens on this port, and see its log",
)
_FLOOD = Problem("queue.too-large", f"the server sent more than {BYTES_MAX} bytes", _NOT_UNDERSTOOD.remedy)
_BAD_OPTIONS = Problem(
    "queue.bad-options",
    "the server refuses the parameter options in url",
    "see its log, and correct or remove that parameter",
)
_REFUSALS = {
    **dict.fromkeys(("22023", "42601", "42704"), _BAD_OPTIONS),
    "28P01": WRONG_PASSWORD,
    "28000": Problem(
        "queue.forbidden",
        "the server does not let this user log in from this host",
        "check the user and sslmode in the queue's url, and the server's pg_hba.conf",
    ),
    "3D000": _NO_DATABASE,
    "42501": Problem(
        "queue.forbidden", "the user may not connect to the database", "grant it CONNECT on the database"
    ),
    "53300": Problem(
        "queue.no-connections",
        "the server allows no more connections",
        "raise max_connections or the user's limit, or run fewer workers",
    ),
    "57P03": Problem("queue.not-ready", "the server is starting or stopping", "wait, or see its log"),
}
"""By SQLSTATE."""
_POOLER_REFUSALS = {
    "authentication failed": WRONG_PASSWORD,
    "no such database": _NO_DATABASE,
    "unsupported startup parameter": _BAD_OPTIONS,
    "statement pooling": Problem(
        "queue.no-transactions",
        "PgBouncer is in statement mode, and refuses the read-only transaction in which the query runs",
        "set pool_mode = transaction for the user or database in url, or point url directly to PostgreSQL",
    ),
}
"""PgBouncer gives all its errors the same SQLSTATE."""


class Connection:
    """A connection that has logged in."""

    def __init__(self, client: asyncpg.Connection, link: Link) -> None:
        self.client = client
        self.link = link
        self.opened_at = time.monotonic()

    async def begin(self, statements: str = "") -> None:
        """Begin a read-only transaction, and run `statements`; raises `UnavailableError` on a standby."""
        self.link.bytes_left = BYTES_MAX
        status = await self.client.execute(f"BEGIN READ ONLY; {statements} SELECT WHERE pg_is_in_recovery()")
        if status != "SELECT 0":
            raise UnavailableError(STANDBY)

    async def end(self) -> None:
        await self.client.execute("ROLLBACK")

    def drop(self) -> None:
        """Close it at once."""
        with suppress(AttributeError):  # Python 3.11 raises it if a lost TLS connection has been closed
            self.client.terminate()


class Login:
    """Opens connections to the primary among the hosts of an address."""

    def __init__(self, address: Address, ca_file: str) -> None:
        """Read the certificates, which blocks."""
        self._address = address
        self._tls = _make_tls(address, ca_file)

    async def connect(self) -> Connection:
        """Try the hosts in their order, as workers do; raises `UnavailableError`."""
        hosts = self._address.hosts
        if len(hosts) == 1:
            return await self._connect_to(*hosts[0])
        problems = []
        for number, (host, port) in enumerate(hosts, start=1):
            try:
                async with asyncio.timeout(
                    SEARCH_SECONDS / (len(hosts) - 1) if number < len(hosts) else None
                ):
                    return await _if_primary(await self._connect_to(host, port))
            except Exception as error:  # noqa: BLE001 (as in `_connect_to`)
                problems.append(explain_failure(error).about(f"host {number} in url"))
        raise UnavailableError(min(problems, key=lambda problem: problem.code == STANDBY.code))

    async def _connect_to(self, host: str, port: int) -> Connection:
        mode = self._address.ssl_mode
        link = Link(None if mode is SslMode.DISABLE else self._tls, needs_tls=mode.needs_tls)
        try:
            try:
                return await self._open(host, port, link)
            except (ssl.SSLError, asyncpg.InvalidAuthorizationSpecificationError) as error:
                if mode.needs_tls or not link.has_tls or isinstance(error, asyncpg.InvalidPasswordError):
                    raise
            link = Link(None, needs_tls=False)  # as libpq does, because pg_hba.conf may say hostnossl
            return await self._open(host, port, link)
        except Exception as error:  # noqa: BLE001 (the library raises anything if a server answers nonsense)
            raise UnavailableError(_explain_login(error) if link.bytes_left >= 0 else _FLOOD) from None

    async def _open(self, host: str, port: int, link: Link) -> Connection:
        address = self._address
        options = {"options": address.server_options} if address.server_options else {}
        client = await asyncpg.connect(
            loop=link,
            host=host,
            port=port,
            user=address.user,
            password=address.password,
            database=address.database,
            ssl=False,  # the link does it
            direct_tls=False,
            target_session_attrs="any",
            gsslib="gssapi",
            server_settings={"application_name": "vacnet", **options},
            statement_cache_size=0,  # a pooler gives each transaction another session
        )
        return Connection(client, link)


async def _if_primary(connection: Connection) -> Connection:
    try:
        await connection.begin()
        await connection.end()
    except BaseException:
        connection.drop()
        raise
    return connection


def _make_tls(address: Address, ca_file: str) -> ssl.SSLContext:
    verifies = address.ssl_mode in {SslMode.VERIFY_CA, SslMode.VERIFY_FULL}
    trusts_host = verifies and not address.root_certificate
    context = tls_context(ca_file) if trusts_host else ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = address.ssl_mode is SslMode.VERIFY_FULL
    context.verify_mode = ssl.CERT_REQUIRED if verifies else ssl.CERT_NONE
    option = "sslrootcert"
    try:
        if verifies and address.root_certificate:
            context.load_verify_locations(address.root_certificate)
        option = "sslcert or sslkey"
        if address.certificate:
            context.load_cert_chain(address.certificate, address.key or None, address.key_password)
    except (OSError, ValueError) as error:
        why = "not a suitable PEM file" if isinstance(error, ssl.SSLError | ValueError) else error.strerror
        remedy = "put the certificate there on every host, and make it readable by the factory's user"
        raise UnavailableError("queue.bad-file", f"{option} in url cannot be used ({why})", remedy) from None
    return context


def _explain_login(error: Exception) -> Problem:
    if isinstance(error, socket.gaierror | UnicodeError):
        return resolver_problem(error).about("the host name in url cannot be resolved")
    if isinstance(error, OSError) and not isinstance(error, ssl.SSLError | ConnectionResetError):
        why = f" ({os.strerror(error.errno)})" if error.errno else ""
        remedy = "check its host and port, that the server is running, and the firewalls"
        return Problem("queue.unreachable", f"no server can be reached at the address in url{why}", remedy)
    if isinstance(error, asyncpg.PostgresError) and error.sqlstate in _REFUSALS:
        return _REFUSALS[error.sqlstate]
    return explain_failure(error)


def explain_failure(error: BaseException) -> Problem:
    """Say why a connection failed. The server's words are not quoted: they may repeat a part of url."""
    said = error.__cause__ if isinstance(error, asyncpg.ConnectionDoesNotExistError) else error
    if isinstance(said, asyncpg.ProtocolViolationError):
        for words, problem in _POOLER_REFUSALS.items():
            if words in str(said):
                return problem
    problem = explain(error)
    if isinstance(error, ssl.SSLError) and not isinstance(error, ssl.SSLCertVerificationError):
        return Problem(problem.code, problem.text, "check whether the server needs sslcert in url")
    return _NOT_UNDERSTOOD if problem.code == _NOT_UNDERSTOOD.code else problem
