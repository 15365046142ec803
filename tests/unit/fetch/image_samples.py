"""Sample images, a well-behaved image server and an image cache, for the tests of images."""

from __future__ import annotations

import asyncio
import hashlib
import struct
from collections.abc import Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path
from unittest.mock import patch

from tests.unit.fetch.fetch_samples import Wall, new_fetcher
from tests.unit.fetch.fetch_servers import answer
from vacnet.agent.events import Notify
from vacnet.config.engines import Model
from vacnet.config.model import Target
from vacnet.fetch import images
from vacnet.fetch.image_download import DownloadProgress
from vacnet.fetch.images import FetchedImages

AT_LEAST_SECONDS = 30.0


def raw_image(length=200_000, fill=b"disk"):
    """Return a raw disk: anything with a boot sector's mark."""
    body = bytearray((fill * (length // len(fill) + 1))[:length])
    body[510:512] = b"\x55\xaa"
    return bytes(body)


def qcow2_image(*, backing=0, features=0):
    return struct.pack(">4sIQ", b"QFI\xfb", 3, backing).ljust(72, b"\0") + struct.pack(">Q", features) * 200


def sha256(body):
    return hashlib.sha256(body).hexdigest()


@dataclass
class Source:
    """An image server that follows RFC 9110."""

    body: bytes
    etag: str = '"one"'
    last_modified: str = ""
    cut_after: int = 0
    """The first body is cut off after this many bytes, once `taken` says that they have arrived."""
    taken: Callable[[], bool] = bool
    ranges: bool = True
    sent: list[int] = field(default_factory=list)
    """The offset at which each body began."""
    gate: asyncio.Event | None = None
    """Waited for in the middle of a body."""

    async def __call__(self, request, writer):
        head = {"ETag": self.etag, "Last_Modified": self.last_modified}
        head = {name: value for name, value in head.items() if value}
        if self._is_known(request):
            writer.write(answer(b"", "304 Not Modified", **head))
            return
        start = self._start(request)
        if start >= len(self.body):
            length = f"bytes */{len(self.body)}"
            writer.write(answer(status="416 Range Not Satisfiable", Content_Range=length))
            return
        whole = self._head(start, head) + self.body[start:]
        self.sent.append(start)
        if self.gate is not None:
            writer.write(whole[: len(whole) // 2])
            await writer.drain()
            await self.gate.wait()
            writer.write(whole[len(whole) // 2 :])
            return
        cut, self.cut_after = self.cut_after, 0
        writer.write(whole[: -len(self.body) + start + cut] if cut else whole)
        while cut and not self.taken():  # noqa: ASYNC110 (what is waited for has no event)
            await asyncio.sleep(0.001)

    def _is_known(self, request):
        asked = request.headers.get("if-none-match"), request.headers.get("if-modified-since")
        return bool(self.etag and asked[0] == self.etag) or bool(
            self.last_modified and not self.etag and asked[1] == self.last_modified
        )

    def _start(self, request):
        if not self.ranges or request.headers.get("if-range") not in {self.etag, self.last_modified}:
            return 0
        return int(request.headers.get("range", "bytes=0-").removeprefix("bytes=").removesuffix("-"))

    def _head(self, start, head):
        length = str(len(self.body) - start)
        if not start:
            return answer(b"", "200 OK", Content_Length=length, **head)
        span = f"bytes {start}-{len(self.body) - 1}/{len(self.body)}"
        return answer(b"", "206 Partial Content", Content_Length=length, Content_Range=span, **head)


@dataclass
class Site:
    """A state directory with an image cache, as a factory has it."""

    state: Path
    cache: FetchedImages
    wall: Wall
    events: list[Notify]

    def target(self, url, **options):
        return Target(name="grid-vm", machine_model=Model.VM, root_image=url, **options)

    def machine(self, number=0):
        home = self.state / "machines" / f"1700000000_grid-vm_{number:02d}"
        home.mkdir(parents=True, exist_ok=True)
        return home

    def has(self, count_bytes):
        """Whether a download has received at least this much."""
        return any(progress.received_bytes >= count_bytes for progress in self.under_way())

    def under_way(self):
        """Return how far each download is."""
        return [
            self.cache._progress.get(address, DownloadProgress()) for address in self.cache._downloads.running
        ]

    def names(self):
        return [notice.name for notice in self.events]

    def images(self):
        return sorted((self.state / "images").glob("*.image"))


@asynccontextmanager
async def site(state, *, wait_seconds=AT_LEAST_SECONDS, wall=None, **settings):
    """Have a cache for as long as a block runs; a second one on the same state is a restart."""
    wall, events = wall or Wall(), []
    fetcher = new_fetcher(state / "fetch", wall, **settings)
    with patch.object(images, "WAIT_SECONDS", wait_seconds):
        cache = FetchedImages(fetcher, state / "images", events.append)
        try:
            yield Site(state, cache, wall, events)
        finally:
            await cache.close()
            await fetcher.close()
