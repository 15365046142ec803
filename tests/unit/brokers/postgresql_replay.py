"""The stand-in for PostgreSQL and PgBouncer; see `replay.py`."""

import asyncio
import re
from functools import cached_property

from tests.integration.queues.brokers import PASSWORD
from tests.integration.queues.postgresql_server import Postgresql as RealPostgresql
from tests.unit.brokers.replay import CLOSED, StandIn, as_text
from tools.space.space import free_ports

_SPECIAL = {80877102: "cancel", 80877103: "ask for TLS"}
"""By the number that is in the place of the protocol's version."""
_RULES = """
    host all banned 127.0.0.1/32 reject
    host all all 127.0.0.1/32 password
"""
"""A login with SCRAM has random parts, so it cannot be replayed."""
_TABLES = f"""
    CREATE USER crowded PASSWORD '{PASSWORD}' CONNECTION LIMIT 0;
    CREATE TABLE jobs AS SELECT 1;
    CREATE TABLE counts AS SELECT 0 AS waiting, 0 AS running;
    CREATE TABLE guarded AS SELECT 1;
    ALTER TABLE guarded ENABLE ROW LEVEL SECURITY;
    CREATE SCHEMA "Mail";
    CREATE TABLE "Mail".jobs AS SELECT generate_series(1, 5);
    GRANT USAGE ON SCHEMA "Mail" TO shop;
    GRANT ALL ON ALL TABLES IN SCHEMA public, "Mail" TO shop;
    CREATE TABLE private ();
"""


class RealServers:
    """Each is started when it is first needed. `jobs` has one row, and `"Mail".jobs` has five."""

    def __init__(self, site):
        self._site = site

    @cached_property
    def primary(self):
        server = RealPostgresql(self._site)
        server.sql(_TABLES)
        server.admit(f"local replication all trust\n{_RULES}")
        server.stop()
        server.start()
        return server

    @cached_property
    def standby(self):
        return RealPostgresql(self._site, standby_of=self.primary)

    def port_of(self, role):
        return getattr(self, role).port if role in {"primary", "standby"} else self._start_pgbouncer(role)

    def _start_pgbouncer(self, pool_mode):
        (port,) = free_ports(1)
        users = self._site.directory / "users"
        users.write_text(f'"shop" "{PASSWORD}"\n')
        settings = self._site.directory / f"pgbouncer-{port}.ini"
        settings.write_text(
            f"[databases]\nshop = host=127.0.0.1 port={self.primary.port}\n"
            f"[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\n"
            f"auth_type = plain\nauth_file = {users}\npool_mode = {pool_mode}\ndefault_pool_size = 1\n"
        )
        self._site.serve("/usr/sbin/pgbouncer", settings, port=port, user="nobody")
        return port


async def _read_body(reader):
    """Return the length and the body of a message."""
    length = await reader.readexactly(4)
    return length + await reader.readexactly(int.from_bytes(length) - 4)


def _words(data):
    return as_text(b" ".join(re.findall(rb"[ -~]+", data)))


class Postgresql(StandIn):
    """Has the database `shop` for the user `shop`."""

    def __init__(self, recording, real, role):
        """`role` is `primary`, `standby`, or a `pool_mode` of PgBouncer. `real` is None for a replay."""
        super().__init__(recording, real and real.port_of(role))
        self.tls = None
        """With a context, the stand-in itself offers TLS."""
        self.tls_connections = 0
        self.place = f"127.0.0.1:{self.port}"
        self.url = f"postgresql://shop:{PASSWORD}@{self.place}/shop"
        self._real = real

    async def sql(self, statement):
        await self.step(statement, lambda: asyncio.to_thread(self._real.primary.sql, statement))

    async def read_request(self, reader):
        kind = await reader.readexactly(1)
        if kind == b"\0":  # the first message has no kind
            length = kind + await reader.readexactly(3)
            body = await reader.readexactly(int.from_bytes(length) - 4)
            return _SPECIAL.get(int.from_bytes(body[:4]), f"log in: {_words(body)}"), length + body
        messages = [kind + await _read_body(reader)]
        while messages[-1][:1] not in b"QSHpX":  # Query, Sync, Flush, a password, Terminate
            messages.append(await reader.readexactly(1) + await _read_body(reader))
        return " | ".join(_words(one[:1] + b"\0" + one[5:]) for one in messages), b"".join(messages)

    async def read_reply(self, reader, request):
        if request == "ask for TLS":
            return await reader.readexactly(1)
        reply = b""
        while True:
            message = await reader.readexactly(1) + await _read_body(reader)
            reply += message
            kind = message[:1]
            if kind == b"E" and b"FATAL\0" in message:
                return reply + CLOSED
            asks_for_password = kind == b"R" and any(message[5:9])
            if asks_for_password or kind in (b"TnE" if request.endswith("| H") else b"Z"):
                return reply

    async def reply(self, number, request, data):
        if request in {"X", "cancel"}:
            return CLOSED
        if request == "ask for TLS" and self.tls:
            self.tls_connections += 1
            self.clients[number].write(b"S")
            await self.clients[number].start_tls(self.tls)
            return b""
        return await super().reply(number, request, data)

    def essence(self, request, reply):
        """Return the rows, the tags of commands and the SQLSTATE."""
        found = []
        while len(reply) > 5 and reply != CLOSED:
            end = 1 + int.from_bytes(reply[1:5])
            message, reply = reply[:end], reply[end:]
            found += [message] if message[:1] in b"DC" else re.findall(rb"\0C(\w{5})\0", message)
        return found
