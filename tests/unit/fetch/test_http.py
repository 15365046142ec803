"""Fetching over HTTP: conditional requests, limits on size and time, and redirects."""

import asyncio
import gzip
import time
import tracemalloc

import pytest

from tests.unit.fetch.fetch_samples import BYTES_MAX, get, new_fetcher, raises, raises_recorded, record
from tests.unit.fetch.fetch_servers import answer, says, serving, silent_port
from vacnet.fetch import http
from vacnet.fetch.http import WithdrawnError
from vacnet.machines.driver import UnavailableError


async def test_a_body_comes_as_it_was_sent_and_the_request_says_who_asks(fetcher, wall):
    body = bytes(range(256))
    async with serving(says(answer(body))) as server:
        fetched = await get(fetcher, server.url())
    assert (fetched.body, fetched.fetched_wall, fetched.stale) == (body, wall.now, None)
    assert server.requests[0].headers["user-agent"] == "vacnet/1.2.3"


async def test_a_fresh_copy_is_used_without_a_request(fetcher, wall):
    async with serving(says(answer(b"one"), answer(b"two"))) as server:
        await get(fetcher, server.url(), cache_seconds=60)
        wall.now += 59
        assert (await get(fetcher, server.url(), cache_seconds=60)).body == b"one"
        wall.now += 2
        assert (await get(fetcher, server.url(), cache_seconds=60)).body == b"two"
    assert len(server.requests) == 2


async def test_a_copy_dated_in_the_future_is_asked_about(fetcher, wall):
    async with serving(says(answer(b"one"), answer(b"two"))) as server:
        await get(fetcher, server.url(), cache_seconds=60)
        wall.now -= 90_000
        assert (await get(fetcher, server.url(), cache_seconds=60)).body == b"two"


async def test_not_modified_confirms_the_copy_by_the_validators_it_came_with(fetcher, wall):
    modified = "Wed, 21 Oct 2026 07:28:00 GMT"
    first = answer(b"one", ETag='"abc"', Last_Modified=modified)
    async with serving(says(first, answer(status="304 Not Modified"))) as server:
        await get(fetcher, server.url())
        wall.now += 100
        again = await get(fetcher, server.url())
        assert (again.body, again.fetched_wall, again.stale) == (b"one", wall.now, None)
        assert (await get(fetcher, server.url(), cache_seconds=10)).body == b"one"
    assert len(server.requests) == 2
    assert "if-none-match" not in server.requests[0].headers
    assert server.requests[1].headers["if-none-match"] == '"abc"'
    assert server.requests[1].headers["if-modified-since"] == modified


async def test_not_modified_without_a_copy_is_a_failure(fetcher):
    async with serving(says(answer(status="304 Not Modified"))) as server:
        with raises("http.status"):
            await get(fetcher, server.url())


@pytest.mark.parametrize(
    "status", ["404 Not Found", "500 Internal Server Error", "204 No Content", "206 Partial", "403"]
)
async def test_any_status_but_200_is_a_failure_that_names_it(fetcher, status):
    async with serving(says(answer(b"", status))) as server:
        with pytest.raises(UnavailableError, match=status[:3]) as failed:
            await get(fetcher, server.url())
    assert server.url() in str(failed.value)


async def test_a_failure_after_a_success_gives_the_copy_and_says_why_it_is_old(fetcher, wall):
    async with serving(says(answer(b"good"), answer(b"bad", "500 Oops"))) as server:
        fetched_at = wall.now
        await get(fetcher, server.url())
        wall.now += 100
        again = await get(fetcher, server.url())
    assert (again.body, again.fetched_wall) == (b"good", fetched_at)
    assert again.stale.code == "http.status"
    record(again.stale)


@pytest.mark.parametrize(
    "header",
    [
        {"X_Squid_Error": "ERR_ACCESS_DENIED 0"},
        {"Proxy_Status": "proxy.example.org; error=http_request_denied"},
    ],
)
async def test_a_refusal_by_a_proxy_says_nothing_of_the_document(fetcher, header):
    no = answer(b"", "403 Forbidden", **header)
    async with serving(says(answer(b"first"), no)) as server:
        await get(fetcher, server.url())
        kept = await get(fetcher, server.url())
    assert kept.body == b"first"
    assert kept.stale.code == "proxy.status"
    record(kept.stale)


