"""The metadata service on sockets: who is who, what hostile machines try, and how soon many are answered."""

from __future__ import annotations

import asyncio
import os
import socket
import tempfile
from contextlib import contextmanager
from socket import AF_UNIX, SOCK_DGRAM

import aiohttp
import pytest

from tests import wording
from tests.unit.factory.metadata_service import FIRST, NOBODY, SECOND, running_service
from tests.unit.machines.metadata_samples import USER_DATA, resident
from tools.waiting import eventually
from vacnet import ports
from vacnet.factory import metadata_server
from vacnet.factory.metadata_server import MetadataServer
from vacnet.factory.systemd import KeptSockets
from vacnet.machines.directory import read_message, shows_proof
from vacnet.machines.driver import UnavailableError
from vacnet.machines.metadata_router import TTL_HEADER
from vacnet.machines.spec import NEVER_ASKED

GARBAGE = (b"\x16\x03\x01" + bytes(200), b"GET " + b"a" * 100_000, b"GET / HTTP/9.9\r\n\r\n", b"\r\n" * 50)


def below(directory):
    return sorted(directory.rglob("*"))


@pytest.fixture
async def service(tmp_path):
    async with running_service(tmp_path) as found:
        yield found


async def test_a_machine_is_known_by_its_address(service):
    for by, machine in service.machines.items():
        assert await service.ask("/latest/meta-data/instance-id", by=by) == (200, machine.spec.uuid.encode())
    assert await service.ask("/latest/user-data") == (200, USER_DATA)
    status, body = await service.ask("/", by=NOBODY)
    assert status == 403
    wording.check(body.decode())


async def test_it_keeps_who_has_asked(service):
    first, second = (service.machines[by].spec.directory / NEVER_ASKED for by in (FIRST, SECOND))
    first.touch()
    second.touch()
    await service.ask("/latest/user-data")
    assert (first.exists(), second.exists()) == (False, True)


async def test_what_it_puts_is_its_own_joboutput(service):
    message = b"300 Nothing to do"
    assert await service.ask("/joboutputs/shutdown_message", method="PUT", data=message) == (201, b"")
    assert read_message(service.outputs()) == message
    assert list(service.outputs(SECOND).iterdir()) == []
    assert (await service.ask("/joboutputs/job_started", method="PUT", data=b""))[0] == 201
    assert shows_proof(service.machines[FIRST].spec)
    assert (await service.ask("/joboutputs/x", method="PUT", data=b"x", by=NOBODY))[0] == 403


@pytest.mark.parametrize(
    "path",
    ["/joboutputs/../../x", "/joboutputs/%2e%2e%2f%2e%2e%2fx", "/joboutputs/..%2fx", "/joboutputs/a%00b"],
)
async def test_no_path_leaves_the_directory(service, path, tmp_path):
    before = below(tmp_path)
    told = await service.raw(f"PUT {path} HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\n\r\nx".encode())
    assert told.startswith((b"HTTP/1.1 403", b"HTTP/1.1 400"))
    assert below(tmp_path) == before


async def test_ten_gigabytes_are_refused_before_they_come(service):
    head = b"PUT /joboutputs/big HTTP/1.1\r\nHost: x\r\nContent-Length: 10737418240\r\n"
    told = await service.raw(head + b"Expect: 100-continue\r\n\r\n")
    assert told.startswith(b"HTTP/1.1 413")
    assert b"10.0 GiB" in told
    assert list(service.outputs().iterdir()) == []


