"""What a port lets admitted clients do. `test_every_port.py` has what strangers try on the real programs."""

import asyncio
import resource
import socket
from contextlib import suppress

import pytest
from aiohttp import web

from vacnet import ports
from vacnet.ports import Port


class Site:
    """Answers `/CLIENT/KIND` with the length of the body."""

    def __init__(self):
        self.port = Port(self._answer)
        self.writers = []

    async def _answer(self, request):
        _, client, kind = request.path.split("/")
        if client == "anybody":
            self.port.admit_anybody(request)
        elif not self.port.admit(request, client):
            return web.Response(status=429)
        connection = ports.connection_of(request)
        if kind != "plain":
            getattr(connection, f"allow_{kind}")()
        request.transport.write(b"HTTP/1.1 100 Continue\r\n\r\n")
        return web.Response(text=str(len(await request.read())))

    async def begin(self, path, length=1):
        """Send the headers, and return the connection and the first status."""
        reader, writer = await asyncio.open_connection(*self.address)
        self.writers.append(writer)
        writer.write(f"PUT {path} HTTP/1.1\r\nHost: x\r\nContent-Length: {length}\r\n\r\n".encode())
        return reader, writer, int((await reader.readuntil(b"\r\n\r\n")).split()[1])


@pytest.fixture
async def site():
    made = Site()
    listening = await made.port.listen(("127.0.0.1", 0))
    made.address = listening.sockets[0].getsockname()
    yield made
    for writer in made.writers:
        writer.close()
    listening.close()
    await made.port.close()


async def rest(reader):
    with suppress(ConnectionError):
        return await reader.read()
    return b""


async def is_answered(reader, writer, _status):
    writer.write(b"a")
    return (await rest(reader)).startswith(b"HTTP/1.1 200")


async def test_a_full_port_takes_from_the_client_with_the_most(site):
    site.port.admitted.most = 4
    greedy = [await site.begin("/greedy/plain") for _ in range(5)]
    assert [status for _, _, status in greedy] == [100, 100, 100, 100, 429]
    assert await is_answered(*await site.begin("/modest/plain"))
    assert [await is_answered(*one) for one in greedy[:2]] == [False, True]


async def test_on_a_port_for_anybody_the_oldest_request_gives_way_but_no_stream(site):
    site.port.admitted.most = 3
    held = [await site.begin(f"/anybody/{kind}") for kind in ("stream", "plain", "plain", "plain")]
    assert [await is_answered(*one) for one in held] == [True, False, True, True]


@pytest.mark.parametrize(("kind", "is_taken"), [("plain", False), ("upload", True)])
async def test_only_an_upload_may_have_a_long_body(site, monkeypatch, kind, is_taken):
    monkeypatch.setattr(ports, "REQUEST_SECONDS", 60.0 if is_taken else 0.2)
    reader, writer, _ = await site.begin(f"/one/{kind}", 500_000)
    writer.write(bytes(500_000))
    assert (await rest(reader)).endswith(b"500000") == is_taken


@pytest.mark.parametrize(("step_bytes", "is_taken"), [(1, False), (100_000, True)])
async def test_an_upload_may_last_as_long_as_it_keeps_its_pace(site, monkeypatch, step_bytes, is_taken):
    loop, skipped = asyncio.get_running_loop(), 0.0
    clock = loop.time
    monkeypatch.setattr(loop, "time", lambda: clock() + skipped)
    reader, writer, _ = await site.begin("/one/upload", 10 * step_bytes + 1)
    (connection,) = site.port.admitted.of("one")
    for step in range(1, 11):
        skipped += 90.0
        writer.write(bytes(step_bytes))
        while site.port.admitted and connection._body.total_bytes < step * step_bytes:  # noqa: ASYNC110 (no event)
            await asyncio.sleep(0.001)
        if not site.port.admitted:
            break
    assert await is_answered(reader, writer, 100) == is_taken


async def test_a_whole_request_is_admitted_although_its_client_has_left():
    bodies = asyncio.Queue()

    async def answer(request):
        bodies.put_nowait(await request.read() if port.admit(request) else None)
        return web.Response()

    port = Port(answer)
    listening = await port.listen(("127.0.0.1", 0))
    with socket.create_connection(listening.sockets[0].getsockname()) as client:  # gone before it is accepted
        client.sendall(b"PUT / HTTP/1.1\r\nHost: x\r\nContent-Length: 8\r\n\r\n200 done")
    assert await bodies.get() == b"200 done"
    listening.close()
    await port.close()


@pytest.mark.medium
async def test_a_crowd_behind_one_address_is_answered_with_few_files(monkeypatch):
    monkeypatch.setattr(resource, "getrlimit", lambda _kind: (128, 128))

    async def answer(request):
        return web.Response(status=200 if port.admit(request, request.path) else 429)

    port = Port(answer)
    listening = await port.listen(("127.0.0.1", 0))
    address = listening.sockets[0].getsockname()
    crowd = [socket.create_connection(address) for _ in range(400)]  # all wait before the first is accepted
    for number, client in enumerate(crowd):
        client.sendall(f"GET /{number} HTTP/1.1\r\nHost: x\r\n\r\n".encode())
    for client in crowd:
        reader, writer = await asyncio.open_connection(sock=client)
        assert (await rest(reader)).startswith(b"HTTP/1.1 200")
        writer.close()
    listening.close()
    await port.close()
