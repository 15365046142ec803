"""Images of virtual machines: one download for all, resumed, conditional, bounded; and each way it fails."""

import asyncio
import os
import sys

import pytest

from tests.unit.fetch.fetch_samples import raises, raises_recorded, record
from tests.unit.fetch.fetch_servers import answer, says, serving, silent_port
from tests.unit.fetch.image_samples import Source, qcow2_image, raw_image, sha256, site
from tools.waiting import eventually
from vacnet.fetch import http, image_cache
from vacnet.fetch.image_download import NO_VALIDATOR_SECONDS
from vacnet.fetch.images import CONFIRM_SECONDS
from vacnet.machines.driver import ImageFormat, UnavailableError

BODY = raw_image()


async def test_one_download_serves_all_machines_of_a_burst(tmp_path):
    source = Source(BODY)
    async with serving(source) as server, site(tmp_path) as here:
        target = here.target(server.url("/disk.img"))
        held = await asyncio.gather(*(here.cache.hold(target, here.machine(n)) for n in range(20)))
    assert len(server.requests) == 1
    assert {one.path.read_bytes() for one in held} == {BODY}
    assert {(one.format, one.size_bytes) for one in held} == {(ImageFormat.RAW, len(BODY))}
    assert len({one.path.stat().st_ino for one in held}) == 1
    assert here.names() == ["image.fetched"]


async def test_a_cached_image_is_confirmed_and_not_downloaded_again(tmp_path):
    source = Source(BODY)
    async with serving(source) as server, site(tmp_path) as here:
        target = here.target(server.url())
        await here.cache.hold(target, here.machine(0))
        await here.cache.hold(target, here.machine(1))
        assert len(server.requests) == 1, "within a minute nobody is asked"
        here.wall.now += CONFIRM_SECONDS + 1
        await here.cache.hold(target, here.machine(2))
    assert server.requests[1].headers["if-none-match"] == '"one"'
    assert source.sent == [0]


async def test_a_newer_image_is_for_new_machines(tmp_path):
    source = Source(BODY)
    async with serving(source) as server, site(tmp_path) as here:
        target = here.target(server.url())
        first = await here.cache.hold(target, here.machine(0))
        source.body, source.etag = raw_image(fill=b"newer"), '"two"'
        here.wall.now += CONFIRM_SECONDS + 1
        second = await here.cache.hold(target, here.machine(1))
        again = await here.cache.hold(target, here.machine(0))
    assert first.path.read_bytes() == again.path.read_bytes() == BODY
    assert second.path.read_bytes() == source.body


async def test_for_a_restart_the_server_is_asked_at_once_and_must_answer(tmp_path):
    source = Source(BODY)
    async with site(tmp_path) as here:
        async with serving(source) as server:
            target = here.target(server.url())
            await here.cache.fetch_again(target)
            assert server.requests == [], "an image that this host has never needed is left alone"
            await here.cache.hold(target, here.machine(0))
            source.body, source.etag = raw_image(fill=b"newer"), '"two"'
            await here.cache.fetch_again(target)
        with pytest.raises(UnavailableError):
            await here.cache.fetch_again(target)
        assert (await here.cache.hold(target, here.machine(1))).path.read_bytes() == source.body


async def test_an_interrupted_download_is_resumed_after_a_restart(tmp_path):
    source = Source(BODY, cut_after=120_000)
    async with serving(source) as server:
        async with site(tmp_path) as here:
            source.taken = lambda: here.has(120_000)
            with raises("http.closed"):
                await here.cache.hold(here.target(server.url()), here.machine())
        async with site(tmp_path) as here:
            held = await here.cache.hold(here.target(server.url()), here.machine())
    assert held.path.read_bytes() == BODY
    assert source.sent == [0, 120_000]
    assert server.requests[1].headers["if-range"] == '"one"'


async def test_a_part_of_another_version_is_not_resumed(tmp_path):
    source = Source(BODY, cut_after=120_000)
    async with serving(source) as server:
        async with site(tmp_path) as here:
            source.taken = lambda: here.has(120_000)
            with pytest.raises(UnavailableError):
                await here.cache.hold(here.target(server.url()), here.machine())
        source.body, source.etag = raw_image(fill=b"newer"), '"two"'
        async with site(tmp_path) as here:
            held = await here.cache.hold(here.target(server.url()), here.machine())
    assert server.requests[1].headers["if-range"] == '"one"'
    assert held.path.read_bytes() == source.body


