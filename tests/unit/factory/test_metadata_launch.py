"""How a server gets its command and variables: over TLS with a pinned key, and only once."""

from __future__ import annotations

import asyncio
import ssl
import uuid
from contextlib import suppress
from urllib.parse import urlsplit

import pytest

from tests import wording
from tests.unit.factory.test_metadata_remote import ask, connect, start  # noqa: F401 (a fixture)
from tests.unit.machines.metadata_samples import resident
from vacnet import ports
from vacnet.config.sections import MetadataSettings
from vacnet.factory.metadata_tls import KEY_FILE
from vacnet.machines import server_pages
from vacnet.machines.driver import UnavailableError
from vacnet.machines.metadata_secrets import own_tls_url
from vacnet.machines.server_pages import CLAIM_HEADER, Asked

pytestmark = pytest.mark.engine("curl")

LAUNCH = b"PASSWORD=made-up"
OURS, THEIRS = (str(uuid.UUID(int=number)) for number in (1, 2))
WRONG_KEY = 90
"""curl's exit code."""


@pytest.fixture
def spec(tmp_path):
    (tmp_path / "state").mkdir()
    return resident(tmp_path / "state").spec


@pytest.fixture
def services(start):  # noqa: F811
    return start


async def curl(way_back, page, *words, claim=OURS):
    """Return the status, or else curl's exit code, and the body."""
    pinned = ["--insecure", "--pinnedpubkey", way_back.pin] if way_back.pin else []
    options = ["-s", "--noproxy", "*", "-H", f"{CLAIM_HEADER}: {claim}", "-w", "%{http_code}", *pinned]
    program = await asyncio.create_subprocess_exec(
        "curl", *options, *words, f"{way_back.url}/{page}", stdout=asyncio.subprocess.PIPE
    )
    output, _ = await program.communicate()
    return program.returncode or int(output[-3:]), output[:-3]


def without_tls(way_back):
    return type(way_back)(way_back.url.replace("https:", "http:"))


async def test_only_the_first_client_gets_the_launch_and_it_may_ask_again_after_a_restart(services, spec):
    way_back = await (first := services()).add_launch(spec, LAUNCH)
    assert await curl(way_back, "launch") == (200, LAUNCH)
    await first.close()
    await services().listen_remote(spec.directory.parent)
    assert (await curl(way_back, "launch", claim=THEIRS))[0] == 410
    await curl(way_back, "launch", "-X", "DELETE", claim=THEIRS)
    assert await curl(way_back, "launch") == (200, LAUNCH)
    assert (await curl(way_back, "launch", "-X", "DELETE"))[0] == 204
    assert (await curl(way_back, "launch"))[0] == 410
    assert not list(spec.directory.glob("launch*"))


@pytest.mark.parametrize("claim", ["", "short", "../" * 12])
async def test_a_claim_that_is_not_a_uuid_gets_nothing(services, spec, claim):
    way_back = await services().add_launch(spec, LAUNCH)
    assert (await curl(way_back, "launch", claim=claim))[0] == 400
    assert server_pages.is_launch_waiting(spec.directory)


async def test_plain_http_gets_other_pages_on_the_same_port_but_no_launch(services, spec):
    plain = without_tls(await services().add_launch(spec, LAUNCH))
    assert (await curl(plain, "launch"))[0] == 403
    assert await curl(plain, "jobfeatures/job_id") == (200, spec.uuid.encode())


async def test_a_site_can_choose_plain_http(services, spec):
    way_back = await services(variables_over_tls=False).add_launch(spec, LAUNCH)
    assert (urlsplit(way_back.url).scheme, await curl(way_back, "launch")) == ("http", (200, LAUNCH))


async def test_behind_a_proxy_with_tls_servers_use_the_proxy_and_no_pin(services, spec):
    way_back = await services(url="https://proxy.example.org/a").add_launch(spec, LAUNCH)
    assert (way_back.url.startswith("https://proxy.example.org/a/"), way_back.pin) == (True, "")
    passed_on = type(way_back)(
        way_back.url.replace("https://proxy.example.org", f"http://{services.address}")
    )
    assert await curl(passed_on, "launch") == (200, LAUNCH)


