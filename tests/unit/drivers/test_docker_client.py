"""Talking to an engine that changes under us: its version of the API, and the user's own file for it."""

import asyncio
import errno
import gc
import re
import threading
import time
from types import SimpleNamespace

import pytest
from urllib3.exceptions import ReadTimeoutError

from tests import codes, wording
from tests.unit.drivers.toy_docker import toy_docker
from vacnet.drivers import base
from vacnet.drivers.base import RefusalError, start_failure
from vacnet.drivers.docker import client as docker_client
from vacnet.drivers.docker.client import (
    START_REMEDIES,
    THREADS,
    ContainerEvents,
    DockerClient,
    DockerTimeouts,
    name_is_taken,
)
from vacnet.machines.driver import StartFailedError, UnavailableError


@pytest.fixture
def engine():
    with toy_docker({"GET /info": (200, {"ServerVersion": "x"})}) as made:
        yield made


@pytest.fixture
def client(engine):
    made = DockerClient(engine.socket_address)
    yield made
    made.close()


@pytest.mark.parametrize("other", [("1.44", "1.52"), ("1.12", "1.30")], ids=["newer", "older"])
async def test_an_engine_of_another_version_is_spoken_to_as_it_speaks(engine, client, other):
    assert (await client.ask(lambda api: api.info()))["ServerVersion"] == "x"
    engine.versions = other
    assert (await client.ask(lambda api: api.info()))["ServerVersion"] == "x"


async def test_what_an_engine_refuses_for_another_reason_is_refused(engine, client):
    engine.answers["GET /info"] = (400, {"message": "no"})
    with pytest.raises(RefusalError, match="no"):
        await client.ask(lambda api: api.info())
    assert [one.what for one in engine.asked] == ["GET /version", "GET /info", "GET /version"]


async def test_first_questions_at_the_same_time_ask_for_the_version_once(engine, client):
    await asyncio.gather(*(client.ask(lambda api: api.info()) for _ in range(5)))
    assert sorted(one.what for one in engine.asked) == ["GET /info"] * 5 + ["GET /version"]


async def test_of_many_starts_that_are_ordered_together_none_is_given_up_for_its_wait(engine):
    client = DockerClient(engine.socket_address, DockerTimeouts(make_seconds=1.0))
    try:
        # Each sleep stands for a slow call of the engine.
        await asyncio.gather(*(client.make(lambda _api: time.sleep(0.3)) for _ in range(5 * THREADS)))
    finally:
        client.close()


async def test_starts_that_wait_hold_up_no_small_question(client):
    gate = threading.Event()
    starts = [asyncio.create_task(client.make(lambda _api: gate.wait())) for _ in range(2 * THREADS)]
    try:
        await asyncio.sleep(0)
        async with asyncio.timeout(5):
            assert (await client.ask(lambda api: api.info()))["ServerVersion"] == "x"
    finally:
        gate.set()
        await asyncio.gather(*starts)


@pytest.mark.parametrize("text", ["[]", '{"auths": {"r.example.org": {"auth": ""}}}', '{"auths": 5}'])
async def test_a_file_for_registries_is_nothing_that_an_engine_fails_of(client, tmp_path, monkeypatch, text):
    (tmp_path / "config.json").write_text(text)
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    assert (await client.ask(lambda api: api.info()))["ServerVersion"] == "x"


UNREACHED = [
    (errno.ENOENT, "/run/x.sock", "docker.no-socket"),
    (errno.ECONNREFUSED, "/run/x.sock", "docker.not-listening"),
    (errno.ECONNREFUSED, "/run/podman/podman.sock", "docker.not-listening"),
    (errno.ECONNREFUSED, "/run/user/9/podman/podman.sock", "docker.not-listening"),
    (errno.EACCES, "/run/x.sock", "docker.permission"),
    (errno.EACCES, "/run/podman/podman.sock", "docker.permission"),
    (errno.EIO, "/run/x.sock", "docker.invalid-answer"),
]


@pytest.fixture
def users(monkeypatch):
    monkeypatch.setattr("os.geteuid", lambda: 7)
    monkeypatch.setattr("pwd.getpwuid", lambda uid: SimpleNamespace(pw_name=f"user{uid}"))


@pytest.mark.usefixtures("users")
@pytest.mark.parametrize(("number", "path", "code"), UNREACHED)
def test_an_unreachable_engine_has_a_remedy(monkeypatch, number, path, code):
    monkeypatch.setattr(docker_client, "is_installed", lambda *_: True)
    with wording.raises(UnavailableError, code):
        raise DockerClient(f"unix://{path}").translate(OSError(number, "whatever"))


