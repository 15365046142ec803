"""Counts jobs on PostgreSQL with the target's `query`."""

from __future__ import annotations

import asyncio
import re
import time
from collections.abc import Sequence

import asyncpg

from vacnet.brokers.connections import RECONNECT_SECONDS
from vacnet.brokers.counts import Client, Count, parse_number
from vacnet.brokers.postgresql_link import BYTES_MAX
from vacnet.brokers.postgresql_login import Connection, Login, explain_failure
from vacnet.config import postgresql_address
from vacnet.config.postgresql_address import Address
from vacnet.config.queue import Queue
from vacnet.config.text import clean
from vacnet.fetch.commands import QUOTE_CHARACTERS_MAX
from vacnet.machines.driver import UnavailableError
from vacnet.problems import Problem

QUERY_SECONDS = 3
CONNECTIONS_MAX = 4
PATIENCE_SECONDS = 0.5
"""How long a query waits for the usual connection before it takes another."""
_LIMITS = (
    f"SET LOCAL statement_timeout = '{QUERY_SECONDS}s'; "
    "SET LOCAL idle_in_transaction_session_timeout = '10s';"  # a host that dies must not keep its locks
)
"""They end with the transaction, because a pooler passes the session on to the application."""
_ONE_ROW = "make it return one row: the number of waiting jobs, and optionally the number of running jobs"
_BY_HAND = "run it with psql as the user in url, and correct it"
_SESSION_ENDED = ("08", "57P")
"""How the SQLSTATE begins if an error is not the fault of the query."""

Rows = Sequence[Sequence[object]]


class _Pool:
    """The connections of all targets that log in alike.

    Each connection costs the server a process, and a count usually takes milliseconds, so the targets take
    turns on one. A query that has waited `PATIENCE_SECONDS` for its turn takes another connection, up to
    `CONNECTIONS_MAX`, so that one target's slow query does not make the others time out.
    """

    def __init__(self) -> None:
        self.clients: set[Client] = set()
        self._idle: list[Connection] = []
        self._usual = asyncio.Semaphore(1)
        self._others = asyncio.Semaphore(CONNECTIONS_MAX - 1)

    async def fetch(self, query: str, settings: str, login: Login) -> Rows:
        """Return the result of a query; raises `UnavailableError`."""
        turn = await self._wait_for_turn()
        try:
            self.drop_idle(opened_before=time.monotonic() - RECONNECT_SECONDS)
            connection = self._idle.pop() if self._idle else await login.connect()
            try:
                result = await _run(connection, query, settings)
            except BaseException:
                connection.drop()
                self.drop_idle()  # they lead to the same server
                raise
            self._idle.append(connection)
        finally:
            turn.release()
        if isinstance(result, Problem):
            raise UnavailableError(result)
        return result

    async def _wait_for_turn(self) -> asyncio.Semaphore:
        try:
            async with asyncio.timeout(PATIENCE_SECONDS):
                await self._usual.acquire()
        except TimeoutError:
            await self._others.acquire()
            return self._others
        return self._usual

    def drop_idle(self, opened_before: float = float("inf")) -> None:
        for connection in list(self._idle):
            if connection.opened_at < opened_before or connection.client.is_closed():
                self._idle.remove(connection)
                connection.drop()


_POOLS: dict[tuple[Address, str], _Pool] = {}


class PostgresqlClient(Client):
    """A `Client` for the kind `postgresql`."""

    def __init__(self, queue: Queue, ca_file: str) -> None:
        address = postgresql_address.parse(queue.url)
        self._key = address, ca_file
        self._login = Login(address, ca_file)
        self._query = queue.query
        self._settings = _settings(address)
        self._last: Count | None = None

    async def count(self) -> Count:
        if self._key not in _POOLS:
            _POOLS[self._key] = _Pool()
        pool = _POOLS[self._key]
        last = self._last
        pool.clients.add(self)
        waiting, running = _read_counts(await pool.fetch(self._query, self._settings, self._login))
        has_moved = last is not None and (waiting < last.waiting or running != last.running)
        self._last = Count(waiting, running, has_moved)
        return self._last

    async def close(self) -> None:
        if pool := _POOLS.get(self._key):
            pool.clients.discard(self)
            if not pool.clients:
                _POOLS.pop(self._key).drop_idle()