@pytest.mark.parametrize(
    ("status", "withdrawn"),
    [("401", False), ("403 Forbidden", False), ("451", False), ("404 Not Found", True), ("410 Gone", True)],
)
async def test_over_http_a_refusal_may_be_that_of_the_proxy(cache, wall, status, withdrawn):
    address = "http://pipes.example.org/a.pipe"
    async with serving(says(answer(b"first"), answer(b"", status))) as proxy:
        fetcher = new_fetcher(cache, wall, proxy=f"http://127.0.0.1:{proxy.port}")
        await get(fetcher, address)
        if withdrawn:
            with pytest.raises(WithdrawnError):
                await get(fetcher, address)
        else:
            stale = (await get(fetcher, address)).stale
            assert stale.code == "proxy.refused"
            record(stale)
        await fetcher.close()


@pytest.mark.parametrize("status", ["401", "403 Forbidden", "404 Not Found", "410 Gone", "451"])
async def test_withdrawn_content_is_not_used_even_if_the_source_goes_down_later(fetcher, status):
    async with serving(says(answer(b"bad"), answer(b"", status))) as server:
        await get(fetcher, server.url())
        with pytest.raises(WithdrawnError, match=status):
            await get(fetcher, server.url())
    with raises("http.unreachable"):
        await get(fetcher, server.url())


async def test_content_only_counts_as_gone_once_that_is_confirmed(cache, wall):
    fetcher = new_fetcher(cache, wall, clock=wall)
    no, oops = answer(b"", "404 Not Found"), answer(b"", "500 Oops")
    async with serving(says(answer(b"good"), no, answer(b"good"), no, oops, no, no)) as server:

        async def later(seconds):
            wall.now += seconds
            stale = (await get(fetcher, server.url(), confirm_gone_seconds=600.0)).stale
            return stale and stale.code

        codes = [await later(seconds) for seconds in (0, 0, 700, 0, 300, 299)]
        assert codes == [None, "http.gone", None, "http.gone", "http.status", "http.gone"]
        with pytest.raises(WithdrawnError):
            await later(1)
    await fetcher.close()


async def test_a_server_that_is_gone_leaves_the_copy_also_after_a_restart(cache, wall, fetcher):
    async with serving(says(answer(b"good"))) as server:
        await get(fetcher, server.url())
    restarted = new_fetcher(cache, wall)
    again = await get(restarted, server.url())
    await restarted.close()
    assert again.body == b"good"
    assert again.stale.code == "http.unreachable"
    record(again.stale)


async def test_a_body_that_is_not_what_was_asked_for_never_replaces_the_copy(fetcher, cache, wall):
    def check(body):
        if body.startswith(b"<"):
            raise UnavailableError("test.web-page", "it is a web page")

    async with serving(says(answer(b"good"), answer(b"<html>login</html>"))) as server:
        await get(fetcher, server.url(), check=check)
        assert (await get(fetcher, server.url(), check=check)).stale.code == "test.web-page"
        restarted = new_fetcher(cache, wall)
        assert (await get(restarted, server.url(), check=check)).body == b"good"
        await restarted.close()


# --- size -----------------------------------------------------------------------------------------