@pytest.mark.parametrize(
    ("url", "expected"),
    [
        ("", "https://192.0.2.1:8995"),
        ("http://nat.example.org/", "https://nat.example.org:80"),
        ("http://[2001:db8::1]:81", "https://[2001:db8::1]:81"),
    ],
)
def test_tls_is_at_the_port_of_plain_http(url, expected):
    assert own_tls_url(MetadataSettings(listen="192.0.2.1:8995", url=url)) == expected


async def test_a_server_refuses_a_factory_with_another_key(services, spec):
    way_back = await (first := services()).add_launch(spec, LAUNCH)
    await first.close()
    (file := spec.directory.parents[1] / KEY_FILE).unlink()
    await services().add_launch(spec, LAUNCH)
    assert await curl(way_back, "launch") == (WRONG_KEY, b"")
    assert server_pages.is_launch_waiting(spec.directory)
    assert file.stat().st_mode & 0o777 == 0o600


async def test_a_damaged_key_is_named_and_plain_http_goes_on(services, spec):
    (spec.directory.parents[1] / KEY_FILE).write_text("damaged")
    service = services()
    with wording.raises(UnavailableError, "metadata.key-damaged"):
        await service.add_launch(spec, LAUNCH)
    assert (await ask(f"{await service.add_remote(spec)}/jobfeatures/job_id"))[0] == 200


async def test_large_files_pass_through_tls_in_both_directions(services, spec, tmp_path):
    (file := tmp_path / "large").write_bytes(data := bytes(range(256)) * 20_000)
    way_back = await services().add_launch(spec, data)
    assert await curl(way_back, "launch") == (200, data)
    for name, expect in (("invited", "Expect: 100-continue"), ("unasked", "Expect:")):
        assert (await curl(way_back, f"joboutputs/{name}", "-T", file, "-H", expect))[0] == 201
        assert (spec.directory / "joboutputs" / name).read_bytes() == data


async def test_long_headers_are_refused_inside_tls_too(services, spec):
    way_back = await services().add_launch(spec, LAUNCH)
    padding = [word for number in range(8) for word in ("-H", f"X-{number}: {'x' * 4000}")]
    assert (await curl(way_back, "launch", *padding))[0] == 431


@pytest.mark.parametrize("sent", [b"\x16", b"\x16" + bytes(100)], ids=["unfinished", "damaged"])
async def test_a_handshake_that_leads_nowhere_is_closed(services, spec, monkeypatch, sent):
    monkeypatch.setattr(ports, "STRANGER_SECONDS", 0.1)
    reader, writer = await connect((await services().add_launch(spec, LAUNCH)).url, sent)
    await reader.read()
    writer.close()


async def test_a_handshake_is_no_larger_than_a_request(services, spec, monkeypatch):
    monkeypatch.setattr(ports, "STRANGER_SECONDS", 3600.0)
    hello = b"\x01" + (100_000).to_bytes(3) + bytes(2 * ports.REQUEST_BYTES - 4)
    parts = (hello[at : at + 4096] for at in range(0, len(hello), 4096))
    records = b"".join(b"\x16\x03\x01\x10\x00" + part for part in parts)
    reader, writer = await connect((await services().add_launch(spec, LAUNCH)).url, records)
    with suppress(ConnectionResetError):
        assert await reader.read() == b""
    writer.close()


async def test_a_client_of_tls_1_2_is_answered(services, spec):
    url = urlsplit((await services().add_launch(spec, LAUNCH)).url)
    context = ssl.create_default_context(cafile=spec.directory.parents[1] / KEY_FILE)
    context.check_hostname, context.maximum_version = False, ssl.TLSVersion.TLSv1_2
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    reader, writer = await asyncio.open_connection(url.hostname, url.port, ssl=context)
    writer.write(f"GET {url.path}/jobfeatures/job_id HTTP/1.1\r\nHost: f\r\n\r\n".encode())
    assert (await reader.read()).endswith(spec.uuid.encode())
    writer.close()


async def test_a_stop_outranks_a_request_to_leave(services, spec):
    way_back, answers = await services().add_launch(spec, LAUNCH), []
    answers.append(await curl(way_back, "request"))
    for what in (Asked.LEAVE, Asked.STOP, Asked.LEAVE):
        server_pages.ask(spec.directory, what)
        answers.append(await curl(way_back, "request"))
    assert [body for _, body in answers] == [b"", b"leave", b"stop", b"stop"]