async def why_rows_hidden(queue: Queue, ca_file: str) -> Problem | None:
    """Call this if a query has counted no jobs. Without `row_security`, the server refuses to filter rows."""
    address = postgresql_address.parse(queue.url)
    connection = await Login(address, ca_file).connect()
    try:
        result = await _run(connection, queue.query, f"{_settings(address)} SET LOCAL row_security = off;")
    finally:
        connection.drop()
    if not (isinstance(result, Problem) and result.code == "queue.forbidden"):
        return None
    text = "row-level security applies to the query, and may hide waiting jobs from the user in url"
    return Problem("queue.rows-hidden", text, "submit a job, and see whether `vacnet why` counts it")


def _settings(address: Address) -> str:
    """Return the statements that precede a query. A pooler would refuse the search path at the login."""
    if not address.search_path:
        return _LIMITS
    # The usual schemas follow, because the workers' library may ignore the parameter that another one reads.
    path = f"concat_ws(',', '{address.search_path}', nullif(current_setting('search_path'), ''))"
    return f"{_LIMITS} SELECT set_config('search_path', {path}, true);"


async def _run(connection: Connection, query: str, settings: str) -> Rows | Problem:
    """Return the result, or what is wrong with the query. After an exception, the connection is useless."""
    result: Rows | Problem
    try:
        await connection.begin(settings)
        try:
            result = await connection.client.fetch(query)  # the server takes only one statement in this way
        except (asyncpg.PostgresError, asyncpg.InterfaceError) as error:
            if connection.client.is_closed() or getattr(error, "sqlstate", "").startswith(_SESSION_ENDED):
                raise
            result = _explain_query(error)
        await connection.end()
    except Exception as error:  # noqa: BLE001 (the library raises anything if a server answers nonsense)
        if connection.link.bytes_left < 0:
            text = f"the query returned more than {BYTES_MAX} bytes"
            raise UnavailableError("queue.too-large", text, _ONE_ROW) from None
        raise UnavailableError(explain_failure(error)) from None
    return result


def _explain_query(error: Exception) -> Problem:
    """Quote the server only about the text of the query. Other errors may repeat the data of a job."""
    said = clean(error.args[0][:QUOTE_CHARACTERS_MAX])
    match error:
        case asyncpg.QueryCanceledError():
            remedy = "add an index for its conditions, or see whether the table is locked"
            return Problem("queue.slow-query", f"the query took more than {QUERY_SECONDS} s", remedy)
        case asyncpg.ReadOnlySQLTransactionError():
            text = "the query writes or locks rows, but it runs in a read-only transaction"
            return Problem("queue.query-writes", text, "use a SELECT without FOR UPDATE")
        case asyncpg.UndefinedTableError():
            remedy = "check the database in url and the table's schema, and run the application's migrations"
            return Problem("queue.no-table", f"the query failed ({said})", remedy)
        case asyncpg.InsufficientPrivilegeError():
            remedy = "grant the user SELECT on the table, and USAGE on its schema"
            return Problem("queue.forbidden", f"the query failed ({said})", remedy)
        case asyncpg.SyntaxOrAccessError() | asyncpg.InterfaceError():
            return Problem("queue.bad-query", f"the query failed ({said})", _BY_HAND)
    kind = re.sub(r"(?<=[a-z])(?=[A-Z])", " ", type(error).__name__.removesuffix("Error")).lower()
    return Problem("queue.bad-query", f"the query failed ({kind})", _BY_HAND)


def _read_counts(rows: Rows) -> tuple[int, int | None]:
    remedy = _ONE_ROW
    if len(rows) != 1:
        what = f"{len(rows)} rows"
    elif None in (values := list(rows[0])):
        what = "NULL"
        remedy = "use count(*), or coalesce(..., 0)"
    else:
        match [parse_number(str(value)) for value in values]:
            case [int(waiting)]:
                return waiting, None
            case [int(waiting), int(running)]:
                return waiting, running
            case [_] | [_, _]:
                what = "something other than a count"
            case _:
                what = f"{len(values)} columns"
    raise UnavailableError("queue.no-number", f"the query returned {what}", remedy)