async def test_a_part_longer_than_what_is_there_is_dropped(tmp_path):
    source = Source(BODY, cut_after=120_000)

    async def shorter(request, writer):
        if "range" in request.headers:
            writer.write(answer(status="416 Range Not Satisfiable"))
        else:
            await source(request, writer)

    async with serving(source) as server:
        async with site(tmp_path) as here:
            source.taken = lambda: here.has(120_000)
            with pytest.raises(UnavailableError):
                await here.cache.hold(here.target(server.url()), here.machine())
        server.story = shorter
        async with site(tmp_path) as here:
            held = await here.cache.hold(here.target(server.url()), here.machine())
    assert held.path.read_bytes() == BODY


async def test_callers_get_the_progress_while_the_download_continues(tmp_path):
    source = Source(BODY, gate=asyncio.Event())
    async with serving(source) as server, site(tmp_path, wait_seconds=0.0) as here:
        target = here.target(server.url())
        with raises_recorded("image.downloading"):
            await here.cache.hold(target, here.machine())
        await eventually(lambda: here.has(50_000), "a part of the image is here")
        with raises("image.downloading") as caught:
            await here.cache.hold(target, here.machine())
        record(caught.value.problem, r"[\d.]+ KiB(?= of)")
        assert source.gate is not None
        source.gate.set()
        await eventually(lambda: not here.under_way(), "the download has ended")
        held = await here.cache.hold(target, here.machine())
        assert held.path.read_bytes() == BODY
    assert len(server.requests) == 1


async def test_a_pinned_image_in_the_cache_needs_no_request(tmp_path):
    source = Source(BODY)
    async with serving(source) as server, site(tmp_path) as here:
        await here.cache.hold(here.target(server.url()), here.machine(0))
        other = here.target(server.url("/mirror"), image_sha256=sha256(BODY))
        await here.cache.hold(other, here.machine(1))
    assert len(server.requests) == 1


@pytest.mark.parametrize(
    ("options", "code"),
    [
        ({"image_sha256": "0" * 64}, "image.wrong-digest"),
        ({"image_sha512": "0" * 128}, "image.wrong-digest"),
        ({"image_signing_dn": "/CN=nobody"}, "signature.missing"),
    ],
)
async def test_a_wrong_digest_is_reported_without_a_second_download(tmp_path, options, code):
    source = Source(BODY)
    async with serving(source) as server, site(tmp_path) as here:
        for _ in range(2):
            with raises_recorded(code):
                await here.cache.hold(here.target(server.url(), **options), here.machine())
            here.wall.now += CONFIRM_SECONDS + 1
        held = await here.cache.hold(here.target(server.url()), here.machine())
    assert held.path.read_bytes() == BODY
    assert source.sent == [0]


async def test_an_image_without_validators_is_downloaded_again_once_a_day(tmp_path):
    source = Source(BODY, etag="")
    async with serving(source) as server, site(tmp_path) as here:
        target = here.target(server.url())
        await here.cache.hold(target, here.machine(0))
        here.wall.now += CONFIRM_SECONDS + 1
        await here.cache.hold(target, here.machine(1))
        assert here.names() == ["image.fetched"], "the length is what it was"
        here.wall.now += NO_VALIDATOR_SECONDS
        source.body = raw_image(fill=b"newer")
        held = await here.cache.hold(target, here.machine(2))
    assert held.path.read_bytes() == source.body


async def test_an_image_without_validators_is_downloaded_again_if_its_digest_is_wrong(tmp_path):
    good = raw_image(fill=b"fixed")
    source = Source(BODY, etag="")
    async with serving(source) as server, site(tmp_path) as here:
        target = here.target(server.url(), image_sha256=sha256(good))
        with raises("image.wrong-digest"):
            await here.cache.hold(target, here.machine())
        source.body = good
        held = await here.cache.hold(target, here.machine())
    assert held.path.read_bytes() == good


