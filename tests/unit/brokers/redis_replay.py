"""The stand-in for Redis and Redis Sentinel; see `replay.py`."""

import asyncio
import re
import shlex
import socket
import subprocess
from contextlib import suppress

from tests.unit.brokers.replay import StandIn, as_text
from tools.waiting import eventually

_FIRST_PORT = 20_000
_PING = b"*1\r\n$4\r\nPING\r\n"
_PUSHED = "(pushed to connection "
_DOUBLE = re.compile(rb"(?<=\r\n,)[0-9.e+-]+(?=\r\n)")
"""Versions of Redis write the same number differently."""
_VARYING = ("HELLO", "HVALS", "ROLE", "SCAN", "SENTINEL", "SMEMBERS", "SRANDMEMBER")
"""Their replies have ids and times, or no fixed order."""


def _pack(words):
    encoded = [word if isinstance(word, bytes) else str(word).encode() for word in words]
    return b"*%d\r\n" % len(words) + b"".join(map(_bulk, encoded))


def _bulk(word):
    return b"$%d\r\n%b\r\n" % (len(word), word)


def _line(words):
    return " ".join(as_text(word if isinstance(word, bytes) else str(word).encode()) for word in words)


async def _read_value(reader):
    """Return one value of either version of the protocol, as it was sent."""
    value = await reader.readuntil(b"\r\n")
    kind, size = value[:1], value[1:-2]
    if kind in b"$=!" and size != b"-1":
        value += await reader.readexactly(int(size) + 2)
    elif kind in b"*~>%":
        for _ in range(int(size) * (2 if kind == b"%" else 1)):
            value += await _read_value(reader)
    return value


class Redis(StandIn):
    """A server without a password. `requests` has lines such as `LLEN jobs`."""

    def __init__(self, recording, number, *, is_real):
        self.recorded_port = _FIRST_PORT + number
        """That of the real server. It is the same in each run, because a Sentinel's replies contain it."""
        super().__init__(recording, self.recorded_port if is_real else None)
        self.rewrites = {}
        """Parts of replies, and what to send instead, for what a test cannot make a real Redis say."""
        self._process = self._admin = None

    @property
    def url(self):
        return f"redis://127.0.0.1:{self.port}"

    async def run(self, *words):
        """Change the server with a command, as in `run("LPUSH", "jobs", 1)`. `SELECT` lasts."""
        await self.run_all(words)

    async def run_all(self, *commands):
        async def change():
            for words in commands:
                reply = await self._ask_as_admin(words)
                assert not reply.startswith(b"-"), reply

        await self.step(re.sub(r"(.{200}).+", r"\1...", "; ".join(map(_line, commands))), change)
        async with self._lock:
            for number, client in list(self.clients.items()):
                with suppress(asyncio.IncompleteReadError):  # the client has just left
                    client.write(await self.reply(number, f"{_PUSHED}{number})", _PING) or b"")

    async def follow(self, master):
        """Become a replica that is in sync."""

        async def change():
            await self._ask_as_admin(("REPLICAOF", "127.0.0.1", master.real_port))
            await self._until(("ROLE",), b"connected")

        await self.step("a replica in sync", change)

    async def wait_for(self, words, part):
        """Wait until the reply to a command has this part."""
        await self.step(as_text(part), lambda: self._until(words, part))

    async def read_request(self, reader):
        words = []
        for _ in range(int((await reader.readuntil(b"\r\n"))[1:])):
            size = int((await reader.readuntil(b"\r\n"))[1:])
            words.append((await reader.readexactly(size + 2))[:-2])
        return _line(words), _pack(words)

    async def read_reply(self, reader, request):
        reply = b""
        subscriptions = request.count(" ") if request.startswith("SUBSCRIBE ") else -1
        while (value := await _read_value(reader)).startswith(b">"):
            reply += value
            if reply.count(b"\r\nsubscribe\r\n") == subscriptions:  # it has no other reply
                return reply
        return reply if request.startswith(_PUSHED) else reply + value

    async def reply(self, number, request, data):
        if request.startswith("PING "):  # its argument is random
            return _bulk(request.removeprefix("PING ").encode())
        reply = await super().reply(number, request, data)
        if request.startswith(_PUSHED) and self.real_port and not reply:
            del self._replies[self._steps[-1], request]
        for old, new in self.rewrites.items():
            reply = reply and reply.replace(old, new)
        return b"+PONG\r\n" if request == "PING" and reply is None else reply

    def essence(self, request, reply):
        if reply.startswith(b"-"):
            return reply.split()[0]
        if request == "PING":  # which of several pings an invalidation arrives before is chance
            return reply.splitlines()[-1:]
        if request.startswith(_VARYING):
            return reply[:1]
        return _DOUBLE.sub(lambda found: b"%r" % float(found[0]), reply)

    def is_in_background(self, request):
        return request.startswith(("HELLO", "AUTH", "CLIENT", "SENTINEL"))

    # --- the real server --------------------------------------------------------------------------------

    async def launch(self, directory, options):
        """Start it with options for its command line. Call this only in a network of the test's own."""
        (directory / "redis.conf").write_text(f'port {self.real_port}\nbind 127.0.0.1\nlogfile "log"\n')
        words = ["redis-server", "redis.conf", *shlex.split(options)]
        self._process = subprocess.Popen(words, cwd=directory)  # noqa: ASYNC220 (it does not wait)

        def listens():
            assert self._process.poll() is None, (directory / "log").read_text()
            with socket.socket() as client:
                return client.connect_ex(("127.0.0.1", self.real_port)) == 0

        await eventually(listens, "Redis listens", 60, poll_seconds=0.01)
        self._admin = await asyncio.open_connection("127.0.0.1", self.real_port)

    async def _until(self, words, part):
        while part not in await self._ask_as_admin(words):  # noqa: ASYNC110 (no event)
            await asyncio.sleep(0.05)

    async def _ask_as_admin(self, words):
        reader, writer = self._admin
        writer.write(_pack(words))
        return await _read_value(reader)

    async def finish(self):
        try:
            await super().finish()
        finally:
            if self._process:
                self._process.kill()
                self._process.wait()
            if self._admin:
                self._admin[1].close()


class Sentinel(Redis):
    """Names the stand-in of a master where the real Sentinel names the master itself."""

    MASTER_NAME = "main"
    _master = None

    @property
    def url(self):
        return f"sentinel://127.0.0.1:{self.port}"

    async def point_to(self, master):
        """Name this master from now on, without a word to the old one."""
        forget = [("SENTINEL", "REMOVE", self.MASTER_NAME)] if self._master else []
        monitor = ("SENTINEL", "MONITOR", self.MASTER_NAME, "127.0.0.1", master.recorded_port, 1)
        await self.run_all(*forget, monitor)
        self._master = master

    async def reply(self, number, request, data):
        reply = await super().reply(number, request, data)
        if reply and self._master:
            return reply.replace(_bulk(b"%d" % self._master.recorded_port), _bulk(b"%d" % self._master.port))
        return reply