async def test_who_expects_it_is_told_to_go_on(service):
    head = b"PUT /joboutputs/log HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\nExpect: 100-continue\r\n\r\n"
    told = await service.raw(head + b"end")
    assert told.startswith(b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 201")
    assert (service.outputs() / "log").read_bytes() == b"end"


async def test_a_body_that_is_broken_off_is_no_file_and_holds_up_nobody(service):
    _, writer = await asyncio.open_connection("127.0.0.1", service.port, local_addr=(FIRST, 0))
    writer.write(b"PUT /joboutputs/log HTTP/1.1\r\nHost: x\r\nContent-Length: 100000\r\n\r\nhalf")
    home = service.machines[FIRST].spec.directory
    await eventually(lambda: list(home.glob(".incoming-*")), "the upload has begun")
    for by in (FIRST, SECOND):
        assert (await service.ask("/joboutputs/heartbeat", method="PUT", data=b"", by=by))[0] == 201
    writer.close()
    await eventually(lambda: not list(home.glob(".incoming-*")), "the partial file is gone")
    assert [path.name for path in service.outputs().iterdir()] == ["heartbeat"]


async def test_what_is_no_http_ends_in_silence_and_the_next_is_answered(service, caplog):
    for garbage in GARBAGE:
        _, writer = await asyncio.open_connection("127.0.0.1", service.port, local_addr=(FIRST, 0))
        writer.write(garbage)
        writer.close()
    told = await service.raw(b"GET /latest/user-data HTTP/1.1\r\nHost: x\r\nContent-Length: -5\r\n\r\n")
    assert told.startswith(b"HTTP/1.") and b" 400 " in told.split(b"\r\n")[0]  # noqa: PT018 (one statement)
    assert (await service.ask("/latest/user-data"))[0] == 200
    assert caplog.text == ""


@pytest.mark.medium
async def test_eighty_requests_of_a_machine_at_once_are_answered(service):
    answers = await asyncio.gather(*(service.ask("/latest/meta-data/mac") for _ in range(80)))
    assert {status for status, _ in answers} == {200}


async def test_a_machine_that_has_all_its_connections_at_work_gets_no_more(service):
    head = b"PUT /joboutputs/log HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\n"
    busy = [
        await asyncio.open_connection("127.0.0.1", service.port, local_addr=(FIRST, 0))
        for _ in range(ports.CLIENT_REQUESTS_MAX)
    ]
    for _, writer in busy:
        writer.write(head)
    await eventually(lambda: len(service.admitted) >= len(busy), "all are admitted")
    assert (await service.ask("/"))[0] == 429
    assert (await service.ask("/", by=SECOND))[0] == 200
    for _, writer in busy:
        writer.close()


async def test_who_sends_no_head_is_closed(service, monkeypatch):
    monkeypatch.setattr(ports, "STRANGER_SECONDS", 0.01)
    assert await service.raw(b"GET /latest/us") == b""


@pytest.mark.medium
async def test_a_machine_that_asks_without_end_is_slowed_and_others_are_not(service, monkeypatch):
    monkeypatch.setattr(metadata_server, "boot_seconds", lambda: 1000.0)  # so no token is added
    for machine in service.machines.values():
        service.server.add_client(machine)
    told = [(await service.ask("/latest/meta-data/mac"))[0] for _ in range(302)]
    assert told.count(200) == 300
    assert told[-2:] == [429, 429]
    assert (await service.ask("/latest/meta-data/mac", by=SECOND))[0] == 200


async def test_a_token_does_not_get_beyond_the_machine(service):
    status, token = await service.ask("/latest/api/token", method="PUT", headers={TTL_HEADER: "60"})
    assert status == 200
    shown = {"X-aws-ec2-metadata-token": token.decode()}
    assert (await service.ask("/latest/user-data", headers=shown))[0] == 200
    assert (await service.ask("/latest/user-data", by=SECOND, headers=shown))[0] == 401


async def test_the_hops_of_a_token_are_one(service, monkeypatch):
    hops = []
    respond = ports.Connection.connection_lost

    def lost(self, exc):
        found = self._transport.get_extra_info("socket")
        hops.append(found.getsockopt(socket.IPPROTO_IP, socket.IP_TTL))
        respond(self, exc)

    monkeypatch.setattr(ports.Connection, "connection_lost", lost)
    await service.ask("/latest/api/token", method="PUT", headers={TTL_HEADER: "60"})
    await eventually(lambda: hops, "the connection has ended")
    assert hops == [1]


async def test_a_machine_that_is_dismissed_is_nobody(service):
    await service.server.remove_client(service.machines[FIRST].spec.id)
    assert (await service.ask("/"))[0] == 403
    assert (await service.ask("/", by=SECOND))[0] == 200
    await service.server.remove_client("of no machine")


async def test_an_address_is_its_newest_machine_s(service, tmp_path):
    newer = resident(tmp_path, 7, address=FIRST)
    service.server.add_client(newer)
    assert await service.ask("/latest/meta-data/instance-id") == (200, newer.spec.uuid.encode())


async def test_a_door_is_one_machine_s_wherever_it_comes_from(service, tmp_path):
    inside = resident(tmp_path, 8, address="")
    port, key = await service.server.open_port(inside), f"/{inside.spec.uuid}"
    assert await service.server.open_port(inside) == port
    for by in (FIRST, NOBODY):
        told = await service.ask(f"{key}/latest/meta-data/instance-id", by=by, port=port)
        assert told == (200, inside.spec.uuid.encode())
    assert (await service.ask(key, port=port))[1].startswith(b"1.0\n")
    put = await service.ask(f"{key}/joboutputs/log", port=port, method="PUT", data=b"x")
    assert (put, service.outputs_of(inside)) == ((201, b""), ["log"])
    listing = await service.ask(f"{key}/jobfeatures/", port=port)
    link = f'<a href="http://169.254.169.254:{port}{key}/jobfeatures/job_id">'
    assert link.encode() in listing[1]
    await service.server.remove_client(inside.spec.id)
    with pytest.raises(aiohttp.ClientConnectionError):
        await service.ask("/", port=port)
    assert await service.server.open_port(inside, port) == port, "after a restart it has the same port"


async def test_a_seed_disk_tells_a_machine_its_own_door(service, tmp_path):
    script = b"curl -T x http://169.254.169.253/joboutputs/\n"
    inside = resident(tmp_path, 9, address="", user_data=script)
    assert script in service.server.seed(inside)
    port = await service.server.open_port(inside)
    moved = f"curl -T x http://169.254.169.254:{port}/{inside.spec.uuid}/joboutputs/\n"
    assert moved.encode() in service.server.seed(inside)


async def test_an_address_that_cannot_be_had_is_told(service):
    with wording.raises(UnavailableError, "metadata.cannot-listen"):
        await service.server.listen("192.0.2.1")
    other = MetadataServer()
    with wording.raises(UnavailableError, "metadata.cannot-listen", hide=[service.port]):
        await other.listen("127.0.0.1", service.port)
    await other.close()
    assert await service.server.listen("127.0.0.1", 0) == service.port


@pytest.mark.medium
async def test_a_fault_of_ours_is_told_as_one(service, monkeypatch):
    def broken():
        raise ValueError

    monkeypatch.setattr(service.server, "_site", broken)
    assert (await service.ask("/vendor-data"))[0] == 500
    assert (await service.ask("/latest/user-data"))[0] == 200


async def test_who_never_ends_is_closed_and_leaves_nothing(service, monkeypatch):
    monkeypatch.setattr(ports, "UPLOAD_SECONDS", 0.1)
    head = b"PUT /joboutputs/log HTTP/1.1\r\nHost: x\r\nContent-Length: 100000\r\n\r\n"
    await service.raw(head + b"drip")
    home = service.machines[FIRST].spec.directory
    await eventually(lambda: not list(home.glob(".incoming-*")), "the partial file is gone")
    assert list(service.outputs().iterdir()) == []
    assert not service.admitted


@contextmanager
def systemd(monkeypatch):
    """Be what keeps a service's descriptors."""
    with tempfile.TemporaryDirectory(prefix="vn-") as home, socket.socket(AF_UNIX, SOCK_DGRAM) as store:
        store.bind(f"{home}/notify")
        store.setblocking(False)  # noqa: FBT003 (the library's)
        monkeypatch.setenv("NOTIFY_SOCKET", f"{home}/notify")
        yield store


async def test_a_last_word_that_comes_while_no_factory_runs_is_taken_by_the_next(tmp_path, monkeypatch):
    first = 200  # a test's own descriptors stand where systemd's would
    with systemd(monkeypatch) as store:
        async with running_service(tmp_path) as service:
            pass
        told, (kept,), _, _ = socket.recv_fds(store, 1000, 1)
        name = told.decode().partition("FDNAME=")[2]
        assert told.startswith(b"FDSTORE=1\n")
        word = asyncio.create_task(service.ask("/joboutputs/shutdown_message", method="PUT", data=b"200 ok"))
        os.dup2(kept, first)
        os.close(kept)
        for key, value in {"PID": os.getpid(), "FDS": 1, "FDNAMES": name}.items():
            monkeypatch.setenv(f"LISTEN_{key}", str(value))
        server = MetadataServer(kept=KeptSockets(first))
        assert not [key for key in os.environ if key.startswith("LISTEN_")], "no machine is to have them"
        server.add_client(service.machines[FIRST])
        assert await server.listen("127.0.0.1", service.port) == service.port
        assert (await word)[0] == 201
        await server.close()
    assert read_message(service.outputs()) == b"200 ok"


async def test_the_door_of_a_machine_that_is_gone_is_not_kept(tmp_path, monkeypatch):
    machine = resident(tmp_path)
    with systemd(monkeypatch) as store:
        server = MetadataServer()
        await server.open_port(machine)
        await server.remove_client(machine.spec.id)
        told = [store.recv(1000).decode() for _ in range(2)]
        await server.close()
    assert told == [f"FDSTORE=1\nFDNAME={machine.spec.id}", f"FDSTOREREMOVE=1\nFDNAME={machine.spec.id}"]
