"""Servers of images that lie, drip or change their mind in the middle, and a cache that is nearly full."""

import asyncio
import hashlib
import os
import time

import pytest

from tests.unit.fetch.fetch_samples import raises, raises_recorded, record
from tests.unit.fetch.fetch_servers import answer, says, serving
from tests.unit.fetch.image_samples import Source, raw_image, sha256, site
from vacnet.fetch import image_cache

BODY, NEWER = raw_image(), raw_image(fill=b"newer")
HERE = 120_000
"""Bytes of the first answer that are kept."""
MIB = 1 << 20


async def _break_off(server, source, state):
    """Have a part of an image in a state directory."""
    source.cut_after = HERE
    async with site(state) as here:
        source.taken = lambda: here.has(HERE)
        with raises("http.closed"):
            await here.cache.hold(here.target(server.url()), here.machine())


async def _held_after(server, state):
    """Return what is held by a factory that begins with what another left."""
    async with site(state) as here:
        return (await here.cache.hold(here.target(server.url()), here.machine())).path.read_bytes()


def rest(body, begin=HERE, **headers):
    """Return the rest of an image for a part of `HERE` bytes, whatever the part is of."""
    span = f"bytes {begin}-{len(body) - 1}/{len(body)}"
    return answer(body[begin:], "206 Partial Content", Content_Range=span, **headers)


def whole(body, etag):
    return answer(body, ETag=etag)


@pytest.mark.parametrize(
    ("first", "then"),
    [
        (rest(NEWER, ETag='"two"'), "another version, told as such"),
        (rest(NEWER), "not told of which version"),
        (rest(NEWER + b"longer", ETag='"one"'), "longer than it was"),
        (rest(NEWER, ETag='"one"', Last_Modified="Tue, 03 Nov 2026 10:00:00 GMT"), "of another day"),
        (rest(BODY, HERE + 1, ETag='"one"'), "a range that begins elsewhere"),
    ],
)
async def test_bytes_of_two_versions_never_meet_though_the_server_sends_a_range(tmp_path, first, then):
    source = Source(BODY)
    async with serving(source) as server:
        await _break_off(server, source, tmp_path)
        server.story = says(first, whole(NEWER, '"two"'))
        assert await _held_after(server, tmp_path) == NEWER, then


async def test_a_server_without_ranges_sends_all_of_it_again(tmp_path):
    source = Source(BODY, ranges=False)
    async with serving(source) as server:
        await _break_off(server, source, tmp_path)
        assert await _held_after(server, tmp_path) == BODY
    assert source.sent == [0, 0]


async def test_a_complete_part_is_not_downloaded_again(tmp_path, monkeypatch):
    """A factory that was killed while it read an image of many gigabytes for its digest."""
    source = Source(BODY)
    with monkeypatch.context() as patch:

        def killed(*_):
            raise OSError(5, "Input/output error")

        patch.setattr(image_cache.ImageCache, "finish", killed)
        async with serving(source) as server:
            async with site(tmp_path) as here:
                with raises_recorded("image.not-saved"):
                    await here.cache.hold(here.target(server.url()), here.machine())
            patch.undo()
            assert await _held_after(server, tmp_path) == BODY
    assert source.sent == [0]


def drip(head, drop):
    """Return a server that is never silent and never done."""

    async def story(_request, writer):
        writer.write(head)
        while not writer.is_closing():
            writer.write(drop)
            await asyncio.sleep(0.01)

    return story


@pytest.mark.parametrize(
    ("story", "seconds", "code"),
    [
        (drip(answer(Content_Length="200000"), b"x"), 1.0, "download.too-slow"),
        (drip(b"HTTP/1.1 200 OK\r\n", b"X-Drip: x\r\n"), 0.2, "download.stalled"),
    ],
)
async def test_a_server_that_drips_is_given_up_and_others_get_their_turn(tmp_path, story, seconds, code):
    async with (
        serving(story) as slow,
        serving(Source(BODY)) as other,
        site(tmp_path, timeout_seconds=seconds) as here,
    ):
        dripping = [here.target(slow.url(f"/{number}")) for number in range(2)]
        held = await asyncio.gather(
            *(here.cache.hold(target, here.machine(n)) for n, target in enumerate(dripping)),
            here.cache.hold(here.target(other.url()), here.machine(2)),
            return_exceptions=True,
        )
    for failed in held[:2]:
        assert failed.problem.code == code
    record(held[0].problem, r"\d+ B in [\d.]+")
    assert len(other.requests) == 1


