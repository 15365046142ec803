"""A loopback server for the tests of fetch, which sends exactly the bytes that it is given."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

Story = Callable[["Request", asyncio.StreamWriter], Awaitable[None]]


@dataclass(frozen=True)
class Request:
    """A request as it came."""

    line: str
    headers: dict[str, str]


@dataclass
class Server:
    """A server whose answers are bytes, so that it can also lie."""

    story: Story
    requests: list[Request] = field(default_factory=list)
    port: int = 0
    scheme: str = "http"

    def url(self, path="/example.pipe"):
        return f"{self.scheme}://127.0.0.1:{self.port}{path}"

    async def serve(self, reader, writer):
        with contextlib.suppress(ConnectionError, asyncio.IncompleteReadError):
            head = (await reader.readuntil(b"\r\n\r\n")).decode("latin-1").split("\r\n")
            headers = dict(line.split(": ", 1) for line in head[1:] if line)
            request = Request(head[0], {name.lower(): value for name, value in headers.items()})
            self.requests.append(request)
            await self.story(request, writer)
            await writer.drain()
        writer.close()


@contextlib.asynccontextmanager
async def serving(story, tls=None):
    """Run a server for as long as the block lasts, then end it with all its connections."""
    server = Server(story, scheme="https" if tls else "http")
    served = []

    def serve(reader, writer):
        served.append((asyncio.create_task(server.serve(reader, writer)), writer))

    listening = await asyncio.start_server(serve, "127.0.0.1", 0, ssl=tls)
    server.port = listening.sockets[0].getsockname()[1]
    try:
        yield server
    finally:
        listening.close()
        for task, writer in served:
            task.cancel()
            writer.transport.abort()
        await asyncio.gather(*(task for task, _ in served), return_exceptions=True)
        # What is still open when the loop ends would fail a later test.
        await asyncio.gather(*(writer.wait_closed() for _, writer in served), return_exceptions=True)


@contextlib.contextmanager
def silent_port():
    """Have a port that answers no attempt to connect, as behind a firewall that drops: its queue is full."""
    with socket.socket() as listening, contextlib.ExitStack() as queue:
        listening.bind(("127.0.0.1", 0))
        listening.listen(0)
        port = listening.getsockname()[1]
        for _ in range(4):
            waiting = queue.enter_context(socket.socket())
            waiting.settimeout(0)
            waiting.connect_ex(("127.0.0.1", port))
        yield port


def answer(body=b"", status="200 OK", **headers):
    """Return a whole answer; a header's name has ``_`` for ``-``."""
    fields = {"Content-Length": str(len(body)), "Connection": "close"}
    fields |= {name.replace("_", "-"): value for name, value in headers.items()}
    head = "".join(f"{name}: {value}\r\n" for name, value in fields.items())
    return f"HTTP/1.1 {status}\r\n{head}\r\n".encode() + body


def says(*answers):
    """Return a story that gives the answers in turn and the last one for ever."""
    left = list(answers)

    async def story(_request, writer):
        writer.write(left.pop(0) if len(left) > 1 else left[0])

    return story