async def _endless(_request, writer):
    writer.write(b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n")
    while not writer.is_closing():
        writer.write(b"x" * 65_536)
        await writer.drain()


async def test_an_endless_body_is_abandoned_at_the_limit(fetcher):
    async with serving(_endless) as server:
        with raises_recorded("fetch.too-large"):
            await get(fetcher, server.url())


async def test_100_mb_cost_no_memory(fetcher):
    sent = 0

    async def story(_request, writer):
        nonlocal sent
        writer.write(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n")
        for _ in range(1600):
            writer.write(b"10000\r\n" + b"x" * 65_536 + b"\r\n")
            await writer.drain()
            sent += 65_536
        writer.write(b"0\r\n\r\n")

    async with serving(story) as server:
        tracemalloc.start()
        with raises("fetch.too-large"):
            await get(fetcher, server.url())
        peak = tracemalloc.get_traced_memory()[1]
        tracemalloc.stop()
    assert peak < 16 << 20
    assert sent < 50 << 20


async def test_a_content_length_over_the_bound_is_believed_at_once(fetcher):
    async def story(_request, writer):
        writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 104857600\r\n\r\n")
        await asyncio.Event().wait()

    async with serving(story) as server:
        with raises("fetch.too-large"):
            await get(fetcher, server.url())


async def test_a_content_length_that_promises_more_than_comes_is_a_failure(fetcher):
    async with serving(says(answer(b"half", Content_Length="1000"))) as server:
        with raises_recorded("http.closed"):
            await get(fetcher, server.url())


async def test_a_body_of_exactly_the_bound_is_good(fetcher):
    async with serving(says(answer(b"x" * BYTES_MAX))) as server:
        assert len((await get(fetcher, server.url())).body) == BYTES_MAX


async def test_gzip_is_unpacked(fetcher):
    packed = gzip.compress(b"pipe" * 1000)
    async with serving(says(answer(packed, Content_Encoding="gzip"))) as server:
        assert (await get(fetcher, server.url())).body == b"pipe" * 1000
    assert server.requests[0].headers["accept-encoding"] == "gzip"


@pytest.mark.medium
@pytest.mark.parametrize(
    ("packed", "encoding", "code"),
    [
        (lambda: gzip.compress(b"\0" * (50 << 20)), "gzip", "fetch.too-large"),
        (lambda: gzip.compress(b"pipe")[:-4], "gzip", "gzip.truncated"),
        (lambda: gzip.compress(b"") * 2000, "gzip", "gzip.truncated"),
        (lambda: b"no gzip at all", "gzip", "gzip.corrupt"),
        (lambda: b"pipe", "br", "http.encoding"),
    ],
    ids=["bomb", "cut short", "many empty members", "not gzip", "another encoding"],
)
async def test_bad_encodings_are_refused_without_taking_memory(fetcher, packed, encoding, code):
    body = packed()
    async with serving(says(answer(body, Content_Encoding=encoding))) as server:
        tracemalloc.start()
        with raises_recorded(code):
            await get(fetcher, server.url())
        peak = tracemalloc.get_traced_memory()[1]
        tracemalloc.stop()
    assert peak < 8 << 20


# --- time -----------------------------------------------------------------------------------------


async def _silent(_request, _writer):
    await asyncio.Event().wait()


async def _dripping(_request, writer):
    writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 1000\r\n\r\n")
    while True:
        writer.write(b"x")
        await writer.drain()
        await asyncio.sleep(0.02)


@pytest.mark.parametrize("story", [_silent, _dripping])
async def test_silence_and_dripping_end_at_the_time_limit(cache, wall, story):
    fetcher = new_fetcher(cache, wall, timeout_seconds=0.3)
    async with serving(story) as server:
        began = time.monotonic()
        with raises_recorded("http.timeout"):
            await get(fetcher, server.url())
        assert 0.25 < time.monotonic() - began < 5
    await fetcher.close()


async def test_simultaneous_requests_share_one_download(fetcher):
    arrived = asyncio.Event()
    go_on = asyncio.Event()

    async def story(_request, writer):
        arrived.set()
        await go_on.wait()
        writer.write(answer(b"shared"))

    async with serving(story) as server:
        asking = [asyncio.create_task(get(fetcher, server.url())) for _ in range(20)]
        await arrived.wait()
        asking[0].cancel()
        go_on.set()
        bodies = [fetched.body for fetched in await asyncio.gather(*asking[1:])]
    assert bodies == [b"shared"] * 19
    assert len(server.requests) == 1


async def test_after_a_failure_the_source_is_left_alone_for_a_while(cache, wall, retry_pause):
    retry_pause(60.0)
    fetcher = new_fetcher(cache, wall)
    async with serving(says(answer(status="500 Oops"))) as server:
        for _ in range(10):
            with pytest.raises(UnavailableError, match="500 Oops"):
                await get(fetcher, server.url())
    await fetcher.close()
    assert len(server.requests) == 1


@pytest.mark.parametrize(
    ("status", "retry_after", "seconds"),
    [
        ("429 Too Many Requests", "120", 120),
        ("503 Service Unavailable", "Fri, 15 Jan 2027 08:02:00 GMT", 120),
        ("503 Service Unavailable", "9" * 500, 3600),
        ("503 Service Unavailable", "Fri, 15 Jan 9999 08:02:00 GMT", 3600),
        ("503 Service Unavailable", "-5", 5),
        ("503 Service Unavailable", "soon", 5),
        ("503 Service Unavailable", "", 5),
        ("500 Oops", "120", 5),
    ],
)
async def test_a_server_is_left_alone_for_as_long_as_it_asks_within_bounds(
    cache, wall, status, retry_after, seconds, retry_pause
):
    retry_pause(5.0)
    fetcher = new_fetcher(cache, wall, clock=wall)
    refusal = answer(b"", status, Retry_After=retry_after, Date="Fri, 15 Jan 2027 08:00:00 GMT")
    async with serving(says(answer(b"good"), refusal, answer(b"new"))) as server:
        bodies = []
        for wait in (0, 0, seconds - 1, 1):
            wall.now += wait
            bodies.append((await get(fetcher, server.url())).body)
    await fetcher.close()
    assert bodies == [b"good", b"good", b"good", b"new"]
    assert len(server.requests) == 3


# --- redirects, credentials, proxy ----------------------------------------------------------------


async def test_a_redirect_is_followed_also_when_relative(fetcher):
    moved = answer(status="302 Found", Location="/other.pipe?x=1")
    async with serving(says(moved, answer(b"there"))) as server:
        assert (await get(fetcher, server.url())).body == b"there"
    assert [request.line.split()[1] for request in server.requests] == ["/example.pipe", "/other.pipe?x=1"]


@pytest.mark.parametrize(
    ("location", "code"),
    [
        ("file:///etc/passwd", "redirect.to-file"),
        ("ftp://127.0.0.1/x", "redirect.invalid"),
        ("/example.pipe", "redirect.too-many"),
        ("http://[bad", "redirect.invalid"),
    ],
)
async def test_bad_redirects_are_not_followed(fetcher, location, code):
    async with serving(says(answer(status="301 Moved", Location=location))) as server:
        with raises_recorded(code):
            await get(fetcher, server.url())
    assert len(server.requests) <= 6


def _names_and_contents(directory):
    files = [path for path in directory.rglob("*") if path.is_file()]
    return "".join(str(path) + path.read_text() for path in files)


async def test_credentials_are_sent_and_appear_nowhere_else(cache, wall, capsys):
    fetcher = new_fetcher(cache, wall)
    async with serving(says(answer(b"good"), answer(status="500 Oops"))) as server:
        url = server.url("/p?token=hidden2").replace("//", "//user:hidden1@")
        await get(fetcher, url)
        stale = str((await get(fetcher, url)).stale or "")
    refused = ""
    try:
        await get(fetcher, url + "&more=hidden3")
    except UnavailableError as error:
        refused = str(error)
    await fetcher.close()
    assert server.requests[0].headers["authorization"].startswith("Basic ")
    kept = _names_and_contents(cache)
    shown = stale + refused + kept + "".join(capsys.readouterr())
    assert (bool(kept), bool(stale), bool(refused)) == (True, True, True)
    assert "hidden" not in shown


async def test_credentials_do_not_follow_a_redirect_to_another_origin(fetcher):
    async with serving(says(answer(b"there"))) as other:
        moved = answer(status="302 Found", Location=other.url())
        async with serving(says(moved)) as server:
            await get(fetcher, server.url().replace("//", "//user:secret@"))
    assert "authorization" in server.requests[0].headers
    assert "authorization" not in other.requests[0].headers


async def test_the_configured_proxy_is_used_and_named_when_it_is_down(cache, wall):
    async with serving(says(answer(b"by proxy"))) as proxy:
        fetcher = new_fetcher(cache, wall, proxy=f"http://site:secret@127.0.0.1:{proxy.port}")
        assert (await get(fetcher, "http://pipes.example.org/a.pipe")).body == b"by proxy"
        assert proxy.requests[0].line == "GET http://pipes.example.org/a.pipe HTTP/1.1"
    with raises_recorded("proxy.unreachable") as failed:
        await get(fetcher, "http://pipes.example.org/b.pipe")
    await fetcher.close()
    assert "secret" not in str(failed.value)


async def test_cookies_are_not_kept(fetcher):
    async with serving(says(answer(b"a", Set_Cookie="id=1"))) as server:
        await get(fetcher, server.url())
        await get(fetcher, server.url())
    assert "cookie" not in server.requests[1].headers


async def test_a_response_that_is_not_http_is_reported(fetcher):
    async with serving(says(b"SSH-2.0-OpenSSH_9.2\r\n\r\n")) as server:
        with raises_recorded("http.not-http"):
            await get(fetcher, server.url())


@pytest.mark.parametrize("url", ["ftp://a/b", "relative", "http://", "http://a:99999/", "file://host/etc/x"])
async def test_addresses_of_other_kinds_are_refused(fetcher, url):
    with raises("url.unsupported", "url.invalid"):
        await get(fetcher, url)


async def test_a_firewall_that_drops_packets_is_reported_as_a_timeout(fetcher, monkeypatch):
    monkeypatch.setattr(http, "CONNECT_SECONDS", 0.2)
    with silent_port() as port, raises_recorded("http.unreachable"):
        await get(fetcher, f"http://127.0.0.1:{port}/example.pipe")
