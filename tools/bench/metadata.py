"""How soon a factory's metadata service answers a hundred virtual machines at once.

The service has a process of its own. The machines are one other process: a bare socket for each question, all
at the same moment, each from its own address, timed from the call to the last byte (an asyncio client took
longer than the service). By turns, the same questions go to a server that has one answer for all. An upload
is acknowledged when it is safe on the disk of the temporary directory: its floor is one synced write there.
"""

from __future__ import annotations

import asyncio
import os
import re
import selectors
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import cast

from tools.bench.figure import Figure, quantile, quantiles
from tools.bench.past import example_spec
from vacnet.config.engines import Model
from vacnet.config.model import Target
from vacnet.factory.metadata_server import MetadataServer
from vacnet.machines import directory
from vacnet.machines.driver import MetadataClient
from vacnet.machines.spec import HostIdentity

MACHINES = 100
READ_RATIO_MAX = 4.0
ROUND_PAUSE_SECONDS = 0.2
"""A machine's questions are seconds apart in real life, so rounds do not queue on each other."""
ANSWER = re.compile(rb"HTTP/1.1 20[01] .*?Content-Length: (\d+).*?\r\n\r\n", re.DOTALL)
ANSWER_BYTES_MAX = 1 << 16
"""All answers are shorter, and one segment on loopback."""
PATHS = (
    "/latest/user-data",
    "/openstack/latest/meta_data.json",
    "/latest/meta-data/instance-id",
    "/machinefeatures/shutdowntime",
)
UPLOAD = b"PUT /joboutputs/heartbeat HTTP/1.1\r\nHost: x\r\nContent-Length: 4\r\n\r\nbeat"


def measure(seconds: float) -> Iterator[Figure]:
    """Measure for so many seconds."""
    with tempfile.TemporaryDirectory(prefix="vn") as home:
        command = [sys.executable, "-m", "tools.bench.metadata", home]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as server:
            ports = [int(word) for word in (server.stdout.readline() if server.stdout else b"").split()]
            reads, plain, uploads, writes = _rounds(*ports, Path(home), seconds)
            server.communicate()
    how = f"{MACHINES} machines at once, {{}} questions in {seconds:.0f} s"
    limits = {"p99": READ_RATIO_MAX, "median": None}
    yield from quantiles("metadata read: ", reads, plain, "ms", how.format(len(reads)), limits)
    one_write = [quantile(writes, 0.5)]
    limits = {"p99": None}
    yield from quantiles("joboutputs put: ", uploads, one_write, "ms", how.format(len(uploads)), limits)


def _rounds(port: int, plain_port: int, home: Path, seconds: float) -> tuple[list[float], ...]:
    """Return the milliseconds of reads and their floor, and of uploads and theirs."""
    reads, plain, uploads, writes = [], [], [], []
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        for path in PATHS:
            request = f"GET {path} HTTP/1.1\r\nHost: x\r\n\r\n".encode()
            reads += _ask_all(port, request)
            plain += _ask_all(plain_port, request)
        uploads += _ask_all(port, UPLOAD)
        writes.append(_synced_write(home / "beat"))
    return reads, plain, uploads, writes


def _synced_write(path: Path) -> float:
    """Return the milliseconds until a new small file is safe on the disk."""
    path.unlink(missing_ok=True)
    began = time.perf_counter()
    with path.open("wb") as file:
        file.write(b"beat")
        file.flush()
        os.fsync(file.fileno())
    return 1000 * (time.perf_counter() - began)


def _ask_all(port: int, request: bytes) -> list[float]:
    """Return the milliseconds that each machine waited for the whole of its answer."""
    waited: list[float] = []
    with selectors.DefaultSelector() as answers:
        for number in range(MACHINES):
            began = time.perf_counter()
            asking = socket.create_connection(("127.0.0.1", port), source_address=(_address(number), 0))
            asking.sendall(request)
            answers.register(asking, selectors.EVENT_READ, began)
        while len(waited) < MACHINES:
            for key, _ in answers.select():
                answers.unregister(key.fileobj)
                waited.append(1000 * (_read(cast("socket.socket", key.fileobj)) - key.data))
    time.sleep(ROUND_PAUSE_SECONDS)
    return waited


def _read(asking: socket.socket) -> float:
    """Read a whole answer and return when it was there."""
    answer = asking.recv(ANSWER_BYTES_MAX)
    ended = time.perf_counter()
    asking.close()
    head = ANSWER.match(answer)
    if head is None or len(answer) != head.end() + int(head[1]):
        raise RuntimeError(f"answered {answer[:100]!r}")
    return ended


def _address(number: int) -> str:
    return f"127.0.1.{number + 1}"


class OneAnswer(asyncio.Protocol):
    """A server that reads nothing and has one answer."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Keep the connection."""
        self._transport = cast("asyncio.Transport", transport)

    def data_received(self, _data: bytes) -> None:
        """Answer."""
        self._transport.write(b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nbeat")
        self._transport.close()


async def _serve(home: Path) -> None:
    """Run the service until stdin is closed."""
    host = HostIdentity(factory="bench.example.org", space="vac.example.org", boot_id="bench", host="bench")
    server = MetadataServer()
    for number in range(MACHINES):
        target = Target(name=f"bench{number}", machine_model=Model.VM)
        spec = example_spec(home, number, target, int(time.time()))
        directory.prepare(spec, host, b"#cloud-config\n" + b"# filler\n" * 1000)
        server.add_client(MetadataClient(spec=spec, address=_address(number)))
    plain = await asyncio.get_running_loop().create_server(OneAnswer, "127.0.0.1", 0)
    print(await server.listen("127.0.0.1", 0), plain.sockets[0].getsockname()[1], flush=True)
    await asyncio.get_running_loop().run_in_executor(None, sys.stdin.read)
    plain.close()
    await server.close()


if __name__ == "__main__":
    asyncio.run(_serve(Path(sys.argv[1])))
