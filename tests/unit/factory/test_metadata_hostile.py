"""What a hostile machine sends the metadata service, byte by byte: nothing of it reaches another, or us."""

from __future__ import annotations

import asyncio
import gzip
import itertools
import sys
from contextlib import suppress

import pytest
import structlog

from tests import wording
from tests.unit.factory.metadata_service import FIRST, SECOND, running_service
from tests.unit.machines.metadata_samples import resident
from tools.waiting import eventually
from vacnet import ports
from vacnet.factory import metadata_server
from vacnet.machines import uploads

HEAD = "{} HTTP/1.1\r\nHost: 169.254.169.254\r\n"
MIB = 1 << 20
FEW = 32


@pytest.fixture
async def service(tmp_path):
    async with running_service(tmp_path) as found:
        yield found


def request(line, body=b"", **headers):
    """Return a request; a header's name has ``_`` for ``-``."""
    told = {"Content-Length": str(len(body))} | {n.replace("_", "-"): v for n, v in headers.items()}
    fields = "".join(f"{name}: {value}\r\n" for name, value in told.items() if value)
    return (HEAD.format(line) + fields + "\r\n").encode("latin-1") + body


def status(answer):
    return int(answer.split(b" ", 2)[1])


@pytest.mark.parametrize("body", [gzip.compress(b"log", mtime=0), b"no gzip"])
async def test_what_is_packed_is_kept_as_it_came(service, body):
    with structlog.testing.capture_logs() as told:
        answer = await service.raw(request("PUT /joboutputs/log.gz", body, Content_Encoding="gzip"))
    assert (status(answer), told) == (201, [])
    assert (service.outputs() / "log.gz").read_bytes() == body


async def test_a_bomb_that_unpacks_to_a_gigabyte_is_kept_packed(service):
    bomb = gzip.compress(bytes(MIB)) * 1024
    answer = await service.raw(request("PUT /joboutputs/bomb", bomb, Content_Encoding="gzip"))
    assert status(answer) == 201
    assert (service.outputs() / "bomb").stat().st_size == len(bomb)


CHUNKS = [
    b"zz\r\nx\r\n0\r\n\r\n",
    b"-5\r\nx\r\n0\r\n\r\n",
    b"1\r\nxyz\r\n0\r\n\r\n",
    b"ffffffffffffffffffff\r\nx",
    b"5\r\nx",
    b"1\r\nx\r\n",
]


@pytest.mark.parametrize("lie", CHUNKS)
async def test_chunks_that_lie_are_no_file_and_no_news(service, lie):
    head = request("PUT /joboutputs/log", Transfer_Encoding="chunked", Content_Length="")
    with structlog.testing.capture_logs() as told:
        answer = await service.raw(head + lie, end=True)
    assert answer == b"" or status(answer) == 400
    assert list(service.outputs().iterdir()) == []
    assert told == []
    assert (await service.ask("/latest/user-data", by=SECOND))[0] == 200


@pytest.mark.parametrize(
    "headers",
    [
        {"Content_Length": "1\r\nContent-Length: 2"},
        {"Transfer_Encoding": "chunked"},
        {"Content_Length": "0x1"},
        {"Content_Length": "+1"},
        {"A": "a" * 60_000},
        {"A": "b\r\n" + "A: b\r\n" * 5000 + "A: b"},
        {"A": "b\r\n folded"},
        {"A": "\x00"},
    ],
)
async def test_heads_that_lie_or_have_no_end_are_refused(service, headers):
    answer = await service.raw(request("PUT /joboutputs/log", b"x", **headers))
    assert status(answer) in {400, 431}
    assert list(service.outputs().iterdir()) == []


async def test_of_a_pipeline_the_first_is_answered_alone(service):
    both = request("PUT /joboutputs/first", b"1") + request("PUT /joboutputs/second", b"2")
    answer = await service.raw(both + request("GET /") * 1000)
    assert answer.count(b"HTTP/1.1") == 1
    assert [path.name for path in service.outputs().iterdir()] == ["first"]


async def test_an_absolute_address_is_answered_as_its_path(service):
    answer = await service.raw(request("GET http://169.254.169.254/latest/meta-data/mac"))
    assert answer.endswith(service.machines[FIRST].mac.encode())
    assert status(await service.raw(request("PUT HTTP://x:80//joboutputs//log", b"x"))) == 201
    assert status(await service.raw(request("PUT http://x/joboutputs/../log", b"x"))) == 403


async def test_a_part_of_a_file_does_not_pass_for_the_whole(service):
    assert status(await service.raw(request("PUT /joboutputs/log", b"whole"))) == 201
    answer = await service.raw(request("PUT /joboutputs/log", b"le", Content_Range="bytes 3-4/5"))
    assert status(answer) == 400
    wording.check(answer.partition(b"\r\n\r\n")[2].decode())
    assert (service.outputs() / "log").read_bytes() == b"whole"


@pytest.mark.medium
async def test_who_never_reads_the_answer_is_closed_all_the_same(service, monkeypatch):
    monkeypatch.setattr(ports, "REQUEST_SECONDS", 0.2)
    (service.machines[FIRST].spec.directory / "user_data").write_bytes(bytes(64 * MIB))
    reader, writer = await asyncio.open_connection("127.0.0.1", service.port, local_addr=(FIRST, 0))
    writer.write(request("GET /latest/user-data"))
    await reader.readexactly(1)
    await eventually(lambda: not service.admitted, "the connection has ended")
    writer.close()


