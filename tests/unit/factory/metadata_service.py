"""A metadata service on loopback with two machines, and ways to ask it: well, and byte by byte."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager, closing, suppress

import aiohttp

from tests.unit.machines.metadata_samples import SITE, resident
from vacnet.factory.metadata_server import MetadataServer

FIRST, SECOND, NOBODY = "127.0.0.11", "127.0.0.12", "127.0.0.99"


class MetadataService:
    """A service with two machines, known by addresses of loopback."""

    def __init__(self, server, port, machines):
        self.server = server
        self.port = port
        self.machines = machines

    async def ask(self, path, *, method="GET", by=FIRST, port=0, data=None, headers=None):
        connector = aiohttp.TCPConnector(local_addr=(by, 0))
        async with (
            aiohttp.ClientSession(connector=connector) as session,
            session.request(
                method, f"http://127.0.0.1:{port or self.port}{path}", data=data, headers=headers
            ) as answer,
        ):
            return answer.status, await answer.read()

    def outputs(self, by=FIRST):
        return self.machines[by].spec.directory / "joboutputs"

    @property
    def strangers(self):
        return self.server._local_port.strangers

    @property
    def admitted(self):
        return self.server._local_port.admitted

    def outputs_of(self, machine):
        return [path.name for path in (machine.spec.directory / "joboutputs").iterdir()]

    async def raw(self, sent, by=FIRST, *, end=False):
        """Send bytes, and their end if told so, and return all that comes back until the connection ends."""
        reader, writer = await asyncio.open_connection("127.0.0.1", self.port, local_addr=(by, 0))
        writer.write(sent)
        if end:
            writer.write_eof()
        answer = b""
        with closing(writer), suppress(ConnectionError):  # a reset follows an answer to half a request
            while chunk := await reader.read(1 << 16):
                answer += chunk
        return answer


@asynccontextmanager
async def running_service(home):
    """Serve two machines for as long as a block runs."""
    server = MetadataServer(lambda: SITE)
    machines = {by: resident(home, n, address=by) for n, by in enumerate((FIRST, SECOND))}
    for machine in machines.values():
        server.add_client(machine)
    yield MetadataService(server, await server.listen("127.0.0.1", 0), machines)
    await server.close()
