"""`python slow_link.py ADDRESS PORT TO_PORT SECONDS` relays TCP to loopback, with that time for a round trip.

Test hosts may lack netem. The end of a connection is delayed too, as on a real network.
"""

from __future__ import annotations

import asyncio
import sys
from contextlib import suppress


async def _carry(source: asyncio.StreamReader, sink: asyncio.StreamWriter, seconds: float) -> None:
    loop = asyncio.get_running_loop()

    def deliver(data: bytes) -> None:
        if not sink.is_closing():
            sink.write(data)

    with suppress(OSError):
        while data := await source.read(1 << 16):
            loop.call_later(seconds, deliver, data)
    loop.call_later(seconds, sink.close)


async def _serve(address: str, port: int, to_port: int, seconds: float) -> None:
    async def connect(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        far_reader, far_writer = await asyncio.open_connection("127.0.0.1", to_port)
        await asyncio.gather(_carry(reader, far_writer, seconds / 2), _carry(far_reader, writer, seconds / 2))

    server = await asyncio.start_server(connect, list({"127.0.0.1", address}), port)
    await server.serve_forever()


if __name__ == "__main__":
    asyncio.run(_serve(sys.argv[1], int(sys.argv[2]), int(sys.argv[3]), float(sys.argv[4])))