async def test_an_image_without_a_length_is_refused(tmp_path):
    cut = b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n" + BODY[:HERE]
    async with serving(says(cut)) as server, site(tmp_path) as here:
        with raises_recorded("download.no-length"):
            await here.cache.hold(here.target(server.url()), here.machine())
    assert here.images() == []


@pytest.mark.parametrize(
    "body", [b"ffff\r\n" + BODY[:HERE], b"1d4c0\r\n" + BODY[:HERE] + b"\r\n", b"zz\r\n" + BODY[:HERE]]
)
async def test_chunks_that_lie_are_no_image(tmp_path, body):
    lie = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\nConnection: close\r\n\r\n" + body
    async with serving(says(lie)) as server, site(tmp_path) as here:
        with raises("http.closed", "http.not-http"):
            await here.cache.hold(here.target(server.url()), here.machine())
    assert here.images() == []


@pytest.mark.medium
async def test_sixty_machines_at_once_cost_one_reading(tmp_path, monkeypatch):
    read = []
    file_digest = hashlib.file_digest

    def counted(file, algorithm):
        read.append(algorithm)
        return file_digest(file, algorithm)

    monkeypatch.setattr(hashlib, "file_digest", counted)
    image = tmp_path / "own.img"
    image.write_bytes(raw_image(MIB * 8))
    async with site(tmp_path) as here:
        target = here.target(str(image), image_sha256=sha256(image.read_bytes()))
        await asyncio.gather(*(here.cache.hold(target, here.machine(number)) for number in range(60)))
    assert read == ["sha256"]


# --- a disk that is nearly full -----------------------------------------------------------------


async def _have(here, server, number, *, used):
    """Have an image that nobody has any more, used at a moment."""
    held = await here.cache.hold(here.target(server.url(f"/{number}")), here.machine(number))
    os.utime(held.path, (used, used))
    await here.cache.release(here.machine(number))


async def _many(request, writer):
    number = int(request.line.split()[1].strip("/"))
    await Source(raw_image(MIB * (8 if number == 8 else 1), bytes([65 + number])))(request, writer)


def _disk_of(bytes_max):
    """Return a disk that holds the cache and so much altogether, beside what is kept free."""

    def free(directory):
        return image_cache.SPARE_BYTES + bytes_max - sum(path.stat().st_size for path in directory.iterdir())

    return free


async def test_unused_images_are_evicted_before_the_disk_counts_as_full(tmp_path, monkeypatch):
    monkeypatch.setattr(image_cache, "free_bytes", _disk_of(3 * MIB))
    async with serving(_many) as server, site(tmp_path) as here:
        for number in range(3):
            await _have(here, server, number, used=number)
        assert "image.thrown-out" in here.names()
        assert {path.name[:64] for path in here.images()} == {
            sha256(raw_image(MIB, bytes([65 + number]))) for number in (1, 2)
        }


async def test_a_new_image_is_kept_until_its_machine_is_retried(tmp_path):
    """Ten minutes later at most; another target's image does not throw it out before."""
    async with serving(_many) as server, site(tmp_path, images_bytes_max=MIB) as here:
        await _have(here, server, 0, used=int(time.time()) - 600)
        with raises_recorded("image.cache-full"):
            await here.cache.hold(here.target(server.url("/1")), here.machine(1))
        await _have(here, server, 0, used=int(time.time()) - 1000)
        await here.cache.hold(here.target(server.url("/2")), here.machine(2))
    paths = [one.line.split()[1] for one in server.requests]
    assert paths == ["/0", "/1", "/2"], "the first was here when it was wanted again"


@pytest.mark.parametrize("images_bytes_max", [4 * MIB, 400 * MIB])
async def test_nothing_is_evicted_if_that_would_not_be_enough(tmp_path, monkeypatch, images_bytes_max):
    monkeypatch.setattr(image_cache, "free_bytes", _disk_of(4 * MIB))
    async with serving(_many) as server, site(tmp_path, images_bytes_max=images_bytes_max) as here:
        for number in range(2):
            await _have(here, server, number, used=number)
        with raises("image.cache-full" if images_bytes_max == 4 * MIB else "image.disk-full"):
            await here.cache.hold(here.target(server.url("/8")), here.machine(8))
        assert len(here.images()) == 2
