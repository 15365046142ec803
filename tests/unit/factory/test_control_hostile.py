"""Hostile clients of the control socket do not block other clients."""

import asyncio
import resource
from contextlib import suppress

import msgspec
import pytest

from tests.unit.factory.test_control_server import QUIET, SPACE, Canned, Ordered
from tools.waiting import eventually
from vacnet import ports
from vacnet.factory.control import server
from vacnet.factory.control.server import ControlServer

PATIENCE_SECONDS = 120.0
FEW = 4
SHORT = 0.3
"""Seconds that a client has in these tests, where in a factory it has ten or sixty."""
ASK = b"GET /v1/space HTTP/1.1\r\nHost: x\r\n\r\n"
LISTEN = f"GET /v1/recording?seconds={QUIET} HTTP/1.1\r\nHost: x\r\n\r\n".encode()
HALF = {
    "nothing": b"",
    "half a line": b"GET /v1/sp",
    "half a head": b"GET /v1/space HTTP/1.1\r\nHost: x\r\n",
    "half a body": b"POST /v1/drain HTTP/1.1\r\nHost: x\r\nContent-Length: 100\r\n\r\n{",
}
WAVES, CROWD = 40, 250
"""Ten thousand connections."""
LARGE = 1 << 23
"""Bytes that no buffer of a socket takes."""


class _Verbose(Canned):
    """Has much to tell of its space."""

    async def space(self):
        return msgspec.structs.replace(SPACE, warnings=("w" * LARGE,))


class _Site:
    """A control socket, and clients of it."""

    def __init__(self, path):
        self.path = path
        self.answers = Canned()
        self.control = ControlServer(path, "no-such-group", self.answers, Ordered())

    async def connect(self, said=b""):
        reader, writer = await asyncio.open_unix_connection(str(self.path), limit=1 << 16)
        writer.write(said)
        return reader, writer

    @property
    def connected(self):
        return len(self.control.port.strangers) + len(self.control.port.admitted)

    async def is_served(self):
        """Tell whether a client like others is answered."""
        reader, writer = await self.connect(ASK)
        line = await reader.readline()
        writer.close()
        return b" 200 " in line


@pytest.fixture
def bounds(monkeypatch):
    few = {"STRANGERS_MAX": FEW, "CLIENT_REQUESTS_MAX": FEW}
    for name, value in (few | {"STRANGER_SECONDS": SHORT, "REQUEST_SECONDS": 2 * SHORT}).items():
        monkeypatch.setattr(ports, name, value)
    monkeypatch.setattr(server, "STREAMS_MAX", FEW - 1)


@pytest.fixture
async def site(tmp_path, bounds):
    made = _Site(tmp_path / "c.sock")
    await made.control.start()
    yield made
    await made.control.close()


async def _rest(reader):
    """Return what comes until the other side ends it."""
    got = b""
    async with asyncio.timeout(PATIENCE_SECONDS):
        with suppress(ConnectionError):
            while piece := await reader.read(1 << 16):
                got += piece
    return got


@pytest.mark.medium
@pytest.mark.parametrize("said", HALF.values(), ids=HALF)
async def test_a_client_that_does_not_finish_its_request_is_disconnected(site, said):
    held = [await site.connect(said) for _ in range(FEW)]
    assert [b" 200 " in await _rest(reader) for reader, _ in held] == [False] * FEW
    assert await site.is_served()
    for _, writer in held:
        writer.close()


@pytest.mark.medium
async def test_a_client_that_does_not_read_its_answer_is_disconnected(site):
    site.answers.__class__ = _Verbose
    reader, writer = await site.connect(ASK)
    await reader.readline()
    await eventually(
        lambda: not site.connected, "no client is connected", PATIENCE_SECONDS, poll_seconds=0.01
    )
    assert len(await _rest(reader)) < LARGE
    writer.close()


async def test_a_client_over_the_limit_is_refused_and_a_later_one_is_served(site, monkeypatch):
    monkeypatch.setattr(ports, "REQUEST_SECONDS", PATIENCE_SECONDS)
    held = [await site.connect(HALF["half a body"]) for _ in range(FEW)]
    await eventually(
        lambda: len(site.control.port.admitted) >= FEW,
        "all are admitted",
        PATIENCE_SECONDS,
        poll_seconds=0.01,
    )
    reader, writer = await site.connect(ASK)
    answer = await _rest(reader)
    assert answer.startswith(b"HTTP/1.1 503 ")
    assert b"control.too-many" in answer
    for _, other in (*held, (reader, writer)):
        other.close()
    await eventually(
        lambda: not site.connected, "no client is connected", PATIENCE_SECONDS, poll_seconds=0.01
    )
    assert await site.is_served()


@pytest.fixture
def many_files():
    before = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (before[1], before[1]))
    yield
    resource.setrlimit(resource.RLIMIT_NOFILE, before)


@pytest.mark.slow
async def test_ten_thousand_connections_do_not_exceed_the_limit(site, many_files):
    most = 0
    for _ in range(WAVES):
        crowd = await asyncio.gather(*(site.connect(ASK) for _ in range(CROWD)))
        most = max(most, site.connected)
        for _, writer in crowd:
            writer.transport.abort()
    assert 0 < most <= 2 * FEW
    await eventually(
        lambda: not site.connected, "no client is connected", PATIENCE_SECONDS, poll_seconds=0.01
    )
    assert await site.is_served()


async def test_streams_have_no_time_limit_but_their_number_is_limited(site):
    listening = [await site.connect(LISTEN) for _ in range(FEW - 1)]
    for reader, _ in listening:
        await reader.readuntil(f"seconds={QUIET}".encode())
    reader, writer = await site.connect(LISTEN)
    assert b"stream.too-many" in await reader.readuntil(b"}")
    writer.close()
    only_asked, writer = await site.connect(ASK)
    await _rest(only_asked)  # it was there after those who listen, and its life is over
    writer.close()
    assert len(site.control.port.lasting) == FEW - 1
    assert await site.is_served()
    for _, other in listening:
        other.transport.abort()
    await eventually(
        lambda: not site.control.port.lasting, "no stream is left", PATIENCE_SECONDS, poll_seconds=0.01
    )
    again, writer = await site.connect(LISTEN)
    assert await again.readuntil(f"seconds={QUIET}".encode())
    writer.transport.abort()
