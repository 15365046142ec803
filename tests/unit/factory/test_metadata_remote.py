"""The port for the servers of a cloud: secrets, restarts, strangers and limits."""

from __future__ import annotations

import asyncio
from urllib.parse import urlsplit

import aiohttp
import pytest

from tests import wording
from tests.unit.machines.metadata_samples import resident
from tools.space.space import free_ports
from vacnet import ports
from vacnet.config.sections import MetadataSettings
from vacnet.factory.metadata_server import MetadataServer
from vacnet.machines import directory, uploads
from vacnet.machines.driver import UnavailableError
from vacnet.machines.metadata_secrets import SECRET_FILE


def free_address():
    return f"127.0.0.1:{free_ports(1)[0]}"


@pytest.fixture
async def start():
    """Start services that all have the same address, as after restarts."""
    address, started = free_address(), []

    def start(**settings):
        usual = {"listen": address, "url": f"http://{address}"}
        started.append(MetadataServer(settings=MetadataSettings(**usual | settings)))
        return started[-1]

    start.address = address
    yield start
    for service in started:
        await service.close()


async def ask(url, data=None):
    async with aiohttp.request("GET" if data is None else "PUT", url, data=data) as answer:
        return answer.status, await answer.read()


async def connect(url, sent=b"", by="127.0.0.1"):
    reader, writer = await asyncio.open_connection("127.0.0.1", urlsplit(url).port, local_addr=(by, 0))
    writer.write(sent)
    return reader, writer


async def test_servers_behind_one_address_get_their_own_data_and_files(start, tmp_path):
    service, specs = start(), [resident(tmp_path, number).spec for number in range(2)]
    for spec in specs:
        url = await service.add_remote(spec)
        assert await ask(f"{url}/jobfeatures/job_id") == (200, spec.uuid.encode())
        assert (await ask(f"{url}/joboutputs/shutdown_message", f"200 {spec.id}"))[0] == 201
    for spec in specs:
        await service.remove_client(spec.id)
        assert directory.read_message(spec.directory / "joboutputs") == f"200 {spec.id}".encode()


async def test_the_urls_in_user_data_are_those_of_the_server(start, tmp_path):
    spec = resident(tmp_path).spec
    (spec.directory / "user_data").write_text("http://169.254.169.253/joboutputs")
    url = await start().add_remote(spec)
    assert await ask(f"{url}/user-data") == (200, f"{url}/joboutputs".encode())


async def test_a_secret_outlives_a_restart_but_not_its_machine(start, tmp_path):
    first, spec = start(), resident(tmp_path).spec
    url = await first.add_remote(spec)
    assert (spec.directory / SECRET_FILE).stat().st_mode & 0o077 == 0
    await first.close()
    second = start()
    await second.listen_remote(spec.directory.parent)
    assert (await ask(f"{url}/user-data"))[0] == 200
    assert await second.add_remote(spec) == url
    await second.remove_client(spec.id)
    assert (await ask(f"{url}/user-data"))[0] == 403
    await second.close()
    await start().listen_remote(spec.directory.parent)
    assert (await ask(f"{url}/user-data"))[0] == 403


async def test_strangers_get_nothing(start, tmp_path):
    service, one, other = start(), resident(tmp_path, 0).spec, resident(tmp_path, 1).spec
    service.add_client(resident(tmp_path, 2, address="127.0.0.1"))
    top, _, secret = (await service.add_remote(one)).rsplit("/", 2)
    await service.add_remote(other)
    for path in ("", f"/{one.uuid}", f"/{one.uuid}/{'0' * 32}", f"/{other.uuid}/{secret}", f"/{secret}"):
        assert (await ask(f"{top}{path}/user-data"))[0] == 403
        assert (await ask(f"{top}{path}/joboutputs/a", b"a"))[0] == 403


async def test_idle_strangers_do_not_keep_a_server_out(start, tmp_path, monkeypatch):
    monkeypatch.setattr(ports, "STRANGERS_MAX", 32)
    spec = resident(tmp_path).spec
    url = await start().add_remote(spec)
    put = f"PUT {urlsplit(url).path}/joboutputs/a HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\n"
    uploading = await connect(url, f"{put}Expect: 100-continue\r\n\r\n".encode())
    await uploading[0].readuntil(b"\r\n\r\n")
    slow = await connect(url, by="127.0.0.2")
    idle = [await connect(url) for _ in range(ports.STRANGERS_MAX + 10)]
    assert await idle[0][0].read() == b""
    assert (await ask(f"{url}/user-data"))[0] == 200
    uploading[1].write(b"a")
    slow[1].write(f"{put}\r\na".encode())
    for reader, _ in (uploading, slow):
        assert (await reader.read()).split()[1] == b"201"
    for _, writer in (uploading, slow, *idle):
        writer.close()


async def test_uploads_keep_their_limits(start, tmp_path, monkeypatch):
    monkeypatch.setattr(uploads, "TOTAL_BYTES_MAX", 4 << 20)
    url = await start().add_remote(resident(tmp_path).spec)
    for name, status in (("a", 201), ("b", 507)):
        async with aiohttp.request("PUT", f"{url}/joboutputs/{name}", data=pieces(48)) as answer:
            assert answer.status == status


async def pieces(count):
    for _ in range(count):
        yield bytes(1 << 16)


async def test_a_proxy_may_keep_its_path(start, tmp_path):
    url = await start(url="https://proxy.example.org/vacnet/").add_remote(resident(tmp_path).spec)
    assert url.startswith("https://proxy.example.org/vacnet/")
    for top in ("https://proxy.example.org", "https://proxy.example.org/vacnet"):
        assert (await ask(url.replace(top, f"http://{start.address}") + "/user-data"))[0] == 200


@pytest.mark.parametrize(
    ("listen", "code"),
    [("", "metadata.no-listen"), ("0.0.0.0:8995", "metadata.no-url"), ("127.0.0.1:8995", "metadata.no-url")],
)
async def test_settings_that_lead_servers_nowhere_are_refused(start, tmp_path, listen, code):
    with pytest.raises(UnavailableError) as refused:
        await start(listen=listen, url="").add_remote(resident(tmp_path).spec)
    assert refused.value.problem.code == code
    wording.check(refused.value.problem)


async def test_a_machine_whose_secret_cannot_be_saved_is_not_started(start, tmp_path):
    spec = resident(tmp_path).spec
    directory.remove(spec.directory)
    with pytest.raises(UnavailableError) as refused:
        await start().add_remote(spec)
    assert refused.value.problem.code == "metadata.secret-not-saved"


async def test_a_server_with_too_many_connections_holds_up_only_itself(start, tmp_path):
    service = start()
    url, other = [await service.add_remote(resident(tmp_path, number).spec) for number in range(2)]
    put = f"PUT {urlsplit(url).path}/joboutputs/a HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\n"
    held = []
    for _ in range(ports.CLIENT_REQUESTS_MAX):
        held.append(await connect(url, f"{put}Expect: 100-continue\r\n\r\n".encode()))
        await held[-1][0].readuntil(b"\r\n\r\n")
    assert [(await ask(f"{base}/user-data"))[0] for base in (url, other)] == [429, 200]
    for _, writer in held:
        writer.close()