async def test_two_are_fetched_at_a_time_and_room_is_kept_for_both(tmp_path):
    gate = asyncio.Event()
    bodies = {f"/{n}": raw_image(1 << 20, bytes([65 + n])) for n in range(3)}
    asked = []

    async def many(request, writer):
        path = request.line.split()[1]
        asked.append(path)
        await Source(bodies[path], gate=gate)(request, writer)

    async with serving(many) as server, site(tmp_path, images_bytes_max=5 << 19) as here:
        holding = [
            asyncio.create_task(here.cache.hold(here.target(server.url(path)), here.machine(n)))
            for n, path in enumerate(bodies)
        ]
        await eventually(
            lambda: sum(bool(progress.received_bytes) for progress in here.under_way()) >= 2,
            "two downloads have begun",
        )
        assert len(asked) == 2
        gate.set()
        ended = await asyncio.gather(*holding, return_exceptions=True)
    assert [one.problem.code for one in ended if isinstance(one, UnavailableError)] == ["image.cache-full"]


async def test_what_has_only_a_date_is_confirmed_and_resumed_by_it(tmp_path):
    source = Source(BODY, etag="", last_modified="Mon, 02 Nov 2026 10:00:00 GMT", cut_after=50_000)
    async with serving(source) as server:
        async with site(tmp_path) as here:
            source.taken = lambda: here.has(50_000)
            with pytest.raises(UnavailableError):
                await here.cache.hold(here.target(server.url()), here.machine())
        async with site(tmp_path) as here:
            await here.cache.hold(here.target(server.url()), here.machine(0))
            here.wall.now += CONFIRM_SECONDS + 1
            await here.cache.hold(here.target(server.url()), here.machine(1))
    assert source.sent == [0, 50_000]
    assert server.requests[2].headers["if-modified-since"] == source.last_modified