@pytest.mark.parametrize("answer", [b"", b"rubbish\n", b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n{"])
async def test_an_answer_that_breaks_off_is_reported_without_python_code(tmp_path, answer):
    async def break_off(reader, writer):
        await reader.readuntil(b"\r\n\r\n")
        writer.write(answer)
        writer.close()

    async with await asyncio.start_unix_server(break_off, tmp_path / "x.sock"):
        client = DockerClient(f"unix://{tmp_path}/x.sock")
        with codes.raises(UnavailableError, "docker.invalid-answer") as caught:
            await client.ask(lambda api: api.info())
        assert not re.search(r"\('|Error\(", str(caught.value))
        client.close()


@pytest.mark.parametrize(
    ("number", "program", "missing"),
    [(errno.ENOENT, "", True), (errno.ENOENT, "podman", False), (errno.ECONNREFUSED, "", False)],
)
def test_an_engine_that_the_host_does_not_have_runs_nothing(tmp_path, monkeypatch, number, program, missing):
    monkeypatch.setattr(base, "SYSTEM_PATH", str(tmp_path))
    if program:
        (tmp_path / program).touch(0o755)
    error = DockerClient("unix:///run/x.sock").translate(OSError(number, "whatever"))
    assert error.not_installed is missing
    assert (error.problem.code == "docker.not-installed") is missing
    if missing:
        wording.check(error)


@pytest.mark.usefixtures("users")
@pytest.mark.parametrize("uid", [0, 7])
def test_a_host_with_only_podman_gets_the_commands_to_use_it(monkeypatch, uid):
    monkeypatch.setattr(docker_client, "is_installed", lambda *programs: "podman" in programs)
    monkeypatch.setattr("os.geteuid", lambda: uid)
    with wording.raises(UnavailableError, "docker.only-podman"):
        raise DockerClient("unix:///run/x.sock").translate(OSError(errno.ENOENT, "whatever"))


def test_dockers_path_may_lead_to_podman(tmp_path):
    (tmp_path / "docker.sock").symlink_to("/run/podman/podman.sock")
    told = DockerClient(f"unix://{tmp_path}/docker.sock").translate(OSError(errno.ECONNREFUSED, "whatever"))
    assert "`systemctl enable --now podman.socket`" in str(told)


def test_a_stalled_answer_is_reported_without_python_code():
    error = ReadTimeoutError(None, "/x", "Read timed out.")
    with wording.raises(UnavailableError, "docker.silent"):
        raise DockerClient("unix:///run/x.sock").translate(error)


def test_a_fault_of_ours_is_not_taken_for_the_engines():
    fault = KeyError("x")
    assert DockerClient("unix:///run/x.sock").translate(fault) is fault


NOT_NOW = [
    "mkdir /var/lib/docker/overlay2/x: no space left on device",
    "path /cvmfs is mounted on / but it is not a shared or slave mount",
    'could not select device driver "" with capabilities: [[gpu]]',
    "nvidia-container-cli: initialization error: nvml error: driver not loaded: unknown",
    "setting up CDI devices: unresolvable CDI devices nvidia.com/gpu=0",
    "failed to create shim task: ttrpc: closed: unknown",
    "No such container: 0123456789ab",
    "container is marked for removal and cannot be started",
]
FAILED = [
    'OCI runtime create failed: exec: "/user_data": permission denied: unknown',
    "Minimum memory limit allowed is 6MB",
    "something that nobody has heard of",
]


def test_what_a_retry_may_fix_is_no_failure_of_the_machine():
    errors = [start_failure("the engine", RefusalError(500, message), START_REMEDIES) for message in NOT_NOW]
    assert {type(error) for error in errors} == {UnavailableError}
    wording.check(errors)


@pytest.mark.parametrize("words", FAILED)
def test_other_refusals_are_failed_starts_with_the_engines_message(words):
    meant = start_failure("the engine", RefusalError(400, words), START_REMEDIES)
    assert isinstance(meant, StartFailedError)
    assert str(meant) == words


@pytest.mark.parametrize(
    ("status", "words", "taken"),
    [
        (409, 'Conflict. The container name "/a" is already in use by container "b".', True),
        (500, 'creating container storage: the container name "a" is already in use by b.', True),  # Podman
        (500, "no space left on device", False),
    ],
)
def test_a_name_that_is_taken_is_known_whatever_the_status(status, words, *, taken):
    assert name_is_taken(RefusalError(status, words)) == taken


async def test_events_that_are_no_longer_followed_leave_no_socket_open():
    over = threading.Event()

    def tell(stream):
        stream.write(b'{"Type": "container", "Action": "die"}')
        over.wait()

    with toy_docker({"GET /events": (200, tell)}) as engine:
        events = ContainerEvents(DockerClient(engine.socket_address), "vac01", lambda _: None)
        events.close()  # while the thread still connects
        await asyncio.to_thread(events._follow_once, asyncio.get_running_loop())
        over.set()
        ring = [events]
        ring.append(ring)  # of a ring, the collector takes the socket before what would close it
        del ring, events
        gc.collect()


async def test_an_engine_that_refuses_its_events_is_asked_less_and_less():
    pauses = []

    class Closed:
        def is_set(self):
            return len(pauses) > 7

        def wait(self, seconds):
            pauses.append(seconds)

    with toy_docker({"GET /events": (403, {"message": "forbidden"})}) as engine:
        events = ContainerEvents(DockerClient(engine.socket_address), "vac01", lambda _: None)
        events._closed = Closed()
        await asyncio.to_thread(events._follow, asyncio.get_running_loop())
    assert pauses == [0.1, 0.2, 0.4, 0.8, 1.6, 3.2, 5.0, 5.0]
