"""The event loop of tests leaves nothing open, at whatever moment a server is closed."""

import asyncio
import gc
import socket
import warnings

import pytest

from tests.loop import Loop


@pytest.mark.medium
@pytest.mark.parametrize("turns", range(5))
def test_no_connection_is_left_open(turns):
    async def connect():
        server = await asyncio.get_running_loop().create_server(asyncio.Protocol, "127.0.0.1", 0)
        with socket.create_connection(server.sockets[0].getsockname()):
            for _ in range(turns):
                await asyncio.sleep(0)
            server.close()

    with warnings.catch_warnings(record=True) as found:
        warnings.simplefilter("always", ResourceWarning)
        with asyncio.Runner(loop_factory=Loop) as runner:
            runner.run(connect())
        gc.collect()
    assert [str(one.message) for one in found] == []
