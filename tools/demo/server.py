"""The demo's work, and what it serves over HTTP: the pipe and user data of `conf/demo/`, and the queue.

POST /queue/take?machine=UUID              200 with a task, or 204: no more work
POST /queue/tiles/NUMBER?machine=UUID      200: the machine has made progress, so its lease is renewed
PUT  /queue/tiles/NUMBER?machine=UUID      200: the pixels, three bytes each
"""

from __future__ import annotations

import json
import threading
import time
from collections import Counter, deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

from tools.demo.picture import Canvas, Picture

LEASE_SECONDS = 30.0
"""A tile goes to another machine after so long without progress."""
COUNTED_ATTEMPTS = 3
"""Later attempts at a tile are no progress, or machines that always die would keep the demo running."""
PACE_SECONDS = 2.0
"""A tile takes at least this long, so that the story is as long on a large host as on two cores."""
FILES = Path(__file__).parents[2] / "conf/demo"
FILES_ADDRESS = "http://127.0.0.1:8000"
"""The address in these files, that of `python3 -m http.server`; this server's own is served in its place."""
FILES_PYTHON = "/usr/bin/env python3"
"""What runs those of these files that are written in Python."""
BODY_BYTES_MAX = 16 << 20


class WorkQueue:
    """Tiles with leases: one that is not returned in time is queued again. `now` is monotonic time."""

    def __init__(self) -> None:
        """Start empty."""
        self.renewals = 0
        self._attempts: Counter[int] = Counter()
        self.takers: Counter[str] = Counter()
        """How many tiles each machine was given."""
        self.turned_away: Counter[str] = Counter()
        """How often each machine found the queue empty."""
        self.done: set[int] = set()
        self.waiting: deque[int] = deque()
        self.leases: dict[int, float] = {}
        """When each tile's lease ends."""

    @property
    def drained(self) -> bool:
        """Whether all tiles that were added are done."""
        return not self.waiting and not self.leases

    def add(self, tiles: Iterable[int]) -> None:
        self.waiting.extend(tiles)

    def take(self, machine: str, now: float) -> int | None:
        """Give a machine the next tile, first those whose lease has ended; None if the queue is empty."""
        for tile in [tile for tile, end in self.leases.items() if end <= now]:
            del self.leases[tile]
            self.waiting.appendleft(tile)
        if not self.waiting:
            self.turned_away[machine] += 1
            return None
        tile = self.waiting.popleft()
        self.leases[tile] = now + LEASE_SECONDS
        self._attempts[tile] += 1
        self.takers[machine] += 1
        return tile

    def renew(self, tile: int, now: float) -> None:
        """Note that a machine has made progress with a tile."""
        if self._attempts[tile] <= COUNTED_ATTEMPTS:
            self.renewals += 1
        if tile in self.leases:
            self.leases[tile] = now + LEASE_SECONDS

    def finish(self, tile: int) -> bool:
        """Mark a tile as done; False if another machine has finished it, after its lease ended."""
        if tile in self.done:
            return False
        self.done.add(tile)
        self.leases.pop(tile, None)
        if tile in self.waiting:
            self.waiting.remove(tile)
        return True


@dataclass(frozen=True, slots=True)
class Progress:
    """How far the work is."""

    waiting: int
    leased: int
    done: int
    total: int
    """Tiles of both batches, whether or not they are in the queue yet."""
    drained: bool
    takers: int
    renewals: int = 0
    """How often machines have reported progress within a tile."""