async def test_a_fault_of_the_host_s_is_not_told_as_the_machine_s(service):
    machine = service.machines[FIRST].spec.directory
    (machine / "user_data").unlink()
    (machine / "user_data").mkdir()
    with structlog.testing.capture_logs() as told:
        answer = await service.ask("/latest/user-data")
    assert answer[0] == 500
    wording.check(answer[1].decode())
    assert [line["event"] for line in told] == ["metadata.failed"]


async def test_a_directory_that_is_gone_is_told(service):
    (service.machines[FIRST].spec.directory / "joboutputs").rmdir()
    with structlog.testing.capture_logs() as told:
        answer = await service.ask("/joboutputs/log", method="PUT", data=b"x")
    assert answer[0] == 500
    wording.check(answer[1].decode())
    assert told == []


async def test_a_hundred_thousand_files_are_a_thousand(service, monkeypatch):
    monkeypatch.setattr(uploads, "FILES_MAX", 20)
    monkeypatch.setattr(metadata_server, "boot_seconds", itertools.count(0, 10).__next__)  # no rate limit
    told = [status(await service.raw(request(f"PUT /joboutputs/{number}", b"x"))) for number in range(60)]
    assert (told.count(201), told.count(507)) == (20, 40)
    assert len(list(service.outputs().iterdir())) == 20
    assert status(await service.raw(request("PUT /joboutputs/shutdown_message", b"200"), by=SECOND)) == 201


async def test_another_machine_s_name_in_a_request_is_no_way_to_it(service):
    told = {"X_Forwarded_For": SECOND, "X_Real_IP": SECOND, "X_Instance_ID": SECOND, "Forwarded": SECOND}
    asked = request("GET /latest/meta-data/instance-id", b"", **told)
    assert (await service.raw(asked)).endswith(service.machines[FIRST].spec.uuid.encode())


async def test_who_knocks_at_another_s_door_learns_and_leaves_nothing(service, tmp_path):
    """Machines in user-mode networking reach all of the host's loopback, so the port alone is no proof."""
    victim, thief = resident(tmp_path, 8, address=""), resident(tmp_path, 9, address="")
    port, _ = await service.server.open_port(victim), await service.server.open_port(thief)
    for prefix in ("", f"/{thief.spec.uuid}", f"/{victim.spec.uuid[:-1]}"):
        assert (await service.ask(f"{prefix}/latest/user-data", port=port))[0] == 403
        put = await service.ask(f"{prefix}/joboutputs/shutdown_message", port=port, method="PUT", data=b"200")
        assert put[0] == 403
    assert service.outputs_of(victim) == service.outputs_of(thief) == []


async def test_who_knocks_without_end_does_not_keep_a_machine_out(service, tmp_path):
    victim = resident(tmp_path, 8, address="")
    port = await service.server.open_port(victim)
    service.strangers.most = FEW
    knocking = [
        await asyncio.open_connection("127.0.0.1", port, local_addr=(FIRST, 0)) for _ in range(2 * FEW)
    ]
    for _, writer in knocking[::2]:
        writer.write(request("PUT /joboutputs/log", Content_Length="9"))
    beat = f"/{victim.spec.uuid}/joboutputs/heartbeat"
    assert await service.ask(beat, method="PUT", data=b"", port=port) == (201, b"")
    for _, writer in knocking:
        writer.close()


async def test_strangers_have_one_allowance_between_them_and_machines_are_answered(service):
    """Who is on the host comes from as many addresses of its own as it likes."""
    service.strangers.most = FEW
    reader, slow = await asyncio.open_connection("127.0.0.1", service.port, local_addr=(FIRST, 0))
    idle = [
        await asyncio.open_connection("127.0.0.1", service.port, local_addr=(f"127.0.2.{number}", 0))
        for number in range(1, 4 * FEW)
    ]
    assert await idle[0][0].read() == b""
    slow.write(request("GET /latest/meta-data/mac"))
    assert status(await reader.read()) == 200
    slow.close()
    for _, writer in idle:
        writer.close()


@pytest.mark.medium
@pytest.mark.parametrize("pause_seconds", [0.0, 0.001, 0.004])
async def test_what_was_acknowledged_outlives_a_kill_and_the_rest_is_whole_or_not_there(
    tmp_path, pause_seconds
):
    """Two files of 1 MiB are put, one over the other; the second has no answer yet when the kill comes."""
    words = (sys.executable, "-m", "tests.unit.factory.metadata_killed", str(tmp_path))
    doomed = await asyncio.create_subprocess_exec(*words, stdout=asyncio.subprocess.PIPE)
    assert doomed.stdout is not None
    port = int(await doomed.stdout.readline())
    first, writer = await _begin_to_put(port, b"1" * MIB)
    assert status(await first.read()) == 201
    writer.close()
    second, writer = await _begin_to_put(port, b"2" * MIB)
    await asyncio.sleep(pause_seconds)  # each a moment of its own in what the service does with it
    doomed.kill()
    await doomed.wait()
    with suppress(ConnectionError):
        answered = (await second.read()).startswith(b"HTTP/1.1 201")
        assert not answered or left(tmp_path, "joboutputs/log") == [b"2" * MIB]
    writer.close()
    assert left(tmp_path, "joboutputs/log") in ([b"1" * MIB], [b"2" * MIB])
    async with running_service(tmp_path):
        assert left(tmp_path, ".incoming-*") == []


async def _begin_to_put(port, body):
    reader, writer = await asyncio.open_connection("127.0.0.1", port, local_addr=(FIRST, 0))
    writer.write(request("PUT /joboutputs/log", body))
    await writer.drain()
    return reader, writer


def left(home, pattern):
    """Return what the files of the first machine hold."""
    return [path.read_bytes() for path in home.glob(f"*_00/{pattern}")]