FAILURES = [
    (says(b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n"), "http.gone"),
    (says(answer(b"x" * 500, Content_Length="1000")), "http.closed"),
    (says(answer(Content_Length=str(2 << 20))), "image.too-large"),
    (
        says(
            b"HTTP/1.1 200 OK\r\nConnection: close\r\nTransfer-Encoding: chunked\r\n\r\n200000\r\n"
            + b"x" * (2 << 20)
            + b"\r\n0\r\n\r\n"
        ),
        "image.too-large",
    ),
    (says(answer(b"<!DOCTYPE html><p>sorry")), "image.not-a-disk"),
    (says(answer(b"KDMV" + b"x" * 600)), "image.foreign-format"),
    (says(answer(b"\x1f\x8b" + b"x" * 600)), "image.compressed"),
    (says(answer(qcow2_image(backing=104))), "qcow2.backing-file"),
    (says(answer(BODY, Content_Encoding="br")), "download.compressed"),
    (says(answer(status="304 Not Modified")), "http.status"),
    (says(answer()), "image.not-a-disk"),
    (says(answer(BODY, status="206 Partial Content", Content_Range="bytes 5-9/10")), "download.wrong-range"),
    (says(answer(status="302 Found", Location="/again")), "redirect.too-many"),
    (says(answer(status="302 Found", Location="file:///etc/shadow")), "redirect.to-file"),
]


@pytest.mark.parametrize(("story", "code"), FAILURES)
async def test_each_failure_has_its_code(tmp_path, story, code):
    async with serving(story) as server, site(tmp_path, image_bytes_max=1 << 20) as here:
        with raises_recorded(code):
            await here.cache.hold(here.target(server.url("/disk.img")), here.machine())
        assert list(here.machine().iterdir()) == []


async def test_a_silent_server_is_given_up(tmp_path):
    async def silent(_request, writer):
        writer.write(answer(Content_Length="1000"))
        await writer.drain()
        await asyncio.Event().wait()

    async with serving(silent) as server, site(tmp_path, timeout_seconds=0.2) as here:
        with raises("download.stalled"):
            await here.cache.hold(here.target(server.url()), here.machine())


async def test_a_firewall_that_drops_packets_is_reported_as_a_timeout(tmp_path, monkeypatch):
    monkeypatch.setattr(http, "CONNECT_SECONDS", 0.2)
    with silent_port() as port:
        async with site(tmp_path) as here:
            with raises_recorded("http.unreachable"):
                await here.cache.hold(here.target(f"http://127.0.0.1:{port}/disk.img"), here.machine())


async def test_an_unreachable_server_is_reported_once_and_not_retried_at_once(tmp_path, retry_pause):
    retry_pause(60.0)
    async with serving(says(b"")) as server:
        url = server.url()
    async with site(tmp_path) as here:
        for _ in range(3):
            with raises("http.unreachable"):
                await here.cache.hold(here.target(url), here.machine())
    assert here.names() == ["image.failed"]


async def test_the_cached_image_is_used_while_the_server_is_down(tmp_path):
    async with serving(Source(BODY)) as server, site(tmp_path) as here:
        target = here.target(server.url())
        await here.cache.hold(target, here.machine(0))
        server.story = says(b"")
        here.wall.now += CONFIRM_SECONDS + 1
        held = await here.cache.hold(target, here.machine(1))
    assert held.path.read_bytes() == BODY
    assert here.names() == ["image.fetched", "image.stale"]


async def test_the_cached_image_is_used_while_the_server_wants_a_login(tmp_path):
    async with serving(Source(BODY)) as server, site(tmp_path) as here:
        target = here.target(server.url())
        await here.cache.hold(target, here.machine(0))
        server.story = says(answer(b"<!DOCTYPE html><p>Log in"))
        for number in (1, 2):
            here.wall.now += CONFIRM_SECONDS + 1
            held = await here.cache.hold(target, here.machine(number))
            assert held.path.read_bytes() == BODY
    assert here.names() == ["image.fetched", "image.stale"]


async def test_what_is_no_image_is_fetched_once_and_replaces_none(tmp_path):
    async with serving(Source(BODY)) as server:
        packed = server.story = Source(b"\x1f\x8b" + BODY, etag='"two"')
        for number, story in enumerate((Source(BODY), packed, packed)):
            server.story = story
            async with site(tmp_path) as here:
                here.wall.now += number * (CONFIRM_SECONDS + 1)
                held = await here.cache.hold(here.target(server.url()), here.machine(number))
            assert held.path.read_bytes() == BODY
            assert len(here.images()) == 1
    assert packed.sent == [0]


async def test_a_withdrawn_image_is_for_no_new_machine_until_its_server_has_it_again(tmp_path):
    source = Source(BODY)
    async with serving(source) as server, site(tmp_path) as here:
        target = here.target(server.url())
        await here.cache.hold(target, here.machine(0))
        here.wall.now += CONFIRM_SECONDS + 1
        for reply, codes in (
            (answer(b"", "410 Gone"), ["http.gone"]),
            (b"", ["http.closed", "http.unreachable"]),
        ):
            server.story = says(reply)
            with raises(*codes):
                await here.cache.hold(target, here.machine(1))
        server.story = source
        assert (await here.cache.hold(target, here.machine(1))).path.read_bytes() == BODY
    assert source.sent == [0], "it is confirmed, not got again"


async def test_the_cached_image_is_used_while_the_server_is_silent(tmp_path):
    async def silent(_request, _writer):
        await asyncio.Event().wait()

    async with serving(Source(BODY)) as server:
        async with site(tmp_path) as here:
            await here.cache.hold(here.target(server.url()), here.machine(0))
        server.story = silent
        async with site(tmp_path, wait_seconds=0.01) as here:
            here.wall.now += CONFIRM_SECONDS + 1
            held = await here.cache.hold(here.target(server.url()), here.machine(1))
    assert held.path.read_bytes() == BODY


async def test_retry_after_is_respected(tmp_path):
    busy = answer(b"", "503 Service Unavailable", Retry_After="3600")
    async with serving(Source(BODY)) as server, site(tmp_path) as here:
        await here.cache.hold(here.target(server.url()), here.machine(0))
        server.story = says(busy)
        here.wall.now += CONFIRM_SECONDS + 1
        for number in (1, 2, 3):
            held = await here.cache.hold(here.target(server.url()), here.machine(number))
            assert held.path.read_bytes() == BODY
    assert len(server.requests) == 2


async def test_an_image_evicted_while_its_renewal_is_queued_is_downloaded_again(tmp_path):
    source = Source(BODY)
    async with serving(source) as server, site(tmp_path) as here:
        target = here.target(server.url())
        await here.cache.hold(target, here.machine(0))
        here.wall.now += CONFIRM_SECONDS + 1
        async with here.cache._download_slots, here.cache._download_slots:  # two other downloads
            holding = asyncio.create_task(here.cache.hold(target, here.machine(1)))
            await eventually(here.under_way, "the download is under way")
            here.images()[0].unlink()
        assert (await holding).path.read_bytes() == BODY
    assert source.sent == [0, 0]


async def test_a_full_disk_is_reported_before_anything_is_written(tmp_path, monkeypatch):
    monkeypatch.setattr(image_cache, "SPARE_BYTES", 1 << 60)
    async with serving(Source(BODY)) as server, site(tmp_path) as here:
        with raises("image.disk-full") as caught:
            await here.cache.hold(here.target(server.url()), here.machine())
    record(caught.value.problem, r"(?<=KiB: )[\d.]+ \w+")  # without this host's free space


async def test_a_disk_that_fills_during_a_download_is_reported_and_the_part_removed(tmp_path, monkeypatch):
    begin = image_cache.ImageCache.begin

    def on_a_full_disk(self, address, part):
        begin(self, address, part)
        self.part_path(address).unlink()
        self.part_path(address).symlink_to("/dev/full")

    monkeypatch.setattr(image_cache.ImageCache, "begin", on_a_full_disk)
    async with serving(Source(BODY)) as server, site(tmp_path) as here:
        with raises_recorded("disk.full"):
            await here.cache.hold(here.target(server.url()), here.machine())
    assert list((tmp_path / "images").iterdir()) == []


@pytest.mark.medium
async def test_a_factory_killed_in_the_middle_of_a_download_goes_on_with_it(tmp_path):
    source = Source(BODY, gate=asyncio.Event())
    async with serving(source) as server:
        command = (sys.executable, "-m", "tests.unit.fetch.image_killed", str(tmp_path), server.url())
        doomed = await asyncio.create_subprocess_exec(*command)
        await eventually(
            lambda: any(path.stat().st_size > 50_000 for path in (tmp_path / "images").glob("*.part")),
            "the other process has a part of the image",
            120,
            poll_seconds=0.01,
        )
        doomed.kill()
        await doomed.wait()
        source.gate = None
        async with site(tmp_path) as here:
            held = await here.cache.hold(here.target(server.url()), here.machine())
    assert held.path.read_bytes() == BODY
    assert source.sent[0] == 0
    assert source.sent[1] > 50_000


async def test_the_least_recently_used_image_is_evicted_but_never_one_in_use(tmp_path):
    bodies = {f"/{n}": raw_image(1 << 20, bytes([65 + n])) for n in range(4)}

    async def many(request, writer):
        await Source(bodies[request.line.split()[1]])(request, writer)

    async with serving(many) as server, site(tmp_path, images_bytes_max=3 << 20) as here:
        for n in range(3):
            held = await here.cache.hold(here.target(server.url(f"/{n}")), here.machine(n))
            os.utime(held.path, (n, n))
        await here.cache.release(here.machine(1))
        await here.cache.release(here.machine(2))
        await here.cache.hold(here.target(server.url("/3")), here.machine(3))
        assert {path.name[:64] for path in here.images()} == {sha256(bodies[f"/{n}"]) for n in (0, 2, 3)}
        assert here.names()[-2:] == ["image.thrown-out", "image.fetched"]
        await here.cache.hold(here.target(server.url("/2")), here.machine(2))
        with raises_recorded("image.cache-full"):
            await here.cache.hold(here.target(server.url("/1")), here.machine(1))


async def test_a_file_of_this_host_is_used_where_it_is(tmp_path):
    image = tmp_path / "disk.qcow2"
    image.write_bytes(qcow2_image())
    async with site(tmp_path) as here:
        target = here.target(str(image), image_sha256=sha256(image.read_bytes()))
        held = await here.cache.hold(target, here.machine())
        assert (held.path, held.format) == (image, ImageFormat.QCOW2)
        await here.cache.release(here.machine())
        image.write_bytes(raw_image())
        with raises("image.wrong-digest"):
            await here.cache.hold(target, here.machine())
        with raises_recorded("image.unreadable"):
            await here.cache.hold(here.target(f"{image}.gone"), here.machine())
        image.write_bytes(qcow2_image(backing=104))
        with raises("qcow2.backing-file"):
            await here.cache.hold(here.target(str(image)), here.machine())
    assert image.exists()


async def test_what_a_machine_holds_outlives_a_restart_and_the_cache(tmp_path):
    async with serving(Source(BODY)) as server, site(tmp_path) as here:
        await here.cache.hold(here.target(server.url()), here.machine())
    for image in here.images():
        image.unlink()
    async with site(tmp_path) as here:
        held = await here.cache.hold(here.target(server.url()), here.machine())
    assert held.path.read_bytes() == BODY