class Work:
    """A picture to render, in two batches; several threads may use it."""

    def __init__(self, picture: Picture, pace_seconds: float = PACE_SECONDS) -> None:
        """Start with an empty queue: `add_batch` fills it."""
        self._tiles = picture.tiles
        self._picture = picture
        self._pace_seconds = pace_seconds
        self._queue = WorkQueue()
        self._lock = threading.Lock()
        self.canvas = Canvas()

    def add_batch(self, number: int) -> None:
        """Put the first (0) or second (1) batch into the queue."""
        with self._lock:
            self._queue.add(tile.number for tile in self._picture.batches[number])

    def take(self, machine: str, now: float) -> dict[str, float] | None:
        """Give a machine a task; None if the queue is empty."""
        with self._lock:
            number = self._queue.take(machine, now)
        if number is None:
            return None
        return self._picture.task(self._tiles[number]) | {"pace_seconds": self._pace_seconds}

    def renew(self, number: int, now: float) -> None:
        with self._lock:
            self._queue.renew(number, now)

    def hand_in(self, number: int, pixels: bytes) -> bool:
        """Put a rendered tile on the picture; False if it is unknown or has the wrong size."""
        tile = self._tiles.get(number)
        if tile is None or len(pixels) != tile.columns * tile.rows * 3:
            return False
        self.canvas.draw(tile, pixels)
        with self._lock:
            self._queue.finish(number)
        return True

    def progress(self) -> Progress:
        with self._lock:
            queue = self._queue
            counts = len(queue.waiting), len(queue.leases), len(queue.done), len(self._tiles)
            return Progress(*counts, queue.drained, len(queue.takers), queue.renewals)

    def takers(self) -> Mapping[str, int]:
        """Return the machines that got work, each with how many tiles it was given."""
        with self._lock:
            return dict(self._queue.takers)

    def turned_away(self) -> frozenset[str]:
        """Return the machines that found the queue empty at least once."""
        with self._lock:
            return frozenset(self._queue.turned_away)


class _Server(ThreadingHTTPServer):
    daemon_threads = True
    request_queue_size = 128

    def __init__(self, work: Work, host: str, python: str, now: Callable[[], float]) -> None:
        super().__init__((host, 0), _Handler)
        self.work = work
        self.python = python
        self.now = now
        self.address = f"http://{host}:{self.server_port}"


@contextmanager
def serving(
    work: Work, host: str = "127.0.0.1", python: str = FILES_PYTHON, now: Callable[[], float] = time.monotonic
) -> Iterator[str]:
    """Serve on an address of this host; yield the server's URL."""
    server = _Server(work, host, python, now)
    thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.1}, daemon=True)
    thread.start()
    try:
        yield server.address
    finally:
        server.shutdown()
        server.server_close()
        thread.join()


class _Handler(BaseHTTPRequestHandler):
    server: _Server

    def do_GET(self) -> None:
        """Answer with a file of `conf/demo/`."""
        name = urlsplit(self.path).path.removeprefix("/")
        if name not in {path.name for path in FILES.iterdir()}:
            self._answer(HTTPStatus.NOT_FOUND)
            return
        text = (FILES / name).read_text(encoding="utf-8").replace(FILES_ADDRESS, self.server.address)
        self._answer(HTTPStatus.OK, text.replace(FILES_PYTHON, self.server.python).encode())

    def do_POST(self) -> None:
        """Give a machine a task, or renew its lease."""
        url = urlsplit(self.path)
        machine = parse_qs(url.query).get("machine", [""])[0]
        if (number := url.path.removeprefix("/queue/tiles/")).isdecimal():
            self.server.work.renew(int(number), self.server.now())
            self._answer(HTTPStatus.OK)
        elif url.path != "/queue/take" or not machine:
            self._answer(HTTPStatus.NOT_FOUND)
        elif (task := self.server.work.take(machine, self.server.now())) is None:
            self._answer(HTTPStatus.NO_CONTENT)
        else:
            self._answer(HTTPStatus.OK, json.dumps(task).encode())

    def do_PUT(self) -> None:
        """Take a rendered tile."""
        number = urlsplit(self.path).path.removeprefix("/queue/tiles/")
        length = int(self.headers.get("Content-Length", "0"))
        if not number.isdecimal() or length > BODY_BYTES_MAX:
            self._answer(HTTPStatus.BAD_REQUEST)
            return
        accepted = self.server.work.hand_in(int(number), self.rfile.read(length))
        self._answer(HTTPStatus.OK if accepted else HTTPStatus.BAD_REQUEST)

    def log_message(self, *_: object) -> None:
        """Print nothing: the terminal belongs to the table."""

    def _answer(self, status: HTTPStatus, body: bytes = b"") -> None:
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)
